//! Which clients a port accepts, and how it authenticates them.

use crate::{Secured, ctl, dir, https_get};
use keel_testing::certificates::Authority;
use keel_testing::runtimes;
use keel_testing::server::{free_addr, http_exchange, http_get};
use std::net::TcpStream;
use std::process::Command;

#[test]
fn a_client_trusts_whom_its_authority_signed() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let stranger = Authority::new(dir.path(), "stranger");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    for runtime in runtimes() {
        let secured = Secured::start(&[files[0], files[1], runtime]);
        // A connection that sends nothing delays no other.
        let _silent = TcpStream::connect(&secured.secure).expect("it listens");
        assert_eq!(secured.put(&["--cacert", &authority.file()]), Ok(()));
        assert_eq!(secured.put(&["--insecure-skip-tls-verify"]), Ok(()));
        let trusted = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
            .env("SSL_CERT_FILE", authority.file())
            .args(["--endpoints", &format!("https://{}", secured.secure), "get", "a"])
            .output();
        assert_eq!(trusted.expect("our own tool can be run").stdout, b"a\nb\n");
        let why = secured.put(&["--cacert", &stranger.file()]).expect_err("it is not believed");
        assert!(why.contains("certificate signed by unknown authority"), "{why}");
        assert!(why.ends_with("Error: context deadline exceeded\n"), "{why}");
        let log = secured.server.log();
        assert!(log.contains("rejected connection on client endpoint"), "{log}");
        assert!(log.contains("serving client traffic securely"), "{log}");
        // A client without the scheme gets a hint.
        let endpoint = format!("--endpoints={}", secured.secure);
        let done = ctl(&[&endpoint, "--command-timeout=1s", "get", "a"]);
        let why = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(why.contains(&format!("use https://{}", secured.secure)), "{why}");
        // Another spelling is accepted, and with a misspelt scheme nothing is sent.
        let endpoint = format!("--endpoints=HTTPS://{}", secured.secure);
        let done = ctl(&[&endpoint, "--cacert", &authority.file(), "get", "a"]);
        assert_eq!(done.stdout, b"a\nb\n", "{}", String::from_utf8_lossy(&done.stderr));
        let endpoint = format!("httpss://{}", secured.server.endpoint());
        let done = ctl(&["--endpoints", &endpoint, "get", "a"]);
        let why = format!(
            "Error: {endpoint}: the scheme \"httpss\" is not supported: use http or https\n"
        );
        assert_eq!(String::from_utf8_lossy(&done.stderr), why);
        // The plaintext port works as before.
        let endpoint = format!("--endpoints={}", secured.server.endpoint());
        assert_eq!(ctl(&[&endpoint, "get", "a"]).stdout, b"a\nb\n");
    }
}

#[test]
fn a_client_must_have_a_good_certificate_where_it_is_asked_for() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let stranger = Authority::new(dir.path(), "stranger");
    let [cert, key] = &authority.sign("server", 1);
    let good = authority.sign("good", 2);
    let revoked = authority.sign("revoked", 3);
    let strange = stranger.sign("strange", 4);
    let elsewhere = authority.sign_for("elsewhere", 5, &["example.com"]);
    let flags = [
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={}", authority.file()),
        format!("--client-crl-file={}", authority.revoke(&[3, 77])),
        String::from("--client-cert-allowed-hostname=localhost"),
        String::from("--client-cert-auth"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for runtime in runtimes() {
        let secured = Secured::start(&[flags.as_slice(), &[runtime]].concat());
        let put = |pair: &[String; 2]| {
            let [cert, key] = pair;
            secured.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
        };
        assert_eq!(put(&good), Ok(()));
        let why = put(&elsewhere).expect_err("its name is not allowed");
        assert!(why.contains("remote error: tls: bad certificate"), "{why}");
        let table = [
            (&revoked, "transport: certificate serial 03 revoked"),
            (&strange, "certificate signed by unknown authority"),
            (&elsewhere, "client certificate authentication failed"),
        ];
        for (pair, expected) in table {
            put(pair).expect_err(expected);
            let log = secured.server.log();
            assert!(log.contains(expected), "{expected}: {log}");
        }
        let why = secured.put(&["--cacert", &authority.file()]).expect_err("it shows none");
        assert!(why.contains("remote error: tls: certificate required"), "{why}");
        // From now on the revocation list is shorter.
        authority.revoke(&[77]);
        assert_eq!(put(&revoked), Ok(()));
        authority.revoke(&[3, 77]);
        put(&revoked).expect_err("it is revoked again");
    }
}

/// A client whose own certificate is in the CA file must not be able to sign others.
#[test]
fn a_client_that_is_trusted_signs_nobody() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let pinned = Authority::pinned(dir.path(), "pinned");
    let forged = pinned.sign("root", 1);
    let flags = [
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={}", pinned.file()),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let secured = Secured::start(&flags);
    let put = |cert: &str, key: &str| {
        secured.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
    };
    assert_eq!(put(&pinned.file(), &pinned.key()), Ok(()));
    put(&forged[0], &forged[1]).expect_err("it is forged");
    let log = secured.server.log();
    assert!(log.contains("certificate signed by unknown authority"), "{log}");
}

/// A server that asks clients for certificates, after these commands of etcdctl without one.
fn with_users(authority: &Authority, runtime: &str, setup: &[&str]) -> Secured {
    let [cert, key] = &authority.sign("server", 1);
    let secured = Secured::start(&[
        &format!("--cert-file={cert}"),
        &format!("--key-file={key}"),
        &format!("--trusted-ca-file={}", authority.file()),
        "--client-cert-auth",
        runtime,
    ]);
    let plain = format!("--endpoints={}", secured.server.endpoint());
    for words in setup {
        let done = ctl(&words.split(' ').chain([plain.as_str()]).collect::<Vec<_>>());
        assert!(done.status.success(), "{words}: {}", String::from_utf8_lossy(&done.stderr));
    }
    secured
}

#[test]
fn a_user_is_known_by_the_certificate() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let (ann, eve) = (authority.sign("ann", 2), authority.sign("eve", 3));
    let setup = [
        "user add root:pw",
        "user add ann --no-password",
        "role add some",
        "role grant-permission some readwrite a",
        "user grant-role ann some",
        "auth enable",
    ];
    for runtime in runtimes() {
        let secured = with_users(&authority, runtime, &setup);
        let put = |[cert, key]: &[String; 2]| {
            secured.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
        };
        assert_eq!(put(&ann), Ok(()));
        let why = put(&eve).expect_err("there is no such user");
        assert!(why.contains("etcdserver: permission denied"), "{why}");
        // Calls in JSON do not authenticate users by certificate, and return an error.
        let answer = https_get(&authority, Some(&ann), &secured.secure, "/v3/kv/range");
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(answer.contains("CommonName of client"), "{answer}");
    }
}

