//! etcdctl with certificates, and its errors.

use crate::Secured;
use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::ours;
use keel_testing::server::Server;
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::wait::until_blocking;

#[test]
fn a_mirror_leads_to_a_cluster_with_certificates() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let asks = format!("--trusted-ca-file={}", authority.file());
    let there = Secured::start(&[files[0], files[1], &asks]);
    let here = Server::start(&ours());
    assert_eq!(here.ctl().ok("put a b"), "OK\n");
    let mirror = here.ctl().args(&format!("make-mirror https://{}", there.secure));
    let _mirror =
        mirror.spawn(&["--dest-cacert", &authority.file(), "--dest-cert", cert, "--dest-key", key]);
    until_blocking("the key is mirrored", || there.server.ctl().run("get a").stdout == "a\nb\n");
}

/// The memory is on the server's metrics page, which needs the same certificates as its calls.
#[test]
fn the_memory_of_a_server_with_certificates_can_be_checked() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = &authority.sign("server", 1);
    let files = [&format!("--cert-file={cert}"), &format!("--key-file={key}")];
    let asks = format!("--trusted-ca-file={}", authority.file());
    let there = Secured::start(&[files[0], files[1], &asks, "--client-cert-auth"]);
    let ctl = there.ctl().args(&["--cacert", &authority.file(), "--cert", cert, "--key", key]);
    let first_line = ctl.spawn("check datascale").next_lines(1).remove(0);
    // It reads the page before it puts any key.
    assert!(first_line.starts_with("Start data scale check"), "{first_line}");
}

/// A misspelt host name is not reported as a problem with certificates.
#[test]
fn a_name_that_leads_nowhere_is_no_matter_of_certificates() {
    let why = etcdctl("https://host.invalid:1").fails("--command-timeout=10s get a");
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
        let done = Tool::ours("etcdctl").args(&flags).run("get a");
        assert_eq!(done.stderr, expected);
        assert_eq!(done.status.code(), Some(128));
    }
}
