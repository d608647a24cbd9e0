//! Remembers that a store has refused a kind of request, and has taken the plain one instead.
//!
//! Stores refuse what they lack with any status, also with those of an outage or a denial. So no response proves a
//! lack, and the refused kind is tried again from time to time.

use object_store::Error;
use object_store::client::HttpError;
use std::error::Error as StdError;
use std::iter;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How many requests are plain from the start after the first, the second and each further refusal in a row.
const PAUSES: [u32; 3] = [0, 16, 512];

/// The refusals of one kind of request by one store.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<RefusalCounts>);

#[derive(Debug, Default)]
struct RefusalCounts {
    in_a_row: usize,
    pause: u32,
}

impl Refusals {
    /// Whether the next request is to be plain from the start. It counts that request.
    pub(super) fn take_pause(&self) -> bool {
        let mut counts = self.lock();
        let is_paused = counts.pause > 0;
        counts.pause = counts.pause.saturating_sub(1);
        is_paused
    }

    /// The store has taken a plain request after it had refused the other.
    pub(super) fn add(&self) {
        let mut counts = self.lock();
        counts.pause = PAUSES[counts.in_a_row];
        counts.in_a_row = (counts.in_a_row + 1).min(PAUSES.len() - 1);
    }

    /// The store has said that it lacks the kind of request.
    pub(super) fn add_lasting(&self) {
        self.lock().in_a_row = PAUSES.len() - 1;
        self.add();
    }

    /// A plain request has failed, perhaps because the store now demands the other.
    pub(super) fn end_pause(&self) {
        self.lock().pause = 0;
    }

    /// The store has taken the kind of request.
    pub(super) fn clear(&self) {
        *self.lock() = RefusalCounts::default();
    }

    fn lock(&self) -> MutexGuard<'_, RefusalCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a request has failed without a response. Then the store has refused nothing.
pub(super) fn is_unanswered(error: &Error) -> bool {
    let mut causes = iter::successors(Some(error as &dyn StdError), |&cause| cause.source());
    causes.any(|cause| cause.is::<HttpError>())
}
