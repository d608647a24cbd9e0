//! The sample of a long list of simulations that `cargo test` runs.

use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

/// By the hash of its name, so that nobody picks the easy ones, and a new test displaces no other.
pub(crate) fn is_drawn(name: &str, one_of: u64) -> bool {
    u64::from(crc32fast::hash(name.as_bytes())).is_multiple_of(one_of)
}

/// Runs the trials, of which those outside the sample have the flag `ignored`. They are left out unless somebody asks
/// for them, because hundreds of ignored tests would hide the few that this machine cannot run.
pub(crate) fn run(arguments: &Arguments, mut trials: Vec<Trial>) -> ExitCode {
    let Arguments { list, ignored, include_ignored, filter, .. } = arguments;
    if !(*list || *ignored || *include_ignored || filter.is_some()) {
        trials.retain(|trial| !trial.has_ignored_flag());
    }
    libtest_mimic::run(arguments, trials).exit_code()
}