/// Certificates for machines often name hosts only. A health probe with one can check the member,
/// but reads no key.
#[test]
fn a_certificate_without_a_common_name_is_enough_for_what_is_no_key() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let [nameless, its_key] = &authority.sign_nameless("nameless", 2);
    for runtime in runtimes() {
        let secured = with_users(&authority, runtime, &["user add root:pw", "auth enable"]);
        let secure = format!("--endpoints=https://{}", secured.secure);
        let shown = ["--cacert", &authority.file(), "--cert", nameless, "--key", its_key, &secure];
        let table = [
            ("endpoint status", ""),
            ("member list", ""),
            ("alarm list", ""),
            ("lease grant 60", ""),
            ("lease list", ""),
            ("get a", "etcdserver: permission denied"),
            ("endpoint hashkv", "etcdserver: user name is empty"),
        ];
        for (words, refusal) in table {
            let done = ctl(&words.split(' ').chain(shown).collect::<Vec<_>>());
            let why = String::from_utf8_lossy(&done.stderr).into_owned();
            assert_eq!(done.status.success(), refusal.is_empty(), "{words}: {why}");
            assert!(why.contains(refusal), "{words}: {why}");
        }
    }
}

/// The host whitelist is for plaintext clients: over TLS a client has verified the server's
/// certificate.
#[test]
fn names_are_asked_of_plain_clients_only() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let secured = Secured::start(&[files[0], files[1], "--host-whitelist=127.0.0.1"]);
    let by_name = |addr: &str| addr.replace("127.0.0.1", "localhost");
    let plain = http_get(&by_name(secured.server.endpoint()), "/version").expect("it answers");
    assert!(plain.starts_with("HTTP/1.1 421 "), "{plain}");
    // A page in a browser may name any content type.
    let grpc = "POST /etcdserverpb.KV/Range HTTP/1.1\r\nHost: rebound.test\r\nConnection: close\r\n\
                Content-Type: application/grpc\r\nContent-Length: 8\r\n\r\n\0\0\0\0\x03\x0a\x01k";
    let plain = http_exchange(secured.server.endpoint(), grpc).expect("it answers");
    assert!(plain.starts_with("HTTP/1.1 421 "), "{plain}");
    let secure = https_get(&authority, None, &by_name(&secured.secure), "/version");
    assert!(secure.starts_with("HTTP/1.1 200 "), "{secure}");
    // A container's health check works, too.
    let asked = Command::new(env!("CARGO_BIN_EXE_etcd"))
        .arg("healthcheck")
        .arg(format!("--listen-client-urls=https://{}", secured.secure))
        .args(["--advertise-client-urls=http://a:1", files[0], files[1]])
        .output()
        .expect("our own server can be run");
    assert!(asked.status.success(), "{}", String::from_utf8_lossy(&asked.stderr));
}

/// A stolen key reads no metrics from elsewhere.
#[test]
fn who_reads_metrics_is_where_its_certificate_says() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let pair = authority.sign("server", 1);
    let elsewhere = authority.sign_for("elsewhere", 2, &["192.0.2.1"]);
    let metrics = free_addr();
    let flags = [
        format!("--cert-file={}", pair[0]),
        format!("--key-file={}", pair[1]),
        format!("--trusted-ca-file={}", authority.file()),
        format!("--listen-metrics-urls=https://{metrics}"),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for runtime in runtimes() {
        let secured = Secured::start(&[flags.as_slice(), &[runtime]].concat());
        let answer = https_get(&authority, Some(&pair), &metrics, "/metrics");
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        let [cert, key] = &elsewhere;
        let shown = ["--cacert", &authority.file(), "--cert", cert, "--key", key];
        assert_eq!(secured.put(&shown), Ok(()), "clients may be anywhere");
        let endpoint = format!("--endpoints=https://{metrics}");
        ctl(&[&[endpoint.as_str(), "--command-timeout=1s", "get", "a"], &shown[..]].concat());
        let log = secured.server.log();
        let refused = "\"ip-addresses\":[\"192.0.2.1\"],\"dns-names\":[],\"error\":\"x509: certificate is \
                       valid for 192.0.2.1, not 127.0.0.1\"";
        assert!(log.contains(refused), "{log}");
    }
}
