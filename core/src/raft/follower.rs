//! How a follower processes messages, and when it campaigns.

use super::{Body, Configuration, Hint, Raft, RaftOptions, RaftRole, Ready};
use crate::basics::{Index, Instant, NodeId, Rng, Term};
use crate::command::Entry;
use crate::report::Note;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

/// A follower, which may not know a leader.
#[derive(Debug)]
pub(super) struct Follower {
    /// When it last heard from a leader or granted its vote.
    pub(super) last_contact: Instant,
    /// When it campaigns.
    pub(super) due: Instant,
    /// Whether it has refused a candidate for a shorter log. It may then be the only one that can win.
    pub(super) is_needed: bool,
}

code!(struct Follower { last_contact, due, is_needed });

impl Follower {
    pub(super) fn new(last_contact: Instant, due: Instant) -> Follower {
        Follower { last_contact, due, is_needed: false }
    }
}

/// A randomized election timeout: one to two times the configured one, in whole heartbeats.
pub(super) fn election_deadline(options: &RaftOptions, rng: &mut Rng, now: Instant) -> Instant {
    let ticks = nanos(options.election) / nanos(options.heartbeat);
    let extra = u32::try_from(rng.below(ticks.max(1))).unwrap_or(0);
    now.after(options.election + options.heartbeat * extra)
}

/// Nanoseconds of `span`, at least one, so that it can be a divisor.
fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX).max(1)
}

impl Raft {
    /// A peer's process has ended. If it was the leader, this member campaigns without waiting for
    /// the election timeout.
    ///
    /// The report may be wrong if a device between the two members refuses connections while the
    /// leader is alive. That is harmless: this member only starts a pre-vote, and voters that hear
    /// from their leader ignore it. Without pre-votes and the quorum check, the member waits for
    /// the election timeout.
    pub fn peer_gone(&mut self, now: Instant, peer: NodeId) {
        self.now = self.now.max(now);
        if let Some(link) = self.monitor.links.get_mut(&peer) {
            link.on_refusal();
        }
        if self.may_replace_at_once(peer) {
            self.note(Note::LeaderGone { leader: peer });
            self.replace_leader();
        }
    }

    pub(super) fn may_replace_at_once(&self, peer: NodeId) -> bool {
        peer == self.leader
            && self.is_follower()
            && self.options.pre_vote
            && self.options.check_quorum
    }

    /// Campaigns without waiting for the election timeout.
    pub(super) fn replace_leader(&mut self) {
        self.fast_campaigns = Some(0);
        self.become_follower(self.term, NodeId::NONE);
    }

    /// When this member campaigns if it does not hear from a leader before.
    ///
    /// If the last leader's process has ended, all members learn it at the same moment, so a random
    /// part of a heartbeat keeps their campaigns apart. Voters that have not learned it yet still
    /// reject them. So there are more fast campaigns, each a heartbeat later than the one before,
    /// until the delay reaches the election timeout. After that, elections proceed as usual.
    pub(super) fn campaign_due(&mut self) -> Instant {
        let heartbeat = self.options.heartbeat;
        if let Some(tries) = self.fast_campaigns.take()
            && self.leader == NodeId::NONE
            && heartbeat * (tries + 1) < self.options.election
        {
            self.fast_campaigns = Some(tries + 1);
            let part = Duration::from_nanos(self.rng.below(nanos(heartbeat)));
            return self.now.after(heartbeat * tries + part);
        }
        election_deadline(&self.options, &mut self.rng, self.now).after(self.election_phase())
    }

    /// All followers count from the same heartbeat, so two that draw the same timeout would split the vote.
    /// Each voter gets its own part of a heartbeat, if its driver keeps deadlines that exactly.
    fn election_phase(&self) -> Duration {
        let voters = &self.config.voters;
        let rank = self.review_deadline().map_or(0, |_| voters.range(..self.options.id).count());
        Duration::from_nanos(
            nanos(self.options.heartbeat) * rank as u64 / voters.len().max(1) as u64,
        )
    }

    /// Restarts a follower's election timeout after it heard from a leader or granted its vote.
    pub(super) fn reset_election_timer(&mut self) {
        if self.is_follower() {
            self.role = RaftRole::Follower(Follower::new(self.now, self.campaign_due()));
        }
    }

