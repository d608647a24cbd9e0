//! The node: one member's consensus, key space, leases and membership in one state machine.
//!
//! ```text
//!            ┌ admit   accept a request with a ticket, or refuse it with an error
//!   step ────┤ timers  timeouts, lease expiry, compaction
//!            └ apply   committed entries change the state and answer pending requests
//!   poll ───── gather  the outputs of raft and of the state, in order
//! ```
//!
//! The fields of [`Node`] are parts that keep their own state and do not know the node. Its methods pass the
//! results of one part to the next.

// What goes in and out.
mod input;
mod output;
pub mod recording;

// The parts.
mod checkpoints;
mod compactor;
mod digest;
mod forwarded;
mod incarnation;
mod leadership;
mod lease_waiters;
mod links;
mod maintenance;
mod outbox;
mod quota;
mod reads;
mod requests;
mod retry;
mod state;
mod tickets;

// The node's methods.
mod admit;
mod alarms;
mod apply;
mod background;
mod damage;
mod health;
mod long_work;
mod members;
mod next_change;
mod proposals;
mod renewals;
mod snapshot;
mod timers;

// Rules and formats without state, and members that do not run.
mod change_check;
mod change_fields;
mod config;
mod internal;
mod membership;
mod offline;
mod start;
mod start_times;

pub use change_fields::with_desired_membership;
pub use config::{AutoCompaction, Boot, Config, Status};
pub use input::{Input, Order};
pub(crate) use links::LINK_UPTIME_MIN;
pub use offline::{EntryReplay, begin_anew, idle_config, reborn, still, still_for_check};
pub use output::Output;
pub use start_times::StartTimes;

use crate::basics::limits::APPLY_LARGE_BYTES;
use crate::basics::{Index, Instant, Mark, Rng, Term, Ticket};
use crate::command::Refusal;
use crate::raft::{Body, Raft, Ready, Resources};
use crate::report::Note;
use crate::store::{Reply, View};
use alloc::boxed::Box;
use alloc::sync::Arc;
use checkpoints::CheckpointSchedule;
use compactor::Compactor;
use forwarded::HeldProposals;
use incarnation::Incarnation;
use leadership::Leadership;
use lease_waiters::LeaseWaiters;
use links::PeerLinks;
use long_work::LongWork;
use maintenance::Maintenance;
use next_change::NextChange;
use outbox::OutputQueue;
use quota::Quota;
use reads::{PendingReads, Purpose};
use requests::{PendingRequests, Requester};
use state::StateMachine;

/// One member of the cluster.
#[derive(Debug)]
pub struct Node {
    config: Config,
    now: Instant,
    rng: Rng,
    raft: Raft,
    state: StateMachine,
    requests: PendingRequests,
    reads: PendingReads,
    lease_waiters: LeaseWaiters,
    held: HeldProposals,
    next_change: Option<NextChange>,
    leadership: Leadership,
    links: PeerLinks,
    incarnation: Incarnation,
    quota: Quota,
    maintenance: Maintenance,
    checkpoints: CheckpointSchedule,
    long_work: LongWork,
    /// See [`work`](Node::work). The store and the lessor count their own.
    work: u64,
    outbox: OutputQueue,
    /// Whether the last step has left committed entries for lack of time. They wait for the next poll or
    /// tick, so that the many inputs of one turn do not add up to a long one.
    is_apply_behind: bool,
}

impl Node {
    /// Creates a member that continues from the state in `boot`. All its randomness comes from `seed`.
    #[must_use]
    pub fn with_resources(
        config: Config,
        mut boot: Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
    ) -> Node {
        let mut rng = Rng::new(seed);
        let mut outbox = OutputQueue::default();
        if let Some(write) = boot.unwritten.take() {
            // Raft numbers its writes from 1, so each of its marks covers this one: the log is
            // written in order.
            outbox.push(Output::Persist { mark: Mark(0), write });
        }
        let (state, log) = start::initial_state(&config, boot);
        let mut raft = Raft::new(start::raft_options(&config), log, rng.next_u64(), now)
            .with_resources(resources);
        raft.start_monitor(resources.leader_priority);
        raft.set_disk_full(resources.is_disk_full);
        if state.store().compacting() {
            outbox.note(Note::CompactionResumed { revision: state.store().compacted() });
        }
        let mut node = Node {
            requests: PendingRequests::new(config.id, start::request_timeout(&config)),
            reads: PendingReads::default(),
            lease_waiters: LeaseWaiters::default(),
            held: HeldProposals::default(),
            next_change: None,
            leadership: Leadership::new(now),
            links: PeerLinks::new(now.after(config.election)),
            incarnation: Incarnation::new(raft.last()),
            quota: Quota::new(config.id, config.quota_bytes, resources.compacts_at_quota, &state),
            maintenance: Maintenance::new(
                Compactor::new(config.auto_compaction, now, state.store().revision())
                    .with_expired(resources.expired_revision),
            ),
            checkpoints: CheckpointSchedule::new(state.index(), resources.is_disk_full),
            long_work: LongWork::default(),
            work: 0,
            is_apply_behind: false,
            config,
            now,
            rng,
            raft,
            state,
            outbox,
        };
        node.emit_members();
        node.apply_committed(usize::MAX);
        node.raft.end_shadow_if_promoted();
        if node.raft.config().only_voter_is(node.config.id) {
            // No other member can become leader, so there is nothing to wait for.
            node.raft.campaign(now);
        }
        node
    }

