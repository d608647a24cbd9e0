//! Standard output, with the behaviour expected in a pipeline.

use crate::exit::ExitError;
use std::fmt::Display;
use std::io::{ErrorKind, Write};

/// The exit code that a shell reports for a program ended by SIGPIPE.
const UNREAD: i32 = 128 + 13;

/// Writes to standard output. If the pipe is closed, the process ends silently, as other programs
/// in a pipeline do.
pub fn print(bytes: &[u8]) -> Result<(), ExitError> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(UNREAD),
        written => Ok(written?),
    }
}

/// Prints a line.
pub fn say(line: impl Display) -> Result<(), ExitError> {
    print(format!("{line}\n").as_bytes())
}
