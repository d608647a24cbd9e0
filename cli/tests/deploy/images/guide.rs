//! The commands in the guide, unchanged except for the image's name.

use crate::engine::{DEV, Engine, RUNTIME};
use keel_testing::files;

const ETCD: &str = "/usr/local/bin/etcd";
/// A single member that other hosts can reach.
const OPEN: [&str; 8] = [
    "--listen-client-urls",
    "http://0.0.0.0:2379",
    "--advertise-client-urls",
    "http://localhost:2379",
    "--listen-peer-urls",
    "http://0.0.0.0:2380",
    "--initial-advertise-peer-urls",
    "http://localhost:2380",
];
const CTL: [&str; 2] = ["etcdctl", "--endpoints=localhost:2379"];

pub(crate) fn the_image_says_what_it_is(engine: &Engine) {
    let facts = "{{.Config.User}} {{json .Config.ExposedPorts}} {{.Config.StopSignal}}";
    assert_eq!(
        engine.must(&["inspect", "--format", facts, RUNTIME]),
        "65532:65532 {\"2379/tcp\":{},\"2380/tcp\":{}} SIGTERM"
    );
    // The base of the dev image may have labels of its own.
    for (image, title) in [(RUNTIME, "keel"), (DEV, "keel-dev")] {
        let label = |name: &str| {
            let label = format!("{{{{index .Config.Labels \"org.opencontainers.image.{name}\"}}}}");
            engine.must(&["inspect", "--format", &label, image])
        };
        let labels = ["title", "licenses", "version", "revision"].map(label);
        assert_eq!(labels, [title, "Apache-2.0", env!("CARGO_PKG_VERSION"), "unknown"]);
        assert!(!label("description").is_empty(), "{image} says what it is");
    }
    let version = engine.must(&["run", "--rm", RUNTIME, ETCD, "--version"]);
    assert!(version.starts_with("etcd Version: 3.7.5"), "{version}");
    for tool in ["etcdctl", "etcdutl"] {
        let output = engine.must(&["run", "--rm", DEV, tool, "version"]);
        assert_eq!(output, format!("{tool} version: 3.7.5\nAPI version: 3.7"));
    }
    let apt = engine.must(&["run", "--rm", DEV, "sh", "-c", "id -u && command -v apt-get"]);
    assert_eq!(apt, "0\n/usr/bin/apt-get", "root, a shell and a package manager");
    engine.must(&["create", "--name", "parts", RUNTIME]);
    let folder = engine.folder("parts");
    let part = |path: &str| {
        let to = folder.join("part");
        engine.must(&["cp", &format!("parts:{path}"), &to.display().to_string()]);
        files::read(to)
    };
    let trusted = part("/etc/ssl/certs/ca-certificates.crt");
    assert!(trusted.starts_with(b"-----BEGIN CERTIFICATE-----"), "certificates are in");
    let licenses = part("/usr/local/share/licenses/keel/crates.txt");
    assert!(String::from_utf8_lossy(&licenses).contains("tokio"), "the licences are in");
    let bill = part("/usr/local/share/etcd.cdx.json");
    let bill: serde_json::Value = serde_json::from_slice(&bill).expect("the text is JSON");
    assert_eq!(bill["bomFormat"], "CycloneDX");
    let parts = bill["components"].as_array().expect("it lists parts");
    for name in ["tokio", "hyper", "keel-core"] {
        assert!(parts.iter().any(|part| part["name"] == name), "{name} is not in the bill");
    }
    assert!(parts.iter().all(|part| part["name"] != "porcupine-rs"), "only keel-sim has it");
}

pub(crate) fn the_simulator_runs_an_outage(engine: &Engine) {
    let in_share = |command: &[&str]| {
        engine.must(&[&["run", "--rm", "--workdir=/usr/local/share", DEV], command].concat())
    };
    in_share(&["keel-sim", "run", "keel/sim/scenarios/outages/one-disk-slow.txt"]);
    for list in ["keel-sim.cdx.json", "licenses/keel/keel-sim-crates.txt"] {
        in_share(&["grep", "--quiet", "porcupine-rs", list]);
    }
    engine.must_not(&["run", "--rm", RUNTIME, "/usr/local/bin/keel-sim", "--version"]);
}

pub(crate) fn a_server_is_one_command_away(engine: &Engine) {
    let run = ["run", "--detach", "-p", "2379:2379", "-p", "2380:2380", "--name", "etcd"];
    engine.must(&[&run[..], &[RUNTIME, ETCD, "--name", "node1"]].concat());
    engine.healthy("etcd");
    engine.must(&["stop", "etcd"]);
    let end = engine.must(&["inspect", "--format", "{{.State.ExitCode}}", "etcd"]);
    assert_eq!(end, "0", "a stop that was asked for is no failure");
}

