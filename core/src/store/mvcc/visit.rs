//! The keys of a range as they were at some moment, and their number.

use super::history::{History, VersionRef};
use super::read_ahead::{ReadAhead, ReadWindow};
use super::record;
use super::state::{State, is_past_end};
use super::tree::Iter;
use crate::basics::Revision;
use crate::basics::steps::Pace;
use crate::command::{Keys, Refusal};

/// How many keys can be counted one by one in the time that it takes to look at one change.
const CHANGE_COST: u64 = 8;

/// Which versions a read sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// All.
    Now,
    /// Those before this revision, which may be in the middle of a transaction.
    Before(Revision),
}

impl Moment {
    /// The moment at which a main revision was complete.
    pub(super) fn after(main: i64) -> Moment {
        Moment::Before(Revision { main: main + 1, sub: 0 })
    }
}

/// What "now" is to a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Present {
    /// The current revision. Within a write transaction that has changed something, it is one above
    /// the revision before.
    pub(super) revision: i64,
    pub(super) moment: Moment,
}

/// A key of the index.
pub(super) struct VisitedKey<'a> {
    pub(super) key: &'a [u8],
    /// Its version at the moment, if it existed then.
    pub(super) version: Option<VersionRef<'a>>,
}

/// The keys of a range, in key order. It includes those that did not exist at its moment, so that each
/// item takes about the same time.
pub(super) struct Visit<'a> {
    history: &'a History,
    /// `None` after the last key.
    slots: Option<Iter<'a>>,
    keys: &'a Keys,
    moment: Moment,
    read_ahead: Option<ReadAhead>,
    /// Whoever continues a visit with a new one carries this over.
    pub(super) window: ReadWindow,
}

impl<'a> Iterator for Visit<'a> {
    type Item = VisitedKey<'a>;

    fn next(&mut self) -> Option<VisitedKey<'a>> {
        let slots = self.slots.as_mut()?;
        self.window.advance(self.history, self.read_ahead, || slots.clone().map(|it| it.position));
        let slot = slots.next()?;
        let newest = self.history.get(slot.position).expect("the index points at living records");
        let key = record::key_of(newest.record);
        if is_past_end(self.keys, key) {
            self.slots = None;
            return None;
        }
        Some(VisitedKey { key, version: version_at(self.history, newest, self.moment) })
    }
}

/// The version that a key had at a moment, given its newest one.
fn version_at<'a>(
    history: &'a History,
    newest: VersionRef<'a>,
    moment: Moment,
) -> Option<VersionRef<'a>> {
    let found = match moment {
        Moment::Now => newest,
        Moment::Before(end) => history.last_before(newest, end)?,
    };
    (!found.link.tombstone).then_some(found)
}

impl State {
    /// The present outside of a transaction.
    pub(super) fn present(&self) -> Present {
        Present { revision: self.revision, moment: Moment::Now }
    }

    /// The moment that a request reads, or an error if its revision is not readable. Zero or less means
    /// the present, even if the store was compacted.
    pub(super) fn moment_of(&self, revision: i64, present: Present) -> Result<Moment, Refusal> {
        match revision {
            _ if revision > present.revision => Err(Refusal::FutureRevision),
            ..=0 => Ok(present.moment),
            _ if revision < self.compacted => Err(Refusal::Compacted),
            _ if revision == present.revision => Ok(present.moment),
            _ => Ok(Moment::after(revision)),
        }
    }

    /// The keys of a range from `start` on.
    pub(super) fn visit<'a>(&'a self, keys: &'a Keys, start: &[u8], moment: Moment) -> Visit<'a> {
        let slots = self.tree.iter(&self.history, start.max(keys.start()));
        let slots = if moment == Moment::Now { slots.without_tombstones() } else { slots };
        let (read_ahead, window) = (self.read_ahead, ReadWindow::default());
        Visit { history: &self.history, slots: Some(slots), keys, moment, read_ahead, window }
    }

    /// The version of one key, if it existed at the moment.
    pub(super) fn version(&self, key: &[u8], moment: Moment) -> Option<VersionRef<'_>> {
        self.announce(core::iter::once(key));
        let slot = self.tree.get(&self.history, key)?;
        version_at(&self.history, self.history.get(slot.position)?, moment)
    }

    /// The number of existing keys in a range, in O(log n).
    pub(super) fn count_now(&self, keys: &Keys) -> u64 {
        let rank = |key: &[u8]| self.tree.rank(&self.history, key);
        match keys {
            Keys::One(key) => {
                let slot = self.tree.get(&self.history, key);
                u64::from(slot.is_some_and(|slot| !slot.tombstone))
            }
            Keys::Span { from, to } => rank(to).saturating_sub(rank(from)),
            Keys::From(from) => self.tree.live() - rank(from),
            Keys::All => self.tree.live(),
        }
    }

    /// The number of keys in a range at a readable moment.
    pub(super) async fn count(&self, keys: &Keys, moment: Moment, pace: &mut Pace) -> u64 {
        let count = self.count_now(keys);
        let Moment::Before(end) = moment else { return count };
        // Whoever reads a large range in pages counts it for each page at a recent revision.
        let since = self.history.position_of(end.main);
        if (self.history.end() - since).saturating_mul(CHANGE_COST) < count {
            return count.saturating_add_signed(-self.keys_gained(keys, moment, since, pace).await);
        }
        let mut count = 0;
        for key in self.visit(keys, &[], moment) {
            count += u64::from(key.version.is_some());
            pace.visit(0).await;
        }
        count
    }

    /// How many more keys a range has now than at a moment. No change after that moment is before the
    /// position `since`, and all of them are live, since the moment is readable.
    async fn keys_gained(&self, keys: &Keys, moment: Moment, since: u64, pace: &mut Pace) -> i64 {
        let mut gained = 0;
        for found in self.history.scan(since) {
            pace.visit(0).await;
            let key = record::key_of(found.record);
            if found.record.is_empty() || !keys.contain(key) {
                continue;
            }
            // Each key counts once, at its newest version.
            let newest = self.tree.get(&self.history, key);
            if newest.is_some_and(|newest| newest.position == found.position) {
                let was_there = version_at(&self.history, found, moment).is_some();
                gained += i64::from(!found.link.tombstone) - i64::from(was_there);
            }
        }
        gained
    }
}
