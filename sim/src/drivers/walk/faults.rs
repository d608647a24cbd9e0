//! Carries out the plan's actions.

use super::bus::report_links;
use super::serve::Requester;
use super::{Walk, WalkEvent, member_id};
use crate::language::{Action, Size, Target};
use crate::machine::device::Device;
use crate::machine::faults::ResolvedAction;
use crate::machine::membership::{MembershipChange, MembershipState};
use crate::run::Violation;
use crate::run::history::Call;
use keel_core::{Input, Instant, Order};
use std::time::Duration;

impl Walk {
    pub(super) fn run_action(&mut self, number: usize) -> Result<(), Violation> {
        let action = self.env.scenario().actions[number].1.clone();
        let resolved = ResolvedAction::new(&action, |target| self.members.resolve_target(target));
        self.env.on_action(&resolved);
        match action {
            Action::Cut(these, those) => {
                self.pairs(these, those, |world, a, b| world.bus.cut_both(a, b, &mut world.env))
            }
            Action::CutOneWay(these, those) => {
                self.pairs(these, those, |world, a, b| world.bus.cut(a, b));
            }
            Action::Hold(these, those) => self.pairs(these, those, |world, a, b| {
                world.bus.hold(a, b);
                world.bus.hold(b, a);
            }),
            // These take effect through the monitor's record of faults.
            Action::LosePackets(..)
            | Action::LoseLargePackets(..)
            | Action::LimitBandwidth(..)
            | Action::Delay(..)
            | Action::UnthrottleCpu(_)
            | Action::HangDisk(_)
            | Action::FixDisk(_)
            | Action::SlowDisk(..) => {}
            Action::Release => self.bus.release(&mut self.env),
            Action::Heal => self.heal(),
            Action::BlockClients(these) => {
                self.each(these, |world, at| world.members[at].hidden = true)
            }
            Action::Kill(these) => self.each(these, |world, at| world.end_process(at, false)),
            Action::PowerOff(these) => self.each(these, |world, at| world.end_process(at, true)),
            Action::WipeDisk(these) => self.each(these, |world, at| {
                world.end_process(at, false);
                world.members[at].device = Device::default();
            }),
            Action::Start(these) => {
                for at in self.members.resolve_target(these) {
                    self.start_again(at)?;
                }
            }
            Action::Pause(these, long) => self.each(these, |world, at| {
                world.members[at].suspended_until =
                    world.env.now().after(long).min(world.env.end_of_faults());
            }),
            Action::FailDisk(these) => {
                self.each(these, |world, at| world.members[at].device.broken = true);
            }
            Action::FillDisk(these) => {
                self.each(these, |world, at| world.members[at].device.full = true);
            }
            Action::LimitDisk(these, Size(bytes)) => {
                self.each(these, |world, at| world.members[at].device.size = Some(bytes));
            }
            Action::FreeDisk(these) => {
                self.each(these, |world, at| world.members[at].device.free())
            }
            Action::ThrottleCpu(these, runs, _) => self.each(these, |world, member| {
                world
                    .env
                    .schedule_after(runs, WalkEvent::Throttle { member, since: world.env.now() });
            }),
            Action::MoveLeader(this) => return self.transfer(this),
            Action::IsolateNextLeader(soon) => self.ambush.isolate_next_leader(soon),
            Action::KillNextLeader(soon) => self.ambush.kill_next_leader(soon),
            Action::Set(knob, value) => self.env.set_knob(&knob, &value),
            Action::Compact => self.compact(),
            Action::Defragment(these) => return self.defragment(these),
            Action::Playbook => unreachable!("only the level world has naive clients"),
            Action::Permit(rights) => return self.permit(rights),
            Action::IsolateForever(these) => self.each(these, |world, at| {
                world.members[at].abandoned = true;
                world.members[at].hidden = true;
                world.bus.abandon(at);
            }),
            Action::SlowLinks(these, times) => {
                self.each(these, |world, at| world.bus.drag(at, times))
            }
            Action::ClockSpeed(these, rate) => {
                for at in self.members.resolve_target(these) {
                    self.members[at].clock.drift(self.env.now(), rate);
                    // A deadline may have passed on the faster clock.
                    self.step_member(at, None)?;
                }
            }
            Action::CorruptStateFiles(_) | Action::CorruptChunk(_) => {
                unreachable!("only whole servers scrub")
            }
            Action::SetDateBack(..) | Action::SetDateAhead(..) => {
                unreachable!("a core has no date")
            }
            Action::Resize(_)
            | Action::Recover
            | Action::ChangeAddress(_)
            | Action::BreakDns(_)
            | Action::RevertDiskAtRest(_)
            | Action::RollBack
            | Action::SaveSnapshot
            | Action::RestoreSnapshot
            | Action::StartNeighbour
            | Action::StartRestoredCopy
            | Action::StartClone(_)
            | Action::StartStaleClone(_)
            | Action::StartTwin(_)
            | Action::CloneDisk(..)
            | Action::NameHost(..)
            | Action::SwapAddresses(..)
            | Action::Firewall(..)
            | Action::SetPeers(..)
            | Action::MakeNeighbour(_)
            | Action::MakeUnnamedNeighbour(_)
            | Action::FollowAdvice
            | Action::StartWebServer
            | Action::StartNewHost
            | Action::StartSecondCluster
            | Action::MoveToNeighbour
            | Action::RevertMove
            | Action::Rename(_)
            | Action::UpdateMember(_)
            | Action::ToggleAutopilot(_)
            | Action::ReuseAddress(_)
            | Action::RedirectDns(..) => unreachable!("only the level autopilot has this"),
            Action::Stop(_) => unreachable!("only whole servers stop gracefully"),
            Action::FreezeDisk(_) => unreachable!("only real processes have this"),
            Action::TearWrite(these) => {
                self.each(these, |world, at| world.members[at].device.truncates_next_write = true);
            }
            Action::PowerOffAt(these, nth) => {
                self.each(these, |world, at| world.members[at].power_loss_in = Some(nth));
            }
            Action::Corrupt(these) => self.each(these, Walk::rot),
            Action::CorruptNow(these) => self.each(these, |world, at| {
                world.disks.rot(&mut world.members[at].device);
            }),
            Action::CopyDisk(these) => self.each(these, |world, at| {
                let member = &mut world.members[at];
                member.saved_device = Some(member.device.clone());
            }),
            Action::RevertDisk(these) => self.each(these, |world, at| {
                world.end_process(at, false);
                let member = &mut world.members[at];
                member.device = member.saved_device.clone().unwrap_or_default();
            }),
            Action::IgnoreSyncs(these) => self.each(these, |world, at| {
                world.members[at].device.ignores_syncs = true;
            }),
            Action::Reconnect(these, those) => self.pairs(these, those, |world, a, b| {
                world.bus.end_cut(a, b);
                world.bus.end_cut(b, a);
            }),
            Action::Add(this) => return self.reconfigure(this, MembershipChange::Add),
            Action::AddLearner(this) => {
                return self.reconfigure(this, MembershipChange::AddLearner);
            }
            Action::Promote(this) => return self.reconfigure(this, MembershipChange::Promote),
            Action::Remove(this) => return self.reconfigure(this, MembershipChange::Remove),
        }
        Ok(())
    }

