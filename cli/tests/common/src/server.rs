//! A server under test, keel's or etcd's. A step that goes wrong fails the test, which then shows the log.

use crate::calls::status;
use crate::files::temp_dir;
use crate::http::http_get;
use crate::tool::{Tool, UNHURRIED, etcdctl, etcdutl};
use crate::wait::{such_that, until, until_blocking};
use crate::{chosen_runtime, command};
use keel_load::process::{self, Usage};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use tempfile::TempDir;

pub use keel_load::child::Signal;
pub use keel_load::process::Launch;

/// How many lines of each log a failed test shows.
const LINES_SHOWN: usize = 25;

/// A server, running or not. Killed when dropped.
pub struct Server {
    /// How it is started. A change takes effect at its next start.
    pub launch: Launch,
    newest: process::Server,
    own_dir: Option<TempDir>,
}

impl Server {
    /// Starts `binary` as a new cluster of one in a temporary directory, and blocks until it is healthy.
    #[track_caller]
    pub fn start(binary: &Path) -> Server {
        Server::start_with(binary, &[])
    }

    /// Like [`start`](Server::start), with more flags.
    #[track_caller]
    pub fn start_with(binary: &Path, flags: &[&str]) -> Server {
        let mut server = Server::spawn_at(binary, flags, &free_addr(), &free_addr());
        server.ready_blocking();
        server
    }

    /// Starts `binary` at these addresses in a temporary directory, without waiting for it.
    #[track_caller]
    pub fn spawn_at(binary: &Path, flags: &[&str], client: &str, peer: &str) -> Server {
        let dir = temp_dir();
        let launch = Launch::at("default", binary, dir.path(), client, peer).alone();
        // A certificate for peers among the flags must not change the scheme of this address.
        let urls =
            ["listen", "initial-advertise"].map(|it| format!("--{it}-peer-urls=http://{peer}"));
        let launch = launch.with_flags(&urls).with_flags(&["--log-level=info"]).with_flags(flags);
        let mut server = Server::spawn(launch);
        server.own_dir = Some(dir);
        server
    }

    /// Starts a member, and waits until it is healthy.
    pub async fn launch(launch: Launch) -> Server {
        let mut server = Server::spawn(launch);
        server.ready().await;
        server
    }

    /// Starts a member without waiting for it.
    #[track_caller]
    pub fn spawn(launch: Launch) -> Server {
        Server { newest: spawn(&launch), launch, own_dir: None }
    }

    /// Starts it again without waiting for it. If it still runs, it is killed first.
    #[track_caller]
    pub fn respawn(&mut self) -> &mut Server {
        self.kill();
        self.newest = spawn(&self.launch);
        self
    }

    /// Like [`respawn`](Server::respawn), and waits until it is healthy.
    pub async fn revive(&mut self) {
        self.respawn().ready().await;
    }

    /// Stops it gracefully, starts it again, and waits until it is healthy.
    pub async fn restart(&mut self) {
        self.stop();
        self.revive().await;
    }

    /// Waits until it is healthy.
    pub async fn ready(&mut self) {
        if let Err(why) = self.try_ready().await {
            panic!("expected that {} becomes healthy, but {why}", self.launch.name);
        }
    }

    /// Waits until it is healthy. If it ends before, the error has its exit status and its log.
    pub async fn try_ready(&mut self) -> Result<(), String> {
        self.newest.ready().await.map_err(|error| error.to_string())
    }

    /// Like [`ready`](Server::ready), but blocks the thread.
    #[track_caller]
    pub fn ready_blocking(&mut self) {
        until_blocking(&format!("{} becomes healthy", self.launch.name), || {
            self.assert_runs();
            self.page_with("/health", r#""health":"true""#)
        });
    }

    /// Blocks until it accepts connections.
    #[track_caller]
    pub fn wait_until_listening(&self) {
        until_blocking(&format!("{} listens", self.launch.name), || {
            TcpStream::connect(self.endpoint())
        });
    }

    /// Blocks until the cluster's version is decided: the server is healthy a moment before.
    pub(crate) fn wait_for_version(&self) {
        until_blocking("the cluster has version 3.7", || {
            self.page_with("/version", r#""etcdcluster":"3.7.0""#)
        });
    }

    /// Waits until it ends without having become healthy. Returns its log.
    pub async fn refusal(&mut self) -> String {
        let has_refused = self.try_ready().await.is_err() && self.has_ended();
        assert!(has_refused, "expected that {} refuses to start", self.launch.name);
        self.log()
    }

    /// Sends it a signal, unless it has ended.
    pub fn signal(&self, signal: Signal) {
        self.newest.process().signal(signal);
    }

    /// Kills it, as a crash would, and blocks until it is gone.
    pub fn kill(&mut self) {
        self.newest.kill().expect("a child process can be reaped");
    }

    /// Asks it to stop, and blocks until it has ended.
    #[track_caller]
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended_blocking()
    }

    /// Like [`stop`](Server::stop), without a timeout: a store of any size may have to be written.
    pub fn stop_patiently(&mut self) {
        self.newest.stop().expect("a child process can be reaped");
    }

    /// Like [`stop`](Server::stop), and it must exit with success.
    #[track_caller]
    pub fn stop_cleanly(&mut self) {
        let status = self.stop();
        assert!(status.success(), "expected that {} stops cleanly: {status}", self.launch.name);
    }

    /// Like [`stop`](Server::stop), while the test's other tasks go on.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended().await
    }

