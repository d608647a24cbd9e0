//! etcdctl, command by command and format by format: it has to print what etcd's own prints.
//!
//! `tests/parity/ctl/*.txt` contain the expected output, recorded from etcd 3.7.5:
//! `RECORD=<folder with etcd and etcdctl> .ci/suites ctl` records it again.
//! `SERVER=<etcd's server>` runs keel's etcdctl against that server: it shows whether a difference
//! comes from the server or from the client. `common/src/sessions/mod.rs` describes
//! the format. `REWRITE=1` rewrites the sessions of what only keel's etcdctl has.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, free_addr};
use keel_testing::sessions::{Runner, differences};
use keel_testing::tool::{ToolOutput, etcdctl};
use keel_testing::wait::{such_that, until_blocking};
use keel_testing::{assert_contains, ours, shells};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity/ctl")
}

/// Sessions of commands and flags that etcd's etcdctl lacks.
const OWN: [&str; 4] = ["ls", "put_back", "text", "usage"];

/// Runs a session with keel's programs, or records it with etcd's.
fn run(name: &str) {
    let is_own = OWN.contains(&name);
    let path = folder().join(format!("{name}.txt"));
    let text = files::read_to_string(&path);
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
        files::write(&path, output);
    } else {
        let shown = differences(&text, &output);
        assert!(shown.is_empty(), "{} goes otherwise:\n{shown}", path.display());
    }
}

