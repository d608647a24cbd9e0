//! Child processes that end even if the simulator is killed: on Linux, with the thread that has started them.

use keel_load::child::{OwnedProcess, cannot_run};
use rustix::process::{getpid, getppid};
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// The time between SIGTERM and SIGKILL for a user's program.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Starts a process in a group of its own, which Ctrl+C does not reach.
pub(crate) fn spawn_background(mut command: Command) -> io::Result<OwnedProcess> {
    OwnedProcess::spawn_group(dying_with_parent(&mut command))
}

/// Starts a user's program. It can read from a terminal only if it stays in our process group.
pub(crate) fn spawn_foreground(mut command: Command) -> io::Result<OwnedProcess> {
    let process = match io::stdin().is_terminal() {
        true => OwnedProcess::spawn(dying_with_parent(&mut command))?,
        false => spawn_background(command)?,
    };
    Ok(process.with_grace_period(GRACE_PERIOD))
}

fn dying_with_parent(command: &mut Command) -> &mut Command {
    let parent = getpid();
    let die_with_parent = move || {
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
        // The parent may have died before that call.
        if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    };
    // SAFETY: between fork and exec it makes two system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(die_with_parent) }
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
