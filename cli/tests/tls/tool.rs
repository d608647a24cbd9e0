//! etcdctl with certificates, and its errors.

use crate::{Secured, ctl, dir};
use keel_testing::certificates::Authority;
use keel_testing::ours;
use keel_testing::server::Server;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

#[test]
fn a_mirror_leads_to_a_cluster_with_certificates() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let asks = format!("--trusted-ca-file={}", authority.file());
    let there = Secured::start(&[files[0], files[1], &asks]);
    let here = Server::start(&ours());
    let from = format!("--endpoints={}", here.endpoint());
    assert_eq!(ctl(&[&from, "put", "a", "b"]).stdout, b"OK\n");
    let mut mirror = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
        .args([&from, "make-mirror", &format!("https://{}", there.secure)])
        .args(["--dest-cacert", &authority.file(), "--dest-cert", cert, "--dest-key", key])
        .spawn()
        .expect("our own tool can be run");
    let to = format!("--endpoints={}", there.server.endpoint());
    let begun = Instant::now();
    while ctl(&[&to, "get", "a"]).stdout != b"a\nb\n" {
        assert!(begun.elapsed() < Duration::from_secs(60), "nothing arrives");
    }
    mirror.kill().expect("it runs");
    mirror.wait().expect("it has ended");
}

/// The memory is on the server's metrics page, which needs the same certificates as its calls.
#[test]
fn the_memory_of_a_server_with_certificates_can_be_checked() {
    let dir = dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let asks = format!("--trusted-ca-file={}", authority.file());
    let there = Secured::start(&[files[0], files[1], &asks, "--client-cert-auth"]);
    let mut check = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
        .args([&format!("--endpoints=https://{}", there.secure), "check", "datascale"])
        .args(["--cacert", &authority.file(), "--cert", cert, "--key", key])
        .stdout(Stdio::piped())
        .spawn()
        .expect("our own tool can be run");
    let mut first_line = String::new();
    let output = check.stdout.take().expect("it is piped");
    BufReader::new(output).read_line(&mut first_line).expect("it is text");
    check.kill().expect("it runs, or is not waited for yet");
    check.wait().expect("it has ended");
    // It reads the page before it puts any key.
    assert!(first_line.starts_with("Start data scale check"), "{first_line}");
}

/// A misspelt host name is not reported as a problem with certificates.
#[test]
fn a_name_that_leads_nowhere_is_no_matter_of_certificates() {
    let done = ctl(&["--endpoints=https://host.invalid:1", "--command-timeout=10s", "get", "a"]);
    let why = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(why.starts_with("transport: lookup host.invalid"), "{why}");
    assert!(!why.contains("handshake"), "{why}");
}

#[test]
fn the_tool_refuses_files_that_are_none() {
    for (flags, expected) in [
        (["--cacert", "/nowhere/ca"], "Error: open /nowhere/ca: no such file or directory\n"),
        (["--cert", "/a"], "Error: KeyFile and CertFile must both be present[key: , cert: /a]\n"),
        (["--cert", ""], "Error: empty string is passed to --cert option\n"),
    ] {
        let done = ctl(&[flags.as_slice(), &["get", "a"]].concat());
        assert_eq!(String::from_utf8_lossy(&done.stderr), expected);
        assert_eq!(done.status.code(), Some(128));
    }
}
