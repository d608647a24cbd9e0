//! A member: the core's state machines, driven as a runtime drives them. It steps the node, carries
//! out every output, passes plans to the disk in order, reports durable data, and stops if the disk
//! fails.

use super::bus::{NetworkEvent, report_links};
use super::disk::{check_seal, disk_fails};
use super::hub::PacedHub;
use super::member::{Process, ProcessEnd};
use super::oracle::check_health;
use super::serve::Requester;
use super::{Walk, WalkEvent, member_index, member_name};
use crate::judge::availability::effects::Cue;
use crate::language::CoveragePoint;
use crate::run::Violation;
use keel_core::raft::Message;
use keel_core::store::auth::Token;
use keel_core::watch::HubInput;
use keel_core::{Input, Instant, NodeId, Note, Output, SpillBatch};

impl Walk {
    /// Steps a member with an input, if there is one, and carries out everything that follows. The
    /// driver may take further inputs before that.
    pub(super) fn step_member(&mut self, at: usize, input: Option<Input>) -> Result<(), Violation> {
        let clock = self.members[at].clock.reading_at(self.env.now());
        let Some(mut life) = self.members[at].running_process.take() else { return Ok(()) };
        life.steps.on_step(self.env.now(), clock, self.env.knobs().election_timeout());
        if let Some(input) = input {
            if matches!(&input, Input::Peer { message, .. } if !message.is_extension() || *message == Message::progress())
            {
                life.last_contact = self.env.now();
            }
            life.node.step(clock, input);
            if !self.env.is_quiet() && self.turns.happens(self.env.knobs().batch) {
                if !std::mem::replace(&mut life.is_in_turn, true) {
                    let (lasts, boot) =
                        (self.turns.span(self.env.knobs().delay * 2), self.members[at].boot);
                    self.env.schedule_after(lasts, WalkEvent::Poll { member: at, boot });
                } else {
                    self.env.count_reached(CoveragePoint::InputsBatched);
                }
                self.members[at].running_process = Some(life);
                return Ok(());
            }
        }
        loop {
            match life.end {
                Some(ProcessEnd::Power) => {
                    self.env.log_event(&format!("{} loses its power", member_name(at)));
                    self.env.on_cue(Cue::PowerLoss, at);
                    self.disks.lose_power(at, life, &mut self.members, &mut self.env);
                    report_links(at, false, &self.members, &mut self.env);
                    return Ok(());
                }
                Some(ProcessEnd::Disk(fault)) => {
                    disk_fails(at, fault, &mut self.members, &mut self.env);
                    return Ok(());
                }
                Some(ProcessEnd::Leave) | None => {}
            }
            while let Some(output) = life.node.poll() {
                self.handle_output(at, &mut life, clock, output)?;
            }
            if !self.disks.start_plans(at, &mut life, clock, &mut self.members, &mut self.env)
                && matches!(life.end, None | Some(ProcessEnd::Leave))
            {
                break;
            }
        }
        self.spend_time(at, &mut life)?;
        check_seal(at, &mut life, clock, &self.members)?;
        self.oracle.check_own_alarm(at, &mut life, &mut self.env)?;
        check_health(at, &life, &self.env)?;
        self.env.fingerprint(&life.node);
        if life.end == Some(ProcessEnd::Leave) {
            if life.node.status().leader == self.members[at].id {
                self.env.count_reached(CoveragePoint::LeaderLeft);
            }
            self.leave(at);
            return Ok(());
        }
        self.set_timer(at, &mut life);
        self.members[at].running_process = Some(life);
        Ok(())
    }

    /// Keeps a member busy for as long as the steps of its turn take, and checks that each was short.
    fn spend_time(&mut self, at: usize, life: &mut Process) -> Result<(), Violation> {
        let work = std::mem::take(&mut life.node.work);
        let takes = self.env.knobs().work * u32::try_from(work.visits).unwrap_or(u32::MAX);
        if !takes.is_zero() {
            let busy_until = &mut self.members[at].suspended_until;
            *busy_until = self.env.now().max(*busy_until).after(takes);
        }
        let name = member_name(at);
        [work, life.planner_work, life.hub.work].iter().try_for_each(|work| work.check(&name))
    }

