//! The start of a server in released versions, whose caller supplied the disk.

#![allow(deprecated, reason = "programs that use them are told")]

use crate::run::{ProcessParts, serve_until_signal};
use keel_host::disk::{DiskFailure, MakeLane, PolledDisk};
use keel_host::{Failure, Logger};
use keel_server::{Config, OpenRecorder, Ready};
use std::sync::Arc;

/// What the caller supplies to a server.
#[deprecated(note = "`serve` needs only the configuration")]
pub struct Lent<'a, D> {
    /// The server's log.
    pub journal: Logger,
    /// A function that opens the disk with a log lane of this runtime. The caller holds the locks of its
    /// directory.
    pub disk: D,
    /// Opens the flight recorder.
    pub tape: OpenRecorder<'a>,
    /// The seed of the core's randomness.
    pub seed: u64,
    /// Called when the server is ready.
    pub ready: Ready,
}

/// Like [`serve`](crate::serve), after the caller has called [`probe`](crate::probe).
///
/// # Errors
///
/// If the server cannot start, or fails.
#[deprecated(note = "use `serve`")]
pub fn run<D: PolledDisk>(
    config: Config,
    lent: Lent<'_, impl FnOnce(MakeLane) -> Result<D, DiskFailure>>,
) -> Result<(), Failure> {
    let Lent { journal: logger, disk, tape: recorder, seed, ready } = lent;
    let disk = Box::new(|lane| Ok(Box::new(disk(lane)?) as Box<dyn PolledDisk>));
    keel_host::signals::exit_on_signals()?;
    serve_until_signal(
        &Arc::new(config.into()),
        ProcessParts { logger, disk, recorder, seed, ready },
        None,
    )
}
