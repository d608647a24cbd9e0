//! The names in a certificate: the common name, and hosts, mailboxes and URIs.

use super::der::{Oid, Timestamp, read};
use asn1::{Asn1Read, BitString, ObjectIdentifier, SequenceOf, Set, Tlv};
use std::net::{IpAddr, Ipv6Addr};

const COMMON_NAME: Oid<'_> = Oid(&[0x55, 4, 3]);

const BOOLEAN: u8 = 1;
const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const OBJECT_IDENTIFIER: u8 = 6;
const UTF8_STRING: u8 = 12;
const NUMERIC_STRING: u8 = 18;
const PRINTABLE_STRING: u8 = 19;
const T61_STRING: u8 = 20;
const IA5_STRING: u8 = 22;
const UTC_TIME: u8 = 23;
const GENERALIZED_TIME: u8 = 24;
const BMP_STRING: u8 = 30;

/// The tags of alternative names and of constraints on them.
pub(super) const MAILBOX: u8 = 0x81;
pub(super) const HOST: u8 = 0x82;
pub(super) const URI: u8 = 0x86;
pub(super) const ADDRESS: u8 = 0x87;

#[derive(Asn1Read)]
struct Attribute<'a> {
    id: Oid<'a>,
    value: Tlv<'a>,
}

/// The common name of a subject or an issuer: the last one that is text, or empty. `None` if any attribute is
/// malformed.
pub(super) fn common_name(name: &[u8]) -> Option<String> {
    let mut common_name = String::new();
    for set in read::<SequenceOf<'_, Set<'_>>>(name)? {
        for Attribute { id, value } in attributes(set).ok()? {
            if let Some(text) = text(&value)?.filter(|_| id == COMMON_NAME) {
                common_name = text;
            }
        }
    }
    Some(common_name)
}

/// The library's `SetOf` requires the order of DER, and Go does not.
fn attributes<'a>(set: Set<'a>) -> asn1::ParseResult<Vec<Attribute<'a>>> {
    set.parse(|rest| {
        std::iter::from_fn(|| (!rest.is_empty()).then(|| rest.read_element())).collect()
    })
}

/// An attribute's value, if it is a string of a type that Go reads. `None` if it is malformed.
fn text(value: &Tlv<'_>) -> Option<Option<String>> {
    let (bytes, der) = (value.data(), value.full_data());
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte);
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || *byte == b' ';
    let latin1 = || Some(bytes.iter().copied().map(char::from).collect());
    match value.tag().as_u8()? {
        UTF8_STRING => String::from_utf8(bytes.to_vec()).ok().map(Some),
        NUMERIC_STRING => bytes.iter().all(is_numeric).then(latin1),
        PRINTABLE_STRING => bytes.iter().all(is_printable).then(latin1),
        IA5_STRING => bytes.is_ascii().then(latin1),
        T61_STRING => Some(latin1()),
        BMP_STRING => ucs2(bytes).map(Some),
        BOOLEAN => read::<bool>(der).and(Some(None)),
        INTEGER => read::<i64>(der).and(Some(None)),
        BIT_STRING => read::<BitString<'_>>(der).and(Some(None)),
        OBJECT_IDENTIFIER => read::<ObjectIdentifier>(der).and(Some(None)),
        UTC_TIME | GENERALIZED_TIME => read::<Timestamp>(der).and(Some(None)),
        _ => Some(None),
    }
}

/// Two bytes for each character, perhaps with a terminator.
fn ucs2(bytes: &[u8]) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    let character = |pair: &[u8; 2]| match u16::from_be_bytes(*pair) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        point => char::from_u32(point.into()),
    };
    pairs.strip_suffix(&[[0, 0]]).unwrap_or(pairs).iter().map(character).collect()
}

/// A subject's alternative name, of a kind that Go knows.
#[derive(Clone, Copy, Debug)]
pub(super) enum AltName<'a> {
    Host(&'a str),
    Mailbox(&'a str),
    Uri(&'a str),
    Address(IpAddr),
}

/// The alternative names in their extension.
pub(super) fn alt_names(extension: &[u8]) -> Option<Vec<AltName<'_>>> {
    let mut names = Vec::new();
    for name in read::<SequenceOf<'_, Tlv<'_>>>(extension)? {
        let bytes = name.data();
        names.push(match name.tag().as_u8()? {
            HOST => AltName::Host(ascii(bytes)?),
            MAILBOX => AltName::Mailbox(ascii(bytes)?),
            URI => AltName::Uri(ascii(bytes).filter(|uri| uri_host(uri).is_some())?),
            ADDRESS => AltName::Address(address(bytes)?),
            _ => continue,
        });
    }
    Some(names)
}

pub(super) fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Whether a domain is empty, or has only labels of visible characters: so it has no final dot.
pub(super) fn is_domain(domain: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|c| c.is_ascii_graphic());
    domain.is_empty() || domain.split('.').all(is_label)
}

