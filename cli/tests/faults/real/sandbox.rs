//! A directory with `keel-sim`, the servers and a scenario, which any user can reach.

use keel_testing::files::{self, temp_dir};
use keel_testing::tool::{Tool, ToolOutput};
use keel_testing::{ours, releases};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const NOBODY: u32 = 65534;

pub(crate) struct Sandbox(TempDir);

impl Sandbox {
    pub(crate) fn new(scenario: &str) -> Sandbox {
        let sandbox = Sandbox(temp_dir());
        files::write(sandbox.path("scenario.txt"), scenario);
        for dir in [sandbox.path("tmp"), sandbox.path("logs")] {
            files::create_dir_all(&dir);
            fs::set_permissions(dir, Permissions::from_mode(0o777)).expect("it is ours");
        }
        let simulator = ours().with_file_name("keel-sim");
        assert!(simulator.exists(), "keel-sim is not built: run `.ci/suites real`");
        sandbox.install(&simulator, "keel-sim");
        sandbox.install(&ours(), "etcd");
        sandbox
    }

    /// Adds a real etcd as `./upstream`.
    pub(crate) fn with_etcd(self) -> Sandbox {
        self.install(&releases::newest().etcd, "upstream");
        self
    }

    /// Adds our client as `./etcdctl`.
    pub(crate) fn with_etcdctl(self) -> Sandbox {
        self.install(&ours().with_file_name("etcdctl"), "etcdctl");
        self
    }

    /// Adds a program with this text.
    pub(crate) fn with_script(self, name: &str, text: &str) -> Sandbox {
        let (source, program) = (self.path("script.txt"), self.path(name));
        files::write(&source, text);
        // Another process writes the program, for the same reason as in `install`.
        Tool::new("install").ok(&[source, program]);
        self
    }

    fn install(&self, program: &Path, name: &str) {
        if fs::hard_link(program, self.path(name)).is_err() {
            // If this process wrote the copy, another test's child could inherit it open: ETXTBSY.
            Tool::new("cp").ok(&[program, &self.path(name)]);
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// A command of `keel-sim` for the scenario, by the user whose Go and Python the tests have.
    pub(crate) fn command(&self, verb: &str) -> Command {
        self.command_of(&self.path("keel-sim"), [verb, "scenario.txt"])
    }

    /// A shell that runs these lines until one fails.
    pub(crate) fn shell(&self, lines: &str) -> Command {
        let mut shell = self.command_of(Path::new("sh"), ["-ec", lines]);
        shell.env("PATH", self.search_path());
        shell
    }

    /// A `PATH` with our programs.
    pub(crate) fn search_path(&self) -> String {
        let rest = std::env::var("PATH").expect("it is set");
        format!("{}:{rest}", ours().parent().expect("it has a folder").display())
    }

    fn command_of(&self, program: &Path, words: [&str; 2]) -> Command {
        let mut command = keel_testing::command(program);
        command.args(words).stdin(Stdio::null());
        command.current_dir(&self.0).env("TMPDIR", self.path("tmp"));
        command
    }

    pub(crate) fn unprivileged(&self, verb: &str) -> Command {
        let mut command = self.command(verb);
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Runs the scenario, which has to meet its expectations. Returns the table and the events.
    pub(crate) fn passes_on(&self, server: &str) -> String {
        self.run(self.unprivileged("real").args(["--verbose", "--server", server]), 0)
    }

    /// Checks the exit code, and that nothing is left. Returns all output.
    pub(crate) fn run(&self, command: &mut Command, code: i32) -> String {
        let output = ToolOutput::of(command);
        let text = output.printed();
        let scenario = files::read_to_string(self.path("scenario.txt"));
        assert_eq!(output.status.code(), Some(code), "{scenario}\n{text}");
        assert_eq!(self.leftovers(), [""; 0], "{scenario}\n{text}");
        text
    }

    /// The temporary files, and the processes that were started here.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let all = entries(&self.path("tmp")).into_iter().chain(self.processes());
        all.map(|path| path.display().to_string()).collect()
    }

    /// The directories in `/proc` of the processes that were started here.
    pub(crate) fn processes(&self) -> Vec<PathBuf> {
        let here = self.0.path().canonicalize().expect("it exists");
        let mut processes = entries(Path::new("/proc"));
        processes.retain(|process| fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd == here));
        processes
    }
}

pub(crate) fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).expect("it exists").flatten().map(|entry| entry.path()).collect()
}
