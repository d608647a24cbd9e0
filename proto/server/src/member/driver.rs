//! The driver's loop: passes inputs to the node, carries out every output, submits plans to the
//! disk, then waits for the next event.
//!
//! There is no logic of raft or etcd here: an `if` about either belongs in `core`. The driver
//! persists in order and reports what is durable, never lets time go back, carries out all outputs
//! before it waits, and ends the process when a disk operation fails.

mod files;
mod final_database;
mod scrub;
mod snapshots;
mod spill;

pub(super) use scrub::Scrubber;

use super::archive::ArchiveTurn;
use super::autopilot::PeerHost;
use super::deferred::DeferredInputs;
use super::health_log::HealthLog;
use super::links::PeerLinks;
use super::reception::{ReceptionCall, Receptions};
use super::recovery::log_lost;
use super::runtime::{DeadlineTimer, LoopBudget, ServerRuntime};
use super::way_back::{EtcdCompletion, WayBack};
use super::write_gate::{Pipeline, WriteGate};
use super::{Notes, RecordedNode, StatePublisher};
use crate::peer::{Channel, PeerInput};
use crate::{DriverCall, PendingRequests};
use keel_core::autopilot::QuarantineReason;
use keel_core::raft::Body;
use keel_core::wal::GroupCommit;
use keel_core::{
    Index, Input, Instant, Mark, NodeId, Note, Order, Output, Planner, SpillBatch, Term, Ticket,
};
use keel_host::disk::{Completion, Disk};
use keel_host::{Failure, Host, Stop, Time};
use spill::PendingSpill;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::Duration;
use std::{io, iter};
use tokio::sync::mpsc;

/// Inputs that are processed before outputs are carried out: one sync of the disk then serves them
/// all.
const BATCH_MAX: usize = 1024;

/// How long a removed member keeps its links to peers, which must get its last messages.
const REMOVED_LINGER: Duration = Duration::from_secs(1);

/// The timeout of the last checkpoint. Without it the next start replays more of the log.
const FINISH_MAX: Duration = Duration::from_secs(10);

/// Turns after which the loop yields to the thread's other tasks.
const TURNS_PER_YIELD: usize = 16;

/// The state of the loop.
pub(super) struct Driver<H, D> {
    /// Makes all decisions.
    pub(super) node: RecordedNode,
    /// Decides the bytes on the disk and their order.
    pub(super) planner: Planner,
    /// Comes before the planner while the way back to etcd is open.
    pub(super) way_back: Option<WayBack>,
    /// Until when the member's own log waits for more writes meanwhile.
    pub(super) own_log_due: Instant,
    /// The last write that the node knows to be durable.
    pub(super) persisted: Mark,
    /// Executes the planner's plans.
    pub(super) disk: D,
    /// The requests that wait for a reply.
    pub(super) pending: PendingRequests,
    /// The writes that wait for room in the log.
    pub(super) writes: WriteGate,
    /// Publishes the state to its readers.
    pub(super) publisher: StatePublisher,
    /// Turns the node's notes into log lines and metrics.
    pub(super) notes: Notes,
    /// Logs changes of the node's health.
    pub(super) health_log: HealthLog,
    /// Looks for damage in the state files.
    pub(super) scrubber: Scrubber,
    /// Data on its way out of the heap.
    pub(super) spill: PendingSpill,
    /// Requests of services.
    pub(super) inbox: mpsc::Receiver<DriverCall>,
    /// Requests that need no log entry, and so do not wait behind writes.
    pub(super) priority_inbox: mpsc::Receiver<DriverCall>,
    /// Events from peers.
    pub(super) peer_inputs: mpsc::Receiver<PeerInput>,
    /// States that members of ours send.
    pub(super) receptions: Receptions,
    /// Events that wait until the messages of linearizable reads are sent.
    pub(super) deferred: DeferredInputs,
    /// The links to the peers.
    pub(super) links: PeerLinks<PeerHost<H>>,
    /// Stops the whole server, after the member was removed from the cluster.
    pub(super) leave: Stop,
    pub(super) has_autopilot: bool,
    /// What the log has shown about the files, if no member may run on them again.
    pub(super) void_because: Option<QuarantineReason>,
    /// Until when a removed member continues.
    pub(super) linger_until: Option<Instant>,
    /// The number of plans in flight.
    pub(super) plans: usize,
    /// Decides when the log's next plan is submitted.
    pub(super) group_commit: GroupCommit,
    /// When the current plan of the bulk lane was submitted.
    pub(super) bulk: Instant,
    /// The ticket of the last checkpoint.
    pub(super) final_ticket: Ticket,
    /// Resolves when the driver is told to end.
    pub(super) finish: Pin<Box<dyn Future<Output = ()>>>,
    /// The progress of that end.
    pub(super) shutdown: ShutdownPhase,
    /// When the driver ends at the latest, whatever is pending.
    pub(super) shutdown_deadline: Option<Instant>,
    /// The error with which the member must end.
    pub(super) failure: Option<Failure>,
    /// What it shares with the archive, if there is one, and how much of the log that may keep.
    pub(super) archive: Option<(ArchiveTurn, u64)>,
}

