//! etcd's own tools next to keel's, in the same container: they print the same about the same
//! server, and about each other's snapshots.

use crate::engine::{DEV, Engine, RUNTIME};
use keel_testing::assert_contains;
use keel_testing::releases::newest;

pub(crate) fn etcds_own_tools_say_the_same(engine: &Engine) {
    let programs = newest();
    let folder = engine.folder("tools");
    for (program, name) in [(&programs.etcdctl, "etcdctl"), (&programs.etcdutl, "etcdutl")] {
        std::fs::copy(program, folder.join(name)).expect("etcd's tool can be copied");
    }
    let mount = format!("{}:/theirs", folder.display());
    let run = |words: &[&str]| {
        let start = ["run", "--rm", "--network", "container:etcd", "--volume", &mount, DEV];
        engine.must(&[&start[..], words].concat())
    };
    engine.must(&["run", "--detach", "--name", "etcd", RUNTIME]);
    engine.healthy("etcd");
    for (number, tools) in ["", "/theirs/"].into_iter().enumerate() {
        let ctl = format!("{tools}etcdctl");
        assert_eq!(run(&[&ctl, "put", &format!("key{number}"), "value"]), "OK");
        let snapshot = format!("/theirs/{number}.db");
        run(&[&ctl, "snapshot", "save", &snapshot]);
    }
    let both = |tool: &str, words: &[&str]| {
        let output_of = |tool: String| run(&[&[tool.as_str()], words].concat());
        let (ours, theirs) = (output_of(tool.to_owned()), output_of(format!("/theirs/{tool}")));
        assert_eq!(ours, theirs, "{tool} {words:?}");
        ours
    };
    let all = both("etcdctl", &["get", "", "--prefix", "-w", "json"]);
    assert_contains(&all, "\"count\":2");
    both("etcdctl", &["member", "list", "-w", "table"]);
    both("etcdctl", &["endpoint", "hashkv", "-w", "json"]);
    for snapshot in ["/theirs/0.db", "/theirs/1.db"] {
        both("etcdutl", &["snapshot", "status", snapshot, "-w", "table"]);
        both("etcdutl", &["hashkv", snapshot, "-w", "json"]);
    }
}