    /// A driver has taken the last input of its turn.
    pub(super) fn end_turn(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let still = member.suspended_until;
        let Some(life) = member.running_process.as_mut().filter(|_| member.boot == boot) else {
            return Ok(());
        };
        if still > self.env.now() {
            self.env.schedule_at(still, WalkEvent::Poll { member: at, boot });
            return Ok(());
        }
        life.is_in_turn = false;
        self.step_member(at, None)
    }

    fn handle_output(
        &mut self,
        at: usize,
        life: &mut Process,
        clock: Instant,
        output: Output,
    ) -> Result<(), Violation> {
        let Walk { env, members, bus, clients, oracle, .. } = self;
        oracle.check_output(at, life, &output, clients, members, env)?;
        super::timeline::record_clue(at, &output, env);
        match output {
            Output::Send { to, message } => bus.send(members[at].id, to, message, env),
            Output::SendState { to, state, message } => {
                bus.send_state(members[at].id, to, message.term, &state, members, env);
            }
            Output::Persist { mark, write } => {
                if life.led.is_some() {
                    clients.renew_beside_checkpoints(at, &write.entries, &mut self.variety, env);
                }
                life.planner.persist(mark, write);
                life.planner_has_input = true;
            }
            Output::Store { mark, checkpoint } => {
                life.planner.store(mark, checkpoint);
                life.planner_has_input = true;
            }
            Output::Defragment => life.planner.defragment(),
            Output::Spill(batch) => self.disks.begin_spill(at, life, *batch, members, env),
            Output::Applied(batch) => {
                life.published = batch.view.clone();
                life.hub.step(clock, HubInput::Applied(batch));
                self.watchers.deliver(at, life, members, env)?;
            }
            Output::Reply { ticket, reply } => self.reply(at, life, ticket, reply)?,
            Output::Note(Note::BecameLeader { .. }) => {
                env.on_election(at);
                env.schedule_after(env.knobs().tick, WalkEvent::RenewAtDeposed);
                self.ambush.elected(at, bus, members, env);
            }
            Output::Note(_) => {}
            Output::Leave => life.end = Some(ProcessEnd::Leave),
            Output::Token(change) => {
                if let Token::Issued { token, .. } = &change {
                    members.on_token_issued(at, token.expose_secret())?;
                    env.count_reached(CoveragePoint::TokenIssued);
                }
                life.tokens.hear(clock, change);
            }
            // All members know each other's URLs.
            Output::Members(_) => life.last_contact = env.now(),
        }
        Ok(())
    }

    /// Sets a member's timer, unless it is set for an earlier time.
    fn set_timer(&mut self, at: usize, life: &mut Process) {
        let seal = life.planner.tick(self.members[at].clock.reading_at(self.env.now()));
        let due = [life.node.deadline(), life.hub.deadline(), seal].into_iter().flatten().min();
        let Some(due) = due.map(|due| self.members[at].clock.time_of_reading(due)) else { return };
        let due = due.max(self.env.now());
        if life.wake.is_none_or(|set| due < set) {
            life.wake = Some(due);
            let boot = self.members[at].boot;
            self.env.schedule_at(due, WalkEvent::Wake { member: at, boot });
        }
    }

