//! Settings that stop a start, and those of the same shape that must not.
//!
//! A setting is a line of flags and variables, and then perhaps `file:` and the text of a configuration file.

use crate::parser::config::CheckedConfig;
use crate::parser::flags::{Empty, Kind, Options, flags};
use crate::parser::{Invocation, Settings};
use std::fs;

const CLIENT_TLS: &str = "--listen-metrics-urls=https://127.0.0.1:1 --cert-file=c --key-file=k";
const PEER_TLS: &str =
    "--listen-peer-urls=https://127.0.0.1:1 --peer-cert-file=c --peer-key-file=k";
const AUTOPILOT: &str = "--autopilot-peers=http://a:1,http://b:1";
const ARCHIVE: &str = "--archive-url=file:///a";
/// It ends within the section for peers.
const PEER_FILE: &str = "file: listen-peer-urls: https://127.0.0.1:1\n\
                         peer-transport-security:\n  cert-file: c\n  key-file: k\n";

#[derive(Clone, Copy, PartialEq)]
enum Member {
    New,
    Begun,
}

/// What `check-flags` says; an empty text if it passes.
fn verdict(setting: &str, member: Member) -> String {
    let dir = tempfile::tempdir().expect("there is room");
    if member == Member::Begun {
        fs::create_dir_all(dir.path().join("member/log")).expect("there is room");
        fs::write(dir.path().join("member/log/1.segment"), "").expect("there is room");
    }
    let (line, file) = setting.split_once("file: ").unzip();
    let words = line.unwrap_or(setting).split(' ').filter(|word| !word.is_empty());
    let (args, variables): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
    let mut args = Vec::from_iter(args.into_iter().map(String::from));
    if let Some(file) = file {
        fs::write(dir.path().join("f"), file).expect("there is room");
        args.push(format!("--config-file={}/f", dir.path().display()));
    }
    let variables = variables.into_iter().filter_map(|word| word.split_once('='));
    let checked = Settings::read(args, variables.map(|(name, value)| (name.into(), value.into())));
    let checked = checked.and_then(|wanted| {
        let Invocation::Serve(settings) = wanted else { panic!("{setting} starts no server") };
        match member {
            Member::New => CheckedConfig::of(&settings),
            Member::Begun => {
                CheckedConfig::of(&settings.with("data-dir", dir.path().display().to_string()))
            }
        }
    });
    let line = checked.err().map(|refusal| refusal.line).unwrap_or_default();
    line.replace(&format!("{}/", dir.path().display()), "")
}

