//! State machine safety (Raft §5.4.3): all members apply the same entry at the same index. The
//! first member that applies an entry defines the committed history, and all others are compared
//! with it.

use super::Violation;
use crate::run::history::is_unmodelled;
use keel_core::command::{AlarmKind, Keys, Record};
use keel_core::members::Cluster;
use keel_core::store::auth::Auth;
use keel_core::store::mvcc::record;
use keel_core::{Batch, Event, Index, Instant, LeaseId, NodeId, Revision, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Active alarms: the member and the kind.
type Alarms = Vec<(NodeId, AlarmKind)>;

/// While the log is short, members' hashes are compared at every entry whose index is a multiple of
/// this.
const HASHED: u64 = 32;

/// A committed change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value; `None` for a deletion.
    pub value: Option<String>,
    /// The lease that the key is attached to.
    pub lease: LeaseId,
}

impl Change {
    /// The change that an event describes.
    #[must_use]
    pub fn of(event: &Event) -> Change {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let fields = record::fields(&event.record);
        let value = (!event.tombstone).then(|| text(fields.value));
        let lease = if event.tombstone { LeaseId::NONE } else { fields.lease };
        Change { key: key_text(&event.key), value, lease }
    }
}

/// A key as text. A snapshot's keys may be binary: they stay distinct, and on their side of each bound in ASCII.
pub(crate) fn key_text(key: &[u8]) -> String {
    let mut text = String::with_capacity(key.len());
    for chunk in key.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\u{fffd}{byte:02x}")));
    }
    text
}

/// A change, as the first member that applied it reported it.
#[derive(Clone, Debug)]
struct AppliedChange {
    change: Change,
    /// The record in that member's store. All members must have the same bytes.
    record: Record,
    /// When the first member applied it.
    at: Instant,
}

impl AppliedChange {
    fn is(&self, event: &Event) -> bool {
        self.change.value.is_none() == event.tombstone && self.record == event.record
    }
}

/// The state of the cluster after an entry.
#[derive(Clone, Debug)]
struct ClusterState {
    term: Term,
    revision: i64,
    cluster: Arc<Cluster>,
    alarms: Arc<Alarms>,
    auth: Arc<Auth>,
}

/// The committed history, as far as any member has applied it.
#[derive(Clone, Debug, Default)]
pub struct CommittedHistory {
    /// The revision of the store that the members have started from, unless that was empty.
    initial_revision: Option<i64>,
    changes: BTreeMap<(i64, i64), AppliedChange>,
    /// The revisions at which each key changed.
    keys: BTreeMap<String, BTreeSet<(i64, i64)>>,
    /// The state after each entry for which a member published one.
    entries: BTreeMap<Index, ClusterState>,
    /// Hashes, by revision and compacted revision.
    hashes: BTreeMap<(i64, i64), u32>,
    /// The leases that were revoked, and when, as far as they were recorded.
    revocations: Vec<(LeaseId, Instant)>,
}

impl CommittedHistory {
    /// The history of members that start at this revision. It knows nothing of the changes up to there.
    pub(crate) fn after(revision: i64) -> CommittedHistory {
        CommittedHistory { initial_revision: Some(revision), ..CommittedHistory::default() }
    }

    /// The revision before its first change.
    pub(crate) fn initial_revision(&self) -> i64 {
        self.initial_revision.unwrap_or(1)
    }

