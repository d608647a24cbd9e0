//! How a client recognizes that a sick member sends it to another endpoint.

use keel_wire::messages::health::{CANNOT_SERVE, NEVER_SENT};
use std::error::Error;
use tonic::{Code, Status};

/// How often a redirected stream is opened in vain before "no leader" is final. With the callers' pause of
/// 100 ms, that outlasts an election.
const LEADERLESS_ATTEMPTS: u32 = 50;

/// Whether the member has done nothing for the call, so that even a write can be repeated.
#[must_use]
pub fn is_refusal(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message() == NEVER_SENT
}

/// Whether a request was still queued when its connection stopped taking any, so that even a write can be repeated.
#[must_use]
pub fn is_unsent(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |it| (*it).source())
        .any(|it| it.downcast_ref().is_some_and(hyper::Error::is_canceled))
}

/// Whether the member has ended a stream that is to resume elsewhere.
#[must_use]
pub fn is_redirected_stream(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.message().starts_with(CANNOT_SERVE)
}

/// Whether later calls should prefer another endpoint.
#[must_use]
pub fn is_member_sick(status: &Status) -> bool {
    is_refusal(status) || is_redirected_stream(status) || is_leaderless(status)
}

fn is_leaderless(status: &Status) -> bool {
    status.message() == "etcdserver: no leader"
}

/// Decides whether a watch is opened again. An open one rides out an election, and a new one that requires a
/// leader is refused at once, so a redirection must not turn the one into the other.
#[derive(Debug, Default)]
pub struct WatchRetries {
    leaderless_attempts_left: u32,
}

impl WatchRetries {
    /// Whether to open another stream after one has ended with this status.
    pub fn resumes_after(&mut self, status: &Status) -> bool {
        if is_redirected_stream(status) {
            self.leaderless_attempts_left = LEADERLESS_ATTEMPTS;
        } else if is_leaderless(status) && self.leaderless_attempts_left > 0 {
            self.leaderless_attempts_left -= 1;
            return true;
        }
        goes_on(status)
    }
}

/// Whether another stream may succeed: the connection broke, or the member stopped. Other errors of
/// a member are final, and so is a cluster without a leader.
fn goes_on(status: &Status) -> bool {
    let transport = std::error::Error::source(status).is_some();
    let passing = matches!(status.code(), Code::Unavailable | Code::Internal | Code::Cancelled);
    (transport || passing) && status.message() != "etcdserver: no leader"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirected_watch_waits_for_a_leader_and_not_for_ever() {
        let mut retries = WatchRetries::default();
        let no_leader = Status::unavailable("etcdserver: no leader");
        assert!(!retries.resumes_after(&no_leader));
        assert!(retries.resumes_after(&Status::unavailable(format!("{CANNOT_SERVE}: why"))));
        assert!((0..LEADERLESS_ATTEMPTS).all(|_| retries.resumes_after(&no_leader)));
        assert!(!retries.resumes_after(&no_leader));
    }
}
