//! The state after an entry depends on the log alone. The reference is a member without flags,
//! disk or peers that applies each committed entry once, as the offline tools do. Whatever a member
//! publishes, stores or serves must equal it, whichever way its state came.

use super::Violation;
use crate::machine::member::CLUSTER;
use keel_core::command::{Range, Txn};
use keel_core::members::Cluster;
use keel_core::node::EntryReplay;
use keel_core::store::mvcc::{KvView, Store};
use keel_core::{Batch, Checkpoint, Entry, Index, Restored, Term, View, Write};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The committed entries, and the state after each.
#[derive(Debug)]
pub struct Reference {
    /// All entries that any member has written, committed or not.
    written: BTreeMap<(Index, Term), Entry>,
    replay: EntryReplay,
    /// The committed entries, from the first one on.
    entries: Vec<Entry>,
    /// The states by index, from the empty one on.
    states: Vec<Arc<Checkpoint>>,
}

impl Default for Reference {
    fn default() -> Reference {
        let replay = EntryReplay::new(Restored {
            index: Index(0),
            term: Term(0),
            store: Store::new(),
            leases: Vec::new(),
            alarms: Vec::new(),
            cluster: Cluster { id: CLUSTER, ..Cluster::default() },
            auth: Default::default(),
            config: Default::default(),
        });
        let states = vec![replay.state()];
        Reference { written: BTreeMap::new(), replay, entries: Vec::new(), states }
    }
}

impl Reference {
    /// Records the entries that a member writes.
    pub fn record_entries(&mut self, write: &Write) {
        for entry in &write.entries {
            self.written.entry((entry.index, entry.term)).or_insert_with(|| entry.clone());
        }
    }

    /// The last applied entry.
    #[must_use]
    pub fn index(&self) -> Index {
        self.replay.index()
    }

    /// Applies the next entry, which a member has applied with this term. Returns it and its changes.
    ///
    /// # Errors
    ///
    /// If no member has written it.
    pub fn apply_next(&mut self, term: Option<Term>) -> Result<(Entry, Batch), Violation> {
        let index = self.index().next();
        let Some(entry) = term.and_then(|term| self.written.get(&(index, term))).cloned() else {
            let what = format!("entry {} is applied, but is in no log", index.0);
            return Err(Violation::new("reference", what));
        };
        let before = self.replay.revision();
        let events = self.replay.apply(entry.clone());
        self.entries.push(entry.clone());
        self.states.push(self.replay.state());
        Ok((entry, Batch { view: self.replay.view(), before, events }))
    }

    /// The states after this entry and after each later one.
    #[must_use]
    pub fn states_from(&self, index: Index) -> &[Arc<Checkpoint>] {
        self.states.get(position(index)..).unwrap_or_default()
    }

    /// The committed entries after this one.
    #[must_use]
    pub fn entries_after(&self, index: Index) -> &[Entry] {
        self.entries.get(position(index)..).unwrap_or_default()
    }

    /// Checks the parts of a member's checkpoint that it does not publish.
    ///
    /// # Errors
    ///
    /// If they differ from the reference.
    pub fn check_checkpoint(&self, name: &str, state: &Checkpoint) -> Result<(), Violation> {
        let Some(expected) = self.states.get(position(state.index)) else { return Ok(()) };
        // As in etcd, each member raises a time to live to the minimum of its own election timeout.
        let parts = |state: &Checkpoint| {
            let leases: Vec<_> = state.leases.iter().map(|it| (it.lease, it.remaining)).collect();
            (leases, state.config.clone(), state.kv.compacted())
        };
        differ(name, state.index, parts(state), parts(expected))
    }

    /// Checks that reads of a member's view give what they give on the reference.
    ///
    /// # Errors
    ///
    /// If a result differs.
    pub fn check_reads(
        &self,
        name: &str,
        view: &View,
        range: &Range,
        txn: &Txn,
    ) -> Result<(), Violation> {
        let Some(expected) = self.states.get(position(view.index)) else { return Ok(()) };
        let read = |kv: &KvView| {
            let page = kv.page(range, None, 2).map(|page| page.records);
            (kv.range(range), page, kv.count(&range.keys, range.revision), kv.txn(txn))
        };
        differ(name, view.index, read(&view.kv), read(&expected.kv))
    }
}

fn position(index: Index) -> usize {
    usize::try_from(index.0).expect("runs are short")
}

fn differ<T: PartialEq + std::fmt::Debug>(
    name: &str,
    index: Index,
    found: T,
    expected: T,
) -> Result<(), Violation> {
    if found == expected {
        return Ok(());
    }
    let what = format!("after entry {} {name} has {found:?}, the reference {expected:?}", index.0);
    Err(Violation::new("reference", what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::command::{Command, Keys, Put};
    use keel_core::{LeaseId, Payload, Proposal, Ticket};

    /// A reference that has applied these commands.
    fn after(commands: [Command; 2]) -> Reference {
        let mut reference = Reference::default();
        for (index, command) in (1..).zip(commands) {
            let (ticket, command) = (Ticket(index), Arc::new(command));
            let payload =
                Payload::Command(Proposal { bytes: Default::default(), ticket, command, by: None });
            let entries = vec![Entry { term: Term(1), index: Index(index), payload }];
            reference.record_entries(&Write { entries, ..Write::default() });
            reference.apply_next(Some(Term(1))).expect("it is written");
        }
        reference
    }

    #[test]
    fn another_lease_another_value_and_an_entry_of_no_log_are_seen() {
        let log = |lease, value: &'static str| {
            let put = Put { key: "k".into(), value: value.into(), ..Put::default() };
            after([Command::Grant { lease: LeaseId(lease), ttl: 5 }, Command::Put(put)])
        };
        let (mut reference, range) = (log(1, "a"), Range::of(Keys::All));
        for (member, stores, serves) in
            [(log(1, "a"), true, true), (log(2, "a"), false, true), (log(1, "b"), true, false)]
        {
            assert_eq!(reference.check_checkpoint("n1", &member.replay.state()).is_ok(), stores);
            let read = reference.check_reads("n1", &member.replay.view(), &range, &Txn::default());
            assert_eq!(read.is_ok(), serves);
        }
        assert!(reference.apply_next(Some(Term(1))).is_err());
    }
}
