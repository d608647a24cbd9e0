//! Where the tools print: a terminal, on which long work has a progress bar and passwords are
//! hidden; a pipe, which gets no bar; and a pipe that was closed.

use keel_testing::files::temp_dir;
use keel_testing::server::Server;
use keel_testing::terminal::{Terminal, terminate};
use keel_testing::tool::{ToolOutput, UNHURRIED};
use keel_testing::{assert_contains, ours};
use std::path::Path;
use std::process::{Command, Stdio};

const CTL: &str = env!("CARGO_BIN_EXE_etcdctl");
const UTL: &str = env!("CARGO_BIN_EXE_etcdutl");

/// The characters of a progress bar, and what removes it.
const BAR: [&str; 2] = ["░", "█"];
const CLEAR: &str = "\r\x1b[2K";

/// A command that takes long.
struct Work {
    tool: &'static str,
    words: &'static [&'static str],
    /// The text next to the progress bar.
    beside: &'static str,
    /// Prefix of the keys that it writes, if the test does not wait for its end.
    writes: Option<&'static str>,
}

/// In this order: a snapshot that was saved can be restored.
const WORK: [Work; 6] = [
    Work {
        tool: CTL,
        words: &["check", "datascale", "--prefix", "scale/"],
        beside: " of 10000 keys, ",
        writes: Some("scale/"),
    },
    Work { tool: CTL, words: &["snapshot", "save", "a.db"], beside: " left", writes: None },
    Work { tool: CTL, words: &["usage"], beside: " keys, ", writes: None },
    Work {
        tool: UTL,
        words: &["snapshot", "restore", "a.db", "--data-dir", "a"],
        beside: " left",
        writes: None,
    },
    Work {
        tool: CTL,
        words: &["make-mirror", "--prefix", "here/", "--dest-prefix", "there/", "ENDPOINT"],
        beside: " keys, ",
        writes: Some("there/"),
    },
    Work {
        tool: CTL,
        words: &["check", "perf"],
        beside: " of 60 s",
        writes: Some("/etcdctl-check-perf/"),
    },
];

/// A server with a key to mirror.
fn server_with_a_key() -> Server {
    let server = Server::start(&ours());
    server.unhurried_ctl().ok("put here/key value");
    server
}

fn command(work: &Work, server: &Server, dir: &Path) -> Command {
    let endpoint = server.endpoint();
    let mut command = keel_testing::command(work.tool);
    command.args(work.words.iter().map(|word| if *word == "ENDPOINT" { endpoint } else { word }));
    if work.tool == CTL {
        command.args(UNHURRIED);
    }
    command.env("ETCDCTL_ENDPOINTS", endpoint).current_dir(dir);
    command
}

#[test]
fn long_work_draws_a_bar_on_a_terminal() {
    let server = server_with_a_key();
    let dir = temp_dir();
    for work in WORK {
        let mut terminal = Terminal::start(command(&work, &server, dir.path()));
        for parts in [&BAR[..], &[work.beside]] {
            assert!(terminal.wait_for(parts), "{:?} ends without {parts:?}", work.words);
        }
        if work.writes.is_some() {
            terminal.terminate();
        }
        let (drawn, status) = terminal.wait();
        if work.writes.is_none() {
            assert!(status.success(), "{:?}: {drawn}", work.words);
            let left = drawn.rsplit(CLEAR).next().unwrap_or_default();
            assert!(
                !BAR.iter().any(|part| left.contains(part)),
                "{:?} leaves its bar behind: {left}",
                work.words
            );
        }
    }
}

#[test]
fn long_work_draws_nothing_into_a_pipe() {
    let server = server_with_a_key();
    let dir = temp_dir();
    for work in WORK {
        let mut command = command(&work, &server, dir.path());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let program = command.spawn().expect("our own tool can be started");
        if let Some(prefix) = work.writes {
            wait_for_a_key(&server, prefix);
            terminate(&program);
        }
        let output = program.wait_with_output().expect("our own child can be waited for");
        for printed in [output.stdout, output.stderr] {
            let printed = String::from_utf8_lossy(&printed);
            let drawn =
                printed.contains(['\r', '\x1b']) || BAR.iter().any(|part| printed.contains(part));
            assert!(!drawn, "{:?} draws into a pipe: {printed}", work.words);
        }
    }
}

/// Waits until a key with this prefix was written.
fn wait_for_a_key(server: &Server, prefix: &str) {
    let mut watch = server.unhurried_ctl().spawn(&["watch", "--rev", "1", "--prefix", prefix]);
    assert_eq!(watch.next_lines(1), ["PUT"], "expected a key below {prefix}");
}

#[test]
fn a_live_report_leaves_the_terminal_as_it_was() {
    let server = server_with_a_key();
    let ends: [fn(&mut Terminal); 2] =
        [|terminal| terminal.terminate(), |terminal| terminal.press("q")];
    for end in ends {
        let mut terminal = Terminal::start(server.unhurried_ctl().command("top --interval=100ms"));
        assert!(terminal.wait_for(&["ENDPOINT"]), "it ends by itself");
        end(&mut terminal);
        let (drawn, status) = terminal.wait();
        assert!(status.success(), "{drawn}");
        assert!(drawn.starts_with("\x1b[?1049h") && drawn.ends_with("\x1b[?1049l"), "{drawn:?}");
    }
}

#[test]
fn a_password_is_not_shown() {
    let mut shell = keel_testing::command("sh");
    shell.args(["-c", "\"$0\" user add ann; stty -a", CTL]);
    let mut terminal = Terminal::start(shell);
    let typed = [("Password of ann: ", "secret"), ("again for confirmation: ", "mistyped")];
    for (prompt, password) in typed {
        assert!(terminal.wait_for(&[prompt]), "nobody asks '{prompt}'");
        terminal.type_line(password);
    }
    let (drawn, _) = terminal.wait();
    assert_contains(&drawn, "given passwords are different");
    assert!(!typed.iter().any(|(_, password)| drawn.contains(password)), "{drawn}");
    assert!(drawn.contains(" echo "), "what is typed afterwards is not shown: {drawn}");
}

/// `etcdctl get … | head` ends silently, like everything in a pipeline.
#[test]
fn a_reader_that_goes_away_is_no_failure_to_report() {
    for tool in [CTL, UTL, env!("CARGO_BIN_EXE_etcd")] {
        let (reader, writer) = std::io::pipe().expect("there is a pipe to be had");
        drop(reader);
        let output = ToolOutput::of(keel_testing::command(tool).arg("--help").stdout(writer));
        assert_eq!((output.status.code(), output.stderr.as_str()), (Some(141), ""), "{tool}");
    }
}
