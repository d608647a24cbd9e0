//! Runs a user's program, with Go's error messages.

use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::process::{Command, ExitStatus};

/// Runs a program to its end, on a thread of its own.
///
/// # Errors
///
/// The program could not be started, or it failed: then the error has its exit code.
pub(super) async fn run(
    words: &[OsString],
    environment: Vec<(&str, impl AsRef<OsStr>)>,
) -> Result<(), ExitError> {
    run_until(words, environment, std::future::pending()).await
}

/// The same, but the program is told to end when `stop` does.
pub(super) async fn run_until(
    words: &[OsString],
    environment: Vec<(&str, impl AsRef<OsStr>)>,
    stop: impl Future<Output = ()>,
) -> Result<(), ExitError> {
    let Some((program, arguments)) = words.split_first() else { return Ok(()) };
    let mut command = Command::new(program);
    command.args(arguments).envs(environment);
    let mut child = command.spawn().map_err(|error| ExitError::new(unstarted(program, &error)))?;
    let id = child.id();
    let mut ended = tokio::task::spawn_blocking(move || child.wait());
    let status = tokio::select! {
        biased;
        status = &mut ended => status,
        () = stop => {
            terminate(id);
            ended.await
        }
    };
    let status = status.map_err(|error| ExitError::new(error.to_string()))??;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => {
            let code = u8::try_from(code).unwrap_or(1);
            Err(ExitError::new(format!("exit status {code}")).with_code(code))
        }
        None => Err(ExitError::new(format!("signal: {}", signal(status))).with_code(255)),
    }
}

/// Sends SIGTERM to a process, which may just have ended.
#[cfg(unix)]
fn terminate(id: u32) {
    use rustix::process::{Pid, Signal, kill_process};
    if let Some(pid) = Pid::from_raw(id.cast_signed()) {
        let _ = kill_process(pid, Signal::TERM);
    }
}

/// Ends a process, which may just have ended.
#[cfg(windows)]
fn terminate(id: u32) {
    let _ = Command::new("taskkill").args(["/F", "/T", "/PID", &id.to_string()]).output();
}

fn unstarted(program: &OsStr, error: &std::io::Error) -> String {
    let program = program.to_string_lossy();
    match error.kind() {
        ErrorKind::NotFound if !program.contains('/') => {
            format!("exec: {program:?}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {program}: {}", go_errors::why(error)),
    }
}

/// The name of the signal that ended a process.
fn signal(status: ExitStatus) -> String {
    #[cfg(unix)]
    let signal = std::os::unix::process::ExitStatusExt::signal(&status);
    #[cfg(windows)]
    let signal = status.code();
    match signal.unwrap_or_default() {
        1 => String::from("hangup"),
        2 => String::from("interrupt"),
        6 => String::from("aborted"),
        9 => String::from("killed"),
        11 => String::from("segmentation fault"),
        15 => String::from("terminated"),
        other => format!("signal {other}"),
    }
}