    /// Checks and records what a member applied.
    ///
    /// # Errors
    ///
    /// If another member applied something else at the same index.
    pub fn record_batch(
        &mut self,
        by: NodeId,
        batch: &Batch,
        now: Instant,
    ) -> Result<(), Violation> {
        let broken = |what| Err(Violation::new("state-machine-safety", what));
        let (index, term, revision) = (batch.view.index, batch.view.term, batch.view.kv.revision());
        let view = &batch.view;
        let known = self.entries.entry(index).or_insert_with(|| {
            let (cluster, alarms) = (Arc::clone(&view.cluster), Arc::clone(&view.alarms));
            ClusterState { term, revision, cluster, alarms, auth: Arc::clone(&view.auth) }
        });
        if known.term != term {
            let known = known.term;
            return broken(format!(
                "{by} applied entry {index:?} of {term:?}, another member that of {known:?}"
            ));
        }
        if known.revision != revision {
            let known = known.revision;
            return broken(format!(
                "after entry {index:?} {by} is at revision {revision}, another member at {known}"
            ));
        }
        let alike = known.cluster == view.cluster && known.alarms == view.alarms;
        if !alike || known.auth != view.auth {
            let mine = (&view.cluster, &view.alarms, &view.auth);
            return broken(format!("after {index:?} {by} has {mine:?}, another member {known:?}"));
        }
        for event in &batch.events {
            let Revision { main, sub } = event.revision;
            match self.changes.get(&(main, sub)) {
                None => {
                    // A slice would keep its member's file.
                    let record = Record::copy_from_slice(&event.record);
                    self.insert_change(
                        (main, sub),
                        AppliedChange { change: Change::of(event), record, at: now },
                    );
                }
                Some(known) if known.is(event) => {}
                Some(known) => {
                    return broken(format!(
                        "{by} has {event:?} at {main}.{sub}, another member {known:?}"
                    ));
                }
            }
        }
        // As in etcd, the hash that a compaction leaves of a store without keys is another one.
        let has_keys = || view.kv.count(&Keys::All, 0).is_ok_and(|keys| keys > 0);
        if is_hashed(index)
            && has_keys()
            && let Ok(hash) = view.kv.hash(revision)
        {
            let known = *self.hashes.entry((revision, hash.compacted)).or_insert(hash.hash);
            if known != hash.hash {
                return broken(format!(
                    "at revision {revision} {by} has the hash {hash:?}, another member {known}"
                ));
            }
        }
        Ok(())
    }

    /// Records a change that a real server has reported, at its main and sub revision.
    pub fn record_change(
        &mut self,
        revision: (i64, i64),
        change: Change,
        record: Record,
        now: Instant,
    ) {
        self.insert_change(revision, AppliedChange { change, record, at: now });
    }

    /// Records that a lease was revoked, with or without keys.
    pub fn record_revocation(&mut self, lease: LeaseId, now: Instant) {
        self.revocations.push((lease, now));
    }

    /// The recorded revocations in order.
    #[must_use]
    pub fn revocations(&self) -> &[(LeaseId, Instant)] {
        &self.revocations
    }

    /// The changes of the client model's keys, as [`changes`](CommittedHistory::changes).
    pub fn modelled_changes(&self) -> impl Iterator<Item = (i64, i64, &Change, Instant)> {
        self.changes().filter(|(_, _, change, _)| !is_unmodelled(&change.key))
    }

    /// Whether the change at this main and sub revision creates its key.
    #[must_use]
    pub fn creates(&self, at: (i64, i64)) -> bool {
        self.changes.get(&at).is_some_and(|it| record::fields(&it.record).create == at.0)
    }

    /// Whether a key changes again in the same main revision.
    #[must_use]
    pub fn changes_again(&self, key: &str, (main, sub): (i64, i64)) -> bool {
        let later = (main, sub + 1)..=(main, i64::MAX);
        self.keys.get(key).is_some_and(|all| all.range(later).next().is_some())
    }

    fn insert_change(&mut self, at: (i64, i64), applied: AppliedChange) {
        let key = &applied.change.key;
        match self.keys.get_mut(key) {
            Some(known) => known.insert(at),
            None => self.keys.entry(key.clone()).or_default().insert(at),
        };
        self.changes.insert(at, applied);
    }

    /// All changes in order: main and sub revision, the change, and when a member first applied it.
    pub fn changes(&self) -> impl DoubleEndedIterator<Item = (i64, i64, &Change, Instant)> {
        self.changes.iter().map(|((main, sub), applied)| (*main, *sub, &applied.change, applied.at))
    }

    /// The store's records of all changes in order: main and sub revision, key, and record; `None`
    /// for a deletion.
    pub fn records(&self) -> impl Iterator<Item = ((i64, i64), &str, Option<&Record>)> {
        self.changes.iter().map(|(at, AppliedChange { change, record, .. })| {
            (*at, change.key.as_str(), change.value.is_some().then_some(record))
        })
    }

    /// A key's value at a revision, and the revision that wrote it.
    #[must_use]
    pub fn value_at(&self, key: &str, revision: i64) -> Option<(&str, i64)> {
        let &(main, sub) = self.keys.get(key)?.range(..=(revision, i64::MAX)).next_back()?;
        let applied = &self.changes[&(main, sub)];
        applied.change.value.as_deref().map(|value| (value, main))
    }

