//! Linearizable reads: confirmation of the read index.
//!
//! At most one round is in progress. All requests that arrived before it started are released
//! together. Later ones wait for the next round, since a confirmation covers only the time before
//! the round was started.

use crate::basics::{Index, Instant, LeaseId, Ticket};
use alloc::vec::Vec;
use core::time::Duration;

/// Without a response for this long, the round is retried with a new context.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The purpose of a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A linearizable read.
    Point,
    /// The leader confirms its leadership before it renews a lease.
    Renew(LeaseId),
}

code!(enum Purpose { 1 Point, 2 Renew(lease) });

/// A request that waits for a read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadWaiter {
    pub(super) ticket: Ticket,
    pub(super) purpose: Purpose,
}

code!(struct ReadWaiter { ticket, purpose });

/// The round in progress, and the requests that wait for the next one.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    waiting: Vec<ReadWaiter>,
    round: Option<ReadRound>,
}

code!(struct PendingReads { waiting, round });

#[derive(Debug)]
struct ReadRound {
    /// The contexts that were sent in this round. A response to any of them confirms it.
    contexts: Vec<u64>,
    askers: Vec<ReadWaiter>,
    retry: Instant,
    confirmed: Option<Index>,
}

code!(struct ReadRound { contexts, askers, retry, confirmed });

impl PendingReads {
    /// Adds a request to the next round.
    pub(super) fn add_waiter(&mut self, asker: ReadWaiter) {
        match &mut self.round {
            Some(round) if mutant!(JoinsReadRound) => round.askers.push(asker),
            _ => self.waiting.push(asker),
        }
    }

    /// Starts a round if requests wait and none is in progress. Returns the context to pass to
    /// raft.
    pub(super) fn begin(&mut self, now: Instant, context: impl FnOnce() -> u64) -> Option<u64> {
        if self.round.is_some() || self.waiting.is_empty() {
            return None;
        }
        let context = context();
        let askers = core::mem::take(&mut self.waiting);
        let contexts = alloc::vec![context];
        self.round = Some(ReadRound { contexts, askers, retry: now.after(RETRY), confirmed: None });
        Some(context)
    }

    /// Whether a new round can start.
    pub(super) fn can_start_round(&self) -> bool {
        self.round.is_none() && !self.waiting.is_empty()
    }

    /// Whether the round must be retried.
    pub(super) fn is_retry_due(&self, now: Instant) -> bool {
        self.deadline().is_some_and(|due| due <= now)
    }

    /// Removes the requests that are no longer pending. Without a leader, a round does not end, and
    /// clients give up and retry.
    pub(super) fn retain(&mut self, is_pending: impl Fn(Ticket) -> bool) {
        self.waiting.retain(|waiter| is_pending(waiter.ticket));
        if let Some(round) = &mut self.round {
            round.askers.retain(|waiter| is_pending(waiter.ticket));
        }
    }

    /// The newest context of the round in progress.
    pub(super) fn current_context(&self) -> Option<u64> {
        self.round.as_ref()?.contexts.last().copied()
    }

    /// Retries the round in progress with a context that was never used before.
    pub(super) fn retry_round(&mut self, now: Instant, context: u64) -> Option<u64> {
        let round = self.round.as_mut()?;
        if round.confirmed.is_some() {
            return None;
        }
        assert!(!round.contexts.contains(&context), "a read context is used once");
        round.contexts.push(context);
        round.retry = now.after(RETRY);
        Some(context)
    }

    /// Raft confirmed a context at this index. Responses to earlier rounds are ignored.
    pub(super) fn confirm(&mut self, context: u64, index: Index) {
        if let Some(round) = &mut self.round
            && round.contexts.contains(&context)
        {
            round.confirmed.get_or_insert(index);
        }
    }

    /// The requests that may read once `applied` is the applied index.
    pub(super) fn release(&mut self, applied: Index) -> Vec<ReadWaiter> {
        let applied = |index| index <= applied || mutant!(ReadsBeforeApplied);
        let ready = |round: &mut ReadRound| round.confirmed.is_some_and(applied);
        self.round.take_if(ready).map(|round| round.askers).unwrap_or_default()
    }

    /// The leader changed. Requests that wanted to confirm this member's leadership fail. Reads
    /// wait for the new leader's response; one from the previous leader is valid, too, since that
    /// leader confirmed its leadership after the reads had arrived.
    pub(super) fn leader_changed(&mut self) -> Vec<ReadWaiter> {
        let Some(round) = &mut self.round else { return Vec::new() };
        round.askers.extract_if(.., |asker| asker.purpose != Purpose::Point).collect()
    }

    /// The time of the next retry.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let waits = |round: &&ReadRound| round.confirmed.is_none() && !mutant!(ReadsAskedOnce);
        self.round.as_ref().filter(waits).map(|round| round.retry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiter(n: u64) -> ReadWaiter {
        ReadWaiter { ticket: Ticket(n), purpose: Purpose::Point }
    }

    #[test]
    fn who_asks_during_a_round_waits_for_the_next() {
        let mut reads = PendingReads::default();
        reads.add_waiter(waiter(1));
        assert_eq!(reads.begin(Instant(0), || 7), Some(7));
        reads.add_waiter(waiter(2));
        assert_eq!(reads.begin(Instant(0), || 8), None);
        reads.confirm(7, Index(3));
        assert_eq!(reads.release(Index(2)), []);
        assert_eq!(reads.release(Index(3)), [waiter(1)]);
        assert_eq!(reads.begin(Instant(0), || 8), Some(8));
        reads.confirm(7, Index(9));
        assert_eq!(reads.release(Index(9)), [], "a stale answer confirms nobody");
        reads.confirm(8, Index(9));
        assert_eq!(reads.release(Index(9)), [waiter(2)]);
    }

    #[test]
    fn a_silent_round_is_asked_again_and_any_of_its_answers_counts() {
        let mut reads = PendingReads::default();
        reads.add_waiter(waiter(1));
        reads.begin(Instant(0), || 1);
        let later = Instant(0).after(RETRY);
        assert!(!reads.is_retry_due(Instant(1)));
        assert!(reads.is_retry_due(later));
        assert_eq!(reads.retry_round(later, 2), Some(2));
        assert!(!reads.is_retry_due(later));
        reads.confirm(1, Index(5));
        assert_eq!(reads.release(Index(5)), [waiter(1)]);
    }

    #[test]
    fn who_has_given_up_is_forgotten() {
        let mut reads = PendingReads::default();
        reads.add_waiter(waiter(1));
        reads.begin(Instant(0), || 1);
        reads.add_waiter(waiter(2));
        reads.add_waiter(waiter(3));
        reads.retain(|ticket| ticket == Ticket(3));
        reads.confirm(1, Index(5));
        assert_eq!(reads.release(Index(5)), []);
        assert_eq!(reads.begin(Instant(0), || 2), Some(2));
        reads.confirm(2, Index(5));
        assert_eq!(reads.release(Index(5)), [waiter(3)]);
    }

    #[test]
    fn reads_outlive_a_leader_and_doubts_whether_one_leads_do_not() {
        let mut reads = PendingReads::default();
        let renewal = ReadWaiter { ticket: Ticket(2), purpose: Purpose::Renew(LeaseId(7)) };
        reads.add_waiter(waiter(1));
        reads.add_waiter(renewal);
        reads.begin(Instant(0), || 1);
        assert_eq!(reads.leader_changed(), [renewal]);
        assert_eq!(reads.retry_round(Instant(0), 2), Some(2));
        reads.confirm(2, Index(5));
        assert_eq!(reads.release(Index(5)), [waiter(1)]);
    }
}
