//! One certificate of a chain, encoded byte by byte, and the words that change it.

use super::Role;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The last byte in the identifiers of extensions, which begin with 2.5.29.
const KEY_USAGE: u8 = 0x0f;
const ALT_NAMES: u8 = 0x11;
const BASIC_CONSTRAINTS: u8 = 0x13;
const NAME_CONSTRAINTS: u8 = 0x1e;
const POLICIES: u8 = 0x20;
const POLICY_MAPPINGS: u8 = 0x21;
const POLICY_CONSTRAINTS: u8 = 0x24;
const PURPOSES: u8 = 0x25;
const INHIBIT_ANY_POLICY: u8 = 0x36;
const UNKNOWN: u8 = 0x7f;

const NULL: [u8; 2] = [5, 0];
const LONG_AGO: &str = "010101000000Z";

pub(super) struct Draft {
    pub(super) key: KeyPair,
    version: u8,
    serial: Vec<u8>,
    /// Keeps its subject apart from all others.
    unit: String,
    common_name: Vec<u8>,
    /// The subject of its issuer; `None` for a root.
    issuer: Option<Vec<u8>>,
    validity: [String; 2],
    extensions: BTreeMap<u8, Vec<u8>>,
    /// Encoded parts of extensions that several words add to, by extension and tag.
    parts: BTreeMap<(u8, u8), Vec<u8>>,
    critical: BTreeSet<u8>,
    /// The words without a value, which act while it is encoded.
    flags: BTreeSet<String>,
}

impl Draft {
    pub(super) fn usual(unit: &str, is_authority: bool, issuer: Option<&Draft>) -> Draft {
        let mut draft = Draft {
            key: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key"),
            version: 3,
            serial: vec![1],
            unit: unit.to_owned(),
            common_name: der(0x0c, b"name"),
            issuer: issuer.map(Draft::subject),
            validity: ["000101000000Z", "20990101000000Z"].map(String::from),
            extensions: BTreeMap::new(),
            parts: BTreeMap::new(),
            critical: BTreeSet::new(),
            flags: BTreeSet::new(),
        };
        draft.change(if is_authority { "basic=ca" } else { "names=ip:127.0.0.1" }, Role::Client);
        draft
    }

    pub(super) fn change(&mut self, word: &str, role: Role) {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        let items = || value.split(',').filter(|item| !item.is_empty());
        let number = || value.parse::<u8>().expect("a number");
        let tagged =
            || value.split_once(':').map(|(tag, bytes)| (hex(tag)[0], hex(bytes))).expect("a tag");
        match name {
            "." => {}
            "version" => self.version = number(),
            "serial" => self.serial = hex(value),
            "issuer" => self.issuer = Some(subject(value, &self.common_name)),
            "name" => self.common_name = der(tagged().0, &tagged().1),
            "expired" => self.validity[1] = LONG_AGO.into(),
            "future" => self.validity[0] = "20980101000000Z".into(),
            "until" => self.validity[1] = value.into(),
            "basic" if value == "absent" => drop(self.extensions.remove(&BASIC_CONSTRAINTS)),
            "basic" => self.set(BASIC_CONSTRAINTS, basic_constraints(value)),
            "usage" => self.set(KEY_USAGE, der(3, &hex(value))),
            "purposes" => self.set(PURPOSES, sequence(items().map(|item| purpose(item, role)))),
            "unknown" => self.set(UNKNOWN, NULL.into()),
            "critical" if value == "unknown" => {
                self.set(UNKNOWN, NULL.into());
                self.critical.insert(UNKNOWN);
            }
            "critical" => self.critical.extend(hex(value)),
            "raw" => self.set(tagged().0, tagged().1),
            "names" => self.add(ALT_NAMES, 0, items().map(general_name)),
            "permit" | "exclude" => {
                let tag = if name == "permit" { 0xa0 } else { 0xa1 };
                self.add(NAME_CONSTRAINTS, tag, items().map(|item| sequence([general_name(item)])));
            }
            "policies" => {
                self.set(POLICIES, sequence(items().map(|item| sequence([policy(item)]))))
            }
            "map" => self.add(POLICY_MAPPINGS, 0, [sequence(value.split(':').map(policy))]),
            "require" => drop(self.parts.insert((POLICY_CONSTRAINTS, 0x80), vec![number()])),
            "inhibit-map" => drop(self.parts.insert((POLICY_CONSTRAINTS, 0x81), vec![number()])),
            "inhibit-any" => self.set(INHIBIT_ANY_POLICY, der(2, &[number()])),
            "unsent" | "and-itself" | "and-expired" | "and-garbage" | "forged"
            | "trailing-byte" | "null-parameters" | "two-algorithms" | "compressed-key"
            | "key-off-curve" | "twice" | "huge-identifier" | "explicit-defaults"
            | "self-issued" => {
                self.flags.insert(name.to_owned());
            }
            _ => panic!("no such word: {word}"),
        }
    }

    fn set(&mut self, extension: u8, value: Vec<u8>) {
        self.extensions.insert(extension, value);
    }

    fn add(&mut self, extension: u8, tag: u8, items: impl IntoIterator<Item = Vec<u8>>) {
        self.parts.entry((extension, tag)).or_default().extend(items.into_iter().flatten());
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.contains(flag)
    }

    fn subject(&self) -> Vec<u8> {
        let issuers = self.issuer.clone().filter(|_| self.has("self-issued"));
        issuers.unwrap_or_else(|| subject(&self.unit, &self.common_name))
    }

