//! Who gets in: both servers run with an input, and the same callers try each of their ports.

use crate::choices::Values::{Lists, Switch, Texts};
use crate::choices::{Setting, Values, setting};
use crate::input::Input;
use crate::started::Started;
use crate::{Outcome, Verdict, empty, judge_all, judge_each, only_etcd_refuses, only_keel_refuses};
use keel_sim::internal::random::Random;
use keel_testing::certificates::Authority;
use keel_testing::files::{copy_dir, temp_dir};
use keel_testing::http::{http_response, https_send};
use keel_testing::{ours, releases};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;

const CERT: Values = Texts(&["server.crt"]);
const KEY: Values = Texts(&["server.key"]);
const CA: Values = Texts(&["ca.crt", "ca.crt", "other-ca.crt"]);
const REVOKED: Values = Texts(&["revoked.crl"]);
const NAMES: Values =
    Lists(&[&["alice"], &["bob", "alice"], &["Alice", " bob"], &["alice,bob"], &["bob", ""]]);
const HOSTS: Values = Lists(&[&["localhost"], &["far.test"], &["FAR.test", "none.test"]]);

/// A port with TLS for clients, and its rules.
const CLIENTS: [&[Setting]; 2] = [
    &[
        setting("listen-client-urls", Texts(&["https://127.0.0.1:2379"])),
        setting("advertise-client-urls", Texts(&["https://127.0.0.1:2379"])),
        setting("listen-metrics-urls", Texts(&["https://127.0.0.1:2381"])),
        setting("cert-file", CERT).at("client-transport-security.cert-file"),
        setting("key-file", KEY).at("client-transport-security.key-file"),
        setting("trusted-ca-file", CA).at("client-transport-security.trusted-ca-file"),
    ],
    &[
        setting("client-cert-auth", Switch).at("client-transport-security.client-cert-auth"),
        setting("", NAMES).at("client-transport-security.allowed-cn"),
        setting("client-cert-allowed-hostname", HOSTS)
            .at("client-transport-security.allowed-hostname"),
        setting("", Switch).at("client-transport-security.skip-client-san-verification"),
        setting("client-crl-file", REVOKED).at("ClientTLSInfo.CRLFile"),
        setting("", Texts(&["alice", "alice,bob"])).at("ClientTLSInfo.AllowedCN"),
        setting("", Texts(&["far.test"])).at("ClientTLSInfo.AllowedHostname"),
    ],
];

/// A port with TLS for peers, and its rules.
const PEERS: [&[Setting]; 2] = [
    &[
        setting("listen-peer-urls", Texts(&["https://127.0.0.1:2380"])),
        setting("peer-cert-file", CERT).at("peer-transport-security.cert-file"),
        setting("peer-key-file", KEY).at("peer-transport-security.key-file"),
        setting("peer-trusted-ca-file", CA).at("peer-transport-security.trusted-ca-file"),
    ],
    &[
        setting("peer-client-cert-auth", Switch).at("peer-transport-security.client-cert-auth"),
        setting("peer-cert-allowed-cn", NAMES).at("peer-transport-security.allowed-cn"),
        setting("peer-cert-allowed-hostname", HOSTS).at("peer-transport-security.allowed-hostname"),
        setting("peer-skip-client-san-verification", Switch)
            .at("peer-transport-security.skip-client-san-verification"),
        setting("peer-crl-file", REVOKED).at("PeerTLSInfo.CRLFile"),
        setting("", Texts(&["alice", "alice,bob"])).at("PeerTLSInfo.AllowedCN"),
        setting("", Texts(&["far.test"])).at("PeerTLSInfo.AllowedHostname"),
    ],
];

/// Each port, and a page that it has.
const PORTS: [(&str, &str); 3] =
    [("127.0.0.1:2379", "/version"), ("127.0.0.1:2380", "/version"), ("127.0.0.1:2381", "/livez")];

const OK: &str = "HTTP/1.1 200";