    pub(super) fn follower_step(&mut self, from: NodeId, body: Body) {
        match body {
            Body::Append { prev, prev_term, entries, commit } => {
                self.on_leader_contact(from);
                self.announced = self.announced.max(Some(commit));
                match self.ignores_appends() {
                    true => self.commit_while_full(commit),
                    false => self.on_append(from, prev, prev_term, entries, commit),
                }
            }
            Body::Heartbeat { commit, context } => {
                self.on_leader_contact(from);
                let last = self.log.last();
                if commit > last {
                    // A leader sends no commit index above what this member has acknowledged.
                    self.note(Note::LogLost { leader: from, committed: commit, last });
                }
                self.commit_to(commit.min(last));
                self.acknowledge_while_full();
                self.answer_heartbeat(from, context);
            }
            Body::Snapshot { index, term, config } => {
                self.on_leader_contact(from);
                self.on_snapshot(from, index, term, config);
            }
            Body::ReadIndex { context } if self.relays_for(from) => self.relay_read(from, &context),
            Body::Propose { .. } | Body::ReadIndex { .. } | Body::Transfer { .. } => {
                if self.leader != NodeId::NONE {
                    self.forward(self.leader, body);
                }
            }
            Body::ReadReply { index, context } => self.on_read_reply(index, &context),
            Body::TimeoutNow => self.begin_campaign(false, true),
            Body::AppendAck { .. }
            | Body::HeartbeatAck { .. }
            | Body::Vote { .. }
            | Body::VoteReply { .. } => {}
        }
    }

    fn on_leader_contact(&mut self, leader: NodeId) {
        self.acknowledge_relayed(leader);
        if self.leader != leader {
            self.leader = leader;
            self.note(Note::BecameFollower { term: self.term, leader });
        }
        self.reset_election_timer();
    }

    fn on_append(
        &mut self,
        from: NodeId,
        prev: Index,
        prev_term: Term,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        let term = self.term;
        if let Some(index) = self.contradicted((prev, prev_term), &entries) {
            self.note(Note::LogDiverged { index });
            if self.is_shadow {
                return;
            }
        }
        if prev < self.log.commit {
            // Committed entries match those of the leader: acknowledge them, so that the leader
            // continues after them.
            let sent = entries.last().map_or(prev, |entry| entry.index);
            self.acknowledge_log(from, self.acknowledged_commit(sent));
            return;
        }
        let agrees = |term| term == prev_term || mutant!(AppendsAnywhere);
        if !self.log.term(prev).is_some_and(agrees) {
            let (index, hint_term) = self.log.find_conflict_by_term(prev, prev_term);
            let reject = Some(Hint { index, term: hint_term });
            self.send_when_durable(from, term, Body::AppendAck { index: prev, reject });
            return;
        }
        let mut expected = prev.next();
        for entry in &entries {
            if entry.index != expected {
                self.refuse_peer(from, "an append has a gap");
                return;
            }
            expected = expected.next();
        }
        let last = expected.prev();
        if let Some(kept) = self.log.splice(entries) {
            self.on_entries_dropped(kept);
        }
        self.commit_to(commit.min(if mutant!(CommitsAheadOfAppend) {
            self.log.last()
        } else {
            last
        }));
        self.acknowledge_log(from, if mutant!(AcksWholeLog) { self.log.last() } else { last });
    }

    /// Whether a sole voter hears from a leader that it has not elected. Then its files are an old copy, and it
    /// may have given the same terms to other entries, which no append would reveal.
    pub(super) fn is_second_leader(&self, term: Term, body: &Body) -> bool {
        matches!(body, Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. })
            && (term > self.term || term == self.term && self.leads())
            && self.config.only_voter_is(self.options.id)
            && self.log.changes(self.log.applied, self.log.last()).next().is_none()
    }

    /// A committed entry that has another term in an append.
    fn contradicted(&self, prev: (Index, Term), entries: &[Entry]) -> Option<Index> {
        let sent = core::iter::once(prev).chain(entries.iter().map(|it| (it.index, it.term)));
        let (index, term) = sent.take_while(|(index, _)| *index <= self.log.commit).last()?;
        let differs = match self.log.term(index) {
            Some(own) => own != term,
            // It is compacted, but terms never fall.
            None => self.log.term(self.log.commit)? < term,
        };
        differs.then_some(index)
    }

    fn on_snapshot(&mut self, from: NodeId, index: Index, term: Term, config: Box<Configuration>) {
        let mine = config.everybody().contains(&self.options.id);
        if index <= self.log.commit || self.log.term(index) == Some(term) || !mine {
            // The snapshot is not newer than the log, or it does not include this member.
            if mine {
                self.commit_to(index.min(self.log.last()));
            }
            self.acknowledge_log(from, self.acknowledged_commit(index));
            return;
        }
        // Messages wait for this write, and the log that it comes from is about to be replaced.
        self.emit_write();
        self.out.push_back(Ready::Restore { from, index, term, config });
    }

    pub(super) fn on_read_reply(&mut self, index: Index, context: &[u8]) {
        match context.try_into().map(u64::from_be_bytes) {
            Ok(context) => self.out.push_back(Ready::Read { context, index }),
            Err(_) => self.relay_read_reply(index, context),
        }
    }

    pub(super) fn refuse_peer(&mut self, peer: NodeId, why: &'static str) {
        self.note(Note::PeerRefused { peer, why });
    }
}