pub(crate) fn the_tools_reach_a_server(engine: &Engine) {
    let run = ["run", "--detach", "-p", "2379:2379", "-p", "2380:2380", "--name", "etcd", RUNTIME];
    engine.must(&[&run[..], &[ETCD], &OPEN].concat());
    engine.healthy("etcd");
    let ctl = |words: &[&str]| engine.beside(&[], &[&CTL, words].concat());
    assert!(ctl(&["endpoint", "health"]).contains("is healthy"));
    assert_eq!(ctl(&["put", "mykey", "Hello etcd"]), "OK");
    assert_eq!(ctl(&["get", "mykey"]), "mykey\nHello etcd");
    let folder = engine.folder("backup");
    let mount = format!("{}:/backup", folder.display());
    let save = [&CTL[..], &["snapshot", "save", "/backup/snapshot.db"]].concat();
    engine.beside(&["--volume", &mount], &save);
    assert!(folder.join("snapshot.db").exists(), "the snapshot lies in the mounted folder");
}

/// root restores the snapshot, and the server that starts on it is not root.
pub(crate) fn a_snapshot_becomes_a_volume(engine: &Engine) {
    let backup = format!("{}:/backup", engine.folder("backup").display());
    let tool = ["run", "--rm", "-v", "restored:/etcd-data", "-v", &backup, DEV, "etcdutl"];
    let restore = ["snapshot", "restore", "/backup/snapshot.db", "--data-dir=/etcd-data"];
    engine.must(&[&tool[..], &restore].concat());
    let run = ["run", "--detach", "-p", "2379:2379", "--name", "etcd", "-v", "restored:/etcd-data"];
    engine.must(&[&run[..], &[RUNTIME, ETCD, "--data-dir=/etcd-data"], &OPEN].concat());
    engine.healthy("etcd");
    let value = engine.beside(&[], &[&CTL[..], &["get", "mykey", "--print-value-only"]].concat());
    assert_eq!(value, "Hello etcd");
}

pub(crate) fn a_volume_outlives_its_container(engine: &Engine) {
    let run =
        ["run", "--detach", "-p", "2379:2379", "--name", "etcd", "-v", "etcd-data:/etcd-data"];
    let start = [&run[..], &[RUNTIME, ETCD, "--data-dir=/etcd-data"], &OPEN].concat();
    engine.must(&start);
    engine.healthy("etcd");
    engine.beside(&[], &[&CTL[..], &["put", "kept", "yes"]].concat());
    engine.must(&["rm", "--force", "etcd"]);
    engine.must(&start);
    engine.healthy("etcd");
    let kept = engine.beside(&[], &[&CTL[..], &["get", "kept", "--print-value-only"]].concat());
    assert_eq!(kept, "yes");
}

pub(crate) fn a_read_only_root_is_enough(engine: &Engine) {
    let run = ["run", "--detach", "--read-only", "--cap-drop=ALL", "--name", "etcd"];
    let rest = ["-v", "read-only:/etcd-data", RUNTIME, ETCD, "--name", "node1"];
    engine.must(&[run, rest].concat());
    engine.healthy("etcd");
}

/// The check is defined in the image, and the flags in the container.
pub(crate) fn its_check_finds_a_server_elsewhere(engine: &Engine) {
    let urls =
        ["--listen-client-urls=http://0.0.0.0:4001", "--advertise-client-urls=http://etcd:4001"];
    engine.must(
        &[&["run", "--detach", "--init", "--name", "etcd", RUNTIME, ETCD], &urls[..]].concat(),
    );
    engine.healthy("etcd");
}

pub(crate) fn others_build_on_it(engine: &Engine) {
    let folder = engine.folder("theirs");
    let file = format!(
        "FROM {DEV} AS config\n\
         RUN printf 'name: theirs\\ndata-dir: /etcd-data/theirs\\n' > /etcd.yaml\n\
         FROM {RUNTIME}\n\
         COPY --from=config /etcd.yaml /etcd.yaml\n\
         CMD [\"{ETCD}\", \"--config-file=/etcd.yaml\"]\n"
    );
    files::write(folder.join("Dockerfile"), file);
    let folder = folder.display().to_string();
    engine.must(&["build", "--network=none", "--tag", "keel-test/theirs", &folder]);
    engine.must(&["run", "--detach", "--name", "theirs", "keel-test/theirs"]);
    engine.healthy("theirs");
}

pub(crate) fn a_debugger_looks_in(engine: &Engine) {
    engine.must(&["run", "--detach", "--name", "etcd", RUNTIME]);
    engine.healthy("etcd");
    let look = ["run", "--rm", "--pid", "container:etcd", DEV];
    let status = engine.must(&[&look[..], &["cat", "/proc/1/status"]].concat());
    assert!(status.starts_with("Name:\tetcd"), "{status}");
    let user = status.lines().find(|line| line.starts_with("Uid:")).unwrap_or_default();
    assert_eq!(user, "Uid:\t65532\t65532\t65532\t65532", "it is not root");
}
