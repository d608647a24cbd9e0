//! A server that was started with an input, and its log.

use crate::input::Input;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

/// etcd looks a peer's name up for 30 s before it gives up.
const PATIENCE: Duration = Duration::from_secs(90);

/// Dropping it kills the server.
pub(crate) struct Started {
    process: Child,
    lines: Receiver<String>,
    /// The lines that were read so far.
    pub(crate) log: Vec<Value>,
}

impl Started {
    /// Starts a server in `dir`, which has the input's file.
    pub(crate) fn new(binary: &Path, input: &Input, dir: &Path) -> Started {
        let (args, variables) = input.in_dir(dir);
        let mut command = Command::new(binary);
        command.args(args).env_clear().envs(variables).current_dir(dir);
        // With one thread, Go starts with less CPU time.
        command.env("GOMAXPROCS", "1").env("GOGC", "off");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the server's program is there");
        let stderr = BufReader::new(process.stderr.take().expect("stderr is a pipe"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Started { process, lines, log: Vec::new() }
    }

    /// The next line whose message begins with `start`, or why the server has ended.
    pub(crate) fn line(&mut self, start: &str) -> Result<Value, String> {
        loop {
            let line = match self.lines.recv_timeout(PATIENCE) {
                Ok(line) => serde_json::from_str(&line).unwrap_or(Value::String(line)),
                Err(RecvTimeoutError::Disconnected) => return Err(self.reason()),
                Err(RecvTimeoutError::Timeout) => panic!("no {start:?} after {:#?}", self.log),
            };
            self.log.push(line.clone());
            if line["msg"].as_str().is_some_and(|message| message.starts_with(start)) {
                return Ok(line);
            }
        }
    }

    /// The first line that is not of the log's format, or else the last error in the log.
    fn reason(&self) -> String {
        let plain = self.log.iter().find_map(Value::as_str);
        let logged = self.log.iter().rev().find_map(|line| line["error"].as_str());
        let last = self.log.last().and_then(|line| line["msg"].as_str());
        plain.or(logged).or(last).unwrap_or("it said nothing").to_owned()
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
