//! How a leader processes messages and replicates its log.

use super::link::ReportedLink;
use super::message::Hint;
use super::{Body, ChangeStep, Feed, Progress, Raft, RaftRole, Ready, Reason};
use crate::basics::{Index, Instant, Mark, NodeId};
use crate::command::{Entry, Payload, Refusal};
use crate::report::Note;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The state of a leader.
#[derive(Debug)]
pub(super) struct Leader {
    /// All members that receive the log, including this one.
    pub(super) peers: BTreeMap<NodeId, Progress>,
    heartbeat_due: Instant,
    quorum_due: Instant,
    /// The target and the deadline of a leadership transfer in progress.
    transfer: Option<(NodeId, Instant)>,
    /// The last entry that may be a membership change. No other change is appended until it is
    /// applied.
    pending_change: Index,
    /// Reads that wait until a quorum confirms the leadership, oldest first.
    reads: VecDeque<PendingRead>,
    /// The number of the oldest of them.
    first_read: u64,
    /// When the newest heartbeat that each peer has answered was sent.
    answered: BTreeMap<NodeId, Instant>,
    /// The last moment at which a quorum is known to have followed this leader.
    confirmed_at: Option<Instant>,
    /// Reads that wait for the first commit of this term.
    deferred_reads: Vec<(NodeId, Bytes)>,
    /// Whether new entries or a new commit index must be sent to the followers.
    needs_broadcast: bool,
    /// Whether a heartbeat must be sent to confirm new reads.
    needs_read_heartbeat: bool,
}

code!(struct Leader {
    peers,
    heartbeat_due,
    quorum_due,
    transfer,
    pending_change,
    reads,
    first_read,
    answered,
    confirmed_at,
    deferred_reads,
    needs_broadcast,
    needs_read_heartbeat,
});

#[derive(Debug)]
struct PendingRead {
    from: NodeId,
    context: Bytes,
    index: Index,
    confirmed: BTreeSet<NodeId>,
}

code!(struct PendingRead { from, context, index, confirmed });

impl Leader {
    pub(super) fn deadline(&self) -> (Instant, Reason) {
        if self.quorum_due < self.heartbeat_due {
            (self.quorum_due, Reason::Quorum)
        } else {
            (self.heartbeat_due, Reason::Heartbeat)
        }
    }
}

impl Raft {
    pub(super) fn become_leader(&mut self) {
        assert!(!self.unsettled, "a member whose snapshot is not durable does not lead");
        let next = self.log.last().next();
        let window = self.window();
        let mut peers: BTreeMap<NodeId, Progress> = self
            .config
            .everybody()
            .into_iter()
            .map(|id| (id, Progress::new(next, window)))
            .collect();
        if let Some(me) = peers.get_mut(&self.options.id) {
            me.active = true;
            me.acked(self.log.durable);
            me.become_stream();
        }
        self.role = RaftRole::Leader(Leader {
            peers,
            heartbeat_due: self.now.after(self.options.heartbeat),
            quorum_due: self.now.after(self.options.election),
            transfer: None,
            // Any entry of the existing log may be a change.
            pending_change: self.log.last(),
            reads: VecDeque::new(),
            first_read: 0,
            answered: BTreeMap::new(),
            confirmed_at: None,
            deferred_reads: Vec::new(),
            needs_broadcast: true,
            needs_read_heartbeat: false,
        });
        self.leader = self.options.id;
        self.restart_lag_timer();
        self.note(Note::BecameLeader { term: self.term });
        if !mutant!(NoFirstEntry) {
            self.append(Payload::Empty);
        }
    }

    fn leader_mut(&mut self) -> &mut Leader {
        match &mut self.role {
            RaftRole::Leader(leader) => leader,
            _ => unreachable!("only a leader's code asks for the leader"),
        }
    }

    fn append(&mut self, payload: Payload) -> Index {
        let index = self.log.last().next();
        self.log.push(Entry { term: self.term, index, payload });
        if mutant!(CountsUndurable) {
            self.log.durable = index;
            self.on_append_ack(self.options.id, index, None);
        }
        index
    }