/// The local part and the domain of a mailbox. Quoted local parts are refused.
pub(super) fn split_mailbox(mailbox: &str) -> Option<(&str, &str)> {
    let (local, domain) = mailbox.split_once('@')?;
    let is_atom = |atom: &str| !atom.is_empty() && consists_of(atom, "!#$%&'*+-/=?^_`{|}~");
    (local.split('.').all(is_atom) && is_domain(domain)).then_some((local, domain))
}

/// The host of a URI without its port; empty if it has none. `None` if Go cannot parse the URI.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let (rest, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    let (rest, _query) = rest.split_once('?').unwrap_or((rest, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(text, "+-.")
    };
    let rest = match rest.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) && !rest.starts_with('/') => return Some(""),
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        Some((start, _)) if !start.contains('/') => return None,
        _ => rest,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next());
    authority_host(authority.unwrap_or_default()).filter(|_| has_valid_escapes(rest))
}

fn authority_host(authority: &str) -> Option<&str> {
    let (user, place) = authority.rsplit_once('@').unwrap_or(("", authority));
    let with_port = place.rsplit_once(':').filter(|_| !place.ends_with(']'));
    let (host, port) = with_port.unwrap_or((place, ""));
    let is_host = match host.strip_prefix('[') {
        Some(literal) => literal.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok_and(is_not_mapped),
        None => consists_of(host, "-._~!$&'()*+,;=") && is_domain(place),
    };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    (is_host && is_port && consists_of(user, "-._~!$&'()*+,;=:%@")).then_some(host)
}

fn is_not_mapped(address: Ipv6Addr) -> bool {
    address.to_ipv4_mapped().is_none()
}

fn has_valid_escapes(text: &str) -> bool {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    text.split('%').skip(1).all(|rest| rest.as_bytes().get(..2).is_some_and(is_hex))
}

/// Whether a text has only letters, digits and these signs.
fn consists_of(text: &str, signs: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
}

/// Whether a name in a certificate is this host's. A star stands for the first label.
pub(super) fn matches_host(name: &str, host: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && !label.starts_with('-') && consists_of(label, "-_");
    let is_host_name = |text: &str| text.split('.').all(is_label);
    let relative = host.strip_suffix('.').unwrap_or(host);
    match name.strip_prefix("*.") {
        Some(domain) if is_host_name(domain) && is_host_name(relative) => {
            relative.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        None if is_host_name(name) && is_host_name(relative) => name.eq_ignore_ascii_case(relative),
        _ => !relative.is_empty() && name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_read_as_in_go() {
        let table: [(u8, &[u8], Option<&str>); 13] = [
            (UTF8_STRING, "rené".as_bytes(), Some("rené")),
            (UTF8_STRING, b"ren\xe9", None),
            (T61_STRING, b"etcd_ren\xe9", Some("etcd_rené")),
            (BMP_STRING, b"\0r\0\xe9", Some("ré")),
            (BMP_STRING, b"\0r\0\0", Some("r")),
            (BMP_STRING, b"\0r\0", None),
            (BMP_STRING, b"\xd8\x3d\xde\x00", None),
            (BMP_STRING, b"\xff\xfe", None),
            (PRINTABLE_STRING, b"*.a&b", Some("*.a&b")),
            (PRINTABLE_STRING, b"a_b", None),
            (NUMERIC_STRING, b"root", None),
            (IA5_STRING, "rené".as_bytes(), None),
            (26, b"visible", None),
        ];
        for (tag, bytes, expected) in table {
            let der = [&[tag, bytes.len() as u8], bytes].concat();
            let text = text(&read(&der).expect("it has a tag and a length"));
            assert_eq!(text.flatten().as_deref(), expected, "{tag} {bytes:?}");
        }
    }

    #[test]
    fn a_star_stands_for_one_label() {
        for (name, host, matches) in [
            ("a.b", "A.b", true),
            ("a.b", "a.b.", true),
            ("a.b.", "a.b", false),
            ("*.b", "a.b", true),
            ("*.b", "x.a.b", false),
            ("*.b", "b", false),
            ("*.b", ".b", false),
            ("*.b", "*.b", true),
            ("a*.b", "ax.b", false),
            ("*", "a", false),
            ("", "", false),
        ] {
            assert_eq!(matches_host(name, host), matches, "{name} {host}");
        }
    }
}
