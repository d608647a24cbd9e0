//! Child processes that do not outlive their owner.

use rustix::process::{Pid, Signal, getpid, getppid, kill_process, kill_process_group};
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time between SIGTERM and SIGKILL for a user's program.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A process that is killed when this is dropped or, on Linux, when the thread that has started it ends.
#[derive(Debug)]
pub(crate) struct OwnedProcess {
    child: Child,
    leads_group: bool,
    gets_grace_period: bool,
}

impl OwnedProcess {
    /// Starts it in a process group of its own, which Ctrl+C does not reach.
    pub(crate) fn spawn(command: Command) -> io::Result<OwnedProcess> {
        OwnedProcess::spawn_in(command, true)
    }

    /// Starts a user's program. It can read from a terminal only if it stays in our process group.
    pub(crate) fn spawn_foreground(command: Command) -> io::Result<OwnedProcess> {
        let mut process = OwnedProcess::spawn_in(command, !io::stdin().is_terminal())?;
        process.gets_grace_period = true;
        Ok(process)
    }

    fn spawn_in(mut command: Command, leads_group: bool) -> io::Result<OwnedProcess> {
        let parent = getpid();
        let die_with_parent = move || {
            #[cfg(target_os = "linux")]
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have died before that call.
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
        };
        // SAFETY: between fork and exec it makes two system calls, and neither allocates nor locks.
        unsafe { command.pre_exec(die_with_parent) };
        if leads_group {
            command.process_group(0);
        }
        let child = command.spawn().map_err(|error| cannot_run(&command, &error))?;
        Ok(OwnedProcess { child, leads_group, gets_grace_period: false })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        // Both fail only if nobody is left to get the signal.
        if self.leads_group {
            let _ = kill_process_group(pid, signal);
        } else if self.runs() {
            let _ = kill_process(pid, signal);
        }
    }

    pub(crate) fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn runs(&mut self) -> bool {
        matches!(self.try_wait(), Ok(None))
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        if self.gets_grace_period {
            self.signal(Signal::TERM);
            let begun = Instant::now();
            while self.runs() && begun.elapsed() < GRACE_PERIOD {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        self.signal(Signal::KILL);
        let _ = self.child.wait();
    }
}

/// Runs a short command, and returns what it has printed.
pub(crate) fn output_of(command: &mut Command) -> io::Result<String> {
    let output = command.output().map_err(|error| cannot_run(command, &error))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let why = stderr.lines().next().map_or_else(|| output.status.to_string(), String::from);
        return Err(cannot_run(command, &io::Error::other(why)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(super) fn cannot_run(command: &Command, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot run {}: {error}", command.get_program().display()))
}
