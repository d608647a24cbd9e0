//! Runs etcdctl, etcdutl or any other program. A failure shows the command line and all that it printed.

use crate::server::show_log;
use crate::wait::{TIMEOUT, such_that, until, until_blocking, within_blocking};
use crate::{files, program};
use keel_load::child::{OwnedProcess, Signal};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, ExitStatus, Output, Stdio};
use std::time::Duration;
use tempfile::NamedTempFile;

/// The flags of etcdctl in the tests of `cargo test`, whose results must not depend on the machine's speed.
pub const UNHURRIED: [&str; 2] = ["--dial-timeout=60s", "--command-timeout=60s"];

/// The errors of the tools for a point in time that the archive has not reached yet.
pub const UNTIL_ARCHIVED: &[&str] = &["holds no archive", "does not hold"];

/// keel's etcdctl for these endpoints.
pub fn etcdctl(endpoints: &str) -> Tool {
    Tool::ours("etcdctl").endpoints(endpoints)
}

/// keel's etcdutl in a directory.
pub fn etcdutl(dir: &Path) -> Tool {
    Tool::ours("etcdutl").in_dir(dir)
}

/// Arguments: a list, or a text that is split at white space.
pub trait Words {
    /// One string for each argument.
    fn to_args(&self) -> Vec<OsString>;
}

impl Words for str {
    fn to_args(&self) -> Vec<OsString> {
        self.split_whitespace().map(OsString::from).collect()
    }
}

impl Words for String {
    fn to_args(&self) -> Vec<OsString> {
        self.as_str().to_args()
    }
}

impl<S: AsRef<OsStr>> Words for [S] {
    fn to_args(&self) -> Vec<OsString> {
        self.iter().map(OsString::from).collect()
    }
}

impl<S: AsRef<OsStr>, const N: usize> Words for [S; N] {
    fn to_args(&self) -> Vec<OsString> {
        self.as_slice().to_args()
    }
}

impl<S: AsRef<OsStr>> Words for Vec<S> {
    fn to_args(&self) -> Vec<OsString> {
        self.as_slice().to_args()
    }
}

/// A program, with what all its runs have in common.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Tool {
    program: PathBuf,
    args: Vec<OsString>,
    dir: Option<PathBuf>,
    clears_env: bool,
    variables: Vec<(String, OsString)>,
}

impl Tool {
    /// Any program, by its path or by its name in `PATH`.
    pub fn new(program: impl AsRef<Path>) -> Tool {
        Tool { program: program.as_ref().to_owned(), ..Tool::default() }
    }

    /// A program of this workspace.
    pub fn ours(name: &str) -> Tool {
        Tool::new(program(name))
    }

    /// Adds arguments that come before those of each run.
    pub fn args(mut self, words: &(impl Words + ?Sized)) -> Tool {
        self.args.extend(words.to_args());
        self
    }

    /// Adds `--endpoints`.
    pub fn endpoints(self, endpoints: &str) -> Tool {
        self.args(&["--endpoints", endpoints])
    }

    /// Sets the working directory.
    pub fn in_dir(self, dir: &Path) -> Tool {
        Tool { dir: Some(dir.to_owned()), ..self }
    }

