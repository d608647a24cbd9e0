//! The driver's loop: passes inputs to the node, carries out every output, submits plans to the
//! disk, then waits for the next event.
//!
//! There is no logic of raft or etcd here: an `if` about either belongs in `core`. The driver
//! persists in order and reports what is durable, never lets time go back, carries out all outputs
//! before it waits, and ends the process when a disk operation fails.

mod deferred;
mod files;
mod final_database;
pub(super) mod publisher;
pub(super) mod reception;
pub(super) mod recorder;
mod requests;
mod scrub;
mod shadow;
mod shutdown;
mod snapshots;
mod spill;
mod write_gate;

pub(super) use files::MemberFiles;
pub(super) use requests::ServiceRequests;
pub(super) use scrub::Scrubber;
pub(super) use shutdown::Shutdown;

use super::autopilot::{PeerHost, PilotEnd};
use super::config::Config;
use super::links::PeerLinks;
use super::monitor::health_log::HealthLog;
use super::monitor::notes::Notes;
use super::runtime::{DeadlineTimer, ServerRuntime, loop_budget};
use crate::DriverCall;
use crate::api::shadow::Shadow;
use crate::peer::{Channel, PeerInput};
use deferred::DeferredInputs;
use files::FileEvent;
use keel_core::membership::autopilot::QuarantineReason;
use keel_core::raft::Body;
use keel_core::{Index, Input, Instant, NodeId, Note, Output, Term};
use keel_host::{Failure, Host, Time};
use publisher::StatePublisher;
use reception::{ReceptionCall, Receptions};
use recorder::RecordedNode;
use requests::Inbox;
use shutdown::{ShutdownPhase, log_lost};
use std::iter;
use std::ops::ControlFlow;
use tokio::sync::mpsc;

/// Inputs that are processed before outputs are carried out: one sync of the disk then serves them
/// all.
const BATCH_MAX: usize = 1024;

/// Turns after which the loop yields to the thread's other tasks.
const TURNS_PER_YIELD: usize = 16;

/// The state of the loop.
pub(super) struct Driver<H> {
    /// Makes all decisions.
    node: RecordedNode,
    files: MemberFiles<H>,
    requests: ServiceRequests,
    links: PeerLinks<PeerHost<H>>,
    peer_inputs: mpsc::Receiver<PeerInput>,
    /// Events that wait until the messages of linearizable reads are sent.
    deferred: DeferredInputs,
    /// States that members of ours send.
    receptions: Receptions,
    publisher: StatePublisher,
    /// Turns the node's notes into log lines and metrics.
    notes: Notes,
    health_log: HealthLog,
    shutdown: Shutdown,
    /// The link to the trial, while the member is a shadow.
    shadow: Option<Shadow>,
}

/// The event with which the loop continues.
#[derive(Debug)]
enum WakeReason {
    /// A request of a service.
    Call(Inbox, DriverCall),
    /// An event from a peer.
    PeerInput(PeerInput),
    /// A request of the task that receives a state.
    Reception(ReceptionCall),
    /// The messages of linearizable reads are sent: the deferred events are next.
    Deferred,
    /// Work on files has ended.
    Files(FileEvent),
    /// A timer is due.
    Time,
    /// The driver is told to end.
    Finish,
}

