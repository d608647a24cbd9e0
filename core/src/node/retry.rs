//! Retries of proposals that were lost with their leader, by the member whose client waits.
//!
//! A proposal is in flight from when raft accepts it until it is applied. If the leader fails
//! meanwhile, the proposal may be in the next leader's log or nowhere. Its client should not have
//! to wait for the timeout in the second case, and the proposal must not be applied twice in the
//! first. So a member retries a proposal only when it applies the first entry of a later term and
//! the proposal is not applied yet. By then, the proposal can never be committed:
//!
//! - It is appended in the term in which it was made, or never. A leader appends its own clients'
//!   proposals at once. A forwarded proposal names the term, and only the leader of that term
//!   appends it. It is sent once, and a relay passes it on once. So its entry, if there is one,
//!   has that term.
//! - Terms never decrease along a log (Raft §5.3), and committed entries are the same in every log
//!   (Raft §5.4.3). Once an entry of a later term is committed, no entry of an earlier term can be
//!   committed after it. This member has applied all entries before that one since the proposal was
//!   made, and earlier the proposal was in no log.
//!
//! The retry is made in a later term, and the same holds for it.
//!
//! Where the argument does not hold, the proposal is no longer in flight, and its client waits for
//! the timeout, as with etcd:
//!
//! - A snapshot replaces entries that this member has not seen, and it does not tell which entries
//!   it covers.
//! - etcd's members and those of keel's first release do not know that a forwarded proposal names a
//!   term: they forward it again, and append it whenever it arrives. While one of them belongs to
//!   the cluster, proposals name no term and are not retried. A peer reports at the start of each
//!   connection that it checks terms, so a peer that has not connected yet counts as one that does
//!   not.
//! - An applied command may be answered later, as a compaction is. It is no longer in flight.
//!
//! The ticket stays open during retries: it keeps its timeout and gets one reply. Only open tickets
//! have proposals in flight, which limits their number.
//!
//! Proposals of the node itself are not retried, and a leader's queued ones end with its
//! leadership: a former leader would revoke leases that its successor has renewed since. They fail,
//! and the node decides again whether they are needed.

use crate::basics::{Instant, NodeId, Term, Ticket};
use crate::command::{Payload, Refusal};
use crate::raft::Raft;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The state needed to retry proposals.
#[derive(Debug)]
pub(super) struct Retry {
    me: NodeId,
    /// Peers that append forwarded proposals only in the term that they name.
    checking: BTreeSet<NodeId>,
    in_flight: BTreeMap<Ticket, Attempt>,
}

code!(struct Retry { me, checking, in_flight });

/// A proposal that raft accepted.
#[derive(Debug)]
struct Attempt {
    /// The only term in which it can be appended.
    term: Term,
    payload: Payload,
}

code!(struct Attempt { term, payload });

impl Retry {
    pub(super) fn new(me: NodeId) -> Retry {
        Retry { me, checking: BTreeSet::new(), in_flight: BTreeMap::new() }
    }

    /// Records whether a peer checks the term of forwarded proposals.
    pub(super) fn peer_checks_term(&mut self, peer: NodeId, checks: bool) {
        if checks {
            self.checking.insert(peer);
        } else {
            self.checking.remove(&peer);
        }
    }

    /// Passes a proposal to raft. Returns its term if it may be retried.
    pub(super) fn submit(
        &self,
        now: Instant,
        payload: Payload,
        raft: &mut Raft,
    ) -> Result<Option<Term>, Refusal> {
        let bound = self.all_check_terms(raft);
        if bound {
            raft.propose_in_term(now, payload)?;
        } else {
            raft.propose(now, payload)?;
        }
        Ok((bound || mutant!(RetriesBesideOthers)).then(|| raft.term()))
    }

    /// Records a proposal that raft accepted.
    pub(super) fn track_in_flight(&mut self, ticket: Ticket, term: Option<Term>, payload: Payload) {
        if let Some(term) = term {
            self.in_flight.insert(ticket, Attempt { term, payload });
        }
    }

    /// A proposal was applied, or its request is no longer pending.
    pub(super) fn remove_in_flight(&mut self, ticket: Ticket) {
        self.in_flight.remove(&ticket);
    }

    /// Entries were replaced by a snapshot, which may cover any proposal in flight.
    pub(super) fn clear_in_flight(&mut self) {
        if !mutant!(RetriesAfterSnapshot) {
            self.in_flight.clear();
        }
    }

    /// The proposals to retry now that an entry of this term is applied: they can never be committed.
    pub(super) fn take_lost(&mut self, term: Term, raft: &Raft) -> Vec<(Ticket, Payload)> {
        let may_retry = self.all_check_terms(raft) || mutant!(RetriesBesideOthers);
        let lost = self.in_flight.extract_if(.., |_, attempt| attempt.term < term);
        let lost = lost.map(|(ticket, attempt)| (ticket, attempt.payload)).collect();
        if may_retry { lost } else { Vec::new() }
    }

    /// Whether the leader, and all members that may lead later, append forwarded proposals only in
    /// the term that they name.
    fn all_check_terms(&self, raft: &Raft) -> bool {
        let checks = |id| id == self.me || self.checking.contains(&id);
        checks(raft.leader()) && raft.config().ids().all(checks)
    }
}