/// The event with which the loop continues.
#[derive(Debug)]
enum WakeReason {
    /// A request of a service.
    Call(DriverCall),
    /// A request that needs no log entry.
    PriorityCall(DriverCall),
    /// An event from a peer.
    PeerInput(PeerInput),
    /// A request of the task that receives a state.
    Reception(ReceptionCall),
    /// The messages of linearizable reads are sent: the deferred events are next.
    Deferred,
    /// A plan is complete.
    Disk(Completion),
    /// Operations on etcd's files are complete.
    EtcdFiles(EtcdCompletion),
    /// A spill has ended.
    Spilled(io::Result<SpillBatch>),
    /// A timer is due.
    Time,
    /// The driver is told to end.
    Finish,
}

/// The progress of the driver's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShutdownPhase {
    /// The driver was not told to end.
    NotRequested,
    /// The last checkpoint is requested.
    CheckpointRequested,
    /// It is durable, or has timed out: the driver ends as soon as no plan is in flight.
    Done,
    /// The node takes no more inputs, while etcd's final database is written.
    Frozen,
}

impl<H: Host, D: Disk> Driver<H, D> {
    /// Runs until the server stops and all plans are durable, or until the disk fails.
    ///
    /// # Errors
    ///
    /// The disk has failed or has lost entries that this member acknowledged, or the log holds an
    /// entry that cannot be applied.
    pub(super) async fn run(&mut self) -> Result<(), Failure>
    where
        H: ServerRuntime,
    {
        let mut timer = self.links.host().runtime.timer();
        let mut budget = LoopBudget::new::<H>(TURNS_PER_YIELD);
        while let ControlFlow::Continue(due) = self.settle() {
            budget.spend().await;
            timer.set(due);
            let wake = tokio::select! {
                biased;
                wake = self.wake() => wake,
                () = timer.due() => WakeReason::Time,
            };
            self.turn(wake)?;
        }
        if self.way_back.is_some() {
            self.write_final_database().await?;
        }
        Ok(())
    }

    /// Carries out the node's outputs. Returns when the loop must continue at the latest, or
    /// `Break` at its end.
    fn settle(&mut self) -> ControlFlow<(), Option<Instant>> {
        self.look_for_damage();
        self.review_space(self.now());
        self.drain();
        while self.admit_waiting_writes() {
            self.drain();
        }
        if self.shutdown == ShutdownPhase::Done {
            self.planner.seal();
        }
        let now = self.now();
        let renews = self.submit_to_etcd_files(now);
        let seals = self.planner.tick(now);
        let gathers = self.submit_plans();
        let over = self.shutdown_deadline.is_some_and(|at| at <= now);
        let stays = self.linger_until.filter(|until| *until > now);
        if over || self.shutdown == ShutdownPhase::Done && self.is_disk_idle() && stays.is_none() {
            return ControlFlow::Break(());
        }
        let at_once = self.failure.is_some().then_some(now);
        let (node, refuses) = (self.node.deadline(), self.writes.expire(now));
        let due = [node, self.shutdown_deadline, gathers, seals, renews, stays, refuses, at_once];
        let measures = self.planner.is_disk_short().then(|| self.planner.space_review_due());
        ControlFlow::Continue(due.into_iter().flatten().chain(measures).min())
    }