    /// Sets a variable.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Tool {
        self.variables.push((name.to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Sets several variables.
    pub fn envs(self, variables: &[(&str, impl AsRef<OsStr>)]) -> Tool {
        variables.iter().fold(self, |tool, (name, value)| tool.env(name, value))
    }

    /// Passes on none of the test's own variables.
    pub fn env_clear(self) -> Tool {
        Tool { clears_env: true, ..self }
    }

    /// The command of one run, for a test that sets up its input or output.
    pub fn command(&self, words: &(impl Words + ?Sized)) -> Command {
        self.command_with(words.to_args())
    }

    fn command_with(&self, args: Vec<OsString>) -> Command {
        let mut command = crate::command(&self.program);
        if self.clears_env {
            command.env_clear();
        }
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command.args(&self.args).args(args).envs(self.variables.iter().cloned());
        command
    }

    /// Runs it to its end, without input.
    #[track_caller]
    pub fn run(&self, words: &(impl Words + ?Sized)) -> ToolOutput {
        ToolOutput::of(&mut self.command(words))
    }

    /// Runs it to its end, with input from a pipe.
    #[track_caller]
    pub fn run_with_input(&self, words: &(impl Words + ?Sized), input: &[u8]) -> ToolOutput {
        let mut running = self.spawn(words);
        running.write(input);
        running.close_input();
        running.wait()
    }

    /// Runs a command that must succeed. Returns its standard output.
    #[track_caller]
    pub fn ok(&self, words: &(impl Words + ?Sized)) -> String {
        self.run(words).ok()
    }

    /// Runs a command that must fail. Returns its standard error.
    #[track_caller]
    pub fn fails(&self, words: &(impl Words + ?Sized)) -> String {
        self.run(words).fails()
    }

    /// Repeats a command while its error has one of these texts, blocking the thread. Returns its standard output.
    #[track_caller]
    pub fn retry(&self, words: &(impl Words + ?Sized), expected: &[&str]) -> String {
        let is_final = |output: &ToolOutput| {
            output.status.success() || !expected.iter().any(|text| output.stderr.contains(text))
        };
        until_blocking("the command succeeds", || such_that(self.run(words), is_final)).ok()
    }

    /// Starts it without waiting for it.
    #[track_caller]
    pub fn spawn(&self, words: &(impl Words + ?Sized)) -> RunningTool {
        RunningTool::start(&mut self.command(words))
    }
}

/// How a program has ended, and what it has printed.
#[derive(Clone)]
pub struct ToolOutput {
    /// Its exit status.
    pub status: ExitStatus,
    /// Its standard output, as text.
    pub stdout: String,
    /// Its standard output, unchanged.
    pub bytes: Vec<u8>,
    /// Its standard error.
    pub stderr: String,
    command: String,
}

impl ToolOutput {
    /// Runs a command to its end.
    #[track_caller]
    pub fn of(command: &mut Command) -> ToolOutput {
        match command.output() {
            Ok(output) => ToolOutput::new(format!("{command:?}"), output),
            Err(error) => panic!("cannot run {command:?}: {error}"),
        }
    }

    fn new(command: String, Output { status, stdout, stderr }: Output) -> ToolOutput {
        ToolOutput { status, stdout: text(&stdout), bytes: stdout, stderr: text(&stderr), command }
    }

    /// Standard output, then standard error.
    pub fn printed(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Asserts success. Returns the standard output.
    #[track_caller]
    pub fn ok(&self) -> String {
        assert!(self.status.success(), "expected success, but {self:?}");
        self.stdout.clone()
    }

    /// Asserts a failure. Returns the standard error.
    #[track_caller]
    pub fn fails(&self) -> String {
        assert!(!self.status.success(), "expected a failure, but {self:?}");
        self.stderr.clone()
    }

    /// Asserts the exit code.
    #[track_caller]
    pub fn exits_with(&self, code: i32) -> &ToolOutput {
        assert!(self.status.code() == Some(code), "expected exit code {code}, but {self:?}");
        self
    }

    /// Asserts the exit code, and a text in either output. Any white space there counts as one space.
    #[track_caller]
    pub fn says(&self, code: i32, part: &str) -> &ToolOutput {
        let words = self.printed().split_whitespace().collect::<Vec<_>>().join(" ");
        let is_expected = self.status.code() == Some(code) && words.contains(part);
        assert!(is_expected, "expected exit code {code} and {part:?}, but {self:?}");
        self
    }
}

impl fmt::Debug for ToolOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ended with {} and printed:\n{}", self.command, self.status, self.printed())
    }
}

/// A program in the background. It prints into files, so it never waits for the test. Killed when dropped.
pub struct RunningTool {
    process: OwnedProcess,
    command: String,
    stdin: Option<ChildStdin>,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
    lines_taken: usize,
}

impl RunningTool {
    /// Starts a command. Its input stays open until [`close_input`](RunningTool::close_input).
    #[track_caller]
    pub fn start(command: &mut Command) -> RunningTool {
        let [stdout, stderr] =
            [(); 2].map(|()| NamedTempFile::new().expect("a temporary file can be created"));
        let writer = |file: &NamedTempFile| file.reopen().expect("a temporary file can be opened");
        command.stdin(Stdio::piped()).stdout(writer(&stdout)).stderr(writer(&stderr));
        let mut process = OwnedProcess::spawn(command).expect("the program can be started");
        let (stdin, ..) = process.take_pipes();
        RunningTool {
            process,
            command: format!("{command:?}"),
            stdin,
            stdout,
            stderr,
            lines_taken: 0,
        }
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Writes to its input.
    pub fn write(&mut self, input: &[u8]) {
        // It may end without reading all. Its exit status and its output then tell why.
        let _ = self.stdin.as_mut().expect("the input is still open").write_all(input);
    }

    /// Closes its input.
    pub fn close_input(&mut self) {
        self.stdin = None;
    }

    /// Its standard output so far.
    pub fn stdout(&self) -> String {
        text(&files::read(&self.stdout))
    }

    /// Its standard error so far.
    pub fn stderr(&self) -> String {
        text(&files::read(&self.stderr))
    }

    /// Standard output, then standard error.
    pub fn printed(&self) -> String {
        self.stdout() + &self.stderr()
    }

    /// Blocks until either output contains a text.
    #[track_caller]
    pub fn wait_for(&self, part: &str) {
        until_blocking(&format!("{} prints {part:?}", self.command), || {
            self.printed().contains(part)
        });
    }

    /// Blocks until its standard output has this many further lines, and returns them.
    #[track_caller]
    pub fn next_lines(&mut self, count: usize) -> Vec<String> {
        self.next_lines_within(TIMEOUT, count)
    }

    /// Like [`next_lines`](RunningTool::next_lines), with another timeout.
    #[track_caller]
    pub fn next_lines_within(&mut self, timeout: Duration, count: usize) -> Vec<String> {
        let wanted = self.lines_taken..self.lines_taken + count;
        self.lines_taken = wanted.end;
        let Ok(lines) = within_blocking(timeout, || {
            let stdout = self.stdout();
            let whole = stdout.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
            whole.map(String::from).collect::<Vec<_>>().get(wanted.clone()).map(<[_]>::to_vec)
        }) else {
            panic!("expected within {timeout:?} that {} prints {} lines", self.command, wanted.end);
        };
        lines
    }

    /// Sends it a signal, unless it has ended.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Kills it, and blocks until it is gone.
    pub fn kill(&mut self) {
        self.process.kill().expect("a child process can be reaped");
    }

    /// Whether it has ended.
    pub fn has_ended(&mut self) -> bool {
        self.output().is_some()
    }

    /// Fails if it has ended.
    #[track_caller]
    pub fn assert_runs(&mut self) {
        if let Some(output) = self.output() {
            panic!("expected a running program, but {output:?}");
        }
    }

    /// Blocks until it has ended.
    #[track_caller]
    pub fn wait(&mut self) -> ToolOutput {
        until_blocking(&format!("{} ends", self.command), || self.output())
    }

    /// Like [`wait`](RunningTool::wait), while the test's other tasks go on.
    pub async fn ended(&mut self) -> ToolOutput {
        until(&format!("{} ends", self.command), async || self.output()).await
    }

    fn output(&mut self) -> Option<ToolOutput> {
        let status = self.process.try_wait().expect("a child process can be polled")?;
        let (stdout, stderr) = (files::read(&self.stdout), files::read(&self.stderr));
        Some(ToolOutput::new(self.command.clone(), Output { status, stdout, stderr }))
    }
}

impl Drop for RunningTool {
    fn drop(&mut self) {
        if std::thread::panicking() {
            show_log(&self.command, &self.printed());
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
