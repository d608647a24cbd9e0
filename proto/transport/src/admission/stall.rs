//! The least rate. It binds a client only while its connection has memory that others wait for.

use super::{Account, Outcome, Resource};
use keel_host::Time;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::Status;

/// What has to move in each period.
const PROGRESS_BYTES: u64 = 16 * 1024;

/// The last part of a period. It begins only when the rest has been seen to pass, so after a pause of this process
/// the client still has this long.
const GRACE: Duration = Duration::from_secs(1);

/// Watches a transfer while it waits for the client.
pub struct StallTimer<T: Time> {
    period_secs: u64,
    period: Option<StallPeriod<T>>,
}

struct StallPeriod<T: Time> {
    end: Pin<Box<T::Sleep>>,
    /// The bytes that had moved at its start.
    moved: u64,
    is_in_grace: bool,
}

impl<T: Time> StallTimer<T> {
    pub fn for_request() -> StallTimer<T> {
        StallTimer { period_secs: 3, period: None }
    }

    /// Buffers and windows hide a reader's progress for a while, so it gets more time.
    pub(crate) fn for_response() -> StallTimer<T> {
        StallTimer { period_secs: 30, period: None }
    }

    /// Notes that it is not the client's turn.
    pub fn stop(&mut self) {
        self.period = None;
    }

    /// `Ready` if the transfer has to end. `moved` counts its bytes.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        time: &T,
        account: &Account,
        moved: u64,
    ) -> Poll<Status> {
        if account.budget().is_none() {
            return Poll::Pending;
        }
        let secs = self.period_secs;
        loop {
            let period = self.period.get_or_insert_with(|| {
                let end = Box::pin(time.sleep(Duration::from_secs(secs) - GRACE));
                StallPeriod { end, moved, is_in_grace: false }
            });
            ready!(period.end.as_mut().poll(cx));
            let is_stalled = moved.abs_diff(period.moved) < PROGRESS_BYTES;
            if is_stalled && !std::mem::replace(&mut period.is_in_grace, true) {
                period.end.set(time.sleep(GRACE));
                continue;
            }
            self.stop();
            if is_stalled && account.keeps_others_waiting() {
                account.count_held_back(Resource::Memory, Outcome::Refused);
                return Poll::Ready(Status::resource_exhausted(format!(
                    "etcdserver: the client moved less than {PROGRESS_BYTES} bytes in {secs}s while others \
                     waited for memory"
                )));
            }
        }
    }
}
