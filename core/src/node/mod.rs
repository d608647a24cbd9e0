//! The node: one member's consensus, key space, leases and membership in one state machine.
//!
//! ```text
//!            ┌ admit   accept a request with a ticket, or refuse it with an error
//!   step ────┤ timers  timeouts, lease expiry, compaction
//!            └ apply   committed entries change the state and answer pending requests
//!   poll ───── gather  the outputs of raft and of the state, in order
//! ```

mod admit;
mod alarms;
mod apply;
mod auth;
mod background;
mod change_fields;
mod checkpoints;
mod compaction;
mod compactor;
mod config;
mod damage;
mod defragment;
mod digest;
mod forwarded;
mod health;
mod internal;
mod large_write;
mod leadership;
mod lease_times;
mod members;
mod membership;
mod offline;
mod proposals;
mod quota;
mod quota_recovery;
mod reads;
mod recording;
mod renewals;
mod repair;
mod retry;
mod snapshot;
mod spill;
mod start;
mod tickets;
mod timers;

pub use change_fields::with_declaration;
pub use config::{AutoCompaction, Boot, Config, Restored, Status};
pub(crate) use members::LINK_UPTIME_MIN;
pub use offline::{EntryReplay, begin_anew, reborn, still};
#[doc(hidden)]
pub use offline::{idle_config, still_for_check};
pub(crate) use quota::adds_data;
pub use quota::{cost, put_cost};
pub use repair::{Named, repaired};

use crate::auth::Auth;
use crate::budget::Resources;
use crate::command::{Event, Refusal, Reply};
use crate::entry::Proposal;
use crate::input::Input;
use crate::lease::Lessor;
use crate::limits::APPLY_LARGE_BYTES;
use crate::members::Cluster;
use crate::mvcc::Store;
use crate::note::Note;
use crate::output::{Batch, Output};
use crate::raft::{Body, LeaseTimes, Raft, Ready};
use crate::rng::Rng;
use crate::types::{Index, Instant, LeaseId, Mark, NodeId, Term, Ticket};
use crate::view::View;
use admit::BehindRequest;
use alarms::Alarms;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use auth::Backlog;
use checkpoints::CheckpointSchedule;
use compaction::CompactionPace;
use compactor::Compactor;
use defragment::Defragmentation;
use digest::DecisionDigest;
use forwarded::HeldProposals;
use large_write::PreparedWrite;
use members::PeerLinks;
use proposals::InternalProposal;
use quota::Shortage;
use reads::{PendingReads, Purpose};
use retry::Retry;
use snapshot::{Lineage, ReceivedSnapshot};
use tickets::{PendingTicket, PendingTickets};

/// One member of the cluster.
#[derive(Debug)]
pub struct Node {
    config: Config,
    now: Instant,
    rng: Rng,
    /// A digest of all outputs so far.
    trace: DecisionDigest,
    raft: Raft,
    store: Store,
    lessor: Lessor,
    /// What the previous leader has handed over, until this member's timers run.
    lease_times: Option<LeaseTimes>,
    alarms: Alarms,
    cluster: Arc<Cluster>,
    auth: Arc<Auth>,
    /// The entries that are older than this process.
    backlog: Backlog,
    /// A lack of space that may pass by itself.
    shortage: Option<Shortage>,
    links: PeerLinks,
    /// A received snapshot that raft has not accepted yet.
    arrived: Option<ReceivedSnapshot>,
    lineage: Lineage,
    /// Pending leadership transfers: the request and the new leader.
    transfers: Vec<(Ticket, NodeId)>,
    /// The last applied entry.
    applied: (Index, Term),
    /// The next one, if it is a large write that has begun.
    prepared: Option<PreparedWrite>,
    /// Whether nobody wants the events, as in most replays of a stopped member's log.
    discards_events: bool,
    /// Whether an [`Output::Spill`] is not answered yet.
    is_spilling: bool,
    /// Whether the last step has left committed entries for lack of time. They wait for the next poll or
    /// tick, so that the many inputs of one turn do not add up to a long one.
    is_apply_behind: bool,
    /// See [`reply_with_views`](Node::reply_with_views).
    replies_with_views: bool,
    tickets: PendingTickets,
    /// Proposals of the node itself that are pending, and their purpose.
    own: BTreeMap<Ticket, InternalProposal>,
    reads: PendingReads,
    retry: Retry,
    held: HeldProposals,
    /// Proposals that wait until a leader is known.
    parked: VecDeque<Proposal>,
    /// Requests that wait for the end of a physical compaction, and their replies.
    compacting: Vec<(Ticket, Result<Reply, Refusal>)>,
    compaction_pace: CompactionPace,
    defragmentation: Option<Defragmentation>,
    /// Keep-alives of expired leases. They are answered when the lease is revoked.
    renewals: BTreeMap<LeaseId, Vec<Ticket>>,
    /// Requests that wait until all entries committed before them are applied.
    behind: Vec<BehindRequest>,
    /// Checks of permissions that wait for the end of a large revocation.
    held_orders: Vec<(Ticket, crate::Order)>,
    /// The steps that compaction and defragmentation have waited for large writes. The next one waits as long.
    steps_owed: u64,
    /// The operations that inputs have brought since the last of those steps was due.
    operations_since_step: u64,
    compactor: Compactor,
    checkpoints: CheckpointSchedule,
    /// The leader as of the last step, and whether this member was leading.
    leader: NodeId,
    leads: bool,
    /// When the current leader became known.
    led_since: Instant,
    /// Whether this member has published its name and client URLs since it started.
    published: bool,
    /// Whether the leader must check the cluster version again.
    versions_moved: bool,
    /// Whether the state changed since the last published batch.
    changed: bool,
    before: i64,
    events: Vec<Event>,
    replies: Vec<(Ticket, Result<Reply, Refusal>)>,
    outputs: VecDeque<Output>,
}

