//! Which clients a port accepts, and how it authenticates them.

use crate::{Secured, https_get};
use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::http::{http_exchange, http_get, https_exchange};
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::{assert_contains, files, in_parallel, ours, runtimes, strs};
use std::net::TcpStream;

#[test]
fn a_client_trusts_whom_its_authority_signed() {
    in_parallel(&runtimes(), |runtime| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let stranger = Authority::new(dir.path(), "stranger");
        let secured = Secured::signed_by(&authority, &[runtime]);
        // A connection that sends nothing delays no other.
        let _silent = TcpStream::connect(&secured.secure).expect("the server accepts connections");
        assert_eq!(secured.put(&["--cacert", &authority.file()]), Ok(()));
        assert_eq!(secured.put(&["--insecure-skip-tls-verify"]), Ok(()));
        assert_eq!(secured.ctl().env("SSL_CERT_FILE", authority.file()).ok("get a"), "a\nb\n");
        let why = secured
            .put(&["--cacert", &stranger.file()])
            .expect_err("a server of another authority is refused");
        assert_contains(&why, "certificate signed by unknown authority");
        assert!(why.ends_with("Error: context deadline exceeded\n"), "{why}");
        secured.server.wait_for_log_blocking("rejected connection on client endpoint");
        secured.server.wait_for_log_blocking("serving client traffic securely");
        try_other_schemes(&secured, &authority);
        // The plaintext port works as before.
        assert_eq!(secured.server.ctl().ok("get a"), "a\nb\n");
    });
}

#[test]
fn a_file_demands_certificates_through_a_merge_or_in_capitals() {
    in_parallel(&["<<: *tls", "trusted-CA-file: *authority"], |demand| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let ([cert, key], trusted) = (authority.sign("server", 1), authority.file());
        let [client, secure, peer] = [(); 3].map(|()| free_addr());
        let (file, data) = (dir.path().join("etcd.yaml"), dir.path().join("data"));
        let settings = [
            format!("data-dir: {}", data.display()),
            format!("listen-peer-urls: http://{peer}"),
            format!("initial-advertise-peer-urls: http://{peer}"),
            format!("initial-cluster: default=http://{peer}"),
            format!("listen-client-urls: http://{client},https://{secure}"),
            format!("advertise-client-urls: https://{secure}"),
            format!("shared: &tls {{trusted-ca-file: &authority {trusted}}}"),
            format!("client-transport-security: {{{demand}, cert-file: {cert}, key-file: {key}}}"),
        ];
        files::write(&file, settings.join("\n"));
        let flag = format!("--config-file={}", file.display());
        let mut server = Server::spawn_at(&ours(), &[&flag], &client, &peer);
        server.ready_blocking();
        let secured = Secured { server, secure };
        assert_eq!(secured.put_as(&authority, &authority.sign("client", 2)), Ok(()));
        secured.put(&["--cacert", &trusted]).expect_err("a client needs a certificate");
    });
}

fn try_other_schemes(secured: &Secured, authority: &Authority) {
    // A client without the scheme gets a hint.
    let why = etcdctl(&secured.secure).fails("--command-timeout=1s get a");
    assert_contains(&why, &format!("use https://{}", secured.secure));
    // Another spelling is accepted, and with a misspelt scheme nothing is sent.
    let ctl = etcdctl(&format!("HTTPS://{}", secured.secure));
    assert_eq!(ctl.ok(&["--cacert", &authority.file(), "get", "a"]), "a\nb\n");
    let endpoint = format!("httpss://{}", secured.server.endpoint());
    let why =
        format!("Error: {endpoint}: the scheme \"httpss\" is not supported: use http or https\n");
    assert_eq!(etcdctl(&endpoint).fails("get a"), why);
}

#[test]
fn a_client_must_have_a_good_certificate_where_it_is_asked_for() {
    in_parallel(&runtimes(), |runtime| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let (good, revoked) = (authority.sign("good", 2), authority.sign("revoked", 3));
        let strange = Authority::new(dir.path(), "stranger").sign("strange", 4);
        let secured = Secured::signed_by(
            &authority,
            &[
                &format!("--trusted-ca-file={}", authority.file()),
                &format!("--client-crl-file={}", authority.revoke(&[3, 77])),
                "--client-cert-allowed-hostname=localhost",
                "--client-cert-auth",
                runtime,
            ],
        );
        let put = |pair: &[String; 2]| secured.put_as(&authority, pair);
        assert_eq!(put(&good), Ok(()));
        each_refusal_has_its_reason(&secured, &authority, &revoked, &strange);
        // From now on the revocation list is shorter.
        authority.revoke(&[77]);
        assert_eq!(put(&revoked), Ok(()));
        authority.revoke(&[3, 77]);
        put(&revoked).expect_err("the certificate is revoked again");
    });
}

fn each_refusal_has_its_reason(
    secured: &Secured,
    authority: &Authority,
    revoked: &[String; 2],
    strange: &[String; 2],
) {
    let put = |pair: &[String; 2]| secured.put_as(authority, pair);
    let elsewhere = authority.sign_for("elsewhere", 5, &["example.com"]);
    let why = put(&elsewhere).expect_err("a certificate for another host is refused");
    assert_contains(&why, "remote error: tls: bad certificate");
    let table = [
        (revoked, "transport: certificate serial 03 revoked"),
        (strange, "certificate signed by unknown authority"),
        (&elsewhere, "client certificate authentication failed"),
    ];
    for (pair, expected) in table {
        put(pair).expect_err(expected);
        secured.server.wait_for_log_blocking(expected);
    }
    let why = secured
        .put(&["--cacert", &authority.file()])
        .expect_err("a client without a certificate is refused");
    assert_contains(&why, "remote error: tls: certificate required");
}

