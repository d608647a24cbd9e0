//! The first state of a member that copies it from a peer, for programs that drive the core themselves. Our servers
//! join under a new id with an empty log instead (`startup/join.rs`).
//!
//! A program may keep the id of a member that has lost its data only if the earlier process is gone for good.
//! It may have lost its vote, the promise of that vote not to accept entries from older leaders,
//! and entries that a leader counts as durable here. So the member stays out of its cluster until
//!
//! - it has a snapshot that ends after an entry which the other members committed *after* it
//!   stopped. They committed that entry without it, and their quorum shares a member with every
//!   quorum that it was part of, so everything that it ever helped to commit comes before that
//!   entry (Raft §5.4.3); and
//! - every other voter has reported its current term *after* it stopped. Each candidate that it
//!   voted for had the term of that vote and remembers it, so none of its votes is in a term above
//!   the highest one reported. In that term the member counts as having voted for itself, so it
//!   votes for no other candidate.
//!
//! Then none of its messages can contradict an earlier one. etcd has no such procedure: there, a
//! member without its data is removed and added as a new one.

use crate::basics::{NodeId, Term};
use crate::command::{HardState, Write};
use crate::store::{Checkpoint, Restored};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The terms that the other voters reported.
#[derive(Clone, Debug, Default)]
pub struct Named(Vec<Term>);

impl Named {
    /// Adds the term of one voter.
    pub fn hear(&mut self, term: Term) {
        self.0.push(term);
    }
}

/// The initial log write and checkpoint of the repaired member, given a snapshot and the terms of
/// all other voters as described above.
///
/// Fails if the member does not belong to the snapshot's cluster.
pub fn repaired(
    me: NodeId,
    state: Restored,
    named: &Named,
) -> Result<(Write, Arc<Checkpoint>), &'static str> {
    let cluster = &state.cluster;
    if cluster.removed.contains(&me) || !cluster.members.contains_key(&me) {
        return Err("this member was removed from the cluster");
    }
    let term = named.0.iter().copied().fold(state.term, Term::max);
    let hard = HardState { term, vote: me, commit: state.index };
    let write = Write { hard: Some(hard), cut_from: None, entries: Vec::new() };
    Ok((write, Arc::new(state.checkpoint())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Index;
    use crate::command::Member;
    use crate::raft::Configuration;
    use crate::store::Cluster;
    use crate::store::mvcc::Store;

    fn state() -> Restored {
        let mut cluster = Cluster::default();
        for id in [1, 2, 3] {
            cluster.members.insert(NodeId(id), Member::default());
        }
        Restored {
            index: Index(40),
            term: Term(5),
            store: Store::new(),
            leases: Vec::new(),
            alarms: Vec::new(),
            cluster,
            auth: Default::default(),
            config: Configuration::default(),
        }
    }

    #[test]
    fn it_goes_on_in_the_highest_term_and_has_voted_there() {
        let (write, checkpoint) =
            repaired(NodeId(2), state(), &Named(Vec::from([Term(6), Term(9)]))).expect("a member");
        let hard = HardState { term: Term(9), vote: NodeId(2), commit: Index(40) };
        assert_eq!((write.hard, write.cut_from, write.entries.len()), (Some(hard), None, 0));
        assert_eq!((checkpoint.index, checkpoint.term), (Index(40), Term(5)));
    }

    #[test]
    fn a_state_can_be_newer_than_what_was_named() {
        let (write, _) =
            repaired(NodeId(2), state(), &Named(Vec::from([Term(4)]))).expect("a member");
        assert_eq!(write.hard.map(|hard| hard.term), Some(Term(5)));
    }

    #[test]
    fn who_was_removed_stays_out() {
        assert!(repaired(NodeId(4), state(), &Named::default()).is_err());
        let mut state = state();
        state.cluster.removed.insert(NodeId(2));
        assert!(repaired(NodeId(2), state, &Named::default()).is_err());
    }
}
