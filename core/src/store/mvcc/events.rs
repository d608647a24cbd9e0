//! The changes of the key space in revision order, as watchers receive them.

use super::history::{History, VersionRef};
use super::record;
use super::view::KvView;
use crate::basics::{LeaseId, Revision};
use crate::command::{Event, Record};
use alloc::borrow::ToOwned;
use alloc::vec::Vec;

impl Event {
    /// A copy that keeps no file mapped, with the previous version if that is wanted.
    #[doc(hidden)]
    #[must_use]
    pub fn copied(&self, prev_kv: bool) -> Event {
        let prev = self.prev.as_deref().filter(|_| prev_kv).map(Record::copy_from_slice);
        self.with_versions(Record::copy_from_slice(&self.record), prev)
    }

    pub(crate) fn with_versions(&self, record: Record, prev: Option<Record>) -> Event {
        Event { key: record::key(&record), record, prev, ..*self }
    }

    pub(crate) fn with_previous(&self, prev: Option<Record>) -> Event {
        Event { key: self.key.clone(), record: self.record.clone(), prev, ..*self }
    }
}

/// The event for a version. It shares the memory of the history, which may be a mapped file.
pub(super) fn event(history: &History, found: &VersionRef<'_>) -> Event {
    let record = history.share(found);
    let key = record::key(&record);
    let before = found.prev().and_then(|at| history.get(at));
    let lease_before = before
        .as_ref()
        .filter(|before| !before.link.tombstone)
        .map_or(LeaseId::NONE, |before| record::lease(before.record));
    // A transaction may delete a key and create it again.
    let creates = || !found.link.tombstone && record::fields(&record).create == found.link.main;
    let prev = before
        .filter(|it| it.link.main < found.link.main || !creates() || mutant!(CreationHasPrevious));
    let prev = prev.and_then(|before| history.at_revision(before.position, found.link.main - 1));
    let prev = prev.filter(|prev| !prev.link.tombstone).map(|prev| history.share(&prev));
    let (revision, tombstone) = (found.revision(), found.link.tombstone);
    Event { revision, tombstone, record, key, prev, lease_before }
}

/// The events for all changes from a position on.
pub(super) fn events_from(history: &History, from: u64) -> Vec<Event> {
    history.scan(from).map(|found| event(history, &found)).collect()
}

/// Stands for events that are too many for the memory. Watches read them from the history.
#[derive(Debug)]
pub(crate) struct OmittedEvents {
    /// The last of their revisions.
    pub(crate) revision: i64,
    /// The bounds of their keys. These are copies, which keep no file mapped.
    pub(crate) lowest: Vec<u8>,
    pub(crate) highest: Vec<u8>,
}

impl OmittedEvents {
    pub(crate) fn of(event: &Event) -> OmittedEvents {
        let (lowest, highest) = (event.key.to_vec(), event.key.to_vec());
        OmittedEvents { revision: event.revision.main, lowest, highest }
    }

    pub(crate) fn include(&mut self, key: &[u8]) {
        if key < self.lowest.as_slice() {
            key.clone_into(&mut self.lowest);
        } else if key > self.highest.as_slice() {
            key.clone_into(&mut self.highest);
        }
    }
}

/// A change in the history, of which nothing is copied until its event is wanted.
pub(crate) struct ChangeRef<'a> {
    history: &'a History,
    found: VersionRef<'a>,
}

impl<'a> ChangeRef<'a> {
    pub(crate) fn revision(&self) -> Revision {
        self.found.revision()
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.found.link.tombstone
    }

    pub(crate) fn key(&self) -> &'a [u8] {
        record::key_of(self.found.record)
    }

    pub(crate) fn event(&self) -> Event {
        event(self.history, &self.found)
    }
}

impl KvView {
    /// What the batch with this view lacks, given the revision before it.
    pub(crate) fn omitted_after(&self, revision: i64) -> Option<&OmittedEvents> {
        self.state().omitted.as_deref().filter(|omitted| omitted.revision > revision)
    }

    /// The changes from a revision on, which must not be compacted.
    pub(crate) fn changes(&self, from: Revision) -> impl Iterator<Item = ChangeRef<'_>> {
        assert!(from.main >= self.compacted(), "compacted changes are not asked for");
        let history = &self.state().history;
        changes(history, history.position_within(from))
    }
}

/// The changes from a position on.
fn changes(history: &History, from: u64) -> impl Iterator<Item = ChangeRef<'_>> {
    // An imported database may have an empty record from a restore that raised the revision. It is
    // not a change.
    let versions = history.scan(from).filter(|found| !found.record.is_empty());
    versions.map(move |found| ChangeRef { history, found })
}

/// An iterator over the changes in a view. It can be paused and resumed.
#[derive(Clone, Debug)]
pub struct Events {
    view: KvView,
    position: u64,
}

impl Events {
    /// Starts at a main revision.
    pub(super) fn new(view: KvView, from: i64) -> Events {
        let at = view.state().history.position_of(from);
        Events { view, position: at }
    }

    /// The main revision of the next change, with its event if `wanted` holds for the key.
    pub fn next_where(
        &mut self,
        wanted: impl FnOnce(&[u8]) -> bool,
    ) -> Option<(i64, Option<Event>)> {
        let change = changes(&self.view.state().history, self.position).next()?;
        self.position = change.found.position + 1;
        Some((change.revision().main, wanted(change.key()).then(|| change.event())))
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.next_where(|_| true).and_then(|(_, event)| event)
    }
}
