//! The least rate. It binds a client only while its connection has memory that others wait for.

use super::{Account, Outcome, Resource};
use keel_host::Time;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::Status;

/// What has to move in each period.
const PROGRESS_BYTES: u64 = 16 * 1024;

/// Watches a transfer while it waits for the client.
pub struct StallTimer<T: Time> {
    period_secs: u64,
    /// The end of this period, and the bytes that had moved at its start.
    period: Option<(Pin<Box<T::Sleep>>, u64)>,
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
            let begin = || (Box::pin(time.sleep(Duration::from_secs(secs))), moved);
            let (end, before) = self.period.get_or_insert_with(begin);
            ready!(end.as_mut().poll(cx));
            let is_stalled = moved.abs_diff(*before) < PROGRESS_BYTES;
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
