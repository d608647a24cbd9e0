//! Certificates as files: replaced, self-signed, and in invalid combinations.

use crate::Secured;
use base64::{Engine, engine::general_purpose::STANDARD};
use keel_testing::certificates::Authority;
use keel_testing::files::{self, temp_dir};
use keel_testing::tool::Tool;
use keel_testing::wait::until_blocking;
use keel_testing::{assert_contains, in_parallel, runtimes};
use std::fs;

#[test]
fn a_certificate_that_is_replaced_is_shown_without_a_restart() {
    let dir = temp_dir();
    let old = Authority::new(dir.path(), "old");
    let secured = Secured::signed_by(&old, &[]);
    assert_eq!(secured.put(&["--cacert", &old.file()]), Ok(()));
    let new = Authority::new(dir.path(), "new");
    new.sign("server", 1);
    assert_eq!(secured.put(&["--cacert", &new.file()]), Ok(()));
    secured.put(&["--cacert", &old.file()]).expect_err("the server shows the new certificate");
}

#[test]
fn files_that_are_half_replaced_leave_the_last_usable_ones_in_force() {
    in_parallel(&runtimes(), |runtime| {
        let dir = temp_dir();
        let authority = Authority::new(dir.path(), "authority");
        let ([cert, key], [next, _]) = (authority.sign("server", 1), authority.sign("next", 2));
        let (good, revoked) = (authority.sign("good", 3), authority.sign("revoked", 4));
        let (trusted, list) = (format!("{}.copy", authority.file()), authority.revoke(&[]));
        fs::copy(authority.file(), &trusted).expect("the file can be copied");
        let secured = Secured::start(&[
            &format!("--cert-file={cert}"),
            &format!("--key-file={key}"),
            &format!("--trusted-ca-file={trusted}"),
            &format!("--client-crl-file={list}"),
            runtime,
        ]);
        let put = |pair: &[String; 2]| secured.put_as(&authority, pair);
        let goes_on = |why: &str| {
            assert_eq!([put(&good), put(&good)], [Ok(()), Ok(())], "{why}");
            assert_warns_once(&secured, why);
        };
        fs::copy(next, &cert).expect("the file can be copied");
        goes_on("private key does not match public key");
        halve(&trusted);
        goes_on(&trusted);
        files::remove_file(&trusted);
        goes_on("no such file or directory");
        // A revocation does not wait for the other files.
        authority.revoke(&[4]);
        assert_eq!([put(&good).is_ok(), put(&revoked).is_ok()], [true, false]);
    });
}

#[test]
fn a_revocation_list_that_cannot_be_read_admits_nobody() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let (good, revoked) = (authority.sign("good", 3), authority.sign("revoked", 4));
    let list = authority.revoke(&[]);
    let nobody = files::read(&list);
    let trusted = format!("--trusted-ca-file={}", authority.file());
    let secured = Secured::signed_by(&authority, &[&trusted, &format!("--client-crl-file={list}")]);
    let table: [(&str, &dyn Fn(), bool); 7] = [
        ("in DER", &|| (), true),
        ("cut short", &|| halve(&list), false),
        ("in PEM", &|| rewrite_as_pem(&list), true),
        ("empty", &|| files::write(&list, ""), false),
        (
            "the second of two",
            &|| files::write(&list, [nobody.clone(), files::read(&list)].concat()),
            true,
        ),
        ("a certificate", &|| files::write(&list, files::read(authority.file())), false),
        ("missing", &|| files::remove_file(&list), false),
    ];
    for (name, change, is_read) in table {
        authority.revoke(&[4]);
        change();
        let admitted = [&good, &revoked].map(|pair| secured.put_as(&authority, pair).is_ok());
        assert_eq!(admitted, [is_read, false], "{name}");
    }
}

