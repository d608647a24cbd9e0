//! The server on io_uring: it keeps the same promises as on tokio, and reports in one line if a
//! machine does not support it.
//!
//! The other test suites in this directory can run on it:
//! `KEEL_RUNTIME=glommio .ci/suites cluster peers`, for example.

#![cfg(target_os = "linux")]

mod disk;
mod machine;
mod refused;
mod slow;
mod system_calls;
mod together;

const FLAGS: &[&str] = &["--runtime=glommio"];

#[test]
fn no_acknowledged_write_is_lost_to_kill_9() {
    keel_testing::kill::no_acknowledged_write_is_lost(FLAGS);
}

mod transcripts {
    keel_testing::transcripts!(super::play);
}

fn play(transcript: &str) {
    keel_testing::transcripts::play(transcript, FLAGS, |server| (server.endpoint().to_owned(), ()));
}