    /// Waits for its end.
    pub async fn ended(&mut self) -> ExitStatus {
        until(&format!("{} ends", self.launch.name), async || self.exit_status()).await
    }

    /// Like [`ended`](Server::ended), but blocks the thread.
    #[track_caller]
    pub fn ended_blocking(&mut self) -> ExitStatus {
        until_blocking(&format!("{} ends", self.launch.name), || self.exit_status())
    }

    /// Whether its newest process has ended.
    pub fn has_ended(&mut self) -> bool {
        self.exit_status().is_some()
    }

    /// Fails if it has ended.
    #[track_caller]
    pub fn assert_runs(&mut self) {
        if let Some(status) = self.exit_status() {
            panic!("expected that {} runs, but it has ended with {status}", self.launch.name);
        }
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.newest.exit_status().expect("a child process can be polled")
    }

    /// Kills it, and deletes its data directory.
    #[track_caller]
    pub fn lose_data(&mut self) {
        self.kill();
        crate::files::remove_dir_all(self.data_dir());
    }

    /// Its address for clients: `host:port`.
    pub fn endpoint(&self) -> &str {
        &self.launch.client
    }

    /// Its address for peers: `host:port`.
    pub fn peer(&self) -> &str {
        &self.launch.peer
    }

    /// Its data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.launch.data_dir()
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.newest.pid()
    }

    /// The resources that it has used so far.
    #[track_caller]
    pub fn usage(&self) -> Usage {
        self.newest.usage().expect("a member that is measured still runs")
    }

    /// Asks it for its member id.
    pub async fn id(&self) -> u64 {
        status(self.endpoint()).await.header.expect("a response has a header").member_id
    }

    /// keel's etcdctl for this member, in the directory above its data.
    pub fn ctl(&self) -> Tool {
        etcdctl(self.endpoint()).in_dir(&self.launch.dir)
    }

    /// The same with [`UNHURRIED`].
    pub fn unhurried_ctl(&self) -> Tool {
        self.ctl().args(&UNHURRIED)
    }

    /// keel's etcdutl, in the directory above its data.
    pub fn utl(&self) -> Tool {
        etcdutl(&self.launch.dir)
    }

    /// What its newest process has logged. A thread of its own writes the lines, so the last ones may be missing.
    pub fn log(&self) -> String {
        self.newest.last_words()
    }

    /// Waits until its newest process has logged a text.
    pub async fn wait_for_log(&self, text: &str) {
        until(&format!("{} logs {text:?}", self.launch.name), async || self.log().contains(text))
            .await;
    }

    /// Like [`wait_for_log`](Server::wait_for_log), but blocks the thread.
    #[track_caller]
    pub fn wait_for_log_blocking(&self, text: &str) {
        until_blocking(&format!("{} logs {text:?}", self.launch.name), || {
            self.log().contains(text)
        });
    }

    /// The head and body of one of its pages.
    #[track_caller]
    pub fn page(&self, path: &str) -> String {
        let Some(page) = http_get(self.endpoint(), path) else {
            panic!("expected that {} serves {path}", self.launch.name);
        };
        page
    }

    /// Waits until the head or body of one of its pages contains a text.
    pub async fn wait_for_page(&self, path: &str, text: &str) {
        let what = format!("{path} of {} contains {text:?}", self.launch.name);
        until(&what, async || self.page_with(path, text)).await;
    }

    fn page_with(&self, path: &str, text: &str) -> Result<String, String> {
        let page = http_get(self.endpoint(), path).ok_or("no response")?;
        such_that(page, |page| page.contains(text))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            show_log(&format!("{} at {}", self.launch.name, self.endpoint()), &self.log());
        }
    }
}

#[track_caller]
fn spawn(launch: &Launch) -> process::Server {
    process::Server::launch_with(member_command(launch), launch.clone())
        .expect("the member's program can be started")
}

/// The command that starts a member, without the `ETCD*` variables of the test's shell.
pub fn member_command(launch: &Launch) -> Command {
    let plain = launch.command();
    let mut start = command(plain.get_program());
    start.args(plain.get_args());
    // A setting that is given twice is an error.
    if !launch.extra.iter().any(|flag| flag.starts_with("--runtime")) {
        start.envs(chosen_runtime().map(|runtime| ("ETCD_RUNTIME", runtime)));
    }
    start
}

/// Adds the end of a log to the output of a failed test.
pub(crate) fn show_log(whose: &str, log: &str) {
    let lines: Vec<_> = log.lines().collect();
    let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    eprintln!("--- the log of {whose} ends with:\n{last}");
}

/// How to start `binary` in `dir` as a cluster of one, on free ports. It logs only errors.
pub fn alone(binary: &Path, dir: &Path, flags: &[&str]) -> Launch {
    Launch::at("default", binary, dir, &free_addr(), &free_addr()).with_flags(flags).alone()
}

/// A loopback address that is not in use.
pub fn free_addr() -> String {
    process::free_addr().expect("loopback has a free port")
}
