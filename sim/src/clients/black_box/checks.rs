//! Applies the simulator's safety invariants to what the servers have answered.

use super::stores::FinalStore;
use super::witness::Witness;
use crate::judge::invariants::committed::CommittedHistory;
use crate::judge::invariants::watch::{self, ObservedWatch};
use crate::judge::invariants::{lease, linear, search, versions};
use crate::machine::member::name;
use crate::run::Violation;
use crate::run::history::{Call, History, Operation, Outcome};
use keel_core::Instant;
use std::collections::BTreeSet;

/// All that was observed in a run.
pub(super) struct Evidence<'a> {
    pub(super) history: History,
    pub(super) witness: &'a Witness,
    pub(super) watches: Vec<ObservedWatch>,
    /// Empty if the cluster has not recovered.
    pub(super) stores: &'a [FinalStore],
    pub(super) has_auto_compaction: bool,
}

impl Evidence<'_> {
    pub(super) fn check(mut self) -> Result<(), Violation> {
        if self.is_complete() {
            let committed = &self.witness.committed;
            linear::check(&self.history, committed)?;
            versions::check(committed.records())?;
            // All members have the same clock.
            lease::check(&self.history, committed, 0)?;
            self.check_watches()?;
            self.stores.iter().try_for_each(|store| check_store(store, committed))?;
        }
        search::check(&self.history)
    }

    /// Whether the witness has all revisions. A cluster that has not recovered may owe it the last ones.
    fn is_complete(&self) -> bool {
        let revision = |operation: &Operation| match operation.successful_outcome()?.1 {
            Outcome::Wrote { revision, .. } | Outcome::Read { revision, .. } => Some(*revision),
            _ => None,
        };
        let watched = self.watches.iter().filter_map(|watch| Some(watch.changes.last()?.at.0));
        let newest = self.history.0.iter().filter_map(revision).chain(watched).max();
        let is_behind = newest > Some(self.witness.committed.last_revision());
        !(self.witness.has_gaps() || is_behind && self.stores.is_empty())
    }

    fn check_watches(&mut self) -> Result<(), Violation> {
        let committed = &self.witness.committed;
        if self.has_auto_compaction {
            // Members may have compacted anywhere.
            let seen = self.watches.iter().flat_map(|watch| &watch.seen_compactions).copied();
            for revision in seen.chain([i64::MAX]) {
                self.history.begin(usize::MAX, Call::Compact { revision }, Instant(0));
            }
        }
        for watch in &mut self.watches {
            for event in &mut watch.changes {
                // An event that was never committed fails the check with any number.
                event.at.1 = committed.sub_revision(&event.change.key, event.at.0).unwrap_or(0);
            }
            watch::check(watch, committed, &self.history)?;
        }
        Ok(())
    }
}

fn check_store(store: &FinalStore, committed: &CommittedHistory) -> Result<(), Violation> {
    let version = |(_, key, _)| {
        let (value, revision) = committed.value_at(key, store.revision)?;
        Some((key.as_bytes(), revision, value.as_bytes()))
    };
    let due: BTreeSet<_> = committed.records().filter_map(version).collect();
    let held = store.kvs.iter().map(|kv| (&kv.key[..], kv.mod_revision, &kv.value[..])).collect();
    let Some((key, ..)) = due.symmetric_difference(&held).next() else { return Ok(()) };
    let (member, key) = (name(store.member), String::from_utf8_lossy(key));
    Err(Violation::new("equal", format!("{member} differs from the history in the key {key:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::black_box::watcher;
    use crate::judge::invariants::watch::WatchRequest;
    use keel_core::LeaseId;
    use keel_wire::messages::pb::etcdserverpb::WatchResponse;
    use keel_wire::messages::pb::mvccpb::{Event, KeyValue};

    /// The revision and the value of a put.
    type Put = (i64, &'static str);

    const A: Put = (2, "a");
    const B: Put = (3, "b");

    /// What servers answer after `A` and `B` were acknowledged.
    #[derive(Clone, Copy, Debug)]
    struct ServerAnswers {
        applied: [&'static [Put]; 2],
        watched: &'static [Put],
        read: Put,
        stored: Put,
    }

    fn kv((mod_revision, value): Put) -> KeyValue {
        let (key, value, version) = ("k".into(), value.into(), mod_revision - 1);
        KeyValue { key, value, create_revision: 2, mod_revision, version, lease: 0 }
    }

    fn events(puts: &[Put]) -> Vec<Event> {
        puts.iter().map(|put| Event { kv: Some(kv(*put)), ..Event::default() }).collect()
    }

    fn check(answers: ServerAnswers) -> Result<(), Violation> {
        let (mut history, mut witness) = (History::default(), Witness::default());
        for (time, (revision, value)) in [(0, A), (2, B)] {
            let put = Call::Put { key: "k".into(), value: value.into(), lease: LeaseId::NONE };
            let put = history.begin(0, put, Instant(time));
            history.end(put, Instant(time + 1), Outcome::Wrote { revision, changed: true });
        }
        let get = history.begin(0, Call::Get { key: "k".into() }, Instant(4));
        let (revision, value) = answers.read;
        let found = Some((value.into(), revision));
        history.end(get, Instant(5), Outcome::Read { revision, found });
        for (member, puts) in answers.applied.into_iter().enumerate() {
            witness.record(member, &events(puts), Instant(0))?;
        }
        let mut watch = ObservedWatch::starting_at(2, WatchRequest::all());
        let response = WatchResponse { events: events(answers.watched), ..Default::default() };
        watcher::record(&mut watch, &response)?;
        let store = FinalStore { revision: 3, kvs: vec![kv(answers.stored)], ..Default::default() };
        let (witness, watches, stores) = (&witness, vec![watch], &[store]);
        Evidence { history, witness, watches, stores, has_auto_compaction: false }.check()
    }

    #[test]
    fn each_wrong_answer_violates_its_invariant() {
        let right = ServerAnswers { applied: [&[A, B]; 2], watched: &[A, B], read: B, stored: B };
        assert_eq!(check(right), Ok(()));
        for (invariant, answers) in [
            ("linearizable", ServerAnswers { read: A, ..right }),
            ("linearizable", ServerAnswers { applied: [&[A]; 2], ..right }),
            ("state-machine-safety", ServerAnswers { applied: [&[A, B], &[A, (3, "x")]], ..right }),
            ("watch", ServerAnswers { applied: [&[A, B], &[B]], ..right }),
            ("watch", ServerAnswers { watched: &[B], ..right }),
            ("watch", ServerAnswers { watched: &[B, A], ..right }),
            ("watch", ServerAnswers { watched: &[A, A, B], ..right }),
            ("watch", ServerAnswers { watched: &[A, B, (4, "x")], ..right }),
            ("equal", ServerAnswers { stored: A, ..right }),
        ] {
            assert_eq!(check(answers).map_err(|it| it.invariant), Err(invariant), "{answers:?}");
        }
    }
}