impl Node {
    /// Creates a member that continues from the state in `boot`. All its randomness comes from
    /// `seed`.
    #[must_use]
    pub fn new(config: Config, boot: Boot, seed: u64, now: Instant) -> Node {
        Node::with_resources(config, boot, seed, now, Resources::default())
    }

    /// The same for a member that keeps its entries and changes within a budget of memory.
    #[must_use]
    pub fn with_resources(
        config: Config,
        mut boot: Boot,
        seed: u64,
        now: Instant,
        resources: Resources,
    ) -> Node {
        let mut rng = Rng::new(seed);
        let mut outputs = VecDeque::new();
        if let Some(write) = boot.unwritten.take() {
            // Raft numbers its writes from 1, so each of its marks covers this one: the log is
            // written in order.
            outputs.push_back(Output::Persist { mark: Mark(0), write });
        }
        let start = start::initial_state(&config, boot);
        let mut raft = Raft::new(start::raft_options(&config), start.raft, rng.next_u64(), now)
            .with_resources(resources);
        if resources.is_monitored {
            raft.start_monitor();
        }
        raft.set_disk_full(resources.is_disk_full);
        let revision = start.store.revision();
        let mut node = Node {
            now,
            trace: DecisionDigest::default(),
            backlog: Backlog::new(raft.last()),
            shortage: None,
            raft,
            lessor: start.lessor,
            lease_times: None,
            alarms: start.alarms,
            cluster: Arc::new(start.cluster),
            auth: Arc::new(start.auth),
            links: PeerLinks::default(),
            arrived: None,
            lineage: Lineage::default(),
            transfers: Vec::new(),
            applied: start.applied,
            prepared: None,
            discards_events: false,
            is_spilling: false,
            is_apply_behind: false,
            replies_with_views: false,
            tickets: PendingTickets::new(start::request_timeout(&config)),
            own: BTreeMap::new(),
            reads: PendingReads::default(),
            retry: Retry::default(),
            held: HeldProposals::default(),
            parked: VecDeque::new(),
            compacting: Vec::new(),
            compaction_pace: CompactionPace::default(),
            defragmentation: None,
            renewals: BTreeMap::new(),
            behind: Vec::new(),
            held_orders: Vec::new(),
            steps_owed: 0,
            operations_since_step: 0,
            compactor: Compactor::new(config.auto_compaction, now, revision),
            checkpoints: CheckpointSchedule::new(start.applied.0, resources.is_disk_full),
            leader: NodeId::NONE,
            leads: false,
            led_since: now,
            published: false,
            versions_moved: false,
            changed: false,
            before: revision,
            events: Vec::new(),
            replies: Vec::new(),
            outputs,
            store: start.store,
            config,
            rng,
        };
        if node.store.compacting() {
            node.note(Note::CompactionResumed { revision: node.store.compacted() });
        }
        node.emit_members();
        node.apply_committed();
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
        self.run_due_timers();
        self.run_background_step(&input, is_first);
        self.is_apply_behind &= !matches!(input, Input::Tick);
        self.process_input(input);
        if self.raft.is_damaged() {
            self.raft.resign();
        }
        if !self.is_apply_behind {
            self.apply_committed_within(APPLY_LARGE_BYTES);
        }
        self.spill_if_due();
        self.raft.set_checkpoint_backlog(self.checkpoints.backlog_bytes());
        self.review_shortage();
        if core::mem::take(&mut self.versions_moved) {
            self.update_cluster_version();
        }
        self.answer_linearizable_requests();
        self.resume_proposals();
        self.update_leadership();
    }

    /// The next output. The driver must poll until `None` before it waits.
    pub fn poll(&mut self) -> Option<Output> {
        self.is_apply_behind = false;
        if self.outputs.is_empty() {
            self.collect_outputs();
        }
        let output = self.outputs.pop_front()?;
        self.trace.output(&output);
        Some(output)
    }