impl<H: Host> Driver<H> {
    pub(super) fn new(
        config: &Config,
        node: RecordedNode,
        files: MemberFiles<H>,
        (requests, publisher): (ServiceRequests, StatePublisher),
        (links, peer_inputs): (PeerLinks<PeerHost<H>>, mpsc::Receiver<PeerInput>),
        (notes, health_log): (Notes, HealthLog),
        shutdown: Shutdown,
    ) -> Self {
        let receptions = Receptions::new(config.authentication.passwords);
        let deferred = DeferredInputs::default();
        Driver {
            node,
            files,
            requests,
            links,
            peer_inputs,
            deferred,
            receptions,
            publisher,
            notes,
            health_log,
            shutdown,
            shadow: None,
        }
    }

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
        let mut budget = loop_budget::<H>(TURNS_PER_YIELD);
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
        if self.files.rollback().is_some() {
            self.write_final_database().await?;
        }
        Ok(())
    }

    /// Lets the autopilot decide about the files, after the driver has ended with this result.
    pub(super) fn pass_files_to(
        &mut self,
        autopilot: PilotEnd,
        result: Result<(), Failure>,
    ) -> Result<(), Failure>
    where
        H: ServerRuntime,
    {
        let ((_, disk), last) = (self.files.planner_and_disk(), self.node.last_entry());
        match self.shutdown.void_because() {
            Some(reason @ QuarantineReason::Removed) => autopilot.retire(disk, reason, last),
            Some(reason) => autopilot.doubt(disk, reason, self.node.status().leader),
            None => result.and_then(|()| autopilot.finish(disk, last)),
        }
    }

    /// Carries out the node's outputs. Returns when the loop must continue at the latest, or
    /// `Break` at its end.
    fn settle(&mut self) -> ControlFlow<(), Option<Instant>> {
        self.look_for_damage();
        self.review_space();
        self.drain();
        while self.requests.feed_waiting_writes(self.links.host().time(), &mut self.node) {
            self.drain();
        }
        let phase = self.shutdown.phase();
        if phase == ShutdownPhase::Done {
            self.files.seal();
        }
        let etcd_files =
            self.files.submit_to_etcd_files(&self.node, &self.publisher, &mut self.notes);
        let now = self.now();
        let files = self.files.tick(now, &self.node, phase, &mut self.notes);
        if self.shutdown.is_complete(now, self.files.is_settled()) {
            return ControlFlow::Break(());
        }
        let due = [
            self.node.deadline(),
            files,
            etcd_files,
            self.requests.expire(now),
            self.shutdown.due(now),
        ];
        ControlFlow::Continue(due.into_iter().flatten().min())
    }

    /// Tells the node what the scrub, or copies of the store, have found.
    fn look_for_damage(&mut self) {
        let now = self.now();
        match self.node.damage() {
            None if self.files.scrub(now) => self.node.step(now, Input::FileDamaged),
            Some(_) if !self.node.health().is_damaged() => self.node.step(now, Input::StoreDamaged),
            Some(damage) if self.node.is_ready_for_repair() => {
                self.shutdown.restart_for_repair(damage)
            }
            _ => {}
        }
    }

    fn review_space(&mut self) {
        let now = self.now();
        let inputs = self.files.review_space(now, &mut self.node, &self.publisher);
        if self.shutdown.phase() == ShutdownPhase::NotRequested {
            inputs.into_iter().for_each(|input| self.node.step(now, input));
        }
    }

    /// Waits for the next event other than the time; dropping the future loses nothing.
    async fn wake(&mut self) -> WakeReason {
        if self.deferred.waits() {
            self.deferred.yield_once().await;
            return WakeReason::Deferred;
        }
        tokio::select! {
            biased;
            event = self.files.next_event() => WakeReason::Files(event),
            () = self.shutdown.requested() => WakeReason::Finish,
            // Before clients, so that their load cannot silence a leader.
            Some(input) = self.peer_inputs.recv() => WakeReason::PeerInput(input),
            Some(call) = self.receptions.calls.recv() => WakeReason::Reception(call),
            Some((inbox, call)) = self.requests.next() => WakeReason::Call(inbox, call),
        }
    }

    /// Processes an event. [`settle`](Driver::settle) must follow before any other task of the
    /// thread runs: until then the published state may be withdrawn.
    fn turn(&mut self, wake: WakeReason) -> Result<(), Failure> {
        self.shutdown.take_failure()?;
        let begun = self.now();
        match wake {
            WakeReason::Files(event) => self.step_file_event(event)?,
            WakeReason::Call(inbox, call) => {
                self.requests.feed(begun, inbox, Some(call), &mut self.node);
                // Otherwise an endless flow of such requests would keep the writes waiting.
                if inbox == Inbox::Priority && self.requests.has_ordinary_calls() {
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
                self.requests.feed(self.now(), Inbox::Ordinary, None, &mut self.node);
            }
            WakeReason::Time => self.node.step(begun, Input::Tick),
            WakeReason::Finish => {
                if let Some(checkpoint) = self.shutdown.begin(begun, self.files.is_disk_full()) {
                    self.node.step(begun, checkpoint);
                }
            }
        }
        self.notes.stepped(self.now().since(begun));
        Ok(())
    }

    fn now(&self) -> Instant {
        self.links.host().time().now()
    }

    fn step_file_event(&mut self, event: FileEvent) -> Result<(), Failure> {
        let (now, phase) = (self.now(), self.shutdown.phase());
        let progress = self.files.complete(event, phase, &mut self.receptions, &mut self.notes)?;
        if let Some(input) = progress.input {
            self.node.step(now, input);
        }
        if let Some(mark) = progress.persisted {
            self.publisher.prepare();
            self.node.step(now, Input::Persisted { mark });
        }
        Ok(())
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
        if self.is_taken_by_shadow(&peer_input) {
            return Ok(());
        }
        self.notes.on_peer_input(&peer_input);
        self.publisher.prepare();
        let input = match peer_input {
            // That sender stands for the member's own planner.
            PeerInput::Message { from: NodeId::NONE, .. } => Input::Tick,
            PeerInput::Message { from, message } => Input::Peer { from, message },
            PeerInput::Up { peer, version } => Input::LinkUp { peer, version },
            PeerInput::Down { peer } => Input::LinkDown { peer },
            PeerInput::ProcessGone { peer } => Input::Gone { peer },
            PeerInput::StreamOpened {
                peer,
                channel,
                queue,
                checks_term,
                takes_extensions: takes,
            } => {
                self.links.attach_stream(peer, channel, queue, checks_term);
                if channel == Channel::Messages {
                    let input = Input::PeerChecksTerm { peer, checks: checks_term };
                    self.node.step(now, input);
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
                // The sender logs a failure, since it knows the reason.
                if arrived {
                    self.notes.snapshot_sent(peer, arrived);
                }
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
            PeerInput::RemovedFromCluster if self.shutdown.has_autopilot() => {
                self.notes.refused_as_removed();
                Input::Tick
            }
            PeerInput::RemovedFromCluster => {
                self.notes.log_removal();
                self.shutdown.stop_server();
                return Ok(());
            }
        };
        self.node.step(now, input);
        Ok(())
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
                    } else if message.body == Body::TimeoutNow && self.node.has_higher_priority(to)
                    {
                        self.notes.log_transfer_by_priority(to);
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
                Output::Leave => self.shutdown.leave(self.now()),
                Output::Persist { .. } | Output::Store { .. } | Output::Defragment => {
                    self.files.write(output, &mut self.notes);
                }
                Output::Spill(batch) => {
                    if let Some(end) = self.files.begin_spill(*batch, &mut self.notes) {
                        self.node.step(self.now(), end);
                    }
                }
                Output::Applied(batch) => {
                    self.publisher.publish(&batch, self.node.status());
                    self.notes.observe_usage(batch.view.kv.database_usage());
                }
                Output::Reply { ticket, reply } => {
                    self.shutdown.observe_reply(ticket);
                    self.requests.reply(ticket, reply);
                }
                Output::Note(note) => {
                    match note {
                        Note::LogLost { leader, committed, last } => {
                            // A sole voter has led by itself, so it may have writes that the leader lacks.
                            let reason = match self.node.view().cluster.voters().count() {
                                1 => QuarantineReason::Copied,
                                _ => QuarantineReason::Outdated,
                            };
                            self.shutdown.abandon_files(reason, log_lost(leader, committed, last));
                        }
                        Note::LogDiverged { index } if self.shutdown.has_autopilot() => {
                            let line =
                                format!("the leader contradicts committed entry {}", index.0);
                            self.shutdown
                                .abandon_files(QuarantineReason::Diverged, Failure::new(line));
                        }
                        Note::LogDiverged { .. } => self.silence_shadow(),
                        Note::Published => self.publisher.set_listed(),
                        _ => {}
                    }
                    self.notes.note(self.links.host().time(), &note);
                }
            }
        }
        self.links.drop_removed_peers();
        self.follow_promotion();
        let status = self.node.status();
        self.notes.update_status(status);
        if let Some(turn) = self.files.archive_turn() {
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
        "entry {index} of term {term} in the log of member {peer} cannot be applied here: {why}; \
         start a version that knows it, or start this one again once the others' log begins after \
         that entry",
        index = index.0,
        term = term.0
    ))
}