    /// Runs due timers, then processes one input. Inputs that come together should have the same time.
    pub fn step(&mut self, now: Instant, input: Input) {
        assert!(now >= self.now, "time goes back from {:?} to {now:?}", self.now);
        let is_first = now > self.now || matches!(input, Input::Tick);
        self.discount_pause(now);
        self.now = now;
        self.raft.tick(now);
        self.review_if_due();
        self.run_due_timers(is_first);
        if is_first {
            self.continue_long_work();
        }
        if self.maintenance.take_turn(is_first, &self.state) {
            self.run_maintenance_step();
        }
        self.maintenance.count(&input, &self.state);
        self.is_apply_behind &= !matches!(input, Input::Tick);
        self.process_input(input);
        if self.raft.is_damaged() {
            self.raft.resign();
        }
        let applied = self.state.index();
        if !self.is_apply_behind {
            self.apply_committed(APPLY_LARGE_BYTES);
        }
        if self.raft.end_shadow_if_promoted() {
            self.publish_self();
        }
        if let Some(batch) = self.raft.take_spill() {
            self.outbox.push(Output::Spill(Box::new(batch)));
        }
        self.raft.set_checkpoint_backlog(self.checkpoints.backlog_bytes(&self.raft));
        self.compact_at_quota(is_first, self.state.index().0 - applied.0);
        if self.quota.review_shortage(&self.raft, &self.state) {
            self.raise_no_space(None);
        }
        if self.state.take_version_change() {
            self.update_cluster_version();
        }
        self.answer_linearizable_requests();
        self.held.release(self.now, &mut self.raft);
        self.update_leadership();
        self.release_change();
        self.propose_parked();
    }

    /// The next output. The driver must poll until `None` before it waits.
    pub fn poll(&mut self) -> Option<Output> {
        self.is_apply_behind = false;
        if !self.outbox.has_outputs() {
            self.collect_outputs();
        }
        // A replay borrows no keys, so this batch stays out of the outbox and its digest.
        let released = || self.state.take_released_batch().map(Arc::new).map(Output::Applied);
        self.outbox.pop().or_else(released)
    }

    /// Whether the next [`Input::Tick`] applies committed entries.
    #[doc(hidden)]
    #[must_use]
    pub fn can_apply(&self) -> bool {
        self.raft.has_committed() && self.may_apply()
    }

