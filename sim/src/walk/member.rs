//! A member: the core's state machines, driven as a runtime drives them. It steps the node, carries
//! out every output, passes plans to the disk in order, reports durable data, and stops if the disk
//! fails.

use super::archive::Archiver;
use super::clock::Clock;
use super::decisions::StepTimes;
use super::disk::LastCommit;
use super::quota_recovery::OwnAlarm;
use super::recorder::RecordedNode;
use super::repair::RepairProgress;
use super::roster::MembershipState;
use super::serve::PendingRequest;
use super::{Walk, WalkEvent};
use crate::coverage::CoveragePoint;
use crate::device::{Device, Fault};
use crate::invariants::durability::Promises;
use crate::invariants::memory::UnwrittenChanges;
use crate::invariants::quorum::Durable;
use crate::invariants::space::SpaceBudget;
use crate::invariants::tickets::OpenTickets;
use crate::invariants::tokens::IssuedTokens;
use crate::invariants::{Violation, check_quorum};
use crate::random::Random;
use crate::scenario::Knobs;
use keel_core::auth::{Token, Tokens};
use keel_core::disk::{DiskOp, File, Lane};
use keel_core::limits::WATCH_STEP_MAX;
use keel_core::raft::Body;
use keel_core::watch::{self, Hub, HubInput};
use keel_core::{
    Index, Input, Instant, Node, NodeId, Note, Output, Planner, Resources, Term, Ticket, View,
};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// How long an unused token stays valid.
const TOKEN_TTL: Duration = Duration::from_secs(1);

/// A member, whether its process runs or not.
pub(super) struct Member {
    pub(super) device: Device,
    /// A copy of the device from [`Action::CopyDisk`](crate::scenario::Action::CopyDisk).
    pub(super) saved_device: Option<Device>,
    pub(super) promises: Promises,
    /// The log that is durable on its disk.
    pub(super) durable: Durable,
    pub(super) running_process: Option<Box<Process>>,
    /// The number of starts.
    pub(super) boot: u64,
    /// Whether it runs an older release: see [`Knobs::old`].
    pub(super) old: bool,
    pub(super) is_monitored: bool,
    /// The version of its last start.
    pub(super) version: String,
    issued_tokens: IssuedTokens,
    pub(super) membership: MembershipState,
    /// Whether its removal was requested.
    pub(super) removal_requested: bool,
    /// Disconnected until the end.
    pub(super) abandoned: bool,
    /// The process is suspended until then.
    pub(super) suspended_until: Instant,
    /// Whether clients cannot reach it.
    pub(super) hidden: bool,
    /// The power fails at the n-th disk operation from now.
    pub(super) power_loss_in: Option<u64>,
    /// A bit will be flipped before the next start.
    pub(super) rot_due: bool,
    /// A bit was flipped, and any start may find it.
    pub(super) rotten: bool,
    /// The progress of its repair, if its disk is damaged.
    pub(super) repair: Option<RepairProgress>,
    pub(super) clock: Clock,
}

/// The memory of a process.
pub(super) struct Process {
    pub(super) node: RecordedNode,
    pub(super) hub: Hub,
    /// The state after its last applied batch.
    pub(super) published: View,
    /// The pending requests.
    pub(super) pending_requests: OpenTickets<PendingRequest>,
    /// The requests that their clients have canceled. A reply may have been on its way.
    pub(super) canceled: BTreeSet<Ticket>,
    pub(super) tokens: Tokens,
    pub(super) space: SpaceBudget,
    pub(super) unwritten: UnwrittenChanges,
    /// Whether it has proposed its NOSPACE alarm in this turn.
    pub(super) has_raised_alarm: bool,
    pub(super) own_alarm: OwnAlarm,
    pub(super) steps: StepTimes,
    /// The term that it leads, as of its last note.
    led: Option<Term>,
    /// When it last had contact with a peer, or had no need to.
    last_contact: Instant,
    /// Whether the end of the driver's turn is scheduled.
    is_in_turn: bool,
    pub(super) planner: Planner,
    /// Whether the planner has had new input since it last had nothing to do.
    pub(super) planner_has_input: bool,
    pub(super) log: Option<PlanInFlight>,
    pub(super) bulk: Option<PlanInFlight>,
    /// The newest commit, until its seal was checked.
    pub(super) last_commit: Option<LastCommit>,
    /// The time for which the timer is set.
    wake: Option<Instant>,
    /// Writes the archive, if there is one.
    pub(super) archiver: Option<Archiver>,
    /// Why the process ends.
    pub(super) end: Option<ProcessEnd>,
}

