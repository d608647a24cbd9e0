//! Carries out the scenario's actions.

use super::bus::report_links;
use super::member::Member;
use super::serve::Requester;
use super::{Walk, WalkEvent};
use crate::judge::availability::effects::{Cue, Effect, NO_COPY, NO_DATA, NO_LEADER};
use crate::language::{Action, Size};
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::membership::{MembershipChange, MembershipState};
use crate::run::Violation;
use crate::run::history::Call;
use keel_core::{Input, Instant, Order};
use std::time::Duration;

impl Walk {
    pub(super) fn has_consent(&mut self, action: &Action) -> bool {
        self.consent.as_mut().is_none_or(|consent| consent(action, self.members.redundancy()))
    }

    pub(super) fn run_action(&mut self, action: &Action) -> Result<(), Violation> {
        let resolved = ResolvedAction::new(action, |target| self.members.resolve_target(target));
        let recorded = self.env.on_action(&resolved);
        let effect =
            if resolved.misses() { recorded } else { self.carry_out(&resolved, recorded)? };
        self.env.on_effect(&resolved, effect);
        Ok(())
    }

    /// `recorded` is the effect on the monitor's record of faults, from which links and disks read some of theirs.
    fn carry_out(
        &mut self,
        resolved: &ResolvedAction,
        recorded: Effect,
    ) -> Result<Effect, Violation> {
        let (these, this) = (&resolved.these, resolved.this().unwrap_or_default());
        let runs = |at: &usize| self.members[*at].running_process.is_some();
        let on_processes = Effect::of_change(these.iter().any(runs));
        Ok(match resolved.action {
            Action::Kill(_) | Action::PowerOff(_) => {
                let power = matches!(resolved.action, Action::PowerOff(_));
                these.iter().for_each(|at| self.end_process(*at, power));
                on_processes
            }
            Action::Start(_) => {
                let can_start = these.iter().any(|at| self.can_start(*at));
                these.iter().try_for_each(|at| self.start_again(*at))?;
                Effect::of_change(can_start)
            }
            Action::Pause(_, time) => {
                let until = self.env.now().after(time).min(self.env.end_of_faults());
                self.each(these, |member| member.suspended_until = until);
                on_processes
            }
            Action::ThrottleCpu(_, runs, _) => {
                for &member in these {
                    let since = self.env.now();
                    self.env.schedule_after(runs, WalkEvent::Throttle { member, since });
                }
                recorded
            }
            Action::UnthrottleCpu(_) => recorded,
            Action::ClockSpeed(_, rate) => {
                for &at in these {
                    self.members[at].clock.drift(self.env.now(), rate);
                    // A deadline may have passed on the faster clock.
                    self.step_member(at, None)?;
                }
                Effect::Done
            }
            Action::KillNextLeader(soon) => {
                self.ambush.kill_next_leader(soon);
                Effect::Awaits(Cue::LeaderKilled)
            }
            Action::IsolateNextLeader(soon) => {
                self.ambush.isolate_next_leader(soon);
                Effect::Awaits(Cue::LeaderIsolated)
            }
            Action::Set(ref knob, ref value) => {
                let before = self.env.knobs().clone();
                self.env.set_knob(knob, value);
                Effect::of_change(before != *self.env.knobs())
            }
            Action::MoveLeader(_) => self.transfer(this)?,
            Action::Compact => self.compact(),
            Action::Defragment(_) => self.defragment(these)?,
            Action::Permit(rights) => self.permit(rights)?,
            Action::Add(_) => self.reconfigure(this, MembershipChange::Add)?,
            Action::AddLearner(_) => self.reconfigure(this, MembershipChange::AddLearner)?,
            Action::Promote(_) => self.reconfigure(this, MembershipChange::Promote)?,
            Action::Remove(_) => self.reconfigure(this, MembershipChange::Remove)?,
            _ => (self.change_links(resolved, recorded))
                .or_else(|| self.change_disks(resolved, recorded, on_processes))
                .unwrap_or_else(|| unreachable!("the level core lacks `{resolved}`")),
        })
    }

    /// `None` if the action is not about links.
    fn change_links(&mut self, resolved: &ResolvedAction, recorded: Effect) -> Option<Effect> {
        let (these, pairs) = (&resolved.these, resolved.pairs());
        let both_ways = resolved.pairs().flat_map(|(a, b)| [(a, b), (b, a)]);
        match resolved.action {
            Action::Cut(..) => {
                pairs.for_each(|(a, b)| self.bus.cut_both(a, b, &self.members, &mut self.env))
            }
            Action::CutOneWay(..) => pairs.for_each(|(a, b)| self.bus.cut(a, b)),
            Action::Reconnect(..) => both_ways.for_each(|(a, b)| self.bus.end_cut(a, b)),
            Action::Hold(..) => both_ways.for_each(|(a, b)| self.bus.hold(a, b)),
            Action::Release => self.bus.release(&mut self.env),
            Action::BlockClients(_) => self.each(these, |member| member.hidden = true),
            Action::IsolateForever(_) => {
                self.each(these, |member| (member.abandoned, member.hidden) = (true, true));
                these.iter().for_each(|at| self.bus.abandon(*at));
            }
            Action::SlowLinks(_, factor) => {
                these.iter().for_each(|at| self.bus.drag(*at, factor));
                return Some(Effect::Done);
            }
            Action::Heal => {
                let effect = if self.bus.has_cuts() { Effect::Done } else { recorded };
                self.heal();
                return Some(effect);
            }
            Action::LosePackets(..)
            | Action::LoseLargePackets(..)
            | Action::LimitBandwidth(..)
            | Action::Delay(..) => {}
            _ => return None,
        }
        Some(recorded)
    }