    /// The deadline of the next timer: the driver must call `step` with [`Input::Tick`] by then.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.can_apply()
            || self.held.can_release(&self.raft)
            || self.can_release_change()
            || self.has_long_work()
            || self.maintenance.can_defragment(&self.state)
        {
            return Some(self.now);
        }
        [
            self.maintenance.deadline(self.now, self.quota.is_short(&self.state), &self.state),
            self.quota.deadline(self.now),
            self.raft.deadline().map(|(due, _)| due),
            self.raft.review_deadline(),
            self.state.lessor().deadline(),
            self.requests.deadline(),
            self.reads.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// [`Store::set_read_ahead`](crate::store::mvcc::Store::set_read_ahead), also for the stores of later snapshots.
    /// No decision depends on this.
    #[doc(hidden)]
    pub fn set_read_ahead(&mut self, read_ahead: Option<crate::store::mvcc::ReadAhead>) {
        self.state.set_read_ahead(read_ahead);
    }

    /// A view of the applied state, in O(1).
    #[must_use]
    pub fn view(&self) -> View {
        self.state.view()
    }

    /// The member's status.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            leader: self.raft.leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            applied: self.state.index(),
            alone: self.leadership.leads() && self.raft.config().only_voter_is(self.config.id),
        }
    }

    /// The term and index of the last entry that was applied.
    #[doc(hidden)]
    #[must_use]
    pub fn last_applied(&self) -> (Term, Index) {
        (self.state.term(), self.state.index())
    }

    /// The term and index of the last entry in the log.
    #[must_use]
    pub fn last_entry(&self) -> (Term, Index) {
        let last = self.raft.last();
        (self.raft.term_at(last).unwrap_or(self.state.term()), last)
    }

    /// How many bytes of proposals this member's clients may have in flight. It falls while the disk, the
    /// store or a follower cannot keep up with the log, since the memory and the files of what waits for them
    /// would grow without a bound: to [`PROPOSED_BYTES_LAGGING`](crate::basics::limits::PROPOSED_BYTES_LAGGING), and
    /// then to zero.
    #[must_use]
    pub fn proposal_allowance(&self) -> usize {
        self.raft.proposal_allowance()
    }

    /// How many versions the store and its views have read and written since it was restored. Only builds
    /// with debug assertions count them: the simulator takes this for the time that steps need.
    #[doc(hidden)]
    #[must_use]
    pub fn visits(&self) -> u64 {
        self.state.store().visits()
    }

    /// The [`visits`](Node::visits), and the leases, chunks and requests that steps have gone through without being
    /// asked for each of them. The simulator checks that no step adds more than a bound.
    #[doc(hidden)]
    #[must_use]
    pub fn work(&self) -> u64 {
        self.visits() + self.state.lessor().visits + self.work
    }

    /// The number of log entries in memory, including those kept for slow followers.
    #[doc(hidden)]
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.raft.log_entries()
    }

    /// Collects the outputs of raft and of the state. Writes and messages come first, so that the
    /// disk and the peers start early; then the batch, then the replies that depend on it.
    fn collect_outputs(&mut self) {
        loop {
            let now = self.now;
            if let Some(context) = self.reads.begin(now, || self.rng.next_u64()) {
                self.raft.read_index(now, context);
            }
            while let Some(ready) = self.raft.poll() {
                match ready {
                    Ready::Send { to, message } => match message.body {
                        Body::Snapshot { .. } => self.send_state(to, message.term),
                        _ => self.outbox.push(Output::Send { to, message }),
                    },
                    Ready::Persist { mark, write } => {
                        if let Some(cut) = write.cut_from {
                            self.incarnation.truncate(cut.prev());
                        }
                        self.outbox.push(Output::Persist { mark, write });
                    }
                    Ready::Read { context, index } => self.reads.confirm(context, index),
                    Ready::Restore { from, index, .. } => self.install(from, index),
                    Ready::Note(note) => self.outbox.note(note),
                }
            }
            self.release_reads();
            if let Some(batch) = self.state.take_batch() {
                self.outbox.push(Output::Applied(Arc::new(batch)));
            }
            self.outbox.release_replies();
            if !self.reads.can_start_round() {
                break;
            }
        }
        // Raft has not accepted this snapshot.
        self.state.discard_snapshot();
    }

    fn release_reads(&mut self) {
        for asker in self.reads.release(self.state.index()) {
            match asker.purpose {
                Purpose::Point => {
                    if self.requests.is_open(asker.ticket) {
                        let point = Reply::Point(self.view());
                        self.send_reply(asker.ticket, Ok(point));
                    }
                }
                Purpose::Renew(lease) => self.renew(asker.ticket, lease),
            }
        }
    }

    /// Asks for the read index again, since the last request may never be answered.
    fn retry_read_round(&mut self) {
        if let Some(context) = self.reads.retry_round(self.now, self.rng.next_u64()) {
            self.raft.read_index(self.now, context);
        }
    }

    /// Sends the reply to a request, if it is still pending.
    fn send_reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        let Some(requester) = self.requests.close(ticket) else { return };
        if mutant!(Canary) {
            self.outbox.reply(ticket, reply.clone());
        }
        self.deliver(requester, reply);
    }

    fn deliver(&mut self, requester: Requester, reply: Result<Reply, Refusal>) {
        match requester {
            Requester::Client(ticket) => self.outbox.reply(ticket, reply),
            Requester::Node(own) => self.on_internal_reply(own, &reply),
        }
    }
}
