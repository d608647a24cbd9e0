//! A client process: its input and its output.

use keel_load::child::{OwnedProcess, Signal};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Timeout for an expected line, whatever is printed before it. It is only reached if a client
/// fails: on a busy machine long work takes minutes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);

/// A running process. Killed when dropped.
pub(super) struct Job {
    words: Vec<String>,
    child: OwnedProcess,
    stdin: Option<ChildStdin>,
    lines: Receiver<Vec<u8>>,
    read: Vec<u8>,
    stderr: Option<JoinHandle<Vec<u8>>>,
}

/// The output of a process that has ended.
pub(super) struct JobOutput {
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: Vec<u8>,
    /// `None` if a signal ended it.
    pub(super) code: Option<i32>,
}

impl Job {
    pub(super) fn start(
        tool: &Path,
        words: &[String],
        environment: &[(String, String)],
        dir: &Path,
    ) -> Job {
        let mut command = crate::command(tool);
        command
            .args(words)
            .envs(environment.iter().cloned())
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = OwnedProcess::spawn(&mut command).expect("the tool can be started");
        let (stdin, Some(stdout), Some(mut stderr)) = child.take_pipes() else {
            unreachable!("both outputs are piped")
        };
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut stdout = BufReader::new(stdout);
            let mut line = Vec::new();
            while stdout.read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
                if sender.send(std::mem::take(&mut line)).is_err() {
                    return;
                }
            }
        });
        let stderr = std::thread::spawn(move || {
            let mut read = Vec::new();
            stderr.read_to_end(&mut read).expect("a pipe can be read");
            read
        });
        let words = words.to_vec();
        Job { words, child, stdin, lines, read: Vec::new(), stderr: Some(stderr) }
    }

    /// Whether an argument ends with this text.
    pub(super) fn has_words(&self, end: &str) -> bool {
        self.words.iter().any(|word| word.ends_with(end))
    }

    pub(super) fn write_line(&mut self, line: &str) {
        if let Some(stdin) = &mut self.stdin {
            // A command without input may have ended already.
            let _ = stdin.write_all(line.as_bytes()).and_then(|()| stdin.write_all(b"\n"));
            let _ = stdin.flush();
        }
    }

    /// Closes its input.
    pub(super) fn close(&mut self) {
        self.stdin = None;
    }

    pub(super) fn interrupt(&mut self) {
        self.child.signal(Signal::INT);
    }

    /// Waits until it has printed a line for which `matches` is true.
    pub(super) fn wait_for(&mut self, matches: impl Fn(&str) -> bool, what: &str) {
        let end = Instant::now() + TIMEOUT;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let Ok(line) = self.lines.recv_timeout(left) else {
                let _ = self.child.kill();
                let stderr = self.stderr.take().and_then(|reader| reader.join().ok());
                panic!(
                    "{:?} did not print '{what}' but:\n{}\nand:\n{}",
                    self.words,
                    String::from_utf8_lossy(&self.read),
                    String::from_utf8_lossy(&stderr.unwrap_or_default())
                );
            };
            self.read.extend_from_slice(&line);
            if matches(String::from_utf8_lossy(&line).trim_end_matches('\n')) {
                return;
            }
        }
    }

    /// Waits until it has printed a line or ended; returns whether it has printed one.
    pub(super) fn wait_for_output(&mut self) -> bool {
        match self.lines.recv_timeout(TIMEOUT) {
            Ok(line) => self.read.extend_from_slice(&line),
            Err(RecvTimeoutError::Disconnected) => return false,
            Err(RecvTimeoutError::Timeout) => panic!("{:?} prints nothing", self.words),
        }
        true
    }

    /// Waits for its end.
    pub(super) fn wait(mut self) -> JobOutput {
        let mut stdout = std::mem::take(&mut self.read);
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) => stdout.extend_from_slice(&line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => panic!("{:?} does not end", self.words),
            }
        }
        let status = self.child.wait_blocking().expect("our own child can be waited for");
        let stderr = self.stderr.take().expect("it is taken once");
        let stderr = stderr.join().expect("the reader does not panic");
        JobOutput { stdout, stderr, code: status.code() }
    }
}
