//! The signals that end a command that would run on.

use keel_tools::exit::ExitError;

/// Waits for SIGINT or SIGTERM; from the call on neither ends the process by itself.
#[cfg(unix)]
pub(super) fn interrupted() -> Result<impl Future<Output = ()>, ExitError> {
    use keel_host::signals;
    use tokio::signal::unix::{SignalKind, signal};
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    signals::disable_exit_on_signals();
    Ok(async move {
        tokio::select! {
            biased;
            _ = int.recv() => {}
            _ = term.recv() => {}
        }
    })
}

/// Waits for Ctrl+C, which from the call on does not end the process by itself.
#[cfg(windows)]
pub(super) fn interrupted() -> Result<impl Future<Output = ()>, ExitError> {
    let mut pressed = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        pressed.recv().await;
    })
}