macro_rules! sessions {
    ($($(#[$attribute:meta])? $name:ident)*) => {
        $(
            #[test]
            $(#[$attribute])?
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
    #[ignore = "needs a quiet machine"] check
    #[ignore = "needs a quiet machine"] cluster
    #[ignore = "needs a quiet machine"] downgrade
    #[ignore = "needs a quiet machine"] elect
    #[ignore = "needs a quiet machine"] flags
    #[ignore = "slow"] forms_auth
    forms_keys
    #[ignore = "needs a quiet machine"] forms_lease
    #[ignore = "needs a quiet machine"] forms_member
    #[ignore = "needs a quiet machine"] forms_rest
    #[ignore = "needs a quiet machine"] forms_two
    help
    interactive
    kv
    #[ignore = "needs a quiet machine"] lease
    #[ignore = "needs a quiet machine"] lock
    #[ignore = "needs a quiet machine"] login
    ls
    #[ignore = "needs a quiet machine"] member
    #[ignore = "needs a quiet machine"] mirror
    #[ignore = "needs a quiet machine"] progress
    protobuf
    #[ignore = "needs a quiet machine"] put_back
    #[ignore = "needs a quiet machine"] restart
    #[ignore = "needs a quiet machine"] rights
    role
    snapshot
    #[ignore = "needs a quiet machine"] status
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
#[ignore = "needs bash, zsh and fish"]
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
        let asked =
            ToolOutput::of(keel_testing::command(ctl).arg("__complete").args(line.split(' ')));
        assert_eq!(asked.stderr.lines().next(), Some(&*format!("[Debug] [Error] {why}")));
        assert_eq!(asked.stdout, ":0\n", "{line}");
    }
}

/// Arguments are bytes, as keys and values are. (What etcd prints of them is in `txn.txt`; a
/// session's own words are text.)
#[test]
fn keys_and_values_need_not_be_text() {
    let server = Server::start(&ours());
    let ctl = |words: &[&[u8]]| {
        let words: Vec<_> = words.iter().map(|word| OsStr::from_bytes(word)).collect();
        server.unhurried_ctl().run(&words).bytes
    };
    assert_eq!(ctl(&[b"put", b"\xff", b"\xfe\x01"]), b"OK\n");
    assert_eq!(ctl(&[b"get", b"\xff"]), b"\xff\n\xfe\x01\n");
    assert_eq!(ctl(&[b"del", b"\xfe", b"--from-key"]), b"1\n");
}

/// What every tool shows of an object as an API server stores it. All types are in `src/kubernetes.rs`.
#[test]
fn objects_of_kubernetes_are_shown_as_yaml() {
    let objects = include_str!("../kubernetes/objects.txt").split("---\n");
    let lease = objects.into_iter().find(|object| object.contains("kind: Lease"));
    let (yaml, stored) = lease.and_then(|lease| lease.split_once("\n...\n")).expect("it is there");
    let mut server = Server::start(&ours());
    let stored = STANDARD.decode(stored.replace('\n', "")).expect("it is base64");
    server.unhurried_ctl().run_with_input("put /r/lease", &stored).ok();
    let ctl = |line: &str| server.unhurried_ctl().ok(line);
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
    let expected: Vec<_> = ["PUT", "/r/lease"].into_iter().chain(current.lines()).collect();
    let watched =
        server.unhurried_ctl().spawn("watch /r/lease --rev 1 --decode").next_lines(expected.len());
    assert_eq!(watched, expected);
    ctl("snapshot save s.db");
    let history = "inspect history s.db /r/lease --decode";
    let history = server.utl().ok(history);
    assert!(history.contains(&format!("  a Kubernetes object\n{yaml}\n")), "{history}");
    let changes = server.utl().ok("inspect diff s.db --from 4 --decode");
    let expected = "~ \"/shop\" @4 -> @5\n@@ -2,4 +2,4 @@\n kind: Shop\n metadata:\n   name: a\n-size: 1\n\
                    +size: 2\nrevision 4 to 5: 0 keys added, 0 removed, 1 changed\n";
    assert_eq!(changes, expected);
    for line in ["get a --decode -w json", "get a --decode --hex", "watch a --decode -w fields"] {
        server.unhurried_ctl().run(line).exits_with(128);
    }
    server.stop();
    let log = format!("inspect log {} --decode", server.data_dir().display());
    let log = server.utl().ok(&log);
    assert!(log.contains(&format!("\n\"/r/lease\"\n{yaml}\n")), "{log}");
}

/// A running cluster and its snapshot hold the same: old versions, deletions, keys that are gone, and
/// versions from before the compaction that were current then.
#[test]
fn usage_is_the_same_in_a_cluster_and_in_its_snapshot() {
    let etcd = std::env::var_os("SERVER").map_or_else(ours, PathBuf::from);
    let server = Server::start(&etcd);
    let ctl = |line: &str| server.unhurried_ctl().ok(line);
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
        let snapshot = json(server.utl().ok(&command));
        assert_eq!(cluster, snapshot, "{flags}");
        cluster
    };
    for n in 0..40 {
        server.unhurried_ctl().ok(&["put", &format!("/r/{}/{}/{n}", n % 3, n % 4), &"x".repeat(n)]);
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
    server.unhurried_ctl().ok("put a b");
    let metrics = server.page("/metrics");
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
    let dir = temp_dir();
    let ctl = etcdctl(&free_addr()).in_dir(dir.path());
    let output = ctl.run("--dial-timeout=100ms snapshot save s.db");
    assert_contains(&output.exits_with(5).stderr, "within --dial-timeout");
    assert_eq!(fs::read_dir(&dir).expect("it is there").count(), 0);
}

/// etcd's puts a file in the place of the pipe or device.
#[test]
fn a_snapshot_can_go_into_a_pipe() {
    let server = Server::start(&ours());
    let dir = temp_dir();
    let save = |line: &str| {
        let mut shell = keel_testing::command("sh");
        shell.args(["-c", line, env!("CARGO_BIN_EXE_etcdctl")]).current_dir(dir.path());
        shell.env("ETCDCTL_ENDPOINTS", server.endpoint()).env("ETCDCTL_DIAL_TIMEOUT", "60s");
        ToolOutput::of(&mut shell).exits_with(0).bytes.clone()
    };
    save(r#""$0" snapshot save whole.db"#);
    let whole = files::read(dir.path().join("whole.db"));
    for line in [
        r#""$0" snapshot save /dev/stdout"#,
        r#"{ echo; "$0" snapshot save /dev/fd/1; } > a.db; tail -c +2 a.db"#,
    ] {
        let saved = save(line);
        assert!(saved == whole, "{line}: {} bytes, not the {} saved", saved.len(), whole.len());
    }
    save(r#"mkfifo pipe; cat pipe > b.db & "$0" snapshot save pipe; wait; test -p pipe"#);
    let piped = files::read(dir.path().join("b.db"));
    assert!(piped == whole, "{} bytes, not the {} saved", piped.len(), whole.len());
    save(r#""$0" snapshot save /dev/null && test -c /dev/null"#);
}

#[test]
#[ignore = "needs a quiet machine"]
fn root_alone_learns_who_loads_a_server() {
    let server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
    for words in ["user add root:pw", "user grant-role root root", "user add ann:pw", "auth enable"]
    {
        server.unhurried_ctl().ok(words);
    }
    let top = |user: &str| -> Value {
        let words = format!("top --once --interval=500ms --write-out=json --text --user={user}:pw");
        let done = server.unhurried_ctl().run(&words);
        serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"))
    };
    let _load =
        server.unhurried_ctl().spawn("--user=root:pw check perf --prefix=/registry/pods/x/y/");
    let seen = until_blocking("top shows the load", || {
        such_that(top("root"), |seen| seen["prefixes"][0]["prefix"] == "/registry/pods/x/")
    });
    assert_eq!(seen["clients"][0]["user"], "root", "{seen}");
    assert_eq!(seen["methods"][0]["method"], "/etcdserverpb.KV/Put", "{seen}");
    let seen = top("ann");
    let errors = seen["members"][0]["errors"].to_string();
    assert!(errors.contains("permission denied"), "{seen}");
    assert_eq!([&seen["clients"], &seen["prefixes"]], [&serde_json::json!([]); 2], "{seen}");
}

#[test]
fn a_protection_that_would_have_no_effect_is_refused() {
    let server = Server::start(&ours());
    let key = "age1uj6dxpsvrwzaqwf02ffc2lcl7shu9406lm3j3lhhn2jvw79l6qkq2g80zr";
    let save_to = |more: &str| format!("snapshot save a.db --recipient={key} {more}");
    // A variable, a command, and its error; none if it succeeds.
    for (variable, command, error) in [
        ("ETCDCTL_RECIPIENT=age1x", "snapshot save a.db", "give --recipient on the command line"),
        ("ETCDCTL_RECIPIENTS=age1x", "snapshot save a.db", "give --recipient on the command line"),
        ("ETCDCTL_RECIPIENT=age1x", &save_to(""), ""),
        ("ETCDCTL_RECIPIENT=age1x", "get a", ""),
        ("ETCDCTL_API=3", "snapshot save a.db --recipient=", "--recipient is empty"),
        ("ETCDCTL_API=3", &save_to("--recipient="), "--recipient is empty"),
        ("ETCDCTL_API=3", "put-back a.db a --identity=", "flag needs an argument: --identity"),
        ("ETCDCTL_CA_CERT=ca.pem", "get a", "rename it to ETCDCTL_CACERT"),
        ("ETCDCTL_CA_CERT=", "get a", ""),
        ("ETCDCTL_PASSWD=mine", "get a", "rename it to ETCDCTL_PASSWORD"),
        ("ETCDCTL_PASSWD=mine", "get a --user=ann:mine", ""),
        ("ETCDCTL_CA_FILE=ca.pem", "get a", ""),
    ] {
        let (name, value) = variable.split_once('=').expect("a variable");
        let output = server.unhurried_ctl().env(name, value).run(command);
        let is_expected =
            output.status.success() == error.is_empty() && output.stderr.contains(error);
        assert!(is_expected, "with {variable}: {output:?}");
    }
}

#[test]
fn a_transaction_with_a_byte_that_is_no_text_writes_no_other_key() {
    let server = Server::start(&ours());
    let txn = |lines: &[u8]| server.unhurried_ctl().run_with_input("txn", lines);
    txn(b"\nput \"caf\xe9\" 1\n\n\n").says(3, r"write it as an escape like \xe9");
    txn(b"mod(\"caf\xe9\") = \"0\"\n\nput a 1\n\n\n").says(3, "is not UTF-8");
    txn(b"\nput \"caf\\xe9\" 1\n\n\n").ok();
    let keys = server.unhurried_ctl().run(&["get", "", "--prefix", "--keys-only"]);
    assert_eq!(keys.bytes, b"caf\xe9\n\n");
}
