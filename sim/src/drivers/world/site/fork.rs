//! Runs work on a copy of this process. A server's state lies in futures, which nothing else can clone.

use rustix::process::{Pid, WaitOptions, waitpid};
use std::io::{self, PipeReader, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A copy that is at work.
pub(super) struct Fork {
    pid: Pid,
    result: PipeReader,
}

impl Fork {
    /// What the work changes stays in the copy.
    ///
    /// # Safety
    ///
    /// No other thread of the process may run or hold a lock, since the copy has only this one. The allocator
    /// looks after its own threads.
    pub(super) unsafe fn start(work: impl FnOnce() -> String) -> io::Result<Fork> {
        let (result, mut writer) = io::pipe()?;
        // SAFETY: by the caller's promise, the copy finds no lock held and no data half changed.
        let pid = unsafe { libc::fork() };
        if pid < 0 {
            return Err(io::Error::last_os_error());
        }
        if let Some(pid) = Pid::from_raw(pid) {
            return Ok(Fork { pid, result });
        }
        let written = catch_unwind(AssertUnwindSafe(|| writer.write_all(work().as_bytes())));
        // SAFETY: the call has no precondition. It keeps the copy from returning into its original's work.
        unsafe { libc::_exit(i32::from(!matches!(written, Ok(Ok(()))))) }
    }

    pub(super) fn finish(self) -> io::Result<String> {
        let result = io::read_to_string(self.result)?;
        match waitpid(Some(self.pid), WaitOptions::empty())? {
            Some((_, status)) if status.exit_status() == Some(0) => Ok(result),
            ended => Err(io::Error::other(format!("a copy of the simulation has died: {ended:?}"))),
        }
    }
}
