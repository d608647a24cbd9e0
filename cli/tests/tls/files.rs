//! Certificates as files: replaced, self-signed, and in invalid combinations.

use crate::{Secured, dir};
use base64::{Engine, engine::general_purpose::STANDARD};
use keel_testing::certificates::Authority;
use keel_testing::{ours, runtimes};
use std::fs;
use std::process::Command;

#[test]
fn a_certificate_that_is_replaced_is_shown_without_a_restart() {
    let dir = dir();
    let old = Authority::new(dir.path(), "old");
    let [cert, key] = &old.sign("server", 1);
    let secured = Secured::start(&[&format!("--cert-file={cert}"), &format!("--key-file={key}")]);
    assert_eq!(secured.put(&["--cacert", &old.file()]), Ok(()));
    let new = Authority::new(dir.path(), "new");
    new.sign("server", 1);
    assert_eq!(secured.put(&["--cacert", &new.file()]), Ok(()));
    secured.put(&["--cacert", &old.file()]).expect_err("it shows the new one");
}

#[test]
fn files_that_are_half_replaced_leave_the_last_usable_ones_in_force() {
    for runtime in runtimes() {
        let dir = dir();
        let authority = Authority::new(dir.path(), "authority");
        let ([cert, key], [next, _]) = (authority.sign("server", 1), authority.sign("next", 2));
        let (good, revoked) = (authority.sign("good", 3), authority.sign("revoked", 4));
        let (trusted, list) = (format!("{}.copy", authority.file()), authority.revoke(&[]));
        fs::copy(authority.file(), &trusted).expect("it can be copied");
        let secured = Secured::start(&[
            &format!("--cert-file={cert}"),
            &format!("--key-file={key}"),
            &format!("--trusted-ca-file={trusted}"),
            &format!("--client-crl-file={list}"),
            runtime,
        ]);
        let put = |[cert, key]: &[String; 2]| {
            secured.put(&["--cacert", &authority.file(), "--cert", cert, "--key", key])
        };
        let goes_on = |why: &str| {
            assert_eq!([put(&good), put(&good)], [Ok(()), Ok(())], "{why}");
            let log = secured.server.log();
            let warnings = log.lines().filter(|line| line.contains("failed to reload TLS files"));
            assert_eq!(warnings.filter(|line| line.contains(why)).count(), 1, "{why}: {log}");
        };
        let halve = |path: &str| {
            let whole = fs::read(path).expect("it is there");
            fs::write(path, &whole[..whole.len() / 2]).expect("it can be written");
        };
        fs::copy(next, &cert).expect("it can be copied");
        goes_on("private key does not match public key");
        halve(&trusted);
        goes_on(&trusted);
        fs::remove_file(&trusted).expect("it was there");
        goes_on("no such file or directory");
        // A revocation does not wait for the other files, and outlasts its own.
        authority.revoke(&[4]);
        put(&revoked).expect_err("it is revoked");
        halve(&list);
        goes_on("not a revocation list");
        put(&revoked).expect_err("it stays revoked");
        let der = fs::read(authority.revoke(&[3])).expect("it is there");
        let text = STANDARD.encode(der);
        let pem = format!("-----BEGIN X509 CRL-----\r\n{text}\r\n-----END X509 CRL-----\r\n");
        fs::write(&list, pem).expect("it can be written");
        assert_eq!([put(&good).is_ok(), put(&revoked).is_ok()], [false, true], "a list in PEM");
        halve(&list);
        assert_eq!(put(&revoked), Ok(()));
        fs::copy(authority.file(), &list).expect("it can be copied");
        put(&revoked).expect_err("a whole file that is no list admits nobody");
    }
}

#[test]
fn a_member_makes_its_own_certificate() {
    let mut secured = Secured::start(&["--auto-tls", "--client-cert-auth"]);
    let log = secured.server.log();
    assert!(log.contains("clients are not asked for certificates"), "{log}");
    let own = secured.server.data_dir().join("fixtures/client/cert.pem").display().to_string();
    assert_eq!(secured.put(&["--cacert", &own]), Ok(()));
    let before = fs::read(&own).expect("it is there");
    secured.server.restart();
    assert_eq!(secured.put(&["--cacert", &own]), Ok(()));
    assert_eq!(fs::read(&own).ok(), Some(before), "it stays the same");
}

#[test]
fn what_does_not_fit_together_is_refused_in_etcds_words() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let ([cert, key], [_, other]) = (&authority.sign("server", 1), &authority.sign("other", 2));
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
            &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b,c"],
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], ",
        ),
    ];
    for (flags, expected) in table {
        let data = format!("--data-dir={}", dir.path().join("data").display());
        let output = Command::new(ours())
            .args([data.as_str(), "--advertise-client-urls=https://127.0.0.1:1"])
            .args(flags)
            .output()
            .expect("our own server can be run");
        let line = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && line.contains(expected), "{flags:?}: {line}");
    }
}