    fn each(&mut self, target: Target, act: impl Fn(&mut Walk, usize)) {
        for at in self.members.resolve_target(target) {
            act(self, at);
        }
    }

    fn pairs(&mut self, these: Target, those: Target, act: impl Fn(&mut Walk, usize, usize)) {
        let those = self.members.resolve_target(those);
        for a in self.members.resolve_target(these) {
            for b in those.iter().copied().filter(|b| *b != a) {
                act(self, a, b);
            }
        }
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

    pub(super) fn start_again(&mut self, at: usize) -> Result<(), Violation> {
        if self.members[at].running_process.is_some()
            || self.members[at].membership != MembershipState::In
        {
            return Ok(());
        }
        if self.members[at].repair.is_some() {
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

    /// Flips a bit on a disk: only on one disk at a time, and only if the other members can restore
    /// the data. No cluster survives two damaged disks of three.
    fn rot(&mut self, at: usize) {
        self.members[at].rot_due = !self.members.is_damaged() && self.members.voters() > 2;
    }

    fn transfer(&mut self, to: Target) -> Result<(), Violation> {
        let Some(to) = self.members.resolve_target(to).first().copied() else { return Ok(()) };
        let Some(from) = self.members.leader() else { return Ok(()) };
        let ticket = self.env.ticket();
        let order = Order::MoveLeader { to: member_id(to) };
        self.submit_request(from, ticket, Requester::Plan, Input::Admin { ticket, order })
    }

    fn defragment(&mut self, these: Target) -> Result<(), Violation> {
        for at in self.members.resolve_target(these) {
            if self.members.is_awake(at, &self.env) {
                let ticket = self.env.ticket();
                self.submit_request(at, ticket, Requester::Plan, Input::Defragment { ticket })?;
            }
        }
        Ok(())
    }

    fn compact(&mut self) {
        let Some(member) = self.members.leader() else { return };
        let revision = self.oracle.committed_history().last_revision();
        let operation = self.clients.begin_unowned(Call::Compact { revision }, self.env.now());
        let request = WalkEvent::Request { client: usize::MAX, operation, member };
        self.env.schedule_after(Duration::from_millis(1), request);
    }
}
