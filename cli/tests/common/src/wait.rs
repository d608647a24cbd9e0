//! The one way to wait: poll until a condition holds, or fail with what was expected and what was seen last.

use keel_load::deadline::Deadline;
use std::fmt::{Debug, Display};
use std::time::{Duration, Instant};

/// Timeout for everything that is not measured.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The longest [`rest_after`] a check.
const REST_MAX: Duration = Duration::from_millis(200);

/// What a poll returns. `true`, `Some` and `Ok` end the wait.
pub trait Observation {
    /// What the wait returns.
    type Value;

    /// The value, or a description of what was seen in its place.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or(String::new())
    }
}

impl<T, E: Display> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Ends a wait with `value` if it is as expected. Otherwise a timeout shows it.
pub fn such_that<T: Debug>(value: T, is_expected: impl FnOnce(&T) -> bool) -> Result<T, String> {
    if is_expected(&value) { Ok(value) } else { Err(format!("{value:?}")) }
}

/// Polls for up to [`TIMEOUT`]. `what` completes the sentence "expected that …".
pub async fn until<O: Observation>(what: &str, poll: impl AsyncFnMut() -> O) -> O::Value {
    within(TIMEOUT, poll).await.unwrap_or_else(|seen| fail(what, &seen))
}

/// Like [`until`], but blocks the thread, and so any local tasks.
#[track_caller]
pub fn until_blocking<O: Observation>(what: &str, poll: impl FnMut() -> O) -> O::Value {
    match within_blocking(TIMEOUT, poll) {
        Ok(value) => value,
        Err(seen) => fail(what, &seen),
    }
}

/// Polls for up to `timeout`. The error is what was seen last.
pub async fn within<O: Observation>(
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> O,
) -> Result<O::Value, String> {
    let deadline = Deadline::new(timeout, POLL_INTERVAL);
    loop {
        let begun = Instant::now();
        let seen = poll().await.into_result();
        let rest = rest_after(begun.elapsed());
        if seen.is_ok() || !deadline.tick().await {
            return seen;
        }
        tokio::time::sleep(rest).await;
    }
}

/// Like [`within`], but blocks the thread.
pub fn within_blocking<O: Observation>(
    timeout: Duration,
    mut poll: impl FnMut() -> O,
) -> Result<O::Value, String> {
    let deadline = Deadline::new(timeout, POLL_INTERVAL);
    loop {
        let begun = Instant::now();
        let seen = poll().into_result();
        let rest = rest_after(begun.elapsed());
        if seen.is_ok() || !deadline.tick_blocking() {
            return seen;
        }
        std::thread::sleep(rest);
    }
}

/// The extra pause after a check. One that runs a program or reads all metrics would otherwise take a core from the
/// members for which it waits.
fn rest_after(check: Duration) -> Duration {
    (check * 4).min(REST_MAX)
}

#[track_caller]
pub(crate) fn fail(what: &str, seen: &str) -> ! {
    let label = if seen.is_empty() { "" } else { "; last seen: " };
    panic!("expected within {TIMEOUT:?} that {what}{label}{seen}");
}
