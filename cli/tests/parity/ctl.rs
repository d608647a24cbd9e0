//! etcdctl, command by command and format by format: it has to print what etcd's own prints.
//!
//! `tests/parity/ctl/*.txt` contain the expected output, recorded from etcd 3.7.5:
//! `RECORD=<folder with etcd and etcdctl> cargo test -p keel-cli --test ctl` records it again.
//! `SERVER=<etcd's server>` runs keel's etcdctl against that server: it shows whether a difference
//! comes from the server or from the client. `common/src/sessions/mod.rs` describes
//! the format. `REWRITE=1` rewrites the sessions of what only keel's etcdctl has.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keel_testing::calls::TIMEOUT;
use keel_testing::server::{Server, http_get};
use keel_testing::sessions::{Runner, differences};
use keel_testing::{ours, shells};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity/ctl")
}

/// Sessions of commands and flags that etcd's etcdctl lacks.
const OWN: [&str; 4] = ["ls", "put_back", "text", "usage"];

/// Runs a session with keel's programs, or records it with etcd's.
fn run(name: &str) {
    let is_own = OWN.contains(&name);
    let path = folder().join(format!("{name}.txt"));
    let text = fs::read_to_string(&path).expect("a session is text");
    let record = std::env::var_os("RECORD").filter(|_| !is_own).map(PathBuf::from);
    let mut runner = match &record {
        Some(peers) => Runner::with_servers(&peers.join("etcd"), &peers.join("etcdctl"), &text),
        None => {
            let ctl = Path::new(env!("CARGO_BIN_EXE_etcdctl"));
            let server = std::env::var_os("SERVER").map(PathBuf::from);
            Runner::with_servers(&server.unwrap_or_else(ours), ctl, &text)
        }
    };
    let output = runner.run(&text);
    if record.is_some() || is_own && std::env::var_os("REWRITE").is_some() {
        fs::write(&path, output).expect("the session can be written");
    } else {
        let shown = differences(&text, &output);
        assert!(shown.is_empty(), "{} goes otherwise:\n{shown}", path.display());
    }
}

macro_rules! sessions {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                run(stringify!($name));
            }
        )*

        const NAMES: &[&str] = &[$(stringify!($name)),*];
    };
}

sessions! {
    alarm
    auth
    check
    cluster
    downgrade
    elect
    flags
    forms_auth
    forms_keys
    forms_lease
    forms_member
    forms_rest
    forms_two
    help
    interactive
    kv
    lease
    lock
    login
    ls
    member
    mirror
    progress
    protobuf
    put_back
    restart
    rights
    role
    snapshot
    status
    text
    txn
    usage
    user
    watch
}

/// A session without a test would be skipped silently.
#[test]
fn every_session_is_run() {
    let files = fs::read_dir(folder()).expect("the sessions' folder is there");
    let mut files: Vec<String> = files
        .filter_map(|file| {
            let path = file.expect("a directory can be read").path();
            Some(path.file_stem()?.to_string_lossy().into_owned())
        })
        .collect();
    files.sort();
    assert_eq!(files, NAMES);
}

#[test]
fn completion_is_a_script() {
    let ctl = Path::new(env!("CARGO_BIN_EXE_etcdctl"));
    let commands = ["make-mirror", "keep-alive", "datascale", "write-out"];
    shells::check_completion(ctl, &commands);
    for (line, candidates) in [
        ("e", "elect endpoint"),
        ("lease k", "keep-alive"),
        ("--endpoints x mem", "member"),
        ("get --pri", "--print-value-only"),
        ("get -w j", "json"),
        ("completion z", "zsh"),
    ] {
        assert_eq!(shells::candidates(ctl, line), candidates, "etcdctl {line}");
    }
}