/// Why a process ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessEnd {
    /// The power failed.
    Power,
    /// The disk failed.
    Disk(Fault),
    /// The member was removed from the cluster.
    Leave,
}

/// A plan that the disk is carrying out.
pub(super) struct PlanInFlight {
    pub(super) plan: u64,
    pub(super) ops: VecDeque<DiskOp>,
    /// The file and the offset of the write with which it ends, if it syncs that.
    pub(super) synced_write: Option<(File, u64)>,
}

impl Process {
    pub(super) fn new(
        node: RecordedNode,
        planner: Planner,
        space: SpaceBudget,
        resources: Resources,
    ) -> Process {
        let view = node.view();
        // The second member's steps are so small that transactions are too large for them.
        let step_limit = if node.status().id == NodeId(2) { 3 } else { WATCH_STEP_MAX };
        let hub = Hub::new(hub(step_limit), view.clone()).with_step_limit(step_limit);
        let (asked, log, bulk, wake, end) = (OpenTickets::default(), None, None, None, None);
        Process {
            node,
            hub,
            published: view,
            pending_requests: asked,
            canceled: BTreeSet::new(),
            tokens: Tokens::new(TOKEN_TTL),
            space,
            unwritten: UnwrittenChanges::new(resources),
            has_raised_alarm: false,
            own_alarm: OwnAlarm::default(),
            steps: StepTimes::default(),
            led: None,
            last_contact: Instant(0),
            is_in_turn: false,
            planner,
            planner_has_input: true,
            last_commit: None,
            log,
            bulk,
            wake,
            archiver: None,
            end,
        }
    }

