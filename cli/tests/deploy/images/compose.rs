//! The compose file's cluster: it starts, loses one member and gets it back, stops and starts
//! again.

use crate::engine::Engine;
use keel_testing::assert_contains;
use keel_testing::tool::ToolOutput;
use std::path::Path;

const MEMBERS: [&str; 3] = ["etcd1", "etcd2", "etcd3"];

pub(crate) fn three_members_live_and_come_back(engine: &Engine) {
    compose(engine, &["up", "--detach"]);
    well(engine);
    for member in MEMBERS {
        let id = compose(engine, &["ps", "--quiet", member]);
        let facts = "{{.HostConfig.RestartPolicy.Name}} {{json .NetworkSettings.Ports}} \
                     {{json .Config.Env}} {{json .Config.Cmd}}";
        let output = engine.must(&["inspect", "--format", facts, id.trim()]);
        assert!(output.starts_with("unless-stopped "), "{output}");
        assert!(output.contains(&format!("\"ETCD_NAME={member}\"")), "{output}");
        assert_contains(&output, "\"--log-level=warn\"");
        assert_eq!(
            output.contains("\"HostIp\":\"127.0.0.1\""),
            member == "etcd1",
            "one port for all: {output}"
        );
        assert!(!output.contains("\"HostIp\":\"0.0.0.0\""), "{output}");
    }
    put(engine, "a", "1");
    compose(engine, &["stop", "etcd2"]);
    put(engine, "b", "2");
    compose(engine, &["start", "etcd2"]);
    well(engine);
    compose(engine, &["stop"]);
    compose(engine, &["start"]);
    well(engine);
    let all = engine.beside(&[], &["etcdctl", "get", "", "--prefix"]);
    assert_eq!(all, "a\n1\nb\n2");
    let list = engine.beside(&[], &["etcdctl", "member", "list"]);
    for member in MEMBERS {
        assert!(list.contains(&format!("started, {member}, http://{member}:2380")), "{list}");
    }
    compose(engine, &["down", "--volumes"]);
}

fn put(engine: &Engine, key: &str, value: &str) {
    assert_eq!(engine.beside(&[], &["etcdctl", "put", key, value]), "OK");
}

/// Waits until each member is healthy by its own check.
fn well(engine: &Engine) {
    for member in MEMBERS {
        let id = compose(engine, &["ps", "--quiet", member]);
        engine.healthy(id.trim());
    }
}

fn compose(engine: &Engine, args: &[&str]) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace above");
    let mut command = engine.client("docker-compose");
    command.arg("--file").arg(root.join("compose.yaml")).args(["--project-name", "keel"]);
    ToolOutput::of(command.args(args)).ok()
}