#[test]
fn a_damaged_authority_is_left_out_with_a_warning_and_the_bundle_is_still_reloaded() {
    let dir = temp_dir();
    let [old, new] = ["old", "new"].map(|name| Authority::new(dir.path(), name));
    let clients = [old.sign("of-old", 2), new.sign("of-new", 3)];
    let [of_old, of_new] = [&old, &new].map(|authority| files::read_to_string(authority.file()));
    let (bundle, cut) = (dir.path().join("bundle"), &of_old[..200]);
    files::write(&bundle, format!("{cut}\n{of_old}"));
    let secured = Secured::signed_by(&old, &[&format!("--trusted-ca-file={}", bundle.display())]);
    let admitted = || clients.each_ref().map(|pair| secured.put_as(&old, pair).is_ok());
    assert_eq!(admitted(), [true, false]);
    assert_contains(&secured.server.log(), "bundle: the PEM section at line 1 is cut short");
    files::write(&bundle, format!("{cut}\n{of_new}{cut}"));
    assert_eq!(admitted(), [true, false], "the file is half written");
    files::write(&bundle, format!("{cut}\n{of_new}"));
    assert_eq!(admitted(), [false, true]);
}

fn assert_warns_once(secured: &Secured, why: &str) {
    let is_warning = |line: &str| line.contains("failed to reload TLS files") && line.contains(why);
    until_blocking(&format!("it warns of {why:?}"), || {
        secured.server.log().lines().any(is_warning)
    });
    let log = secured.server.log();
    assert_eq!(log.lines().filter(|line| is_warning(line)).count(), 1, "{why}: {log}");
}

fn halve(path: &str) {
    let whole = files::read(path);
    files::write(path, &whole[..whole.len() / 2]);
}

fn rewrite_as_pem(list: &str) {
    let text = STANDARD.encode(files::read(list));
    files::write(list, format!("-----BEGIN X509 CRL-----\r\n{text}\r\n-----END X509 CRL-----\r\n"));
}

#[test]
fn a_member_makes_its_own_certificate() {
    let mut secured = Secured::start(&["--auto-tls"]);
    let own = secured.server.data_dir().join("fixtures/client/cert.pem").display().to_string();
    assert_eq!(secured.put(&["--cacert", &own]), Ok(()));
    let before = files::read(&own);
    secured.server.respawn().ready_blocking();
    assert_eq!(secured.put(&["--cacert", &own]), Ok(()));
    assert_eq!(fs::read(&own).ok(), Some(before), "it stays the same");
}

#[test]
fn what_does_not_fit_together_is_refused_in_etcds_words() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let ([cert, key], [_, other]) = (&authority.sign("server", 1), &authority.sign("other", 2));
    let (peer_cert, peer_key) =
        (format!("--peer-cert-file={cert}"), format!("--peer-key-file={key}"));
    let (cert, key) = (format!("--cert-file={cert}"), format!("--key-file={key}"));
    let (other, nowhere) = (format!("--key-file={other}"), "--key-file=/nowhere/key");
    let secure = "--listen-client-urls=https://127.0.0.1:1";
    let table: [(&[&str], &str); 9] = [
        (
            &[secure],
            "TLS key/cert (--cert-file, --key-file) must be provided for client url \
             https://127.0.0.1:1 with HTTPS scheme",
        ),
        (
            &["--listen-metrics-urls=https://127.0.0.1:1"],
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        (
            &["--listen-peer-urls=https://127.0.0.1:1"],
            "cannot listen on TLS for 127.0.0.1:1: KeyFile and CertFile are not presented",
        ),
        (&[secure, &key], "KeyFile and CertFile must both be present[key: "),
        (&[secure, &cert, nowhere], "open /nowhere/key: no such file or directory"),
        (&[secure, &cert, &other], "server.crt: tls: private key does not match public key"),
        (&["--tls-min-version=TLS1.1"], "unexpected TLS version \"TLS1.1\""),
        (&["--cipher-suites=x"], "unexpected TLS cipher suite \"x\""),
        (
            &[
                "--listen-peer-urls=https://127.0.0.1:1",
                &peer_cert,
                &peer_key,
                "--peer-cert-allowed-cn=a",
                "--peer-cert-allowed-hostname=b,c",
            ],
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], ",
        ),
    ];
    for (flags, expected) in table {
        let data = format!("--data-dir={}", dir.path().join("data").display());
        let server =
            Tool::ours("etcd").args(&[&data, "--advertise-client-urls=https://127.0.0.1:1"]);
        assert_contains(&server.fails(flags), expected);
    }
}