    /// Appends proposals and returns the last index.
    pub(super) fn append_proposals(&mut self, payloads: Vec<Payload>) -> Result<Index, Refusal> {
        let me = self.options.id;
        let leader = self.leader_mut();
        if !leader.peers.contains_key(&me) || leader.transfer.is_some() {
            return Err(Refusal::ProposalDropped);
        }
        for payload in payloads {
            let payload = self.replace_disallowed_change(payload);
            let change = matches!(payload, Payload::Change { .. });
            let index = self.append(payload);
            if change {
                self.leader_mut().pending_change = index;
            }
        }
        self.leader_mut().needs_broadcast = true;
        Ok(self.log.last())
    }

    /// Whether this member leads, and has not applied an entry that may be a membership change: the last change that
    /// it has appended, or any entry of an earlier term.
    pub(crate) fn has_pending_change(&self) -> bool {
        matches!(&self.role, RaftRole::Leader(leader) if leader.pending_change > self.log.applied)
    }

    /// Replaces a membership change that is not allowed at the moment by an empty entry.
    fn replace_disallowed_change(&mut self, payload: Payload) -> Payload {
        let Payload::Change { change, .. } = &payload else { return payload };
        let (joint, leaves) = (self.config.is_joint(), change.leaves_joint());
        if self.has_pending_change() || joint != leaves {
            return Payload::Empty;
        }
        payload
    }

    /// Sends new entries to all followers, and one heartbeat that confirms all new reads. It runs
    /// once for all inputs that the driver processed before it polls.
    pub(super) fn replicate(&mut self) {
        let me = self.options.id;
        let RaftRole::Leader(leader) = &mut self.role else { return };
        if leader.needs_read_heartbeat {
            self.send_read_heartbeat();
        }
        let leader = self.leader_mut();
        if !core::mem::take(&mut leader.needs_broadcast) {
            return;
        }
        let peers: Vec<NodeId> = self.leader_mut().peers.keys().copied().collect();
        for peer in peers.into_iter().filter(|peer| *peer != me) {
            self.send_entries(peer, true);
        }
    }

    /// Sends the next entries to a peer, or a snapshot if the log no longer holds them.
    fn send_entries(&mut self, peer: NodeId, even_if_empty: bool) {
        loop {
            let (commit, last) = (self.log.commit, self.log.last());
            let Some(progress) = self.leader_mut().peers.get(&peer) else { return };
            if progress.is_paused() {
                return;
            }
            let (next, feed) = (progress.next, progress.feed);
            let prev = next.prev();
            let Some(prev_term) = self.log.term(prev).filter(|_| next >= self.log.first()) else {
                self.send_snapshot(peer);
                return;
            };
            let entries = self.log.slice(next, self.options.append_bytes);
            if entries.is_empty() && !even_if_empty {
                return;
            }
            let sent = entries.last().map(|entry| entry.index);
            let bytes = self.log.memory_between(prev, sent.unwrap_or(prev));
            self.send(peer, Body::Append { prev, prev_term, entries, commit });
            if let Some(progress) = self.leader_mut().peers.get_mut(&peer) {
                progress.sent(sent, bytes);
            }
            if feed != Feed::Stream || sent.is_none_or(|sent| sent == last) {
                return;
            }
        }
    }

    /// Sends an append without entries to a peer whose window or link is full. The response shows whether
    /// those in flight were lost.
    fn send_empty_append(&mut self, peer: NodeId, prev: Index) {
        let Some(prev_term) = self.log.term(prev) else { return self.send_snapshot(peer) };
        let commit = self.log.commit;
        self.send(peer, Body::Append { prev, prev_term, entries: Vec::new(), commit });
    }

    fn send_snapshot(&mut self, peer: NodeId) {
        let index = self.log.applied;
        let Some(term) = self.log.term(index) else { return };
        let config = Box::new(self.config.clone());
        let Some(progress) = self.leader_mut().peers.get_mut(&peer) else { return };
        if !progress.active {
            return; // The peer is not reachable.
        }
        progress.become_snapshot(index);
        self.send(peer, Body::Snapshot { index, term, config });
    }

