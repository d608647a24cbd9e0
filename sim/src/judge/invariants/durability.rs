//! A member sends nothing that depends on data which is not durable (Raft §5.1, figure 2): after
//! any crash it still has the terms, votes and log entries that it has reported to its peers.
//! And no term has two leaders (Raft §5.2).

use super::Violation;
use keel_core::raft::{Body, Message};
use keel_core::{HardState, Index, NodeId, Term, Write};
use std::collections::BTreeMap;

/// What one member has reported to its peers.
#[derive(Clone, Debug, Default)]
pub struct Promises {
    term: Term,
    /// The first message that it sent in that term.
    first_message: String,
    vote: Option<(Term, NodeId)>,
    /// The last log index that it has acknowledged.
    acknowledged: Index,
}

impl Promises {
    /// Records a message that the member sent.
    pub fn record_message(&mut self, to: NodeId, message: &Message) {
        if has_own_term(message) && message.term > self.term {
            self.term = message.term;
            self.first_message = format!("{:?}", message.body);
        }
        match &message.body {
            Body::VoteReply { pre: false, reject: false } => self.vote = Some((message.term, to)),
            Body::AppendAck { index, reject: None } => {
                self.acknowledged = self.acknowledged.max(*index)
            }
            _ => {}
        }
    }

    /// Records a write. If it truncates the log, as a new leader may demand, earlier
    /// acknowledgements no longer count.
    pub fn record_write(&mut self, write: &Write) {
        if let Some(cut) = write.cut_from {
            self.acknowledged = self.acknowledged.min(cut.prev());
        }
    }

    /// Records a snapshot whose last entry is not the log's. The log's entries after it are void, too.
    pub(crate) fn record_conflicting_snapshot(&mut self, index: Index) {
        self.acknowledged = self.acknowledged.min(index);
    }

    /// Checks the hard state and the last index with which the member restarted.
    ///
    /// # Errors
    ///
    /// If they contradict what the member has sent.
    pub fn check_restart(
        &self,
        member: NodeId,
        hard: HardState,
        last: Index,
    ) -> Result<(), Violation> {
        let broken = |what| Err(Violation::new("persist-before-send", what));
        if hard.term < self.term {
            let Promises { term, first_message: message, .. } = self;
            return broken(format!(
                "{member} said {message} in {term:?} and is back in {:?}",
                hard.term
            ));
        }
        if let Some((term, whom)) = self.vote
            && term == hard.term
            && hard.vote != whom
        {
            return broken(format!("{member} voted for {whom} in {term:?} and forgot it"));
        }
        if last < self.acknowledged {
            return broken(format!(
                "{member} acknowledged entry {} and is back with {}",
                self.acknowledged.0, last.0
            ));
        }
        Ok(())
    }
}

/// Whether a message carries its sender's term. Some carry a future term or none.
fn has_own_term(message: &Message) -> bool {
    !matches!(
        message.body,
        Body::Vote { pre: true, .. }
            | Body::VoteReply { pre: true, .. }
            | Body::Propose { .. }
            | Body::ReadIndex { .. }
            | Body::Transfer { .. }
    )
}

/// The leaders of all terms.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    led: BTreeMap<Term, NodeId>,
    /// The newest term in which a member campaigned.
    campaigned: Term,
}

impl Leaders {
    /// Records that a member leads a term.
    ///
    /// # Errors
    ///
    /// If another member led the same term.
    pub fn record_leader(&mut self, who: NodeId, term: Term) -> Result<(), Violation> {
        let known = *self.led.entry(term).or_insert(who);
        if known == who {
            return Ok(());
        }
        let what = format!("{known} and {who} both lead in {term:?}");
        Err(Violation::new("election-safety", what))
    }

    /// The number of terms with a leader.
    #[must_use]
    pub fn count(&self) -> usize {
        self.led.len()
    }

    /// Records a campaign in a term, other than a pre-vote.
    pub fn record_campaign(&mut self, term: Term) {
        self.campaigned = self.campaigned.max(term);
    }

    /// Checks the term of a message: a term exists only if a member campaigned in it (thesis §9.6).
    ///
    /// # Errors
    ///
    /// If no member did.
    pub fn check_message_term(&self, who: NodeId, message: &Message) -> Result<(), Violation> {
        // A cluster starts in term 1.
        if !has_own_term(message) || message.term <= self.campaigned.max(Term(1)) {
            return Ok(());
        }
        let what = format!("{who} is in {:?}, in which no member campaigned", message.term);
        Err(Violation::new("terms", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hard(term: u64, vote: u64) -> HardState {
        HardState { term: Term(term), vote: NodeId(vote), commit: Index(0) }
    }

    fn promised() -> Promises {
        let mut promises = Promises::default();
        let vote = Body::VoteReply { pre: false, reject: false };
        promises.record_message(NodeId(2), &Message { term: Term(4), body: vote });
        let ack = Body::AppendAck { index: Index(7), reject: None };
        promises.record_message(NodeId(2), &Message { term: Term(4), body: ack });
        promises
    }

    #[test]
    fn a_member_that_keeps_its_promises_passes() {
        promised().check_restart(NodeId(1), hard(4, 2), Index(7)).expect("it forgot nothing");
        promised().check_restart(NodeId(1), hard(5, 3), Index(9)).expect("it learned more");
        let mut cut = promised();
        cut.record_write(&Write { cut_from: Some(Index(3)), ..Write::default() });
        cut.check_restart(NodeId(1), hard(4, 2), Index(2)).expect("a leader told it to cut");
    }

    #[test]
    fn who_forgets_is_seen() {
        for (hard, last) in [(hard(3, 0), 7), (hard(4, 3), 7), (hard(4, 2), 6)] {
            assert!(
                promised().check_restart(NodeId(1), hard, Index(last)).is_err(),
                "{hard:?} {last}"
            );
        }
    }

    #[test]
    fn a_term_of_nobody_is_seen() {
        let mut leaders = Leaders::default();
        let says = |term, body| Message { term: Term(term), body };
        let vote = |pre| Body::VoteReply { pre, reject: true };
        leaders.check_message_term(NodeId(2), &says(1, vote(false))).expect("the first term");
        assert!(leaders.check_message_term(NodeId(2), &says(2, vote(false))).is_err());
        leaders.check_message_term(NodeId(2), &says(2, vote(true))).expect("it says what would be");
        leaders.record_campaign(Term(2));
        leaders.check_message_term(NodeId(2), &says(2, vote(false))).expect("somebody campaigned");
    }

    #[test]
    fn two_leaders_of_a_term_are_seen() {
        let mut leaders = Leaders::default();
        leaders.record_leader(NodeId(1), Term(2)).expect("the first");
        leaders.record_leader(NodeId(1), Term(2)).expect("the same");
        leaders.record_leader(NodeId(2), Term(3)).expect("another term");
        assert!(leaders.record_leader(NodeId(2), Term(2)).is_err());
    }
}