    /// Waits for the next event other than the time; dropping the future loses nothing.
    async fn wake(&mut self) -> WakeReason {
        if self.deferred.waits() {
            self.deferred.yield_once().await;
            return WakeReason::Deferred;
        }
        tokio::select! {
            biased;
            completion = self.disk.done() => WakeReason::Disk(completion),
            Some(completion) = WayBack::done(&mut self.way_back) => WakeReason::EtcdFiles(completion),
            Some(copy) = self.spill.done() => WakeReason::Spilled(copy),
            () = &mut self.finish, if self.shutdown == ShutdownPhase::NotRequested => WakeReason::Finish,
            // Before clients, so that their load cannot silence a leader.
            Some(input) = self.peer_inputs.recv() => WakeReason::PeerInput(input),
            Some(call) = self.receptions.calls.recv() => WakeReason::Reception(call),
            Some(call) = self.priority_inbox.recv() => WakeReason::PriorityCall(call),
            Some(call) = self.inbox.recv() => WakeReason::Call(call),
        }
    }

    /// Processes an event. [`settle`](Driver::settle) must follow before any other task of the
    /// thread runs: until then the published state may be withdrawn.
    fn turn(&mut self, wake: WakeReason) -> Result<(), Failure> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let begun = self.now();
        match wake {
            WakeReason::Disk(completion) => self.completed(completion)?,
            WakeReason::EtcdFiles(completion) => self.etcd_files_completed(completion)?,
            WakeReason::Spilled(copy) => self.end_spill(copy),
            WakeReason::Call(call) => {
                self.step_calls(Some(call), |driver| driver.inbox.try_recv().ok())
            }
            WakeReason::PriorityCall(call) => {
                self.step_calls(Some(call), |driver| driver.priority_inbox.try_recv().ok());
                // Otherwise an endless flow of such requests would keep the writes waiting.
                if !self.inbox.is_empty() {
                    self.deferred.set(Vec::new());
                }
            }
            WakeReason::PeerInput(first) => self.step_peer_inputs(first)?,
            WakeReason::Reception(call) => self.step_reception(begun, call)?,
            WakeReason::Deferred => {
                self.deferred
                    .take()
                    .into_iter()
                    .try_for_each(|input| self.step_peer_input(begun, input))?;
                self.step_calls(None, |driver| driver.inbox.try_recv().ok());
            }
            WakeReason::Time => self.node.step(self.now(), Input::Tick),
            // A checkpoint may not fit.
            WakeReason::Finish if self.planner.is_disk_full() => {
                self.shutdown = ShutdownPhase::Done;
                self.shutdown_deadline = Some(self.now().after(FINISH_MAX));
            }
            WakeReason::Finish => {
                self.shutdown = ShutdownPhase::CheckpointRequested;
                self.shutdown_deadline = Some(self.now().after(FINISH_MAX));
                let input = Input::Admin { ticket: self.final_ticket, order: Order::Checkpoint };
                self.node.step(self.now(), input);
            }
        }
        self.notes.stepped(self.now().since(begun));
        Ok(())
    }

    fn now(&self) -> Instant {
        self.links.host().time().now()
    }

    /// Passes a call to the node, and those queued behind it.
    fn step_calls(
        &mut self,
        first: Option<DriverCall>,
        next: impl Fn(&mut Self) -> Option<DriverCall>,
    ) {
        let now = self.now();
        let mut call = first.or_else(|| next(self));
        for fed in 1.. {
            let Some(taken) = call else { return };
            if let Some(admitted) = self.writes.admit(now, taken, self.pipeline()) {
                self.step_call(now, admitted);
            }
            call = if fed < BATCH_MAX { next(self) } else { None };
        }
    }

    fn step_call(&mut self, now: Instant, call: DriverCall) {
        let input = self.pending.admit(call);
        self.node.step(now, input);
    }

    /// Passes the waiting writes to the node as far as there is room. Returns whether there were any.
    fn admit_waiting_writes(&mut self) -> bool {
        let mut admitted_at = None;
        while let Some(write) = self.writes.next(self.pipeline()) {
            self.step_call(*admitted_at.get_or_insert_with(|| self.now()), write);
        }
        admitted_at.is_some()
    }

    fn pipeline(&self) -> Pipeline {
        Pipeline { in_flight: self.pending.written(), allowance: self.node.proposal_allowance() }
    }

    /// Passes events from peers to the node: this one, and those queued behind it. Events of
    /// linearizable reads come first, and the remaining ones wait until the resulting messages are
    /// sent: otherwise a read would wait for many writes at each member that takes part.
    fn step_peer_inputs(&mut self, first: PeerInput) -> Result<(), Failure> {
        let behind = iter::from_fn(|| self.peer_inputs.try_recv().ok());
        let all = iter::once(first).chain(behind).take(BATCH_MAX);
        let (reads, rest): (Vec<_>, Vec<_>) = all.partition(PeerInput::is_about_reads);
        let now = self.now();
        if reads.is_empty() {
            return rest.into_iter().try_for_each(|input| self.step_peer_input(now, input));
        }
        if !rest.is_empty() {
            self.deferred.set(rest);
        }
        reads.into_iter().try_for_each(|input| self.step_peer_input(now, input))
    }

    /// Passes one event from a peer to the node.
    fn step_peer_input(&mut self, now: Instant, peer_input: PeerInput) -> Result<(), Failure> {
        self.notes.on_peer_input(&peer_input);
        self.publisher.prepare();
        let input = match peer_input {
            PeerInput::Message { from, message } => Input::Peer { from, message },
            PeerInput::Up { peer, version } => Input::LinkUp { peer, version },
            PeerInput::Down { peer } => Input::LinkDown { peer },
            PeerInput::ProcessGone { peer } => Input::Gone { peer },
            PeerInput::StreamOpened { peer, channel, queue, checks_term } => {
                self.links.attach_stream(peer, channel, queue, checks_term);
                if channel == Channel::Messages {
                    let input = Input::PeerChecksTerm { peer, checks: checks_term };
                    self.node.step(now, input);
                    let takes = self.publisher.takes_extensions(peer);
                    self.links.set_takes_extensions(peer, takes);
                    self.node.step(now, Input::PeerTakesExtensions { peer, takes });
                }
                // The messages in the previous queue may be lost.
                Input::Lost { peer }
            }
            PeerInput::UnknownPeer { peer, urls } => {
                self.links.add_unknown_peer(peer, urls);
                Input::Tick
            }
            PeerInput::SnapshotStarted { announced, pieces, answer } => {
                self.receive_snapshot(announced, pieces, answer);
                Input::Tick
            }
            PeerInput::SnapshotReceived { from, term, state, answer } => {
                // The sender may have given up since.
                let _ = answer.send(Ok(()));
                Input::State { from, term, state }
            }
            PeerInput::SnapshotSent { peer, arrived } => {
                self.notes.snapshot_sent(peer, arrived);
                Input::StateSent { peer, arrived }
            }
            PeerInput::RejectedByPeer { peer, why } => {
                self.notes.refused_by(peer, &why);
                Input::Tick
            }
            PeerInput::TlsFailure { peer, why } => {
                self.notes.log_tls_failure(peer, &why);
                Input::Tick
            }
            PeerInput::BadMessage { peer, why } => {
                self.notes.refused(peer, why);
                Input::Tick
            }
            PeerInput::Unreadable { peer, index, term, why } => {
                return Err(unreadable(peer, index, term, &why));
            }
            // That is one peer's word, and the autopilot asks them all.
            PeerInput::RemovedFromCluster if self.has_autopilot => {
                self.notes.refused_as_removed();
                Input::Tick
            }
            PeerInput::RemovedFromCluster => {
                self.notes.log_removal();
                self.leave.trigger();
                return Ok(());
            }
        };
        self.node.step(now, input);
        Ok(())
    }

    /// Closes the connections of clients at once, so that they continue at another member, and the
    /// links to peers a little later.
    fn leave(&mut self) {
        self.void_because.get_or_insert(QuarantineReason::Removed);
        self.linger_until = Some(self.now().after(REMOVED_LINGER));
        self.leave.trigger();
    }

    /// Carries out every output.
    fn drain(&mut self) {
        while let Some(output) = self.node.poll() {
            match output {
                Output::Send { to, message } if message.is_extension() => {
                    self.links.send_extension(to, message)
                }
                Output::Send { to, message } => {
                    if matches!(message.body, Body::Heartbeat { .. }) {
                        self.notes.heartbeat(to, self.links.host().time().now());
                    }
                    if !self.links.send(to, message) {
                        self.node.step(self.now(), Input::Lost { peer: to });
                    }
                }
                Output::SendState { to, message, state } => {
                    if !self.links.send_state(to, message, state) {
                        let input = Input::StateSent { peer: to, arrived: false };
                        self.node.step(self.now(), input);
                    }
                }
                Output::Members(cluster) => {
                    // Before a new member can get any message: it may get a vote.
                    // A member that is left alone says so with the view that follows.
                    let status = self.node.status();
                    if !status.alone {
                        self.publisher.publish_if_changed(status);
                    }
                    self.links.follow(&cluster);
                }
                Output::Token(news) => self.publisher.forward_token_change(self.now(), news),
                Output::Leave => self.leave(),
                Output::Persist { .. } | Output::Store { .. } | Output::Defragment => {
                    match &mut self.way_back {
                        Some(way_back) => way_back.rollback.queue(output),
                        None => self.plan(output),
                    }
                }
                Output::Spill(batch) => self.begin_spill(*batch),
                Output::Applied(batch) => self.publisher.publish(&batch, self.node.status()),
                Output::Reply { ticket, .. } if ticket == self.final_ticket => {
                    self.shutdown = ShutdownPhase::Done
                }
                Output::Reply { ticket, reply } => self.pending.deliver_reply(ticket, reply),
                Output::Note(note) => {
                    match note {
                        Note::LogLost { leader, committed, last } => {
                            // A sole voter has led by itself, so it may have writes that the leader lacks.
                            let reason = match self.node.view().cluster.voters().count() {
                                1 => QuarantineReason::Copied,
                                _ => QuarantineReason::Outdated,
                            };
                            self.void_because.get_or_insert(reason);
                            self.failure = Some(log_lost(leader, committed, last));
                        }
                        Note::LogDiverged { index } if self.has_autopilot => {
                            self.void_because = Some(QuarantineReason::Diverged);
                            let line =
                                format!("the leader contradicts committed entry {}", index.0);
                            self.failure = Some(Failure::new(line));
                        }
                        Note::Published => self.publisher.set_listed(),
                        _ => {}
                    }
                    self.notes.note(self.links.host().time(), &note);
                }
            }
        }
        self.links.drop_removed_peers();
        let status = self.node.status();
        self.notes.update_status(status);
        if let Some((turn, _)) = &self.archive {
            turn.decide(status, self.links.peers_of_this_release());
        }
        // A learner does not notice that its leader is gone.
        if status.leader == NodeId::NONE || self.publisher.is_learner() {
            self.publisher.set_last_entry(self.node.last_entry());
        }
        let relay = Some(self.node.upstream()).filter(|peer| *peer != status.leader);
        let (health, time) = (self.node.health(), self.links.host().time());
        self.health_log.observe(health, status.leader != NodeId::NONE, || time.now());
        self.publisher.publish_health(health, relay);
        self.publisher.publish_if_changed(status);
        self.publisher.restore(|| self.node.view());
    }
}

/// The error of a member that cannot apply an entry of its leader's log.
fn unreadable(peer: NodeId, index: Index, term: Term, why: &str) -> Failure {
    Failure::new(format!(
        "entry {index} of term {term} in the log of member {peer} cannot be applied here: {why}; start a \
         version that knows it, or start this one again once the others' log begins behind that entry",
        index = index.0,
        term = term.0
    ))
}