/// A client whose own certificate is in the CA file must not be able to sign others.
#[test]
fn a_client_that_is_trusted_signs_nobody() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let pinned = Authority::pinned(dir.path(), "pinned");
    let forged = pinned.sign("root", 1);
    let secured =
        Secured::signed_by(&authority, &[&format!("--trusted-ca-file={}", pinned.file())]);
    assert_eq!(secured.put_as(&authority, &[pinned.file(), pinned.key()]), Ok(()));
    secured.put_as(&authority, &forged).expect_err("a forged certificate is refused");
    secured.server.wait_for_log_blocking("certificate signed by unknown authority");
}

/// A server that asks clients for certificates, after these commands of etcdctl without one.
fn with_users(authority: &Authority, runtime: &str, setup: &[&str]) -> Secured {
    let secured = Secured::signed_by(
        authority,
        &[&format!("--trusted-ca-file={}", authority.file()), "--client-cert-auth", runtime],
    );
    for words in setup {
        secured.server.ctl().ok(*words);
    }
    secured
}

#[test]
fn a_user_is_known_by_the_certificate() {
    let dir = temp_dir();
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
        let put = |pair: &[String; 2]| secured.put_as(&authority, pair);
        assert_eq!(put(&ann), Ok(()));
        let why = put(&eve).expect_err("there is no such user");
        assert_contains(&why, "etcdserver: permission denied");
        // etcd refuses all JSON calls with such a certificate. Here they work, but only a token names a user.
        let (put, login) = (r#"{"key":"YQ=="}"#, r#"{"name":"root","password":"pw"}"#);
        for (shown, path, header, body, expected) in [
            (&ann, "kv/put", "", put, "user name is empty"),
            (&ann, "kv/put", "Authorization: wrong.1\r\n", put, "invalid auth token"),
            (&eve, "auth/authenticate", "", login, r#""token":"#),
        ] {
            let head = format!("POST /v3/{path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n");
            let request = format!("{head}{header}Content-Length: {}\r\n\r\n{body}", body.len());
            let answer = https_exchange(&authority, Some(shown), &secured.secure, &request);
            assert_contains(&answer, expected);
        }
    }
}

/// Certificates for machines often name hosts only. A health probe with one can check the member,
/// but reads no key.
#[test]
fn a_certificate_without_a_common_name_is_enough_for_what_is_no_key() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let [nameless, its_key] = &authority.sign_nameless("nameless", 2);
    for runtime in runtimes() {
        let secured = with_users(&authority, runtime, &["user add root:pw", "auth enable"]);
        let shown = ["--cacert", &authority.file(), "--cert", nameless, "--key", its_key];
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
            let done = secured.ctl().args(&shown).run(words);
            let why = done.stderr;
            assert_eq!(done.status.success(), refusal.is_empty(), "{words}: {why}");
            assert!(why.contains(refusal), "{words}: {why}");
        }
    }
}

/// The host whitelist is for plaintext clients: over TLS a client has verified the server's
/// certificate.
#[test]
fn names_are_asked_of_plain_clients_only() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let secured = Secured::start(&[files[0], files[1], "--host-whitelist=127.0.0.1"]);
    let by_name = |addr: &str| addr.replace("127.0.0.1", "localhost");
    let plain =
        http_get(&by_name(secured.server.endpoint()), "/version").expect("the page is served");
    assert!(plain.starts_with("HTTP/1.1 421 "), "{plain}");
    // A page in a browser may name any content type.
    let grpc = "POST /etcdserverpb.KV/Range HTTP/1.1\r\nHost: rebound.test\r\nConnection: close\r\n\
                Content-Type: application/grpc\r\nContent-Length: 8\r\n\r\n\0\0\0\0\x03\x0a\x01k";
    let plain = http_exchange(secured.server.endpoint(), grpc).expect("the server responds");
    assert!(plain.starts_with("HTTP/1.1 421 "), "{plain}");
    let secure = https_get(&authority, None, &by_name(&secured.secure), "/version");
    assert!(secure.starts_with("HTTP/1.1 200 "), "{secure}");
    // A container's health check works, too.
    let listened = format!("--listen-client-urls=https://{}", secured.secure);
    Tool::ours("etcd")
        .args(&["healthcheck", &listened, "--advertise-client-urls=http://a:1"])
        .ok(&files);
}

/// A stolen key reads no metrics from elsewhere.
#[test]
fn who_reads_metrics_is_where_its_certificate_says() {
    let dir = temp_dir();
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
    let flags = strs(&flags);
    for runtime in runtimes() {
        let secured = Secured::start(&[flags.as_slice(), &[runtime]].concat());
        let answer = https_get(&authority, Some(&pair), &metrics, "/metrics");
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
        let [cert, key] = &elsewhere;
        let shown = ["--cacert", &authority.file(), "--cert", cert, "--key", key];
        assert_eq!(secured.put(&shown), Ok(()), "clients may be anywhere");
        let _reader = etcdctl(&format!("https://{metrics}"))
            .args(&shown)
            .spawn("--dial-timeout=60s --command-timeout=60s get a");
        let refused = "\"ip-addresses\":[\"192.0.2.1\"],\"dns-names\":[],\"error\":\"x509: certificate is \
                       valid for 192.0.2.1, not 127.0.0.1\"";
        secured.server.wait_for_log_blocking(refused);
    }
}