    /// `None` if the action is not about disks.
    fn change_disks(
        &mut self,
        resolved: &ResolvedAction,
        recorded: Effect,
        on_processes: Effect,
    ) -> Option<Effect> {
        let these = &resolved.these;
        let mut each = |effect, change: &dyn Fn(&mut Member)| {
            self.each(these, change);
            effect
        };
        Some(match resolved.action {
            Action::HangDisk(_) | Action::FixDisk(_) | Action::SlowDisk(..) => recorded,
            Action::FillDisk(_) => each(recorded, &|it| it.device.full = true),
            Action::LimitDisk(_, Size(bytes)) => each(recorded, &|it| it.device.size = Some(bytes)),
            Action::FreeDisk(_) => each(recorded, &|it| it.device.free()),
            Action::FailDisk(_) => each(on_processes, &|it| it.device.broken = true),
            Action::TearWrite(_) => each(Effect::Done, &|it| it.device.truncates_next_write = true),
            Action::IgnoreSyncs(_) => each(Effect::Done, &|it| it.device.ignores_syncs = true),
            Action::CopyDisk(_) => {
                each(Effect::Done, &|it| it.saved_device = Some(it.device.clone()))
            }
            Action::PowerOffAt(_, nth) => {
                each(Effect::Awaits(Cue::PowerLoss), &|it| it.power_loss_in = Some(nth))
            }
            Action::Corrupt(_) => each(Effect::Awaits(Cue::FlippedBit), &|it| it.rot_due = true),
            Action::CorruptNow(_) => {
                let flipped =
                    these.iter().filter(|at| self.disks.rot(&mut self.members[**at].device));
                Effect::done_or(flipped.count() > 0, NO_DATA)
            }
            Action::WipeDisk(_) => {
                these.iter().for_each(|at| self.replace_disk(*at, Device::default()));
                Effect::Done
            }
            Action::RevertDisk(_) => {
                let copy = |at: &usize| Some((*at, self.members[*at].saved_device.clone()?));
                let copies: Vec<_> = these.iter().filter_map(copy).collect();
                let effect = Effect::done_or(!copies.is_empty(), NO_COPY);
                copies.into_iter().for_each(|(at, copy)| self.replace_disk(at, copy));
                effect
            }
            _ => return None,
        })
    }

    fn each(&mut self, these: &[usize], change: impl Fn(&mut Member)) {
        these.iter().for_each(|at| change(&mut self.members[*at]));
    }

    fn replace_disk(&mut self, at: usize, device: Device) {
        self.end_process(at, false);
        self.members[at].device = device;
    }

    /// Ends all cuts, holds and delays.
    pub(super) fn heal(&mut self) {
        for member in self.members.iter_mut().filter(|member| !member.abandoned) {
            member.hidden = false;
        }
        self.bus.heal(&mut self.env);
    }

    /// Suspends a process for the rest of its period, unless that limit of CPU time has ended.
    pub(super) fn throttle(&mut self, member: usize, since: Instant) {
        let throttle = self.env.faults().member(member).throttle;
        let Some(throttle) = throttle.filter(|it| it.since == since) else { return };
        let runs_at = throttle.runs_at(self.env.now()).min(self.env.end_of_faults());
        let until = &mut self.members[member].suspended_until;
        *until = runs_at.max(*until);
        self.env.schedule_after(throttle.period, WalkEvent::Throttle { member, since });
    }

    pub(super) fn end_process(&mut self, at: usize, power: bool) {
        if self.disks.stop(at, power, &mut self.members, &mut self.env) {
            report_links(at, false, &self.members, &mut self.env);
            if !power {
                self.bus.report_process_end(at, &self.members, &mut self.env);
            }
        }
    }

    fn can_start(&self, at: usize) -> bool {
        let Member { running_process, membership, repair, .. } = &self.members[at];
        running_process.is_none() && *membership == MembershipState::In && repair.is_none()
    }

    pub(super) fn start_again(&mut self, at: usize) -> Result<(), Violation> {
        if !self.can_start(at) {
            return Ok(());
        }
        // A broken disk was replaced by one with the same content; a full one stays full.
        self.members[at].device.broken = false;
        self.start(at)?;
        if self.members[at].running_process.is_some() {
            report_links(at, true, &self.members, &mut self.env);
        }
        Ok(())
    }

    fn transfer(&mut self, to: usize) -> Result<Effect, Violation> {
        let Some(from) = self.members.leader() else { return Ok(Effect::Missed(NO_LEADER)) };
        let ticket = self.env.ticket();
        let order = Order::MoveLeader { to: self.members[to].id };
        self.submit_request(from, ticket, Requester::Plan, Input::Admin { ticket, order })?;
        Ok(if from == to { Effect::UNCHANGED } else { Effect::Awaits(Cue::Election) })
    }

    fn defragment(&mut self, these: &[usize]) -> Result<Effect, Violation> {
        for &at in these {
            if self.members.is_awake(at, &self.env) {
                let (ticket, requester) =
                    (self.env.ticket(), Requester::Action(Cue::Defragmentation));
                self.submit_request(at, ticket, requester, Input::Defragment { ticket })?;
            }
        }
        Ok(Effect::Awaits(Cue::Defragmentation))
    }

    fn compact(&mut self) -> Effect {
        let Some(member) = self.members.leader() else { return Effect::Missed(NO_LEADER) };
        let revision = self.oracle.committed_history().last_revision();
        let operation = self.clients.begin_unowned(Call::Compact { revision }, self.env.now());
        let request = WalkEvent::Request { client: usize::MAX, operation, member };
        self.env.schedule_after(Duration::from_millis(1), request);
        Effect::Awaits(Cue::Compaction)
    }
}
