//! Runs the code blocks of `docs/applications`, and compares what they print with the pages.

use crate::install;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::{RunningTool, ToolOutput};
use keel_testing::{cannot_run, files, ours};
use std::env;
use std::path::Path;
use std::process::Command;

/// The text of a page from one heading to the next.
struct Section(String);

impl Section {
    fn read(page: &str, heading: &str) -> Section {
        let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/applications");
        let text = files::read_to_string(pages.join(page));
        let Some((_, rest)) = text.split_once(&format!("# {heading}\n")) else {
            panic!("{page} has no heading {heading:?}");
        };
        Section(rest.split("\n## ").next().unwrap_or_default().to_owned())
    }

    /// Its only code block in this language. Outputs are in `text`.
    fn block(&self, language: &str) -> &str {
        let blocks = self.0.split("```").skip(1).step_by(2);
        let found: Vec<_> =
            blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect();
        assert_eq!(found.len(), 1, "expected one block of {language} in:\n{}", self.0);
        found[0]
    }

    /// The command that runs a block with keel in its `PATH`.
    fn program(&self, language: &str) -> Command {
        let installed = install::example(language, self.block(language));
        let mut command = installed.unwrap_or_else(|why| cannot_run(why));
        let path = env::var("PATH").expect("there is a PATH");
        command.env("PATH", format!("{}:{path}", ours().with_file_name("").display()));
        command
    }
}

/// Starts an empty server, and tells the program its address.
fn server_for(program: &mut Command) -> Server {
    let server = Server::start(&ours());
    program.env("ETCD_ENDPOINTS", server.endpoint());
    server
}

fn output_of(mut program: Command) -> String {
    let _server = server_for(&mut program);
    ToolOutput::of(&mut program).ok()
}

fn connects(heading: &str, language: &str) {
    let program = Section::read("connect.md", heading).program(language);
    let introduction = Section::read("connect.md", "Connect an application");
    assert_eq!(output_of(program), introduction.block("text"));
}

#[test]
fn go_connects() {
    connects("Go", "go");
}

#[test]
fn java_connects() {
    connects("Java", "java");
}

#[test]
fn python_connects() {
    connects("Python", "python");
}

#[test]
fn node_connects() {
    connects("Node", "js");
}

#[test]
fn rust_connects() {
    connects("Rust", "rust");
}

#[test]
fn curl_connects() {
    connects("curl", "sh");
}

#[test]
fn the_watch_survives_a_restart_and_a_compaction() {
    let section = Section::read("watch.md", "The program");
    let mut program = section.program("go");
    let mut server = server_for(&mut program);
    let mut watcher = RunningTool::start(&mut program);
    assert_eq!(watcher.next_lines(1), [section.block("text").trim_end()]);

    for (heading, restarts) in [("A change", false), ("A restart", true), ("A compaction", true)] {
        let step = Section::read("watch.md", heading);
        if restarts {
            watcher.signal(Signal::STOP);
            server.respawn().ready_blocking();
        }
        let mut commands = step.program("sh");
        ToolOutput::of(commands.env("ETCDCTL_ENDPOINTS", server.endpoint())).ok();
        watcher.signal(Signal::CONT);
        assert_eq!(watcher.next_lines(1), [step.block("text").trim_end()], "{heading}");
    }
}

#[test]
fn the_fenced_write_is_refused_after_the_lock_is_lost() {
    let section = Section::read("lock.md", "The program");
    let program = section.program("go");
    assert_eq!(output_of(program), section.block("text"));
}

#[test]
fn the_retries_outlast_a_hung_server_and_count_each_order_once() {
    let section = Section::read("retries.md", "Apply a change exactly once");
    let mut program = section.program("go");
    let server = server_for(&mut program);
    server.signal(Signal::STOP);
    let mut running = RunningTool::start(&mut program);
    running.wait_for("trying again");
    server.signal(Signal::CONT);
    assert_eq!(running.wait().ok(), section.block("text"));
}

#[test]
fn an_applications_test_starts_its_own_server() {
    let section = Section::read("testing.md", "A server for each test");
    let program = section.program("go");
    assert_eq!(output_of(program), section.block("text"));
}
