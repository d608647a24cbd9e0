//! A proxy's process, with a directory of its own.

use crate::files::{self, temp_dir};
use crate::ours;
use crate::server::free_addr;
use crate::tool::RunningTool;
use crate::wait::until_blocking;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// A running proxy. Killed when dropped.
pub struct Proxy {
    /// Its address for clients: `host:port`.
    pub endpoint: String,
    process: RunningTool,
    _dir: TempDir,
}

impl Proxy {
    /// Starts one of keel's proxies in front of these endpoints.
    pub fn start(command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        Proxy::start_program(&ours(), command, endpoints, flags)
    }

    /// Starts the proxy of a given program.
    pub fn start_program(binary: &Path, command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        Proxy::start_with(crate::command(binary), command, endpoints, flags)
    }

    /// Starts the proxy of the program that `start` runs.
    pub fn start_with(mut start: Command, command: &str, endpoints: &str, flags: &[&str]) -> Proxy {
        let dir = temp_dir();
        let endpoint = free_addr();
        start.args([command, "start", "--listen-addr", &endpoint, "--endpoints", endpoints]);
        if command == "grpc-proxy" {
            start.args(["--advertise-client-url", &endpoint]);
        }
        let mut process = RunningTool::start(start.args(flags).current_dir(&dir));
        until_blocking("the proxy listens", || {
            process.assert_runs();
            TcpStream::connect(&endpoint)
        });
        Proxy { endpoint, process, _dir: dir }
    }

    /// Waits until its log contains a text.
    pub fn wait_for_log(&self, text: &str) {
        self.process.wait_for(text);
    }

    /// The most memory that it has had, in bytes.
    pub fn peak_memory(&self) -> u64 {
        let status = files::read_to_string(format!("/proc/{}/status", self.process.pid()));
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = peak.and_then(|peak| peak.split_whitespace().next()?.parse::<u64>().ok());
        kib.expect("the kernel tells it") * 1024
    }

    /// Its log.
    pub fn log(&self) -> String {
        self.process.stderr()
    }
}
