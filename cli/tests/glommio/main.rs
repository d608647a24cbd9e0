//! The server on io_uring: it keeps the same promises as on tokio, and reports in one line if a
//! machine does not support it.
//!
//! The other test suites in this directory can run on it:
//! `ETCD_RUNTIME=glommio cargo test --test cluster --test peers`, for example. The
//! tests here are part of every run.

#![cfg(target_os = "linux")]

mod disk;
mod machine;
mod refused;
mod slow;
mod together;

use keel_testing::skipped;

/// The flags of the server; `None` if it cannot run on this machine.
fn flags() -> Option<&'static [&'static str]> {
    match keel_runtime_glommio::probe() {
        Ok(()) => Some(&["--runtime=glommio"]),
        Err(failure) => {
            skipped(failure);
            None
        }
    }
}

#[test]
fn no_acknowledged_write_is_lost_to_kill_9() {
    let Some(flags) = flags() else { return };
    keel_testing::kill::no_acknowledged_write_is_lost(flags);
}

mod transcripts {
    keel_testing::transcripts!(super::play);
}

fn play(transcript: &str) {
    let Some(flags) = flags() else { return };
    keel_testing::transcripts::play(transcript, flags, |server| (server.endpoint().to_owned(), ()));
}
