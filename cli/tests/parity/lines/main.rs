//! Command lines as people type them, right and wrong: what etcd's tools make of each, and what
//! keel's make of it where that is meant to differ.
//!
//! ```text
//! $ etcdctl lease bogus                 a line for a shell; `$E` is a server with a few keys
//! etcd: 0 (help)                        the exit code, and the first line of the error or output
//! keel: 1 Error: unknown command ...    the same here, if it differs
//! why:  nothing was done                the reason
//! ```
//!
//! `RECORD=<folder with etcd, etcdctl and etcdutl> .ci/suites lines` writes the
//! lines `etcd:` again, from etcd 3.7.5.
//!
//! These examples check the messages. [`generated`] checks what etcdctl does with what it accepts.

mod generated;

use keel_testing::files::{self, temp_dir};
use keel_testing::ours;
use keel_testing::server::Server;
use keel_testing::tool::ToolOutput;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// A command line with its results.
#[derive(Default)]
struct Entry {
    /// Comments that stand before it.
    above: String,
    line: String,
    etcd: String,
    /// keel's result and the reason, where it differs.
    differs: Option<(String, String)>,
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity/lines")
}

fn read(text: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut above = String::new();
    for line in text.lines() {
        let (kind, rest) = line.split_once(' ').unwrap_or((line, ""));
        let rest = rest.trim_start().to_owned();
        match (kind, entries.last_mut()) {
            ("#", _) => above += &format!("{line}\n"),
            ("$", _) => {
                let above = std::mem::take(&mut above);
                entries.push(Entry { above, line: rest, ..Entry::default() });
            }
            ("etcd:", Some(entry)) => entry.etcd = rest,
            ("keel:", Some(entry)) => entry.differs = Some((rest, String::new())),
            ("why:", Some(Entry { differs: Some((_, why)), .. })) => *why = rest,
            _ => panic!("no line of a table: {line}"),
        }
    }
    entries
}

fn written(entries: &[Entry]) -> String {
    let differs = |entry: &Entry| match &entry.differs {
        Some((keel, why)) => format!("keel: {keel}\nwhy:  {why}\n"),
        None => String::new(),
    };
    let entry = |entry: &Entry| {
        format!("{}$ {}\netcd: {}\n{}", entry.above, entry.line, entry.etcd, differs(entry))
    };
    entries.iter().map(entry).collect()
}

/// A folder with tools, and a server with a few keys, of which `s.db` is a snapshot.
struct Shell {
    tools: PathBuf,
    server: Server,
    snapshot: Vec<u8>,
}

impl Shell {
    fn start(tools: &Path) -> Shell {
        let server = Server::start(&tools.join("etcd"));
        let mut shell = Shell { tools: tools.to_path_buf(), server, snapshot: Vec::new() };
        let dir = temp_dir();
        let keys = "etcdctl put a 1 && etcdctl put b 2 && etcdctl snapshot save s.db";
        shell.output(dir.path(), keys).ok();
        shell.snapshot = files::read(dir.path().join("s.db"));
        shell
    }

    fn output(&self, dir: &Path, line: &str) -> ToolOutput {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = keel_testing::command("sh");
        shell.args(["-c", line]).current_dir(dir).stdin(Stdio::null());
        shell.env("PATH", format!("{}:{path}", self.tools.display()));
        shell.env("E", self.server.endpoint());
        // The variable and the flag exclude each other.
        if !line.contains("--endpoints") {
            shell.env("ETCDCTL_ENDPOINTS", self.server.endpoint());
        }
        ToolOutput::of(&mut shell)
    }

    /// The exit code, and the first line that says what happened.
    fn result(&self, line: &str) -> String {
        let dir = temp_dir();
        files::write(dir.path().join("s.db"), &self.snapshot);
        let output = self.output(dir.path(), line);
        let (out, err) = (output.stdout, output.stderr);
        let code = output.status.code().expect("nobody ends it");
        // A log line is JSON or begins with the time.
        let is_log = |line: &&str| line.starts_with(['{', '2']) || line.trim().is_empty();
        let first = |text: &str| text.lines().find(|line| !is_log(line)).map(String::from);
        let printed = match code {
            0 if [&out, &err].iter().any(|text| text.contains("Usage")) => {
                Some(String::from("(help)"))
            }
            0 => out.lines().next().map(String::from),
            _ => first(&err).or_else(|| first(&out)),
        };
        let printed = printed.unwrap_or_default().replace(self.server.endpoint(), "$E");
        format!("{code} {printed}").trim_end().to_owned()
    }
}

#[test]
fn lines_are_read_as_etcds_tools_read_them() {
    let record = std::env::var_os("RECORD").map(PathBuf::from);
    let ours = ours();
    let ours = ours.parent().expect("a program is in a folder");
    let shell = Shell::start(record.as_deref().unwrap_or(ours));
    let mut wrong = String::new();
    for name in ["etcd", "etcdctl", "etcdutl"] {
        let path = folder().join(format!("{name}.txt"));
        let mut entries = read(&files::read_to_string(&path));
        for entry in &mut entries {
            let result = shell.result(&entry.line);
            if record.is_some() {
                entry.etcd = result;
                continue;
            }
            let expected = entry.differs.as_ref().map_or(&entry.etcd, |(keel, _)| keel);
            if result != *expected {
                wrong += &format!("$ {}\netcd: {}\nkeel: {result}\n", entry.line, entry.etcd);
            }
            if let Some((keel, why)) = &entry.differs {
                assert!(!why.is_empty() && *keel != entry.etcd, "no difference: {}", entry.line);
            }
        }
        if record.is_some() {
            files::write(&path, written(&entries));
        }
    }
    assert!(wrong.is_empty(), "lines with another result:\n{wrong}");
}