/// But for `ls`, which they lack, etcd's tools answer like this, too.
#[test]
fn completion_scripts_of_distributions_are_answered() {
    let ctl = Path::new(env!("CARGO_BIN_EXE_etcdctl"));
    for (line, answer) in [
        ("ge", "get :4"),
        ("lease ", "grant keep-alive list revoke timetolive :4"),
        ("--endpoints x l", "lease lock ls :4"),
        ("get --order ", "ASCEND DESCEND :0"),
        ("get --order=A", "ASCEND DESCEND :0"),
        ("get -w ", "fields json protobuf simple table :0"),
        ("--write-out ", "fields json protobuf simple table :0"),
        ("get --pr", "--prefix --print-value-only :4"),
        ("get --prefix --pr", "--print-value-only :4"),
        ("get --prefix ", ":0"),
        ("get a --l", "--limit :4"),
        ("get -- --l", ":0"),
        ("get a ", ":0"),
        ("get --help ", ":4"),
        ("endpoint status --", "--cluster --help :4"),
        ("ls --", "--consistency --help --text :4"),
        ("completion ", "bash zsh fish powershell :4"),
        ("completion bash ", ":0"),
    ] {
        assert_eq!(shells::answer(ctl, line), answer, "etcdctl {line}");
    }
    for (line, why) in [
        ("bogus a ", "unable to find a command for arguments: [bogus a]"),
        ("get --bogus ", "Subcommand 'get' does not support flag 'bogus'"),
        (
            "get --limit=x ",
            "Error while parsing flags from args [--limit=x]: invalid argument \"x\" for \"--limit\" \
             flag: strconv.ParseInt: parsing \"x\": invalid syntax",
        ),
    ] {
        let asked = Command::new(ctl).arg("__complete").args(line.split(' ')).output();
        let asked = asked.expect("our own tool can be run");
        let stderr = String::from_utf8_lossy(&asked.stderr);
        assert_eq!(stderr.lines().next(), Some(&*format!("[Debug] [Error] {why}")));
        assert_eq!(asked.stdout, b":0\n", "{line}");
    }
}

/// Arguments are bytes, as keys and values are. (What etcd prints of them is in `txn.txt`; a
/// session's own words are text.)
#[test]
fn keys_and_values_need_not_be_text() {
    let server = Server::start(&ours());
    let ctl = |words: &[&[u8]]| {
        let mut ctl = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        ctl.args(["--endpoints", server.endpoint()]);
        let output = ctl.args(words.iter().map(|word| OsStr::from_bytes(word))).output();
        output.expect("our own tool can be run").stdout
    };
    assert_eq!(ctl(&[b"put", b"\xff", b"\xfe\x01"]), b"OK\n");
    assert_eq!(ctl(&[b"get", b"\xff"]), b"\xff\n\xfe\x01\n");
    assert_eq!(ctl(&[b"del", b"\xfe", b"--from-key"]), b"1\n");
}

const CTL: &str = env!("CARGO_BIN_EXE_etcdctl");
const UTL: &str = env!("CARGO_BIN_EXE_etcdutl");

fn command(tool: &str, line: &str, server: &Server, dir: &Path) -> Command {
    let mut command = Command::new(tool);
    command.args(line.split(' ')).current_dir(dir).env("ETCDCTL_ENDPOINTS", server.endpoint());
    command
}

/// The output of a command that must succeed.
fn printed(tool: &str, line: &str, server: &Server, dir: &Path) -> String {
    let output = command(tool, line, server, dir).output().expect("our own tool can be run");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("it prints text")
}

/// What every tool shows of an object as an API server stores it. All types are in `src/kubernetes.rs`.
#[test]
fn objects_of_kubernetes_are_shown_as_yaml() {
    let objects = include_str!("../kubernetes/objects.txt").split("---\n");
    let lease = objects.into_iter().find(|object| object.contains("kind: Lease"));
    let (yaml, stored) = lease.and_then(|lease| lease.split_once("\n...\n")).expect("it is there");
    let mut server = Server::start(&ours());
    let dir = tempfile::TempDir::new().expect("a temporary directory can be made");
    let path = dir.path().join("lease");
    let stored = STANDARD.decode(stored.replace('\n', "")).expect("it is base64");
    fs::write(&path, stored).expect("a file can be written");
    let file = fs::File::open(path).expect("it was just written");
    let put = command(CTL, "put /r/lease", &server, dir.path()).stdin(file).output();
    assert!(put.expect("our own tool can be run").status.success());
    let ctl = |line: &str| printed(CTL, line, &server, dir.path());
    ctl("put /r/text plain");
    for size in 1..=2 {
        let shop = r#"{"apiVersion":"example/v1","kind":"Shop","metadata":{"name":"a"},"size":"#;
        ctl(&format!("put /shop {shop}{size}}}"));
    }
    let space = "  namespace: kube-node-lease\n";
    let current = yaml.replace(space, &format!("{space}  resourceVersion: \"2\"\n"));
    let all = ctl("get /r/ --prefix --decode");
    assert_eq!(all, format!("/r/lease\n{current}\n/r/text\nplain\n"));
    let values = ctl("get /r/ --prefix --decode --print-value-only");
    assert_eq!(values, format!("{current}\n---\nplain\n"));
    let mut watch = command(CTL, "watch /r/lease --rev 1 --decode", &server, dir.path());
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("our own tool can be run");
    let expected = format!("PUT\n/r/lease\n{current}");
    let lines = BufReader::new(watch.stdout.take().expect("it was asked for")).lines();
    let lines = lines.take(expected.lines().count()).map(|line| line.expect("it prints text"));
    assert_eq!(lines.collect::<Vec<_>>(), expected.lines().collect::<Vec<_>>());
    watch.kill().and_then(|()| watch.wait()).expect("our own child can be ended");
    ctl("snapshot save s.db");
    let history = "inspect history s.db /r/lease --decode";
    let history = printed(UTL, history, &server, dir.path());
    assert!(history.contains(&format!("  a Kubernetes object\n{yaml}\n")), "{history}");
    let changes = printed(UTL, "inspect diff s.db --from 4 --decode", &server, dir.path());
    let expected = "~ \"/shop\" @4 -> @5\n@@ -2,4 +2,4 @@\n kind: Shop\n metadata:\n   name: a\n-size: 1\n\
                    +size: 2\nrevision 4 to 5: 0 keys added, 0 removed, 1 changed\n";
    assert_eq!(changes, expected);
    for line in ["get a --decode -w json", "get a --decode --hex", "watch a --decode -w fields"] {
        let output = command(CTL, line, &server, dir.path()).output().expect("it can be run");
        assert_eq!(output.status.code(), Some(128), "{line}");
    }
    server.stop();
    let log = format!("inspect log {} --decode", server.data_dir().display());
    let log = printed(UTL, &log, &server, dir.path());
    assert!(log.contains(&format!("\n\"/r/lease\"\n{yaml}\n")), "{log}");
}