    pub(super) fn on_timer(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let member = &mut self.members[at];
        let (still, now) = (member.suspended_until, self.env.now());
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
            self.env.schedule_at(still, WalkEvent::Wake { member: at, boot });
            return Ok(());
        }
        life.wake = None;
        if life.hub.deadline().is_some_and(|due| due <= clock) {
            let mut life = member.running_process.take().expect("the member runs");
            life.hub.step(clock, HubInput::Tick);
            self.watchers.deliver(at, &mut life, &self.members, &mut self.env)?;
            self.members[at].running_process = Some(life);
        }
        self.step_member(at, Some(Input::Tick))
    }

    pub(super) fn end_spill(
        &mut self,
        at: usize,
        boot: u64,
        copy: Box<SpillBatch>,
    ) -> Result<(), Violation> {
        if self.members[at].boot != boot {
            return Ok(());
        }
        if self.env.faults().member(at).is_disk_hung
            || self.members[at].suspended_until > self.env.now()
        {
            self.env.schedule_after(
                self.env.knobs().tick,
                WalkEvent::Spilled { member: at, boot, copy },
            );
            return Ok(());
        }
        self.step_member(at, Some(Input::Spilled(copy)))
    }

    pub(super) fn on_arrival(&mut self, to: NodeId, what: NetworkEvent) -> Result<(), Violation> {
        if let NetworkEvent::Message { from, .. } = &what {
            self.bus.on_arrival(member_index(*from), member_index(to))?;
        }
        self.deliver_or_postpone(to, what)
    }

    /// Delivers a message, or postpones it while the process is suspended.
    pub(super) fn deliver_or_postpone(
        &mut self,
        to: NodeId,
        what: NetworkEvent,
    ) -> Result<(), Violation> {
        let at = member_index(to);
        let member = &self.members[at];
        if member.id != to || member.running_process.is_none() {
            return Ok(());
        }
        if member.suspended_until > self.env.now() {
            let still = member.suspended_until;
            self.env.schedule_at(still, WalkEvent::Postponed { to, what });
            return Ok(());
        }
        let input = match what {
            // It was sent to the previous process of this member, which was one of keel.
            NetworkEvent::Message { message, .. }
                if member.old && (message.is_for_one_term() || message.is_extension()) =>
            {
                return Ok(());
            }
            NetworkEvent::Message { from, message } => Input::Peer { from, message },
            NetworkEvent::Progress { from } => Input::Peer { from, message: Message::progress() },
            NetworkEvent::State { from, term, state } => Input::State { from, term, state },
            NetworkEvent::StateSent { peer, arrived } => Input::StateSent { peer, arrived },
            NetworkEvent::Up { peer } => {
                let are_keel = !self.members[member_index(peer)].old && !member.old;
                self.step_member(at, Some(Input::PeerChecksTerm { peer, checks: are_keel }))?;
                self.step_member(at, Some(Input::PeerTakesExtensions { peer, takes: are_keel }))?;
                Input::LinkUp { peer, version: self.members[member_index(peer)].version.clone() }
            }
            NetworkEvent::Lost { peer } => Input::Lost { peer },
            NetworkEvent::Down { peer } => Input::LinkDown { peer },
            NetworkEvent::Gone { peer } => Input::Gone { peer },
        };
        self.step_member(at, Some(input))
    }

    /// Steps a member's hub with an input, and carries out everything that follows. Does nothing
    /// while the process is suspended.
    pub(super) fn step_hub(&mut self, at: usize, input: HubInput) -> Result<(), Violation> {
        self.with_hub(at, |hub, clock| hub.step(clock, input))
    }

    pub(super) fn with_hub(
        &mut self,
        at: usize,
        step: impl FnOnce(&mut PacedHub, Instant),
    ) -> Result<(), Violation> {
        if self.members[at].suspended_until > self.env.now() {
            return Ok(());
        }
        let clock = self.members[at].clock.reading_at(self.env.now());
        let Some(mut life) = self.members[at].running_process.take() else { return Ok(()) };
        step(&mut life.hub, clock);
        let delivered = self.watchers.deliver(at, &mut life, &self.members, &mut self.env);
        self.members[at].running_process = Some(life);
        delivered?;
        self.step_member(at, None)
    }

    pub(super) fn step_archiver(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let question = self.archive.step(at, boot, &mut self.members, &mut self.env)?;
        let Some(question) = question else { return Ok(()) };
        let ticket = self.env.ticket();
        self.submit_request(at, ticket, Requester::Archiver, question(ticket))
    }
}