    pub(super) fn leader_step(&mut self, from: NodeId, body: Body) {
        match body {
            Body::Propose { payloads } => {
                if self.append_proposals(payloads).is_err() {
                    self.note(Note::ProposalDropped);
                }
            }
            Body::ReadIndex { context } => self.on_read_index(from, context),
            Body::AppendAck { index, reject } => self.on_append_ack(from, index, reject),
            Body::HeartbeatAck { context } => self.on_heartbeat_ack(from, &context),
            Body::Transfer { to } => self.on_transfer(to),
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                self.refuse_peer(from, "a second leader of one term");
            }
            Body::Vote { .. }
            | Body::VoteReply { .. }
            | Body::ReadReply { .. }
            | Body::TimeoutNow => {}
        }
    }

    /// Processes an acknowledgement of the log up to `index`, from a peer or from this member's own
    /// disk. Acknowledgements may be late, duplicated and out of order, so only a higher index has
    /// an effect.
    fn on_append_ack(&mut self, from: NodeId, index: Index, reject: Option<Hint>) {
        let (now, last) = (self.now, self.log.last());
        let me = self.options.id;
        let write_time = self.written_since(index).map(|since| now.since(since));
        let hint = reject.map(|hint| {
            // The leader's own log may exclude more entries than the follower could.
            let (agreed, _) = self.log.find_conflict_by_term(hint.index, hint.term);
            if hint.term.0 > 0 { agreed } else { hint.index }
        });
        let Some(progress) = self.leader_mut().peers.get_mut(&from) else { return };
        (progress.active, progress.heard_at) = (true, Some(now));
        if let Some(hint) = hint {
            if progress.refused(index, hint) {
                if progress.feed == Feed::Stream {
                    progress.become_probe();
                }
                self.send_entries(from, true);
            }
            return;
        }
        if index > last {
            self.refuse_peer(from, "it acknowledges entries that were never sent");
            return;
        }
        let was_paused = progress.is_paused();
        let has_advanced = progress.acked(index);
        progress.begin_round(last);
        match progress.feed {
            Feed::Probe if has_advanced || progress.matched == index => progress.stream_from_ack(),
            Feed::Snapshot(pending) if progress.matched >= pending => progress.become_stream(),
            _ => {}
        }
        if !has_advanced {
            return;
        }
        progress.write_time = write_time;
        if self.advance_commit() {
            self.leader_mut().needs_broadcast = true;
        } else if was_paused && from != me {
            self.send_entries(from, true);
        }
        if from != me {
            self.send_entries(from, false);
            self.finish_transfer(from);
        }
    }

    /// Commits the entries that a quorum holds, if the last one is of this term: an entry of an
    /// older term may still be overwritten, even if a quorum holds it (Raft §5.4.2, figure 8).
    fn advance_commit(&mut self) -> bool {
        let RaftRole::Leader(leader) = &self.role else { return false };
        let reached = |id| leader.peers.get(&id).map_or(Index::default(), |peer| peer.matched);
        let agreed = self.config.quorum_index(reached);
        let own_term = self.log.term(agreed) == Some(self.term) || mutant!(CommitsOldTerms);
        if agreed <= self.log.commit || !own_term || self.must_store_first(agreed) {
            return false;
        }
        self.commit_to(agreed);
        let deferred = core::mem::take(&mut self.leader_mut().deferred_reads);
        for (from, context) in deferred {
            self.on_read_index(from, context);
        }
        true
    }

    /// Whether a commit index must wait until it is durable, and if so has it written. When one of
    /// two voters has left, the other can never win an election by the old configuration: so it must
    /// not forget that the removal was committed.
    fn must_store_first(&mut self, agreed: Index) -> bool {
        let removes = |step: &ChangeStep| matches!(step, ChangeStep::Remove(_));
        let leaves_one = self.config.voters.len() == 2
            && self.log.changes(self.log.commit, agreed).any(|it| it.steps.iter().any(removes));
        leaves_one
            && self.pending_commit.get_or_insert((agreed, Mark(self.next_mark))).1 > self.durable
    }

    /// Commits what has waited for a write.
    pub(super) fn resume_commit(&mut self) {
        if self.pending_commit.is_some() && self.advance_commit() {
            self.leader_mut().needs_broadcast = true;
        }
    }

    /// Whether this member leads and has not committed an entry of its term yet. Until then, it
    /// does not know the latest commit index.
    #[must_use]
    pub fn begins_term(&self) -> bool {
        self.leads() && self.log.term(self.log.commit) != Some(self.term)
    }

    pub(super) fn on_read_index(&mut self, from: NodeId, context: Bytes) {
        let committed = self.log.commit;
        if self.begins_term() && !mutant!(ReadsBeforeFirstCommit) {
            // The latest commit index is not known before: after a restart, a single voter may have
            // acknowledged more than its stored commit index covers (Raft §8).
            self.leader_mut().deferred_reads.push((from, context));
            return;
        }
        // The member that requests the read confirms the leadership for this read: it follows this
        // leader, so its term is not later, and no entry of a later term was committed with its
        // help before the request. In a cluster of three voters, this is a quorum already. It does
        // not confirm the reads of other members, which may have started after this request was
        // sent.
        let me = self.options.id;
        let majority = self.config.is_majority(|id| id == me || id == from);
        if majority || mutant!(ReadsUnconfirmed) {
            self.answer_read(from, committed, context);
            return;
        }
        let confirmed = BTreeSet::from([me]);
        let leader = self.leader_mut();
        leader.reads.push_back(PendingRead { from, context, index: committed, confirmed });
        leader.needs_read_heartbeat = true;
    }

    fn answer_read(&mut self, from: NodeId, index: Index, context: Bytes) {
        if from == self.options.id {
            self.on_read_reply(index, &context);
        } else {
            self.send(from, Body::ReadReply { index, context });
        }
    }

    /// Processes the response to a heartbeat. It confirms the leadership for the read that the
    /// heartbeat named and for all earlier ones.
    fn on_heartbeat_ack(&mut self, from: NodeId, context: &[u8]) {
        let (now, last) = (self.now, self.log.last());
        let is_busy = self.monitor.links.get(&from).is_some_and(ReportedLink::is_busy);
        let Some(progress) = self.leader_mut().peers.get_mut(&from) else { return };
        (progress.active, progress.heard_at) = (true, Some(now));
        // On a busy link a probe is late rather than lost, and a copy for each heartbeat would fill the link.
        let is_probe_late = progress.feed == Feed::Probe && is_busy;
        if !is_probe_late {
            progress.unpause();
        }
        if is_probe_late || progress.is_throttled() {
            let prev = progress.next.prev();
            self.send_empty_append(from, prev);
        } else if progress.matched < last || progress.feed == Feed::Probe {
            self.send_entries(from, true);
        }
        let Some((sent, read)) = context.split_first_chunk() else { return };
        self.confirm_leadership(from, Instant(u64::from_le_bytes(*sent)));
        if let Ok(number) = read.try_into().map(u64::from_le_bytes) {
            self.confirm_reads(from, number);
        }
    }

    /// A peer has answered a heartbeat of this moment, so it was still in this term then.
    fn confirm_leadership(&mut self, from: NodeId, sent: Instant) {
        let (me, sent) = (self.options.id, sent.min(self.now));
        let RaftRole::Leader(leader) = &mut self.role else { return };
        let answered = leader.answered.entry(from).or_insert(sent);
        *answered = sent.max(*answered);
        let followed = |id| id == me || leader.answered.get(&id).is_some_and(|at| *at >= sent);
        if self.config.is_majority(followed) {
            leader.confirmed_at = leader.confirmed_at.max(Some(sent));
        }
    }

    /// The last moment at which no other member can have been elected yet; `None` if this member
    /// does not lead, or no quorum has answered a heartbeat of its term.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        match &self.role {
            RaftRole::Leader(_) if self.config.only_voter_is(self.options.id) => Some(self.now),
            RaftRole::Leader(leader) => leader.confirmed_at,
            _ => None,
        }
    }

    fn confirm_reads(&mut self, from: NodeId, number: u64) {
        let RaftRole::Leader(leader) = &mut self.role else { return };
        let Some(nth) = number.checked_sub(leader.first_read) else { return };
        let Ok(nth) = usize::try_from(nth) else { return };
        let Some(read) = leader.reads.get_mut(nth) else { return };
        read.confirmed.insert(from);
        let confirmed = &read.confirmed;
        if !self.config.is_majority(|id| confirmed.contains(&id)) {
            return;
        }
        let leader = self.leader_mut();
        leader.first_read = number + 1;
        let released: Vec<PendingRead> = leader.reads.drain(..=nth).collect();
        for read in released {
            self.answer_read(read.from, read.index, read.context);
        }
    }

    pub(super) fn on_heartbeat_due(&mut self) {
        let next = self.now.after(self.options.heartbeat);
        self.leader_mut().heartbeat_due = next;
        self.send_read_heartbeat();
    }

    /// Sends a heartbeat that names its time and the newest waiting read, if any. A response
    /// confirms all earlier reads, too.
    fn send_read_heartbeat(&mut self) {
        let mut context = Vec::from(self.now.0.to_le_bytes());
        let leader = self.leader_mut();
        leader.needs_read_heartbeat = false;
        if let Some(nth) = leader.reads.len().checked_sub(1) {
            context.extend((leader.first_read + nth as u64).to_le_bytes());
        }
        self.heartbeat(context.into());
    }

    /// Sends a heartbeat to all peers, each with the commit index that it can apply.
    fn heartbeat(&mut self, context: Bytes) {
        let (me, commit) = (self.options.id, self.log.commit);
        let peers: Vec<(NodeId, Index)> =
            self.leader_mut().peers.iter().map(|(id, peer)| (*id, peer.matched)).collect();
        for (peer, matched) in peers.into_iter().filter(|(peer, _)| *peer != me) {
            let context = context.clone();
            let commit = if mutant!(CommitsAheadOfMatch) { commit } else { commit.min(matched) };
            self.send(peer, Body::Heartbeat { commit, context });
        }
    }

    /// Checks whether a quorum was active since the last check; if not, the leader steps down. Also
    /// ends a leadership transfer that timed out.
    pub(super) fn on_quorum_due(&mut self) {
        let (now, me) = (self.now, self.options.id);
        let next = now.after(self.options.election);
        let leader = self.leader_mut();
        leader.quorum_due = next;
        let failed = leader.transfer.take_if(|(_, until)| *until <= now);
        self.monitor.handover.successor.take_if(|_| failed.is_some());
        if !self.options.check_quorum {
            return;
        }
        let quorum_active = self.hears_quorum();
        let heir = self.heir_without_reports();
        let leader = self.leader_mut();
        for (id, peer) in &mut leader.peers {
            if !peer.active {
                // The peer is not receiving a snapshot either, so the log need not be kept for it.
                peer.snapshot_failed();
            }
            peer.active = *id == me;
        }
        match heir {
            _ if !quorum_active && !mutant!(LeaderWithoutQuorum) => {
                self.become_follower(self.term, NodeId::NONE)
            }
            // The transfer failed, and the disk is still stalled.
            Some(_) if failed.is_some() => self.become_follower(self.term, NodeId::NONE),
            Some(heir) => {
                self.note(Note::DiskStalls { heir });
                self.on_transfer(heir);
            }
            None => {}
        }
    }

    /// When the write of an entry was handed out, unless it is durable.
    fn written_since(&self, index: Index) -> Option<Instant> {
        let write = self.writing.partition_point(|(_, last, _)| *last < index);
        self.writing.get(write).filter(|_| index > self.log.durable).map(|(.., since)| *since)
    }

    /// Whether a quorum was active since the last check. Followers cannot tell and return `true`.
    #[must_use]
    pub fn hears_quorum(&self) -> bool {
        let RaftRole::Leader(leader) = &self.role else { return true };
        self.config.is_majority(|id| leader.peers.get(&id).is_some_and(|peer| peer.active))
    }

    /// Whether this leader is transferring its leadership. It accepts no proposals until the
    /// transfer succeeds or fails.
    #[must_use]
    pub fn hands_over(&self) -> bool {
        matches!(&self.role, RaftRole::Leader(leader) if leader.transfer.is_some())
    }

    /// Transfers the leadership to a voter, which receives the missing entries and then starts a
    /// campaign.
    pub fn transfer_leader(&mut self, now: Instant, to: NodeId) {
        self.now = self.now.max(now);
        if self.leads() {
            self.on_transfer(to);
        } else if self.leader != NodeId::NONE {
            self.forward(self.leader, Body::Transfer { to });
        }
    }

    pub(super) fn on_transfer(&mut self, to: NodeId) {
        let me = self.options.id;
        if to == me || !self.config.votes(to) {
            return;
        }
        let until = self.now.after(self.options.election);
        let leader = self.leader_mut();
        if leader.transfer.is_some_and(|(before, _)| before == to) {
            return;
        }
        leader.transfer = Some((to, until));
        leader.quorum_due = until;
        self.finish_transfer(to);
        // Send an append even if there are no new entries: its response shows at once if earlier
        // ones were lost.
        self.send_entries(to, true);
    }

    fn finish_transfer(&mut self, peer: NodeId) {
        let last = self.log.last();
        let leader = self.leader_mut();
        let wanted = leader.transfer.is_some_and(|(to, _)| to == peer);
        let holds = |peer: &Progress| peer.matched == last || mutant!(TransfersBlindly);
        if wanted && leader.peers.get(&peer).is_some_and(holds) {
            self.monitor.handover.successor = Some((peer, self.term));
            self.send(peer, Body::TimeoutNow);
        }
    }

    /// The configuration changed: starts replication to new members and ends it for removed ones.
    pub(super) fn on_config_changed(&mut self) {
        let everybody = self.config.everybody();
        self.notify_removed(&everybody);
        let (next, window) = (self.log.last().next(), self.window());
        let votes = |id| self.config.votes(id);
        let RaftRole::Leader(leader) = &mut self.role else { return };
        leader.peers.retain(|id, _| everybody.contains(id));
        leader.answered.retain(|id, _| everybody.contains(id));
        for id in &everybody {
            leader.peers.entry(*id).or_insert_with(|| {
                // A new member counts as active, so that the next quorum check does not fail
                // because of it.
                let mut progress = Progress::new(next, window);
                progress.active = true;
                progress
            });
        }
        if leader.transfer.is_some_and(|(to, _)| !votes(to)) {
            leader.transfer = None;
        }
        self.advance_commit();
        self.leader_mut().needs_broadcast = true;
    }

    /// Sends removed members the commit index that covers their removal. Clients may have sent them
    /// the request, and they receive nothing afterwards.
    fn notify_removed(&mut self, staying: &BTreeSet<NodeId>) {
        if !self.leader_mut().needs_broadcast {
            return; // They have received it already.
        }
        let me = self.options.id;
        let peers = self.leader_mut().peers.keys().copied();
        let leaving: Vec<NodeId> = peers.filter(|id| *id != me && !staying.contains(id)).collect();
        for peer in leaving {
            self.send_entries(peer, true);
        }
    }

    /// Leaves an applied joint configuration, if that is to happen automatically.
    pub(super) fn leave_joint_if_auto(&mut self) {
        if !self.config.auto_leave || !self.config.is_joint() || !self.leads() {
            return;
        }
        if self.has_pending_change() {
            return;
        }
        let change = Arc::new(super::Change { v2: true, ..super::Change::default() });
        // An empty `ConfChangeV2` is encoded as no bytes.
        let payload = Payload::Change { bytes: Bytes::new(), change };
        let index = self.append(payload);
        self.leader_mut().pending_change = index;
        self.leader_mut().needs_broadcast = true;
    }
}

impl Progress {
    /// The logs match: from here on, appends are sent without waiting for responses.
    fn stream_from_ack(&mut self) {
        if self.feed == Feed::Probe {
            self.become_stream();
        }
    }
}

impl Ready {
    /// Whether it is a [`Ready::Persist`].
    #[must_use]
    pub fn is_persist(&self) -> bool {
        matches!(self, Ready::Persist { .. })
    }
}