/// A running cluster and its snapshot hold the same: old versions, deletions, keys that are gone, and
/// versions from before the compaction that were current then.
#[test]
fn usage_is_the_same_in_a_cluster_and_in_its_snapshot() {
    let etcd = std::env::var_os("SERVER").map_or_else(ours, PathBuf::from);
    let server = Server::start(&etcd);
    let dir = tempfile::TempDir::new().expect("a temporary directory can be made");
    let ctl = |line: &str| printed(CTL, line, &server, dir.path());
    let same = |flags: &str| {
        ctl("snapshot save s.db");
        let json = |text: String| {
            let mut report: Value = serde_json::from_str(&text).expect("it prints JSON");
            // A file does not know the quota.
            for group in report["groups"].as_array_mut().expect("a list") {
                group["percent"].take();
            }
            let report = report.as_object_mut().expect("an object");
            report.retain(|name, _| !name.starts_with("dbSize"));
            report.clone()
        };
        let cluster = json(ctl(&format!("usage /r/ -w json {flags}")));
        let command = format!("inspect keys s.db --prefix /r/ -w json {flags}");
        let snapshot = json(printed(UTL, &command, &server, dir.path()));
        assert_eq!(cluster, snapshot, "{flags}");
        cluster
    };
    for n in 0..40 {
        ctl(&format!("put /r/{}/{}/{n} {}", n % 3, n % 4, "x".repeat(n)));
    }
    ctl("put /other/a 1");
    for line in ["put /r/0/0/0 new", "del /r/1/1/1", "put /r/gone/a 1", "put /r/0/0/0 newer"] {
        ctl(line);
    }
    let before = same("--limit 0");
    assert_eq!(before["versions"], 40 + 4, "{before:?}");
    ctl("compaction 44");
    for line in ["del /r/gone/a", "put /r/0/0/0 last", "put /other/a 2"] {
        ctl(line);
    }
    let after = same("--limit 0");
    assert_eq!(after["versions"], 39 + 4, "{after:?}");
    assert_eq!(after["compacted"], 44);
    same("--depth 1 --limit 2 --top 3");
    same("--depth 0 --limit 5");
}

/// An operator finds clients that are too old for the next release by it.
#[test]
fn the_metrics_show_the_clients_version() {
    let server = Server::start(&ours());
    let mut ctl = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    let put = ctl.args(["--endpoints", server.endpoint(), "put", "a", "b"]).output();
    assert!(put.expect("our own tool can be run").status.success());
    let metrics = http_get(server.endpoint(), "/metrics").expect("the server runs");
    let calls = r#"etcd_server_client_requests_total{client_api_version="3.7",type="unary"} 1"#;
    assert!(metrics.lines().any(|line| line == calls), "{metrics}");
}

