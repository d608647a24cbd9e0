//! Handles SIGTERM and SIGINT while no server does: they end the process at once, which is safe for
//! a member's files at any time. That is the kernel's default, too, but not for the first process
//! of a container, nor if the signals were handled before.

use super::Failure;
use signal_hook::SigId;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::{register_conditional_default, register_conditional_shutdown};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

/// Whether no server handles the signals: one flag for the process, since signals are its own.
static UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// The id of a container's first process, for which the kernel has no default action.
const FIRST: u32 = 1;

/// From now on both signals end the process.
///
/// # Errors
///
/// The system's error.
pub fn exit_on_signals() -> Result<(), Failure> {
    static REGISTERED: OnceLock<()> = OnceLock::new();
    UNHANDLED.store(true, Ordering::SeqCst);
    if REGISTERED.set(()).is_ok() {
        for signal in [SIGTERM, SIGINT] {
            let fail = |error| Failure::new(format!("cannot handle signals: {error}"));
            register(signal).map_err(fail)?;
        }
    }
    Ok(())
}

/// From now on the caller handles both signals.
pub fn disable_exit_on_signals() {
    UNHANDLED.store(false, Ordering::SeqCst);
}

fn register(signal: i32) -> io::Result<SigId> {
    let unhandled = Arc::clone(&UNHANDLED);
    match std::process::id() {
        // The exit code that a shell reports for a process ended by a signal.
        FIRST => register_conditional_shutdown(signal, 128 + signal, unhandled),
        _ => register_conditional_default(signal, unhandled),
    }
}
