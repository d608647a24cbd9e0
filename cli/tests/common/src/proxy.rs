//! A proxy's process, with a directory of its own.

use crate::calls::{POLL_INTERVAL, TIMEOUT};
use crate::ours;
use crate::server::free_addr;
use std::fs::File;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

/// A running proxy. Killed when dropped.
pub struct Proxy {
    /// Its address for clients: `host:port`.
    pub endpoint: String,
    child: Child,
    dir: TempDir,
}

impl Proxy {
    /// Starts one of keel's proxies in front of these endpoints.
    pub fn start(command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        Proxy::start_program(&ours(), command, endpoints, flags)
    }

    /// Starts the proxy of a given program.
    pub fn start_program(binary: &Path, command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        Proxy::start_with(Command::new(binary), command, endpoints, flags)
    }

    /// Starts the proxy of the program that `start` runs.
    pub fn start_with(mut start: Command, command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        let dir = TempDir::new().expect("a temporary directory can be made");
        let endpoint = free_addr();
        let log = File::create(dir.path().join("log")).expect("the log file can be made");
        start.args([command, "start", "--listen-addr", &endpoint, "--endpoints", endpoints]);
        if command == "grpc-proxy" {
            start.args(["--advertise-client-url", &endpoint]);
        }
        start.args(flags).current_dir(dir.path()).stdin(Stdio::null()).stdout(Stdio::null());
        let child = start.stderr(log).spawn().expect("the program can be run");
        let mut proxy = Proxy { endpoint, child, dir };
        let end = Instant::now() + TIMEOUT;
        while TcpStream::connect(&proxy.endpoint).is_err() {
            let status = proxy.child.try_wait().expect("our own child can be waited for");
            assert!(status.is_none() && Instant::now() < end, "it does not serve: {}", proxy.log());
            std::thread::sleep(POLL_INTERVAL);
        }
        proxy
    }

    /// Waits until its log contains a text.
    pub fn wait_for_log(&self, text: &str) {
        let end = Instant::now() + TIMEOUT;
        while !self.log().contains(text) {
            assert!(Instant::now() < end, "its log lacks {text:?}: {}", self.log());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The most memory that it has had, in bytes.
    pub fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.expect("it runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = peak.and_then(|peak| peak.split_whitespace().next()?.parse::<u64>().ok());
        kib.expect("the kernel tells it") * 1024
    }

    /// Its log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
