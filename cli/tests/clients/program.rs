//! A client's process, and its output so far.

use crate::seen::Seen;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A running client. Killed when dropped.
pub(crate) struct Program {
    child: Child,
    seen: Arc<Mutex<Seen>>,
    errors: PathBuf,
}

impl Program {
    /// Starts a client; its standard error goes to a file in `dir`.
    pub(crate) fn start(mut command: Command, name: &str, dir: &Path) -> Program {
        let errors = dir.join(name);
        let log = File::create(&errors).expect("a file for what it says");
        // A client ends with its standard input, in case this process ends before it.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let seen = Arc::new(Mutex::new(Seen::default()));
        let shared = Arc::clone(&seen);
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                shared.lock().unwrap_or_else(PoisonError::into_inner).on_line(&line);
            }
        });
        Program { child, seen, errors }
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

impl Drop for Program {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