    /// Whether the next [`Input::Tick`] applies committed entries.
    #[must_use]
    pub fn can_apply(&self) -> bool {
        self.raft.has_committed() && self.may_apply()
    }

    /// The deadline of the next timer: the driver must call `step` with [`Input::Tick`] by then.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        // Background work rests during a large write, which may itself wait for the disk.
        let may_work = self.prepared.is_none();
        let defragments = may_work && self.defragmentation.is_some();
        if self.can_apply() || self.can_release_held() || defragments {
            return Some(self.now);
        }
        [
            self.compaction_deadline().filter(|_| may_work),
            self.raft.deadline().map(|(due, _)| due),
            self.raft.review_deadline(),
            self.lessor.deadline(),
            self.tickets.deadline(),
            self.reads.deadline(),
            self.compactor.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// [`Store::set_read_ahead`], also for the stores of later snapshots. No decision depends on this.
    pub fn set_read_ahead(&mut self, read_ahead: Option<crate::mvcc::ReadAhead>) {
        self.store.set_read_ahead(read_ahead);
    }

    /// A view of the applied state, in O(1).
    #[must_use]
    pub fn view(&self) -> View {
        View {
            kv: self.store.view(),
            index: self.applied.0,
            term: self.applied.1,
            alarms: Arc::clone(self.alarms.all()),
            cluster: Arc::clone(&self.cluster),
            auth: Arc::clone(&self.auth),
        }
    }

    /// The member's status.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            leader: self.raft.leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            applied: self.applied.0,
            alone: self.leads && self.raft.config().only_voter_is(self.config.id),
        }
    }

    /// The term and index of the last entry in the log.
    #[must_use]
    pub fn last_entry(&self) -> (Term, Index) {
        let last = self.raft.last();
        (self.raft.term_at(last).unwrap_or(self.applied.1), last)
    }

    /// How many bytes of proposals this member's clients may have in flight. It falls while the disk, the
    /// store or a follower cannot keep up with the log, since the memory and the files of what waits for them
    /// would grow without a bound: to [`PROPOSED_BYTES_LAGGING`](crate::limits::PROPOSED_BYTES_LAGGING), and
    /// then to zero.
    #[must_use]
    pub fn proposal_allowance(&self) -> usize {
        self.raft.proposal_allowance()
    }

    /// How many versions the store and its views have read and written since it was restored. Only builds
    /// with debug assertions count them: the simulator takes this for the time that steps need.
    #[must_use]
    pub fn visits(&self) -> u64 {
        self.store.visits()
    }

    /// The number of log entries in memory, including those kept for slow followers.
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
                        Body::Snapshot { .. } => self.send_snapshot(to, message.term),
                        _ => self.outputs.push_back(Output::Send { to, message }),
                    },
                    Ready::Persist { mark, write } => {
                        if let Some(cut) = write.cut_from {
                            self.backlog.truncate(cut.prev());
                        }
                        self.outputs.push_back(Output::Persist { mark, write });
                    }
                    Ready::Read { context, index } => self.reads.confirm(context, index),
                    Ready::Restore { from, index, .. } => self.install(from, index),
                    Ready::Note(note) => self.outputs.push_back(Output::Note(note)),
                }
            }
            self.release_reads();
            self.publish();
            for (ticket, reply) in self.replies.drain(..) {
                self.outputs.push_back(Output::Reply { ticket, reply });
            }
            if !self.reads.can_start_round() {
                break;
            }
        }
        // Raft has not accepted this snapshot.
        self.arrived = None;
    }

    /// Publishes the state and its changes since the last batch.
    fn publish(&mut self) {
        if !self.changed {
            return;
        }
        self.changed = false;
        let before = core::mem::replace(&mut self.before, self.store.revision());
        let events = core::mem::take(&mut self.events);
        let batch = Batch { view: self.view(), before, events };
        self.outputs.push_back(Output::Applied(Arc::new(batch)));
    }

    fn release_reads(&mut self) {
        for asker in self.reads.release(self.applied.0) {
            match asker.purpose {
                Purpose::Point => {
                    if self.tickets.is_open(asker.ticket) {
                        let point = Reply::Point(self.view());
                        self.send_reply(asker.ticket, Ok(point));
                    }
                }
                Purpose::Renew(lease) => self.renew(asker.ticket, lease),
            }
        }
    }

    /// Sends the reply to a request, if it is still pending.
    fn send_reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        if !self.tickets.close(ticket) {
            return;
        }
        self.retry.remove_in_flight(ticket);
        if mutant!(Canary) {
            self.replies.push((ticket, reply.clone()));
        }
        match self.own.remove(&ticket) {
            Some(own) => self.on_internal_reply(own, &reply),
            None => self.replies.push((ticket, reply)),
        }
    }

    fn note(&mut self, note: Note) {
        self.outputs.push_back(Output::Note(note));
    }
}
