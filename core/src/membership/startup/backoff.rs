//! Spaces out the attempts to get a state, each of which may list a bucket or transfer all data. It counts surveys,
//! which go on meanwhile.

use alloc::string::String;

/// The most surveys between two attempts.
const SKIPS_MAX: u32 = 32;
/// How many failures in a row are retried at the next survey.
const PROMPT_RETRIES: u32 = 2;

/// The attempts that have failed in a row.
#[derive(Clone, Debug, Default)]
pub(super) struct Backoff {
    failures: u32,
    skips: u32,
    reason: String,
}

impl Backoff {
    pub(super) fn on_failure(&mut self, reason: &str) {
        self.skips = (2_u32.saturating_pow(self.failures) >> PROMPT_RETRIES).min(SKIPS_MAX);
        self.failures = self.failures.saturating_add(1);
        self.reason = reason.into();
    }

    /// Counts a survey. Returns why the last attempt has failed, unless the next one is due.
    pub(super) fn skip(&mut self) -> Option<String> {
        self.skips = self.skips.checked_sub(1)?;
        Some(self.reason.clone())
    }
}