/// At most of these lines etcd's ends.
#[test]
fn no_wrong_line_ends_an_interactive_watch() {
    let session = r#"$ put a 1
OK
& w watch -i
> w watch a --
> w watch --bogus a
> w watch a --rev=x
> w watch a --rev
> w watch a --help
> w watch "\q"
> w watch a --rev 2
~ w 1
. w eof
PUT
a
1
! Invalid command watch a -- (bad number of arguments (found separator --, but no commands))
! Invalid command watch --bogus a (unknown flag: --bogus)
! Invalid command watch a --rev=x (invalid argument "x" for "--rev" flag: strconv.ParseInt: parsing "x": invalid syntax)
! Invalid command watch a --rev (flag needs an argument: --rev)
! Invalid command watch a --help (pflag: help requested)
! Invalid command watch "\q" (invalid syntax)
! Error: error reading watch request line: EOF
= 3
& w ETCDCTL_WATCH_KEY=a watch -i
> w watch b
> w watch --rev 2
~ w 1
. w eof
PUT
a
1
! Invalid command watch b (bad number of arguments (found conflicting environment key))
! Error: error reading watch request line: EOF
= 3
"#;
    let ctl = Path::new(env!("CARGO_BIN_EXE_etcdctl"));
    let output = Runner::with_servers(&ours(), ctl, session).run(session);
    assert_eq!(output, session);
}

#[test]
fn no_snapshot_is_waited_for_from_a_server_that_is_down() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut save = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    save.args(["--endpoints=127.0.0.1:1", "--dial-timeout=100ms", "snapshot", "save", "s.db"]);
    let out = save.current_dir(&dir).output().expect("our own tool can be run");
    let error = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.code() == Some(5) && error.contains("within --dial-timeout"), "{error}");
    assert_eq!(fs::read_dir(&dir).expect("it is there").count(), 0);
}

/// etcd's puts a file in the place of the pipe or device.
#[test]
fn a_snapshot_can_go_into_a_pipe() {
    let server = Server::start(&ours());
    let dir = tempfile::TempDir::new().expect("a temporary directory can be made");
    let save = |line: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", line, env!("CARGO_BIN_EXE_etcdctl")]).current_dir(dir.path());
        shell.env("ETCDCTL_ENDPOINTS", server.endpoint());
        let output = shell.output().expect("there is a shell");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    save(r#""$0" snapshot save whole.db"#);
    let whole = fs::read(dir.path().join("whole.db")).expect("it was saved");
    for line in [
        r#""$0" snapshot save /dev/stdout"#,
        r#"{ echo; "$0" snapshot save /dev/fd/1; } > a.db; tail -c +2 a.db"#,
    ] {
        let saved = save(line);
        assert!(saved == whole, "{line}: {} bytes, not the {} saved", saved.len(), whole.len());
    }
    save(r#"mkfifo pipe; cat pipe > b.db & "$0" snapshot save pipe; wait; test -p pipe"#);
    let piped = fs::read(dir.path().join("b.db")).expect("cat has written it");
    assert!(piped == whole, "{} bytes, not the {} saved", piped.len(), whole.len());
    save(r#""$0" snapshot save /dev/null && test -c /dev/null"#);
}

#[test]
fn root_alone_learns_who_loads_a_server() {
    let server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
    let ctl = |words: &str| {
        let mut ctl = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        ctl.args(["--endpoints", server.endpoint()]).args(words.split(' '));
        ctl
    };
    for words in ["user add root:pw", "user grant-role root root", "user add ann:pw", "auth enable"]
    {
        let done = ctl(words).output().expect("our own tool can be run");
        assert!(done.status.success(), "{words}: {}", String::from_utf8_lossy(&done.stderr));
    }
    let top = |user: &str| -> Value {
        let words = format!("top --once --interval=500ms --write-out=json --text --user={user}:pw");
        let done = ctl(&words).output().expect("our own tool can be run");
        let stdout = String::from_utf8_lossy(&done.stdout);
        serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{done:?}"))
    };
    let mut load = ctl("--user=root:pw check perf --prefix=/registry/pods/x/y/");
    let load = load.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut load = load.expect("our own tool can be run");
    let begun = Instant::now();
    let seen = loop {
        let seen = top("root");
        if seen["prefixes"][0]["prefix"] == "/registry/pods/x/" {
            break seen;
        }
        assert!(begun.elapsed() < TIMEOUT, "nobody loads it: {seen}");
    };
    assert_eq!(seen["clients"][0]["user"], "root", "{seen}");
    assert_eq!(seen["methods"][0]["method"], "/etcdserverpb.KV/Put", "{seen}");
    let seen = top("ann");
    load.kill().and_then(|()| load.wait()).expect("our own child can be ended");
    let errors = seen["members"][0]["errors"].to_string();
    assert!(errors.contains("permission denied"), "{seen}");
    assert_eq!([&seen["clients"], &seen["prefixes"]], [&serde_json::json!([]); 2], "{seen}");
}