/// Each setting with a part of its refusal, or with an empty text if it passes.
#[track_caller]
fn check(member: Member, table: &[(&str, &str)]) {
    let wrong = table.iter().filter_map(|(setting, part)| {
        let verdict = verdict(setting, member);
        let is_right = verdict.contains(part) && verdict.is_empty() == part.is_empty();
        (!is_right || verdict.contains('\n')).then(|| format!("{setting:?} gives {verdict:?}"))
    });
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_empty_value_is_refused_unless_etcd_takes_it_as_unset() {
    let named = &format!("{PEER_TLS} --peer-trusted-ca-file=a");
    let named_in_file = &format!("{PEER_FILE}  trusted-ca-file: a\n");
    check(
        Member::New,
        &[
            (
                &format!("{named} --peer-cert-allowed-cn="),
                "--peer-cert-allowed-cn is empty: give it a value, or leave it out to admit every \
                 certificate of the CA",
            ),
            (&format!("{named} --peer-cert-allowed-hostname=,"), "hostname is empty"),
            (&format!("{named} --peer-cert-allowed-cn=a,"), ""),
            (&format!("{named} ETCD_PEER_CERT_ALLOWED_CN="), ""),
            (&format!("{named} ETCD_PEER_CERT_ALLOWED_CN=,"), "ETCD_PEER_CERT_ALLOWED_CN is empty"),
            (&format!("{named_in_file}  allowed-cn:"), ""),
            (&format!("{named_in_file}  allowed-cn: []"), ""),
            (&format!("{named_in_file}  allowed-cn: ''"), "f, line 6: peer-transport-security.al"),
            (&format!("{named_in_file}  allowed-cn:\n  -"), "has only empty items"),
            ("--host-whitelist=", "--host-whitelist is empty"),
            ("file: host-whitelist: ''", ""),
            ("file: host-whitelist: ','", "host-whitelist is empty"),
            ("--name=", "--name is empty: give it a value, or leave it out to use default"),
            ("--data-dir= --wal-dir= --listen-peer-urls= --cert-file= --tls-min-version=", ""),
            ("--listen-peer-urls=http://127.0.0.1:1,", "the list has an empty item"),
        ],
    );
}

#[test]
fn an_empty_flag_undoes_no_protection() {
    check(
        Member::New,
        &[
            (
                &format!("{CLIENT_TLS} --trusted-ca-file=a --trusted-ca-file="),
                "the last --trusted-ca-file is empty: it would undo the earlier one",
            ),
            ("--wal-dir=/a --wal-dir=", "the last --wal-dir is empty"),
            ("--config-file=/a --config-file=", "the last --config-file is empty"),
            (&format!("{ARCHIVE} --archive-url="), "the last --archive-url is empty"),
            ("--discovery-srv=a.invalid --discovery-srv=", "the last --discovery-srv is empty"),
            (&format!("{CLIENT_TLS} --trusted-ca-file= --trusted-ca-file=a"), ""),
            (&format!("{AUTOPILOT} --initial-cluster=a=http://a:1 --initial-cluster="), ""),
            ("--wal-dir=/a --wal-dir= ETCD_WAL_DIR=/a", ""),
            ("--tls-min-version=TLS1.2 --tls-min-version= --log-level=warn --log-level=", ""),
        ],
    );
}

#[test]
fn a_protection_of_keels_own_is_refused_in_every_empty_form_while_it_would_act() {
    check(
        Member::Begun,
        &[
            (&format!("{ARCHIVE} --archive-recipients="), "to write the archive in clear text"),
            (&format!("{ARCHIVE} ETCD_ARCHIVE_RECIPIENTS="), "ETCD_ARCHIVE_RECIPIENTS is empty"),
            ("file: archive-url: file:///a\narchive-recipients:", "line 2: archive-recipients is"),
            (&format!("{AUTOPILOT} --autopilot-root-password-file="), "password-file is empty"),
            (&format!("{AUTOPILOT} ETCD_AUTOPILOT_NAME="), "ETCD_AUTOPILOT_NAME is empty"),
            ("--archive-recipients= --autopilot-root-password-file= --shadow-cacert=", ""),
        ],
    );
}

#[test]
fn only_a_new_member_needs_to_know_its_cluster() {
    let table = [
        ("--initial-cluster=", "to start a new cluster of this member alone"),
        ("file: initial-cluster: ''", "f, line 1: initial-cluster is empty"),
        ("--initial-cluster-state=", "--initial-cluster-state is empty"),
        ("ETCD_AUTOPILOT_PEERS=", "ETCD_AUTOPILOT_PEERS is empty"),
        ("--shadow-of=", "--shadow-of is empty"),
        ("--shadow-cacert=a", "--shadow-cacert cannot act without --shadow-of"),
        (
            "--discovery-token=t --discovery-endpoints=http://a:1 --discovery-cacert=a",
            "the flags for TLS to http://a:1 cannot act",
        ),
        ("--discovery-token=t --discovery-endpoints=a:1 --discovery-cacert=a", ""),
        ("--discovery-srv-name=a", "cannot act without --discovery-srv"),
        (&format!("{AUTOPILOT} --autopilot-restore-from="), "to start without that backup"),
        ("ETCD_INITIAL_CLUSTR=a=http://a:1", "rename it to ETCD_INITIAL_CLUSTER,"),
        ("ETCD_INITIAL_CLUSTER_STATUS=existing", "rename it to ETCD_INITIAL_CLUSTER_STATE,"),
        ("--initial-cluster-state=existing file: ", "set initial-cluster-state there"),
        ("ETCD_INITIAL_CLUSTER_STATE=existing file: ", "set initial-cluster-state there"),
        ("ETCD_INITIAL_CLUSTER=a=http://a:1,b=http://b:1 file: ", "set initial-cluster there"),
        (
            "ETCD_INITIAL_CLUSTER=a=http://a:1,a=http://a:2 ETCD_INITIAL_CLUSTER_STATE=new file: ",
            "",
        ),
        ("ETCD_INITIAL_CLUSTER_STATE=existing file: autopilot-peers: http://a:1,http://b:1", ""),
        (
            "ETCD_INITIAL_CLUSTER=a=http://a:1,b=http://b:1 ETCD_INITIAL_CLUSTER_STATE=existing \
             file: name: a\ninitial-cluster: a=http://a:1,b=http://b:1\n\
             initial-cluster-state: existing",
            "",
        ),
        ("--initial-cluster= --discovery-srv=a.invalid", ""),
        (&format!("{AUTOPILOT} --initial-cluster= --initial-cluster-state="), ""),
        ("ETCD_INITIAL_CLUSTER= ETCD_INITIAL_CLUSTER_STATE=", ""),
        ("file: initial-cluster:\ninitial-cluster-state: ''", ""),
    ];
    check(Member::New, &table);
    check(Member::Begun, &table.map(|(setting, _)| (setting, "")));
}

#[test]
fn no_default_stands_in_for_an_empty_text_unless_the_table_says_so() {
    for flag in flags().filter(|flag| flag.empty != Empty::Unset && !flag.default.is_empty()) {
        let line = format!("--{}=", flag.name);
        if flag.empty == Empty::Value && flag.kind == Kind::Text {
            let options = Options::of(&Settings::of_line(&[&line])).expect(&line);
            assert_eq!(options.written.text(flag.name), "");
        } else {
            let line = match flag.name {
                "shadow-user" => line + " --shadow-of=a:1",
                _ => line + " --auto-compaction-retention=1",
            };
            assert!(verdict(&line, Member::New).contains(flag.name), "{line}");
        }
    }
}

#[test]
fn a_key_that_was_meant_to_protect_is_refused_with_its_line() {
    let with = |lines: &str| format!("{PEER_FILE}{lines}");
    check(
        Member::Begun,
        &[
            (
                &with("peer-trusted-ca-file: a"),
                "f, line 5: peer-trusted-ca-file would be ignored: write it as \
                 peer-transport-security.trusted-ca-file, or remove it",
            ),
            (&with("client-cert-auth: true"), "as client-transport-security.client-cert-auth,"),
            (&with("  client_cert_auth: yes"), "as peer-transport-security.client-cert-auth,"),
            (
                &with("  peer-client-cert-auth: true"),
                "as peer-transport-security.client-cert-auth,",
            ),
            (&with("  trusted-ca-flie: a"), "as peer-transport-security.trusted-ca-file,"),
            (&with("  ca-file: a"), "as peer-transport-security.trusted-ca-file,"),
            (&with("  allowed-cns: [a]"), "as peer-transport-security.allowed-cn,"),
            (&with("  crl-file: a"), "as peer-crl-file,"),
            (&with("  tls-min-version: TLS1.3"), "as tls-min-version,"),
            (&with("  verify: true"), "line 5: peer-transport-security.verify would be ignored"),
            (&with("peer-transport-security.trusted-ca-file: a"), "line 5"),
            (
                &with("PeerTLSInfo: {TrustedCAFile: a}"),
                "as peer-transport-security.trusted-ca-file",
            ),
            (&with("PeerTLSInfo: {CipherSuites: [49199]}"), "as cipher-suites,"),
            ("file: peer_transport_security: &a {cert-file: c}", "as peer-transport-security.cert"),
            ("file: tls:\n  trusted-ca-file: a", "line 2: tls.trusted-ca-file would be ignored"),
            ("file: args:\n- --trusted-ca-file=a", "line 1: args.trusted-ca-file would be ignored"),
            ("file: args:\n- --log-level=debug", ""),
            ("file: tls:\n- trusted-ca-file: a", "line 2: tls.trusted-ca-file would be ignored"),
            ("file: x: [[&unused {wal-dir: /a}]]", "x.wal-dir would be ignored"),
            ("file: HostWhitelist: {a.test: {}}", "as host-whitelist,"),
            ("file: autopilot-root-password: a", "name that in autopilot-root-password-file,"),
            ("file: wal_dir: /a", "as wal-dir,"),
            ("file: archive-url: file:///a\narchive-recipient: a", "as archive-recipients,"),
            (&with("peer-transport-security: {auto-tls: true}"), "line 3: peer-transport-secu"),
            (
                "file: listen-metrics-urls: https://127.0.0.1:1\n\
                 client-transport-security: {cert-file: c, key-file: k, trusted-ca-file: a}\n\
                 peer-transport-security: {cert-file: c, key-file: k}\ntrusted-ca-file: a",
                "line 4: trusted-ca-file would be ignored: write it as peer-transport-security.",
            ),
            (
                &with("  trusted-ca-file: a\n  trusted-ca-file:"),
                "line 5: peer-transport-security.t",
            ),
            (&with("  client-cert-auth: true\n  <<: {client-cert-auth: false}"), "line 5"),
            (&with("unused: &x {peer-trusted-ca-file: a}"), "line 5: unused.peer-trusted-ca-file"),
            (&with("---\npeer-crl-file: a"), "line 6: peer-crl-file would be ignored: write each"),
        ],
    );
}

#[test]
fn a_key_that_asks_for_nothing_or_for_what_holds_only_gets_a_warning() {
    let with = |lines: &str| format!("{PEER_FILE}{lines}");
    check(
        Member::New,
        &[
            (&with("  ca-file:\n  peer-client-cert-auth: false\nclient-cert-auth: no"), ""),
            (&with("  ca-file: a\n  peer-client-cert-auth: true\n  trusted-ca-file: a"), ""),
            (&with("PeerTLSInfo: {CertFile: '', MinVersion: 0, EmptyCN: false, Logger: {}}"), ""),
            ("file: x-tls: &tls {cert-file: c, key-file: k}\npeer-transport-security: *tls", ""),
            ("file: x: [&tls {cert-file: c, key-file: k}]\npeer-transport-security: *tls", ""),
            ("file: x: &x {auto-tls: true}\npeer-transport-security: {<<: *x, auto-tls: no}", ""),
            ("file: proxy: 'off'\nenable-v2: true\ndebug: false\nlog-output: default", ""),
            ("file: snapshot-cont: 5\nproxy-dial-timeout: 1000\nlog-package-levels: a=b", ""),
        ],
    );
}

#[test]
fn a_variable_is_refused_only_if_it_nearly_names_a_protection() {
    check(
        Member::New,
        &[
            (
                &format!("{ARCHIVE} ETCD_ARCHIVE_RECIPIENT=a"),
                "the variable \"ETCD_ARCHIVE_RECIPIENT\" would be ignored: rename it to \
                 ETCD_ARCHIVE_RECIPIENTS, or unset it",
            ),
            ("ETCD_DATADIR=/a", "to ETCD_DATA_DIR,"),
            ("etcd_data_dir=/a", "to ETCD_DATA_DIR,"),
            ("\u{feff}ETCD_DATA_DIR=/a", "to ETCD_DATA_DIR,"),
            ("ETCD_CONFIGFILE=/a", "to ETCD_CONFIG_FILE,"),
            ("ETCD_PEER_CA_FILE=a", "to ETCD_PEER_TRUSTED_CA_FILE,"),
            ("ETCD_PEER_CERT_AUTH=true", "to ETCD_PEER_CLIENT_CERT_AUTH,"),
            ("ETCD_CLIENT_TRUSTED_CA_FILE=a", "to ETCD_TRUSTED_CA_FILE,"),
            ("ETCD_PEER_ALLOWED_CN=a", "to ETCD_PEER_CERT_ALLOWED_CN,"),
            ("ETCD_CLIENT_CA_FILE=a", "to ETCD_TRUSTED_CA_FILE,"),
            ("ETCD_CLIENT_CERT_ALLOWED_CN=a", "allowed-cn in a configuration file"),
            ("ETCD_PEER_CA=a", "to ETCD_PEER_TRUSTED_CA_FILE,"),
            ("ETCD_TRUSTED_CA_PATH=a", "to ETCD_TRUSTED_CA_FILE,"),
            (&format!("{ARCHIVE} ETCD_ARCHIVE_RECIPIENTS_FILE=a"), "to ETCD_ARCHIVE_RECIPIENTS,"),
            (&format!("{ARCHIVE} ETCD_ARCHIVE_RECIPIENT_FILE=a"), "to ETCD_ARCHIVE_RECIPIENTS,"),
            (
                &format!("{AUTOPILOT} ETCD_AUTOPILOT_ROOT_PASSWORD=a"),
                "keep the password in a file, and name that in ETCD_AUTOPILOT_ROOT_PASSWORD_FILE,",
            ),
            ("ETCD_AUTOPILOT_PASSWORD=a", "in ETCD_AUTOPILOT_ROOT_PASSWORD_FILE,"),
            (
                "ETCD_ARCHIVE_RECIPIENT=a file: archive-url: file:///a",
                "would be ignored: set archive-recipients in the configuration file, or unset it",
            ),
            (&format!("ETCD_PEER_CA=a {PEER_FILE}  trusted-ca-file: a"), ""),
            (
                "ETCD_CONFIGFILE=/a ETCD_CONF_FILE=/a ETCD_DAEMON_USER=a ETCD_LOG_LEVEL=warn file: ",
                "",
            ),
            (
                "ETCD_ROOT_PASSWORD=a ETCD_ROOT_PASSWORD_FILE=/a ETCD_ARCHIVE_BASE_URL=a ETCD_CA=a",
                "",
            ),
            // Bitnami's image copies such variables into the file.
            (&format!("ETCD_CFG_PEER_TRUSTED_CA_FILE=a {PEER_FILE}  trusted-ca-file: a"), ""),
            ("ETCD_DISCOVERY_PORT=tcp://a:1 ETCD_DISCOVERY_URL=http://a:1", ""),
            ("ETCD_DATADIR=/a --data-dir=/a", ""),
            ("ETCD_PEER_CERT_AUTH=false ETCD_CA_FILE= ETCD_CLIENT_CERT=/a", ""),
            ("ETCD_SNAPSHOT_CONT=5 ETCD_PROXY=off ETCD_ENABLE_V2=true ETCD_VERSION=3", ""),
            ("ETCDCTL_CERT_FILE=a ETCDCTL_KEY_FILE=a ETCDCTL_CA_FILE=a NODE_A_ETCD_NAME=a", ""),
            // Kubernetes adds these for Services that are called etcd, etcd-client, etcd-peer and etcd-data.
            ("ETCD_SERVICE_HOST=10.0.0.1 ETCD_SERVICE_PORT=2379 ETCD_SERVICE_PORT_CLIENT=2379", ""),
            ("ETCD_PORT=tcp://a:1 ETCD_PORT_2379_TCP_ADDR=a ETCD_PORT_2379_TCP_PROTO=tcp", ""),
            ("ETCD_CLIENT_PORT=tcp://a:1 ETCD_PEER_PORT=tcp://a:1 ETCD_DATA_PORT=tcp://a:1", ""),
        ],
    );
}

#[test]
fn a_file_must_not_overrule_a_protection_that_it_lacks() {
    check(
        Member::New,
        &[
            (
                &format!("--peer-client-cert-auth {PEER_FILE}"),
                "--peer-client-cert-auth cannot act, since only the configuration file counts: set \
                 peer-transport-security.client-cert-auth there, or leave it out",
            ),
            (
                &format!("ETCD_PEER_TRUSTED_CA_FILE=a {PEER_FILE}"),
                "ETCD_PEER_TRUSTED_CA_FILE cannot",
            ),
            ("--archive-recipients= file: archive-url: file:///a", "--archive-recipients cannot"),
            (&format!("--peer-trusted-ca-file=b {PEER_FILE}  trusted-ca-file: a"), "cannot act"),
            (&format!("--peer-trusted-ca-file=a {PEER_FILE}  trusted-ca-file: a"), ""),
            ("--data-dir=/a file: ", "--data-dir cannot act"),
            (&format!("ETCD_PEER_CERT_FILE=a {PEER_FILE}"), ""),
            (
                "ETCD_NAME=a ETCD_DATA_DIR=/a ETCD_CLIENT_CERT_AUTH=false --log-level=warn file: ",
                "",
            ),
        ],
    );
}

#[test]
fn a_secret_in_a_value_is_refused_and_not_shown() {
    for setting in [
        "--advertise-client-urls=http://ann:secret@a:1",
        "--initial-advertise-peer-urls=http://a:1,http://ann:secret@a",
        "--initial-cluster=default=http://ann:secret@localhost:2380",
        "--listen-metrics-urls=http://ann:secret@127.0.0.1:1",
        "--self-repair-from=http://ann:secret,@a:1",
        "--advertise-client-urls=http://ann:secret#1@a:1",
        "--initial-cluster=default=http://ann:secret#1@localhost:2380",
        "--cors=http://ann:secret@a:1",
        "--autopilot-peers=srv+http://ann:secret@a.invalid --autopilot-size=3",
        "--discovery-proxy=http://ann:secret@a:1",
        "--auth-token=jwt,sign-method=HS256,priv-key=secret==",
    ] {
        let line = verdict(setting, Member::Begun);
        assert!(!line.is_empty() && !line.contains("secret"), "{setting} gives {line:?}");
    }
    check(
        Member::New,
        &[
            ("--name=a@b --initial-cluster=a@b=http://localhost:2380", ""),
            ("--advertise-client-urls=unix:///run/etcd@a/socket", ""),
            ("ETCD_ADVERTISE_CLIENT_URLS=http://a:1#ask-ann@a.test", ""),
        ],
    );
}

#[test]
fn a_setting_that_cannot_act_without_another_is_refused() {
    let jwt = "--auth-token=jwt,priv-key=k,sign-method=RS256";
    check(
        Member::Begun,
        &[
            (
                "--client-cert-auth",
                "--client-cert-auth cannot act, since no client URL has TLS: write https:// in \
                 --listen-client-urls, or leave it out",
            ),
            ("--cert-file=c --key-file=k", "--cert-file cannot act, since no client URL"),
            ("--auto-tls", "--auto-tls cannot act, since no client URL"),
            ("--cert-file=c", "must both be present"),
            (&format!("{CLIENT_TLS} --client-cert-allowed-hostname=a"), "add --trusted-ca-file,"),
            (&format!("{CLIENT_TLS} --client-crl-file=a"), "add --trusted-ca-file,"),
            (&format!("{PEER_TLS} --peer-cert-allowed-cn=a"), "add --peer-trusted-ca-file,"),
            (&format!("{PEER_FILE}  allowed-cn: [a]"), "add peer-transport-security.trusted-ca-f"),
            ("--peer-client-cert-auth", "add --peer-cert-file and --peer-key-file,"),
            ("--peer-auto-tls --peer-trusted-ca-file=a", "--peer-auto-tls checks no certificate"),
            ("--peer-auto-tls --peer-client-cert-auth", "--peer-auto-tls checks no certificate"),
            (&format!("{jwt} --auth-token-ttl=60"), "add ttl=60s to --auth-token"),
            (&format!("{jwt},tll=1m"), "only jwt has options"),
            ("--auth-token=simple,ttl=1m", "only jwt has options"),
            ("--bcrypt-cost=32", "from 4 to 31"),
            (&format!("{jwt} --auth-token-ttl=600 --bcrypt-cost=0"), ""),
            (&format!("{PEER_TLS} --peer-auto-tls --peer-trusted-ca-file=a"), ""),
            // The first round of turning on peer TLS, in which the URL is still plain.
            (
                "--peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=a \
                 --peer-client-cert-auth --peer-cert-allowed-cn=a",
                "",
            ),
        ],
    );
}
