//! A proposal is applied at most once: no two committed entries have the same ticket. A member that
//! proposes again after a leader change must know that the first attempt cannot be committed.

use super::Violation;
use keel_core::{Index, Payload, Term, Ticket, Write};
use std::collections::BTreeMap;

/// All proposals, and the index at which each was applied.
#[derive(Clone, Debug, Default)]
pub struct ProposalLog {
    /// The tickets of all written entries, committed or not.
    written: BTreeMap<(Index, Term), Ticket>,
    applied: BTreeMap<Ticket, Index>,
    /// The last index that was checked. One check is enough, since all members apply the same
    /// entries.
    seen: Index,
}

impl ProposalLog {
    /// Records the entries that a member writes.
    pub fn record_tickets(&mut self, write: &Write) {
        for entry in &write.entries {
            let ticket = match &entry.payload {
                Payload::Command(proposal) => proposal.ticket,
                Payload::Change { change, .. } => change.ticket,
                Payload::Empty => continue,
            };
            // The first entries of a cluster have no ticket.
            if ticket != Ticket::default() {
                self.written.insert((entry.index, entry.term), ticket);
            }
        }
    }

    /// Checks the entries that a member has applied. `term` returns an entry's term.
    ///
    /// # Errors
    ///
    /// If one of them was applied before, at another index.
    pub fn check_applied_once(
        &mut self,
        upto: Index,
        term: impl Fn(Index) -> Option<Term>,
    ) -> Result<(), Violation> {
        while self.seen < upto {
            self.seen = self.seen.next();
            let (index, term) = (self.seen, term(self.seen));
            let ticket = term.and_then(|term| self.written.get(&(index, term)));
            let Some(ticket) = ticket.copied() else { continue };
            if let Some(before) = self.applied.insert(ticket, index) {
                let what = format!("{ticket:?} is applied at {} and at {}", before.0, index.0);
                return Err(Violation::new("once", what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Entry, raft::Change};
    use std::sync::Arc;

    fn write(index: u64, term: u64, ticket: u64) -> Write {
        let change = Arc::new(Change { ticket: Ticket(ticket), ..Change::default() });
        let payload = Payload::Change { bytes: Default::default(), change };
        let entry = Entry { term: Term(term), index: Index(index), payload };
        Write { entries: vec![entry], ..Write::default() }
    }

    #[test]
    fn what_is_applied_twice_is_seen_and_what_was_cut_is_not() {
        let mut once = ProposalLog::default();
        for (index, term, ticket) in [(1, 1, 7), (2, 1, 8), (2, 2, 9), (3, 2, 8), (4, 2, 7)] {
            once.record_tickets(&write(index, term, ticket));
        }
        let term = |index: Index| Some(Term(if index.0 == 1 { 1 } else { 2 }));
        once.check_applied_once(Index(3), term).expect("the first attempt of 8 was cut");
        once.check_applied_once(Index(2), term).expect("another member is behind");
        assert!(once.check_applied_once(Index(4), term).is_err(), "7 is there twice");
    }
}