    /// The certificate, and those that come with it.
    pub(super) fn certificates(&self, issuer: &Draft) -> Vec<Vec<u8>> {
        let own = self.encode(&self.validity[1], issuer);
        let all = [
            self.has("and-expired").then(|| self.encode(LONG_AGO, issuer)),
            self.has("and-itself").then(|| own.clone()),
            Some(own),
            self.has("and-garbage").then(|| sequence([])),
        ];
        all.into_iter().flatten().filter(|_| !self.has("unsent")).collect()
    }

    fn encode(&self, not_after: &str, issuer: &Draft) -> Vec<u8> {
        let algorithm = |has_null: bool| {
            sequence([
                der(6, &hex("2a8648ce3d040302")),
                if has_null { NULL.into() } else { vec![] },
            ])
        };
        let time = |text: &str| der(if text.len() > 13 { 0x18 } else { 0x17 }, text.as_bytes());
        let is_v1 = self.version == 1;
        let content = sequence([
            if is_v1 { vec![] } else { der(0xa0, &der(2, &[self.version - 1])) },
            der(2, &self.serial),
            algorithm(self.has("null-parameters")),
            self.issuer.clone().unwrap_or_else(|| self.subject()),
            sequence([time(&self.validity[0]), time(not_after)]),
            self.subject(),
            self.public_key(),
            if is_v1 { vec![] } else { der(0xa3, &self.encode_extensions()) },
        ]);
        let signed = if self.has("forged") { &[][..] } else { &content };
        let signature = bits(&issuer.key.sign(signed).expect("it signs"));
        let algorithm = algorithm(self.has("null-parameters") != self.has("two-algorithms"));
        let mut certificate = sequence([content, algorithm, signature]);
        certificate.extend(self.has("trailing-byte").then_some(0));
        certificate
    }

    fn public_key(&self) -> Vec<u8> {
        let mut point = self.key.der_bytes().to_vec();
        point[64] ^= u8::from(self.has("key-off-curve"));
        if self.has("compressed-key") {
            point = [&[2 + point[64] % 2], &point[1..33]].concat();
        }
        let p256 = ["2a8648ce3d0201", "2a8648ce3d030107"].map(|id| der(6, &hex(id)));
        sequence([sequence(p256), bits(&point)])
    }

    fn encode_extensions(&self) -> Vec<u8> {
        let mut joined: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
        for ((id, tag), part) in &self.parts {
            joined.entry(*id).or_default().extend(if *tag == 0 {
                part.clone()
            } else {
                der(*tag, part)
            });
        }
        let joined = joined.into_iter().map(|(id, parts)| (id, sequence([parts])));
        let values: BTreeMap<u8, Vec<u8>> = joined.chain(self.extensions.clone()).collect();
        let extension = |(id, value): (u8, Vec<u8>)| {
            let critical = match self.critical.contains(&id) {
                true => der(1, &[0xff]),
                false if self.has("explicit-defaults") => der(1, &[0]),
                false => vec![],
            };
            sequence([der(6, &[0x55, 0x1d, id]), critical, der(4, &value)])
        };
        let mut all: Vec<Vec<u8>> = values.into_iter().map(extension).collect();
        if self.has("twice") {
            all.extend(vec![extension((UNKNOWN, NULL.into())); 2]);
        }
        if self.has("huge-identifier") {
            all.push(sequence([policy("huge"), der(4, &NULL)]));
        }
        sequence(all)
    }
}

fn subject(unit: &str, common_name: &[u8]) -> Vec<u8> {
    let attribute = |id, value| der(0x31, &sequence([der(6, &[0x55, 4, id]), value]));
    sequence([attribute(11, der(0x0c, unit.as_bytes())), attribute(3, common_name.to_vec())])
}

/// `no`, `ca`, or the path length of an authority.
fn basic_constraints(value: &str) -> Vec<u8> {
    let length = value.parse().map(|length| der(2, &[length])).unwrap_or_default();
    sequence([der(1, &[if value == "no" { 0 } else { 0xff }]), length])
}

fn purpose(name: &str, role: Role) -> Vec<u8> {
    let id = match (name, role) {
        ("any", _) => "551d2500",
        ("this", Role::Server) | ("opposite", Role::Client) => "2b06010505070301",
        ("this" | "opposite", _) => "2b06010505070302",
        _ => "2a03",
    };
    der(6, &hex(id))
}

fn policy(name: &str) -> Vec<u8> {
    match name {
        "any" => der(6, &hex("551d2000")),
        "huge" => der(6, &hex("698880808000")),
        number => der(6, &[0x2a, number.parse().expect("a number")]),
    }
}

/// `dns:a.b`, `mail:a@b`, `uri:a://b`, `ip:1.2.3.4` with a mask behind a slash, or `other`.
fn general_name(text: &str) -> Vec<u8> {
    let octets = |address: &str| match address.parse().expect("an address") {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    match text.split_once(':') {
        Some(("mail", mailbox)) => der(0x81, mailbox.as_bytes()),
        Some(("dns", host)) => der(0x82, host.as_bytes()),
        Some(("uri", uri)) => der(0x86, uri.as_bytes()),
        Some(("ip", network)) => {
            der(0x87, &network.split('/').flat_map(octets).collect::<Vec<_>>())
        }
        Some(("bytes", address)) => der(0x87, &hex(address)),
        _ => der(0x88, &[0x2a, 3]),
    }
}

fn bits(bytes: &[u8]) -> Vec<u8> {
    der(3, &[&[0], bytes].concat())
}

fn sequence(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    der(0x30, &items.into_iter().flatten().collect::<Vec<u8>>())
}

fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(content.len()).expect("it is short").to_be_bytes();
    let head = match (high, low) {
        (0, ..0x80) => vec![tag, low],
        (0, _) => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

fn hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal digits");
    (0..text.len()).step_by(2).map(byte).collect()
}
