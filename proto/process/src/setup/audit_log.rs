//! The outputs of the audit log, and the thread that writes to them.

use super::{open_sink, private_file, unopened};
use crate::clock::SystemClock;
use keel_host::{Failure, LogSink};
use keel_server::config::LogOutput;
use keel_server::telemetry::audit::AuditWriter;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

const FLAG: &str = "--audit-log-outputs";

/// How long lines of the audit log wait for others, with which they are written. The writer then
/// keeps its core so briefly that no commit waits for long behind it.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// The nice value of the audit log's thread. It does not take the core from a thread that serves calls
/// whenever it wakes, and still gets a quarter of a busy core, which is more than it needs.
const NICENESS: i32 = 5;

/// Opens the outputs of an audit log, and starts the thread that writes to them.
///
/// # Errors
///
/// Names the file that cannot be opened.
pub fn start_audit_log(outputs: &[LogOutput], writer: AuditWriter) -> Result<(), Failure> {
    let sinks = outputs.iter().map(open).collect::<Result<_, _>>()?;
    let body = move || {
        keel_storage::tuning::set_thread_niceness(NICENESS);
        writer.run(sinks, || thread::sleep(BATCH_DELAY));
    };
    let thread = thread::Builder::new().name(String::from("keel-audit")).spawn(body);
    thread.map(drop).map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
}

fn open(output: &LogOutput) -> Result<LogSink, Failure> {
    let LogOutput::File(path) = output else {
        // The audit log has its own queue and thread.
        return open_sink(FLAG, output, &SystemClock::new(), |file| Ok(Box::new(file)));
    };
    let file = private_file::open(path).map_err(|error| unopened(FLAG, path, &error))?;
    Ok(Box::new(AuditFile { path: path.clone(), file }))
}

/// A file that another program may rotate.
struct AuditFile {
    path: PathBuf,
    file: File,
}

impl Write for AuditFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        private_file::reopen_if_moved(&mut self.file, &self.path);
        self.file.write(lines)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
