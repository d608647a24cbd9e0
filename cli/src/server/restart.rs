//! Starts the server again in its own process, so that no supervisor sees it end: the id, the environment
//! and the standard streams stay, and the kernel closes all other files, with their locks.

use keel_host::{Logger, signals};
use keel_tools::exit::ExitError;
use std::env;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// The file from which this process was started.
pub(super) struct OwnProgram(PathBuf);

impl OwnProgram {
    /// To be called at the start: the kernel forgets the path when an upgrade replaces the file.
    pub(super) fn find() -> OwnProgram {
        let named = || env::args_os().next().unwrap_or_default().into();
        OwnProgram(env::current_exe().unwrap_or_else(|_| named()))
    }

    /// Replaces the process, with the same arguments. Returns if a signal has asked it to stop.
    pub(super) fn restart(&self, logger: &Logger) -> Result<(), ExitError> {
        // In this order no signal is lost.
        signals::exit_on_signals()?;
        if signals::has_arrived() {
            return Ok(());
        }
        logger.info("starting the server again", &[]);
        logger.flush();
        let mut args = env::args_os();
        let error = Command::new(&self.0).arg0(args.next().unwrap_or_default()).args(args).exec();
        Err(ExitError::new(format!(
            "cannot start {} again: {error}; start the server with the same flags",
            self.0.display()
        )))
    }
}
