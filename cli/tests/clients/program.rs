//! A client's process, and its output so far.

use crate::seen::Seen;
use keel_load::child::OwnedProcess;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A running client. Killed when dropped.
pub(crate) struct Program {
    child: OwnedProcess,
    seen: Arc<Mutex<Seen>>,
    errors: PathBuf,
    _input: Option<ChildStdin>,
}

impl Program {
    /// Starts a client; its standard error goes to a file in `dir`.
    pub(crate) fn start(mut command: Command, name: &str, dir: &Path) -> Program {
        let errors = dir.join(name);
        let log = File::create(&errors).expect("the client's log can be created");
        // A client ends with its standard input, in case this process ends before it.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = OwnedProcess::spawn(&mut command).expect("the client can be started");
        let (input, output, _) = child.take_pipes();
        let output = BufReader::new(output.expect("the output is piped"));
        let seen = Arc::new(Mutex::new(Seen::default()));
        let shared = Arc::clone(&seen);
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                shared.lock().unwrap_or_else(PoisonError::into_inner).on_line(&line);
            }
        });
        Program { child, seen, errors, _input: input }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Its standard error, if it has ended.
    pub(crate) fn ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().expect("our own child can be waited for")?;
        let stderr = std::fs::read_to_string(&self.errors).unwrap_or_default();
        Some(format!("it ended with {status}: {stderr}"))
    }
}