    pub(super) fn flight(&mut self, lane: Lane) -> &mut Option<PlanInFlight> {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

impl Member {
    pub(super) fn new(at: usize, knobs: &Knobs) -> Member {
        let mut clocks = Random::stream(knobs.seed, &format!("clock {at}"));
        Member {
            device: Device::default(),
            saved_device: None,
            promises: Promises::default(),
            durable: Durable::default(),
            running_process: None,
            boot: 0,
            old: false,
            is_monitored: false,
            version: String::new(),
            issued_tokens: IssuedTokens::default(),
            membership: if (at as u64) < knobs.members {
                MembershipState::In
            } else {
                MembershipState::NeverStarted
            },
            removal_requested: false,
            abandoned: false,
            suspended_until: Instant(0),
            hidden: false,
            power_loss_in: None,
            rot_due: false,
            rotten: false,
            repair: None,
            clock: Clock::new(clocks.between(1000 - knobs.skew, 1000 + knobs.skew)),
        }
    }

    /// Counts a disk operation. Returns whether the power fails during it.
    pub(super) fn count_disk_op(&mut self) -> bool {
        let Some(left) = &mut self.power_loss_in else { return false };
        *left -= 1;
        self.power_loss_in.take_if(|left| *left == 0).is_some()
    }
}

/// A hub with small limits, so that fragments, catch-up and waiting also occur in a small store.
fn hub(step_limit: usize) -> watch::HubConfig {
    watch::HubConfig {
        progress_interval: Duration::from_millis(500),
        fragment_bytes: 64,
        answer_bytes: 512,
        scan_max: if step_limit < WATCH_STEP_MAX { 2 } else { 8 },
        catch_up_max: 2,
        ..watch::HubConfig::default()
    }
}

impl Walk {
    /// Whether a member's process runs and is not suspended.
    pub(super) fn is_awake(&self, at: usize) -> bool {
        self.members[at].running_process.is_some() && self.members[at].suspended_until <= self.now
    }

    /// Steps a member with an input, if there is one, and carries out everything that follows. The
    /// driver may take further inputs before that.
    pub(super) fn step_member(&mut self, at: usize, input: Option<Input>) -> Result<(), Violation> {
        let clock = self.members[at].clock.reading_at(self.now);
        let Some(mut life) = self.members[at].running_process.take() else { return Ok(()) };
        life.steps.on_step(self.now, clock, self.scenario.knobs.election_timeout());
        if let Some(input) = input {
            if matches!(&input, Input::Peer { message, .. } if !message.is_extension()) {
                life.last_contact = self.now;
            }
            life.node.step(clock, input);
            if !self.quiet && self.turns.happens(self.scenario.knobs.batch) {
                if !std::mem::replace(&mut life.is_in_turn, true) {
                    let (lasts, boot) =
                        (self.turns.span(self.scenario.knobs.delay * 2), self.members[at].boot);
                    self.schedule_after(lasts, WalkEvent::Poll { member: at, boot });
                } else {
                    self.reached_points.count_reached(CoveragePoint::InputsBatched);
                }
                self.members[at].running_process = Some(life);
                return Ok(());
            }
        }
        loop {
            match life.end {
                Some(ProcessEnd::Power) => {
                    self.log_event(&format!("{} loses its power", Walk::name(at)));
                    self.lose_power(at, life);
                    self.report_links(at, false);
                    return Ok(());
                }
                Some(ProcessEnd::Disk(fault)) => {
                    self.disk_fails(at, fault);
                    return Ok(());
                }
                Some(ProcessEnd::Leave) | None => {}
            }
            while let Some(output) = life.node.poll() {
                self.handle_output(at, &mut life, clock, output)?;
            }
            if !self.start_plans(at, &mut life, clock)
                && matches!(life.end, None | Some(ProcessEnd::Leave))
            {
                break;
            }
        }
        self.spend_time(at, &mut life)?;
        self.check_seal(at, &mut life, clock)?;
        self.check_own_alarm(at, &mut life)?;
        self.check_redirection(at, &life)?;
        self.fingerprint(&life.node);
        if life.end == Some(ProcessEnd::Leave) {
            if life.node.status().leader == Walk::id(at) {
                self.reached_points.count_reached(CoveragePoint::LeaderLeft);
            }
            self.leave(at);
            return Ok(());
        }
        self.set_timer(at, &mut life);
        self.members[at].running_process = Some(life);
        Ok(())
    }

    /// Keeps a member busy for as long as the steps of its turn take.
    fn spend_time(&mut self, at: usize, life: &mut Process) -> Result<(), Violation> {
        let work = std::mem::take(&mut life.node.work);
        let takes = self.scenario.knobs.work * u32::try_from(work.visits).unwrap_or(u32::MAX);
        if !takes.is_zero() {
            let busy_until = &mut self.members[at].suspended_until;
            *busy_until = self.now.max(*busy_until).after(takes);
        }
        work.check(&Walk::name(at))
    }

    /// A driver has taken the last input of its turn.
    pub(super) fn end_turn(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let still = member.suspended_until;
        let Some(life) = member.running_process.as_mut().filter(|_| member.boot == boot) else {
            return Ok(());
        };
        if still > self.now {
            self.schedule_at(still, WalkEvent::Poll { member: at, boot });
            return Ok(());
        }
        life.is_in_turn = false;
        self.step_member(at, None)
    }

    /// Adds a node's state to the trace: a summary at each turn, a full digest at some.
    fn fingerprint(&mut self, node: &Node) {
        let status = node.status();
        self.mark(status.term.0 << 32 ^ status.commit.0 << 16 ^ status.applied.0);
        if self.events.0.is_multiple_of(64) {
            self.mark(node.digest());
        }
    }

    fn handle_output(
        &mut self,
        at: usize,
        life: &mut Process,
        clock: Instant,
        output: Output,
    ) -> Result<(), Violation> {
        match output {
            Output::Send { to, message } => {
                self.members[at].promises.record_message(to, &message);
                self.leaders.check_message_term(Walk::id(at), &message)?;
                self.check_message(at, life, &message.body)?;
                self.send(at, Walk::member_index(to), message);
            }
            Output::SendState { to, state, message } => {
                self.send_state(at, Walk::member_index(to), message.term, &state);
            }
            Output::Persist { mark, write } => {
                self.members[at].promises.record_write(&write);
                self.logs.record_entries(&write)?;
                self.once.record_tickets(&write);
                self.reference.record_entries(&write);
                if life.led.is_some() {
                    self.renew_beside_checkpoints(at, &write.entries);
                    // The leader of two voters stores the commit of a removal before it reports that.
                    self.committed(life, write.hard.map_or(Index(0), |hard| hard.commit))?;
                }
                self.note_own_alarms(at, life, write.entries.iter().map(|entry| &entry.payload));
                if write.cut_from.is_some() {
                    self.reached_points.count_reached(CoveragePoint::LogCut);
                }
                self.members[at].durable.begin_write(mark, &write);
                life.planner.persist(mark, write);
                life.planner_has_input = true;
            }
            Output::Store { mark, checkpoint } => {
                self.reference.check_checkpoint(&Walk::name(at), &checkpoint)?;
                let logged = self.members[at].durable.term(checkpoint.index);
                if logged.is_some_and(|term| term != checkpoint.term) {
                    self.members[at].promises.record_conflicting_snapshot(checkpoint.index);
                }
                self.members[at].durable.begin_checkpoint(mark, checkpoint.index);
                life.unwritten.begin_checkpoint(checkpoint.index, checkpoint.kv.revision());
                life.planner.store(mark, checkpoint);
                life.planner_has_input = true;
            }
            Output::Defragment => life.planner.defragment(),
            Output::Spill(batch) => self.begin_spill(at, life, *batch),
            Output::Applied(batch) => {
                let log = &self.members[at].durable;
                self.once.check_applied_once(batch.view.index, |index| log.term(index))?;
                self.quorum.applied(batch.view.index)?;
                self.advance_reference(at, batch.view.index)?;
                self.committed_history.record_batch(Walk::id(at), &batch, self.now)?;
                life.unwritten.check_applied(&Walk::name(at), &batch.events)?;
                life.published = batch.view.clone();
                life.hub.step(clock, HubInput::Applied(batch));
                self.deliver(at, life)?;
            }
            Output::Reply { ticket, reply } => self.reply(at, life, ticket, reply)?,
            Output::Note(Note::Committed { index }) => self.committed(life, index)?,
            Output::Note(note) => {
                match note {
                    Note::BecameLeader { term } => life.led = Some(term),
                    Note::BecameFollower { .. } => life.led = None,
                    Note::CheckpointFinished { index } => life.unwritten.end_checkpoint(index),
                    Note::StateInstalled { .. } => life.unwritten.replace_state(),
                    _ => {}
                }
                life.own_alarm.on_note(Walk::id(at), &note);
                self.check_decision(at, life, &note)?;
                self.note(at, &note)?;
            }
            Output::Leave => life.end = Some(ProcessEnd::Leave),
            Output::Token(change) => {
                if let Token::Issued { token, .. } = &change {
                    self.members[at].issued_tokens.record(&Walk::name(at), token)?;
                    self.reached_points.count_reached(CoveragePoint::TokenIssued);
                    self.newest_token.clone_from(token);
                }
                life.tokens.hear(clock, change);
            }
            // All members know each other's URLs.
            Output::Members(_) => life.last_contact = self.now,
        }
        Ok(())
    }

    /// Checks whether a member has a cause to send a message.
    fn check_message(
        &mut self,
        at: usize,
        life: &mut Process,
        body: &Body,
    ) -> Result<(), Violation> {
        match body {
            Body::Propose { payloads } => {
                self.note_own_alarms(at, life, payloads.iter());
                Ok(())
            }
            Body::Heartbeat { .. } if life.published.cluster.voters().count() > 1 => {
                let silence =
                    self.now.since(life.last_contact.max(self.members[at].suspended_until));
                check_quorum::check(&Walk::name(at), silence, self.scenario.knobs.tick * 10)
            }
            _ => Ok(()),
        }
    }

    /// A member reports its commit index.
    fn committed(&mut self, life: &Process, index: Index) -> Result<(), Violation> {
        if !self.quorum.is_above_commit(index) {
            return Ok(());
        }
        let disk =
            |id: NodeId| self.members.get(Walk::member_index(id)).map(|member| &member.durable);
        let (before, now) = (&life.published.cluster, life.node.view().cluster);
        // The member may have left the term of the commit within the same turn.
        let term = life.led.unwrap_or(life.node.status().term);
        self.quorum.check_commit(index, term, [before, &now], disk)
    }

    fn note(&mut self, at: usize, note: &Note) -> Result<(), Violation> {
        match note {
            Note::BecameCandidate { term } => self.leaders.record_campaign(*term),
            Note::BecameLeader { term } => {
                self.leaders.record_leader(Walk::id(at), *term)?;
                self.quorum.check_elected_log(*term, &self.members[at].durable)?;
                self.reached_points.count_reached(CoveragePoint::Elected);
                self.log_event(&format!("{} leads in term {}", Walk::name(at), term.0));
                self.elected(at);
            }
            Note::LeaderGone { .. } => self.reached_points.count_reached(CoveragePoint::LeaderGone),
            Note::ProposalRetried => self.reached_points.count_reached(CoveragePoint::Retried),
            Note::CheckpointFinished { .. } => {
                self.reached_points.count_reached(CoveragePoint::Checkpoint)
            }
            Note::CompactionFinished { .. } => {
                self.reached_points.count_reached(CoveragePoint::Compacted)
            }
            Note::LeaseExpired { .. } => {
                self.reached_points.count_reached(CoveragePoint::LeaseExpired)
            }
            Note::StateInstalled { from, .. } => {
                self.reached_points.count_reached(CoveragePoint::StateTaken);
                let from = Walk::name(Walk::member_index(*from));
                self.log_event(&format!("{} takes its state from {from}", Walk::name(at)));
            }
            Note::PeerRefused { peer, why } => {
                return Err(Violation::new(
                    "refused",
                    format!("refused a message of {peer}: {why}"),
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// Sets a member's timer, unless it is set for an earlier time.
    fn set_timer(&mut self, at: usize, life: &mut Process) {
        let seal = life.planner.tick(self.members[at].clock.reading_at(self.now));
        let due = [life.node.deadline(), life.hub.deadline(), seal].into_iter().flatten().min();
        let Some(due) = due.map(|due| self.members[at].clock.time_of_reading(due)) else { return };
        let due = due.max(self.now);
        if life.wake.is_none_or(|set| due < set) {
            life.wake = Some(due);
            let boot = self.members[at].boot;
            self.schedule_at(due, WalkEvent::Wake { member: at, boot });
        }
    }

    pub(super) fn on_timer(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let (still, now) = (member.suspended_until, self.now);
        let clock = member.clock.reading_at(now);
        let Some(life) = member.running_process.as_mut().filter(|_| member.boot == boot) else {
            return Ok(());
        };
        // The timer was replaced by an earlier one.
        if life.wake != Some(now) {
            return Ok(());
        }
        if still > now {
            life.wake = Some(still);
            self.schedule_at(still, WalkEvent::Wake { member: at, boot });
            return Ok(());
        }
        life.wake = None;
        if life.hub.deadline().is_some_and(|due| due <= clock) {
            let mut life = member.running_process.take().expect("the member runs");
            life.hub.step(clock, HubInput::Tick);
            self.deliver(at, &mut life)?;
            self.members[at].running_process = Some(life);
        }
        self.step_member(at, Some(Input::Tick))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn a_member_that_refuses_another_ones_word_is_seen() {
        let mut world = Walk::new(Scenario::without_actions(Knobs::default()));
        let note = Note::PeerRefused { peer: Walk::id(1), why: "it cuts what is committed" };
        assert!(world.note(0, &note).is_err());
    }
}
