//! A server process with a directory of its own, on loopback ports that were free a moment ago.

use crate::calls::{POLL_INTERVAL, TIMEOUT};
use keel_load::process;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

/// Number of attempts to start, since another process may take the ports.
const ATTEMPTS: usize = 3;

/// A running server. Killed when dropped.
pub struct Server {
    binary: PathBuf,
    extra: Vec<String>,
    client: String,
    peer: String,
    child: Child,
    dir: TempDir,
}

impl Server {
    /// Starts `binary` as a new cluster of one, and waits until it is healthy.
    pub fn start(binary: &Path) -> Server {
        Server::start_with(binary, &[])
    }

    /// Starts `binary` with more flags.
    pub fn start_with(binary: &Path, extra: &[&str]) -> Server {
        let extra: Vec<String> = extra.iter().map(|flag| String::from(*flag)).collect();
        let mut failure = String::new();
        for _ in 0..ATTEMPTS {
            let dir = TempDir::new().expect("a temporary directory can be made");
            let (client, peer) = (free_addr(), free_addr());
            let child = spawn(binary, &extra, dir.path(), &client, &peer);
            let (binary, extra) = (binary.to_path_buf(), extra.clone());
            let mut server = Server { binary, extra, client, peer, child, dir };
            match server.wait_until_healthy() {
                Ok(()) => return server,
                Err(why) => failure = why,
            }
        }
        panic!("the server does not start: {failure}");
    }

    /// Starts `binary` at these addresses, as a member of the cluster that the flags describe.
    pub fn start_at(binary: &Path, flags: &[&str], client: &str, peer: &str) -> Server {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let extra: Vec<String> = flags.iter().map(|flag| String::from(*flag)).collect();
        let child = spawn(binary, &extra, dir.path(), client, peer);
        let (client, peer) = (client.to_owned(), peer.to_owned());
        let binary = binary.to_path_buf();
        Server { binary, extra, client, peer, child, dir }
    }

    /// Waits until it accepts connections.
    pub fn wait_until_listening(&self) {
        let end = Instant::now() + TIMEOUT;
        while TcpStream::connect(&self.client).is_err() {
            assert!(Instant::now() < end, "it does not serve: {}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Its address for clients: `host:port`.
    pub fn endpoint(&self) -> &str {
        &self.client
    }

    /// Its address for peers: `host:port`.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// Its data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Stops it gracefully; returns whether it exited with success.
    pub fn stop(&mut self) -> bool {
        let sent = Command::new("kill").arg("-TERM").arg(self.pid().to_string()).status();
        assert!(sent.is_ok_and(|status| status.success()), "a signal can be sent");
        self.wait()
    }

    /// Waits until it has exited; returns whether with success.
    pub fn wait(&mut self) -> bool {
        let end = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait().expect("our own child can be waited for") {
                return status.success();
            }
            assert!(Instant::now() < end, "the server does not stop: {}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Kills it at once, as a crash would.
    pub fn kill(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Starts it again with the same data and the same ports.
    pub fn restart(&mut self) {
        self.kill();
        self.child = spawn(&self.binary, &self.extra, self.dir.path(), &self.client, &self.peer);
        if let Err(why) = self.wait_until_healthy() {
            panic!("the server does not start again: {why}");
        }
    }

    /// Waits until the cluster's version is decided: the server is healthy a moment before.
    pub(crate) fn wait_for_version(&self) {
        let end = Instant::now() + TIMEOUT;
        let decided = |page: String| page.contains(r#""etcdcluster":"3.7.0""#);
        while !http_get(&self.client, "/version").is_some_and(decided) {
            assert!(Instant::now() < end, "the cluster's version is another: {}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until it is healthy; the error is the reason why it is not.
    pub fn wait_until_healthy(&mut self) -> Result<(), String> {
        let end = Instant::now() + TIMEOUT;
        while !is_healthy(&self.client) {
            if let Some(status) = self.child.try_wait().expect("our own child can be waited for") {
                return Err(format!("it ended with {status}: {}", self.log()));
            }
            if Instant::now() > end {
                return Err(format!("it is not healthy: {}", self.log()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(binary: &Path, extra: &[String], dir: &Path, client: &str, peer: &str) -> Child {
    let log = File::options().create(true).append(true).open(dir.join("log"));
    let log = log.expect("the log file can be made");
    let output = log.try_clone().expect("a file handle can be doubled");
    let (client, peer) = (format!("http://{client}"), format!("http://{peer}"));
    let mut command = Command::new(binary);
    if extra.iter().any(|flag| flag.starts_with("--runtime")) {
        // The variable may select the runtime of all tests, but a test's own flag has precedence.
        command.env_remove("ETCD_RUNTIME");
    }
    command
        .args(["--name", "default", "--data-dir"])
        .arg(dir.join("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .args(extra)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(log)
        .spawn()
        .unwrap_or_else(|why| panic!("{} cannot be started: {why}", binary.display()))
}

/// A loopback address that is not in use.
pub fn free_addr() -> String {
    process::free_addr().expect("loopback has a free port")
}

/// Whether the server reports that it is healthy.
fn is_healthy(endpoint: &str) -> bool {
    http_get(endpoint, "/health").is_some_and(|page| page.contains(r#""health":"true""#))
}

/// The response to a GET over plain HTTP/1.1: head and body.
pub fn http_get(endpoint: &str, path: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nConnection: close\r\n\r\n");
    http_exchange(endpoint, &request)
}

/// All that a server sends in response to a request's bytes.
pub fn http_exchange(endpoint: &str, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(endpoint).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}