#[test]
fn the_same_callers_get_in_as_with_etcd() {
    let dir = temp_dir();
    let callers = Callers::new(dir.path());
    judge_all(0..30, draw, |input| judge(input, &callers, dir.path()));
}

#[test]
fn with_an_empty_setting_nobody_gets_in_whom_etcd_refuses() {
    let dir = temp_dir();
    let callers = Callers::new(dir.path());
    let inputs = [CLIENTS, PEERS].into_iter().flat_map(|[port, rules]| {
        // The URLs stay, since the callers know them.
        let emptied = port.iter().chain(rules).filter(|setting| !setting.key.ends_with("-urls"));
        emptied.flat_map(move |setting| empty::inputs(setting, port))
    });
    judge_each(inputs, |input| judge(input, &callers, dir.path()));
}

fn draw(seed: u64) -> Input {
    let mut random = Random::stream(seed, "admitted");
    let [port, rules] = *random.pick(&[CLIENTS, PEERS]);
    let mut settings = port.to_vec();
    settings.extend((0..random.between(1, 2)).map(|_| *random.pick(rules)));
    match random.happens(750) {
        true => Input::with_file(&mut random, &settings),
        false => Input::without_file(&mut random, &settings),
    }
}

fn judge(input: &Input, callers: &Callers, certificates: &Path) -> Verdict {
    let admitted = |binary: &Path| {
        let dir = temp_dir();
        let dir = dir.path().join("server");
        copy_dir(certificates, &dir);
        let mut server = Started::new(binary, input, &dir);
        server.line("serving client traffic").map(|_| callers.admitted())
    };
    match (admitted(&ours()), admitted(&releases::newest().etcd)) {
        (Ok(ours), Ok(theirs)) if ours == theirs => Ok(Outcome::SameEffect),
        (Ok(ours), Ok(theirs)) => {
            Err(format!("only keel admits {:?}, only etcd {:?}", &ours - &theirs, &theirs - &ours))
        }
        (Ok(_), Err(why)) => only_etcd_refuses(input, &why),
        (Err(why), Ok(_)) => only_keel_refuses(&why),
        (Err(_), Err(_)) => Ok(Outcome::BothRefuse),
    }
}

/// Those who call, each with its certificate if it has one.
struct Callers {
    authority: Authority,
    all: Vec<(&'static str, Option<[String; 2]>)>,
}

impl Callers {
    /// Writes their files and the server's.
    fn new(dir: &Path) -> Callers {
        let authority = Authority::new(dir, "ca");
        authority.sign("server", 1);
        authority.revoke(&[3]);
        let all = vec![
            ("no certificate", None),
            ("alice", Some(authority.sign("alice", 2))),
            ("bob, who is revoked", Some(authority.sign("bob", 3))),
            ("a name with a comma", Some(authority.sign("alice,bob", 4))),
            ("another host", Some(authority.sign_for("far", 6, &["far.test"]))),
            ("another CA", Some(Authority::new(dir, "other-ca").sign("stranger", 7))),
        ];
        Callers { authority, all }
    }

    /// Who gets a page from which port.
    fn admitted(&self) -> BTreeSet<String> {
        let mut admitted = BTreeSet::new();
        for (port, page) in PORTS {
            let request =
                format!("GET {page} HTTP/1.1\r\nHost: {port}\r\nConnection: close\r\n\r\n");
            let is_page = |answer: Option<String>| answer.is_some_and(|it| it.starts_with(OK));
            if is_page(http_response(port, &request)) {
                admitted.insert(format!("{port}: no TLS"));
                continue;
            }
            for (name, shown) in &self.all {
                let answer = https_send(&self.authority, shown.as_ref(), port, &request);
                // etcd's peer port may leave the connection open.
                let status = answer.and_then(|it| io::read_to_string(it.take(OK.len() as u64)));
                if is_page(status.ok()) {
                    admitted.insert(format!("{port}: {name}"));
                }
            }
        }
        admitted
    }
}
