//! Where a client would resume its watches if their stream ended, and what that would cost it.

use super::redirect::CLIENT_VERSION;
use http::HeaderMap;
use keel_core::Keys;
use keel_core::store::mvcc::KvView;
use keel_wire::messages::health::FAILOVER_HEADER;

/// A revision with more changes than this is taken to concern every watch.
const CHANGES_SEARCHED_MAX: usize = 128;

/// What a client pays for a new stream in place of the one that it has, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResumeCost {
    Nothing,
    /// It goes on, but has to log in, needs a token that may have expired, or gets an old event.
    Modest,
    /// It may never open another stream.
    Unknown,
    /// One of its watches is canceled, since it would resume at a compacted revision.
    Watch,
}

/// Where a client resumes a watch whose last response had no events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ResumeHabit {
    /// At the header's revision, as early releases of Go's client 3.5 do. Any unknown client may do so, too.
    #[default]
    AtHeader,
    /// After the revision of a progress notification, but at that of `created`: Go's client from 3.6 on.
    AfterProgress,
    /// After the header's revision: keel's tools.
    AfterHeader,
}

impl ResumeHabit {
    pub(super) fn of(headers: &HeaderMap) -> ResumeHabit {
        let version = headers.get(CLIENT_VERSION).and_then(|it| it.to_str().ok());
        let minor = version.and_then(|it| it.strip_prefix("3.")?.parse::<u32>().ok());
        match minor {
            _ if headers.contains_key(FAILOVER_HEADER) => ResumeHabit::AfterHeader,
            Some(6..) => ResumeHabit::AfterProgress,
            _ => ResumeHabit::AtHeader,
        }
    }
}

/// How far a client has got with a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ResumePoint {
    /// The revision from which it would resume.
    from: i64,
    /// No event from this revision on is old for it.
    new_from: i64,
}

impl ResumePoint {
    /// Of a watch that has ended, and is not resumed.
    pub(super) const NEVER: ResumePoint = ResumePoint::at(i64::MAX);

    pub(super) const fn at(revision: i64) -> ResumePoint {
        ResumePoint { from: revision, new_from: revision }
    }

    /// Of a watch without a start revision, which was created at this one.
    pub(super) fn created_at(
        revision: i64,
        keys: &Keys,
        store: &KvView,
        habit: ResumeHabit,
    ) -> ResumePoint {
        match habit {
            ResumeHabit::AfterHeader => ResumePoint::at(revision + 1),
            _ if may_change(store, revision, keys) => {
                ResumePoint { from: revision, new_from: revision + 1 }
            }
            _ => ResumePoint::at(revision),
        }
    }

    pub(super) fn after_progress(self, revision: i64, habit: ResumeHabit) -> ResumePoint {
        ResumePoint { from: revision + i64::from(habit != ResumeHabit::AtHeader), ..self }
    }

    pub(super) fn is_before(self, other: ResumePoint) -> bool {
        self.from < other.from
    }

    pub(super) fn cost(self, store: &KvView) -> ResumeCost {
        if self.from < store.compacted() {
            ResumeCost::Watch
        } else if self.from < self.new_from {
            ResumeCost::Modest
        } else {
            ResumeCost::Nothing
        }
    }
}

/// Whether a revision may have an event for these keys.
fn may_change(store: &KvView, revision: i64, keys: &Keys) -> bool {
    let Ok(mut changes) = store.history(revision) else { return true };
    for _ in 0..=CHANGES_SEARCHED_MAX {
        let mut is_watched = false;
        let change = changes.next_where(|key| {
            is_watched = keys.contain(key);
            false
        });
        if change.is_none_or(|(at, _)| at > revision) {
            return false;
        }
        if is_watched {
            break;
        }
    }
    true
}
