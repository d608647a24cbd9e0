//! What must fail, fails.

use crate::engine::{Engine, RUNTIME};
use keel_testing::assert_contains;

const ETCD: &str = "/usr/local/bin/etcd";

pub(crate) fn there_is_no_shell_and_no_package_manager(engine: &Engine) {
    for program in ["sh", "bash", "/bin/sh", "/busybox/sh", "apt", "apk", "dpkg", "rpm"] {
        let error =
            engine.must_not(&["run", "--rm", "--entrypoint", program, RUNTIME, "-c", "true"]);
        let missing = error.contains("not found") || error.contains("no such file");
        assert!(missing, "{program}: {error}");
    }
}

pub(crate) fn nothing_is_written_outside_the_volume(engine: &Engine) {
    let run = ["run", "--rm", RUNTIME, ETCD];
    for dir in ["--data-dir=/elsewhere", "--data-dir=/usr/local/data", "--data-dir=/etc/data"] {
        let error = engine.must_not(&[&run[..], &[dir]].concat());
        assert!(error.to_lowercase().contains("permission denied"), "{dir}: {error}");
    }
}

pub(crate) fn a_wrong_flag_is_a_failure(engine: &Engine) {
    let run = ["run", "--name", "wrong", RUNTIME, ETCD, "--no-such-flag"];
    let error = engine.must_not(&run);
    assert_contains(&error, "no-such-flag");
    let code = engine.must(&["inspect", "--format", "{{.State.ExitCode}}", "wrong"]);
    assert_eq!(code, "2");
}

pub(crate) fn an_unhealthy_server_is_seen(engine: &Engine) {
    engine.must(&["run", "--detach", "--name", "etcd", RUNTIME]);
    engine.healthy("etcd");
    let ask = ["exec", "etcd", ETCD, "healthcheck"];
    engine.must(&ask);
    let urls =
        ["--listen-client-urls=http://127.0.0.1:1", "--advertise-client-urls=http://127.0.0.1:1"];
    let elsewhere = [&ask[..], &urls].concat();
    let error = engine.must_not(&elsewhere);
    assert_contains(&error, "http://127.0.0.1:1 is not ready");
}