    /// The sub revision at which a key changed: watch events contain only the main one.
    #[must_use]
    pub fn sub_revision(&self, key: &str, revision: i64) -> Option<i64> {
        let mut places = self.keys.get(key)?.range((revision, 0)..=(revision, i64::MAX));
        places.next().map(|(_, sub)| *sub)
    }

    /// The newest revision with a change.
    #[must_use]
    pub fn last_revision(&self) -> i64 {
        self.changes.last_key_value().map_or(self.initial_revision(), |((main, _), _)| *main)
    }

    /// The final value of every key.
    #[must_use]
    pub fn state(&self) -> BTreeMap<&str, &str> {
        let mut state = BTreeMap::new();
        for AppliedChange { change, .. } in self.changes.values() {
            match &change.value {
                Some(value) => state.insert(change.key.as_str(), value.as_str()),
                None => state.remove(change.key.as_str()),
            };
        }
        state
    }

    /// A key of the client model that is still attached to a lease at the end, if there is one.
    #[must_use]
    pub fn leased(&self) -> Option<&str> {
        let newest = |at: &BTreeSet<(i64, i64)>| at.last().map(|at| self.changes[at].change.lease);
        let mut keys = self.keys.iter().filter(|(key, _)| !is_unmodelled(key));
        keys.find_map(|(key, at)| (newest(at)? != LeaseId::NONE).then_some(key.as_str()))
    }

    /// Adds a key with a lease.
    #[cfg(test)]
    pub(crate) fn add_leased_key(&mut self, main: i64, key: &str, lease: LeaseId) {
        let change = Change { key: key.to_owned(), value: Some(main.to_string()), lease };
        self.add_test_change((main, 0), change, Instant(0));
    }

    /// Adds a put or a deletion.
    #[cfg(test)]
    pub(crate) fn add_change(&mut self, main: i64, key: &str, value: Option<&str>, at: Instant) {
        let (key, value) = (key.to_owned(), value.map(str::to_owned));
        self.add_test_change((main, 0), Change { key, value, lease: LeaseId::NONE }, at);
    }

    /// Adds one of several changes of a revision.
    #[cfg(test)]
    pub(crate) fn piece(&mut self, main: i64, sub: i64, key: &str, value: &str) {
        let (key, value) = (key.to_owned(), Some(value.to_owned()));
        self.add_test_change((main, sub), Change { key, value, lease: LeaseId::NONE }, Instant(0));
    }

    #[cfg(test)]
    fn add_test_change(&mut self, at: (i64, i64), change: Change, now: Instant) {
        self.insert_change(at, AppliedChange { change, record: Record::new(), at: now });
    }
}

/// Whether members' hashes are compared after this entry. A hash covers the whole history, so
/// hashes are compared the less often the longer the log is; changes between them are compared
/// record by record.
fn is_hashed(index: Index) -> bool {
    index.0.is_multiple_of((index.0 / 8).next_power_of_two().max(HASHED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::View;
    use keel_core::command::Put;
    use keel_core::store::mvcc::Store;

    fn batch(value: &'static str, term: u64) -> Batch {
        let mut store = Store::new();
        let put = Put { key: "k".into(), value: value.into(), ..Put::default() };
        store.put(&put, &|_| true).expect("a put is taken");
        let events = store.take_events();
        let view = View {
            kv: store.view(),
            index: Index(5),
            term: Term(term),
            alarms: Default::default(),
            cluster: Default::default(),
            auth: Default::default(),
        };
        Batch { view, before: 1, events }
    }

    #[test]
    fn members_that_apply_the_same_agree() {
        let mut canon = CommittedHistory::default();
        for member in 1..=3 {
            canon.record_batch(NodeId(member), &batch("a", 2), Instant(0)).expect("they agree");
        }
        assert_eq!(canon.state(), [("k", "a")].into());
    }

    #[test]
    fn a_member_that_applies_something_else_is_seen() {
        let mut canon = CommittedHistory::default();
        canon.record_batch(NodeId(1), &batch("a", 2), Instant(0)).expect("it is the first");
        assert!(
            canon.record_batch(NodeId(2), &batch("b", 2), Instant(0)).is_err(),
            "another value"
        );
        assert!(canon.record_batch(NodeId(2), &batch("a", 3), Instant(0)).is_err(), "another term");
    }
}
