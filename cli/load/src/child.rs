//! Child processes that end with their owner.

use crate::deadline::Deadline;
use rustix::process::{Pid, kill_process, kill_process_group};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus};
use std::time::Duration;

pub use rustix::process::Signal;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A process that is killed and reaped when this is dropped.
#[derive(Debug)]
pub struct OwnedProcess {
    child: Child,
    leads_group: bool,
    /// Once it is reaped, its id may belong to another process.
    is_reaped: bool,
    grace_period: Option<Duration>,
}

impl OwnedProcess {
    /// Starts it in our process group, so that Ctrl+C ends it, too.
    pub fn spawn(command: &mut Command) -> io::Result<OwnedProcess> {
        let child = command.spawn().map_err(|error| cannot_run(command, &error))?;
        Ok(OwnedProcess { child, leads_group: false, is_reaped: false, grace_period: None })
    }

    /// Starts it in a process group of its own. Our signals then reach its children, and Ctrl+C reaches none.
    pub fn spawn_group(command: &mut Command) -> io::Result<OwnedProcess> {
        let mut process = OwnedProcess::spawn(command.process_group(0))?;
        process.leads_group = true;
        Ok(process)
    }

    /// Makes the drop send SIGTERM first, and SIGKILL only after this time.
    #[must_use]
    pub fn with_grace_period(mut self, period: Duration) -> OwnedProcess {
        self.grace_period = Some(period);
        self
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes our ends of the pipes that its command has asked for.
    pub fn take_pipes(&mut self) -> (Option<ChildStdin>, Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdin.take(), self.child.stdout.take(), self.child.stderr.take())
    }

    /// Sends it a signal, unless it has ended.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        // Both fail only if nobody is left to get the signal.
        if self.leads_group {
            let _ = kill_process_group(pid, signal);
        } else if !self.is_reaped {
            let _ = kill_process(pid, signal);
        }
    }

    /// Kills it, and blocks until it is gone.
    pub fn kill(&mut self) -> io::Result<()> {
        self.signal(Signal::KILL);
        self.wait_blocking().map(drop)
    }

    /// Its exit status, if it has ended.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.child.try_wait()?;
        self.is_reaped = status.is_some();
        Ok(status)
    }

    /// Waits for its end, without a timeout.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`wait`](OwnedProcess::wait), but blocks the thread.
    pub fn wait_blocking(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait()?;
        self.is_reaped = true;
        Ok(status)
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        if let Some(period) = self.grace_period {
            self.signal(Signal::TERM);
            let deadline = Deadline::new(period, POLL_INTERVAL);
            while matches!(self.try_wait(), Ok(None)) && deadline.tick_blocking() {}
        }
        // This fails only if there is no child left to wait for.
        let _ = self.kill();
    }
}

/// Adds the name of a command's program to its error.
#[must_use]
pub fn cannot_run(command: &Command, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot run {}: {error}", command.get_program().display()))
}
