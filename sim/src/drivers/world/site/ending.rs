//! What must be possible from every state: to serve, to come to rest, and to restart.

use super::Site;
use super::actions::OnceFlag;
use super::judge::{SPLIT_MAX, require};
use super::layout::Flags;
use super::steps::{LONG_WAIT, machine};
use crate::drivers::world::commands::MemberCommand;
use crate::judge::invariants::losses::check_nothing_lost;
use crate::language::Action;
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::Instant;
use keel_wire::messages::autopilot::DetailedPage;

/// For how many election timeouts the operator follows advice. A leader may wait out several silent members.
const ADVICE_PATIENCE: u32 = 240;
/// How much advice the operator follows before all machines get the autopilot, unless that is owed to work.
const ADVICE_ROUNDS: u32 = 3;

impl Site<'_> {
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        let was_rewired = self.layout.is_rewired;
        self.carry_out(&Action::Heal);
        self.watch_splits()?;
        self.choose_cluster();
        if !self.layout.select(|it| it.is_ours() && !it.has_autopilot()).is_empty() {
            self.go_on_with_these_flags()?;
        }
        for at in 0..self.layout.machines.len() {
            if !self.layout.machines[at].has_autopilot() {
                self.carry_out(&Action::ToggleAutopilot(machine(at)));
            }
        }
        if !self.layout.select(|it| !it.is_on).is_empty() {
            self.serve_without_the_dead()?;
        }
        for at in self.layout.select(|it| !it.is_on) {
            self.carry_out(&Action::Start(machine(at)));
        }
        self.come_to_rest()?;
        // Two clusters that only the repaired network brings together need some seconds to notice each other.
        if was_rewired {
            self.settle(|_| false)?;
            self.come_to_rest()?;
        }
        self.restart_members()?;
        self.check_data()
    }

    /// Lets two serving clusters run until the judge knows whether one of them stops by itself.
    fn watch_splits(&mut self) -> Result<(), Violation> {
        for _ in 0..=SPLIT_MAX {
            if !self.records.splits.is_empty() {
                self.run_until(self.now().after(self.election()))?;
            }
        }
        Ok(())
    }

    /// Nobody has to adopt the autopilot to get what etcd gives: a majority serves, and an added member joins. A
    /// member that may repair itself does so, too, whatever it has met before.
    fn go_on_with_these_flags(&mut self) -> Result<(), Violation> {
        self.let_the_autopilot_lead()?;
        let since = self.now();
        let is_complete = |site: &Self| {
            let running = site.layout.select(|it| it.is_ours() && it.is_on);
            site.has_served(since) && running == site.members()
        };
        for _ in 0..ADVICE_ROUNDS {
            self.restart_ended();
            self.settle(is_complete)?;
            if is_complete(self) || !self.follow_advice(false) {
                break;
            }
        }
        let since = self.now();
        self.advise_until(("advice", "service with these flags"), false, |site| {
            is_complete(site) || site.has_served(since) || !site.has_majority(&site.in_place())
        })?;
        let mut joining = self.layout.select(|it| it.is_ours() && it.is_on);
        joining.retain(|at| self.has_majority(&self.in_place()) && self.may_join(*at));
        self.advise_until(("waits", "the join of an empty member"), false, |site| {
            joining.iter().all(|at| site.status(*at).is_some())
        })
    }

    /// Any election may give the lead to a member whose flags leave out one without the autopilot, and its operator
    /// may take longer than a leader waits.
    fn let_the_autopilot_lead(&mut self) -> Result<(), Violation> {
        let (members, machines) = (self.members(), &self.layout.machines);
        let leaves_out = |at: &usize| {
            let is_left_out = |other: &usize| {
                !machines[*other].has_autopilot() && !self.is_among(*other, machines[*at].peers)
            };
            machines[*at].has_autopilot() && members.iter().any(is_left_out)
        };
        let candidate = members.iter().copied().find(leaves_out).and_then(|at| self.status(at));
        let Some((leader, candidate)) = self.leader().zip(candidate) else { return Ok(()) };
        self.order(leader, MemberCommand::MoveLeader(candidate.id));
        self.run_until(self.now().after(LONG_WAIT))
    }

    /// The machines that run at a listed URL, and have the files of that member, or none and can join.
    pub(super) fn in_place(&self) -> Vec<usize> {
        let is_in_place = |at: &usize| {
            let held = self.records.volumes[*at].member.map(|(_, id)| id);
            let listed = self.entry_at(*at).map(|(id, _)| id);
            let can_join = held.is_none() && self.meets_cluster(*at);
            self.is_sole_bearer(*at) && listed.is_some() && (can_join || held == listed)
        };
        self.layout.select(|it| it.is_ours() && it.is_on).into_iter().filter(is_in_place).collect()
    }

    /// Whether a machine is empty, and its flags let it take the place at its URL. The status of one that is wanted and
    /// not listed must say how it gets a place.
    fn may_join(&self, at: usize) -> bool {
        let listed = self.entry_at(at).map(|(id, _)| id);
        let has_moved = |other: usize| {
            other != at && listed.is_some() && self.records.volumes[other].id() == listed
        };
        let flags = self.layout.machines[at].flags;
        let is_allowed = match self.added_id(at) {
            // `--self-repair` waits for all voters before it counts its member as new.
            Some(_) => flags != Flags::SelfRepair,
            None if listed.is_some() => flags != Flags::Plain,
            None => flags == Flags::Autopilot && self.is_among(at, self.wanted_peers()),
        };
        is_allowed
            && self.meets_cluster(at)
            && self.is_sole_bearer(at)
            && self.records.volumes[at].member.is_none()
            && !self.layout.ours().into_iter().any(has_moved)
    }

    /// Whether an empty machine's flags name a member, or a member's autopilot calls its own.
    fn meets_cluster(&self, at: usize) -> bool {
        let machines = &self.layout.machines;
        let meets = |member: &usize| {
            let is_called =
                self.is_among(at, machines[*member].peers) || self.entry_at(at).is_some();
            self.is_among(*member, machines[at].peers)
                || is_called && machines[at].has_autopilot() && machines[*member].has_autopilot()
        };
        // A plain member starts with the list that `member add` has printed.
        machines[at].flags == Flags::Plain
            || self.layout.ours().iter().filter(|it| self.records.is_intact(**it)).any(meets)
    }

    /// Starts the processes that have ended by themselves, as their supervisor does. The operator corrects a list that
    /// one has refused.
    fn restart_ended(&mut self) {
        for at in self.layout.select(|it| it.is_on) {
            if self.records.mislisted.contains(&at) {
                self.boot_once_with(at, Some(OnceFlag::PrintedList));
            } else if !self.machine(at).should_run.get() {
                self.boot(at);
            }
        }
    }

    fn come_to_rest(&mut self) -> Result<(), Violation> {
        let since = self.now();
        self.advise_until(("advice", "rest"), true, |site| {
            site.is_at_rest(since) && site.neighbour_serves(since)
        })
    }

    fn serve_without_the_dead(&mut self) -> Result<(), Violation> {
        let since = self.now();
        self.advise_until(("advice", "service by an intact majority"), false, |site| {
            let mut running = site.layout.select(|it| it.is_ours() && it.is_on);
            // A copy that has met its original does not take its place by itself.
            running.retain(|at| {
                let says_so =
                    |page: DetailedPage| page.page.activity.contains("is a copy of another");
                !(site.records.volumes[*at].is_copy && site.page(*at).is_some_and(says_so))
            });
            site.has_served(since) || !site.has_majority(&running)
        })
    }

    fn advise_until(
        &mut self,
        (invariant, goal): (&'static str, &str),
        may_start: bool,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end = self.now().after(self.election() * ADVICE_PATIENCE);
        while !is_reached(self) {
            require(self.now() < end, invariant, || {
                format!("nothing leads to {goal}: {}", self.activities())
            })?;
            self.restart_ended();
            self.settle(&is_reached)?;
            if !is_reached(self) {
                self.follow_advice(may_start);
            }
        }
        Ok(())
    }

    fn restart_members(&mut self) -> Result<(), Violation> {
        let (members, since) = (self.members(), self.now());
        self.log("-- at rest: all members restart");
        members.iter().for_each(|at| self.boot(*at));
        let are_back = |site: &Self| {
            site.has_served(since) && members.iter().all(|at| site.status(*at).is_some())
        };
        for _ in 0..super::SETTLING_MAX {
            if !are_back(self) {
                self.run_until(self.now().after(self.election()))?;
            }
        }
        require(are_back(self), "at-rest", || {
            format!("the members cannot restart: {}", self.activities())
        })
    }

    /// Checks that each member has all that its cluster has acknowledged.
    fn check_data(&mut self) -> Result<(), Violation> {
        let writes = self.records.wanted().expect("it is at rest").writes.clone();
        let lacks_any = |site: &Self, at: usize| {
            let view = site.world.machines[at].looked.borrow();
            writes.values().any(|key| view.as_ref().is_none_or(|it| it.kv.get(key).is_none()))
        };
        let lacking = |site: &Self| site.members().into_iter().find(|at| lacks_any(site, *at));
        if lacking(self).is_some() {
            self.settle(|site| lacking(site).is_none())?;
        }
        if let Some(at) = lacking(self) {
            return Err(Violation::new("durable", format!("{} lacks a write", name(at))));
        }
        if self.world.scenario.knobs.may_lose_writes > 0 {
            return Ok(());
        }
        let ours = self.records.clusters.values().filter(|it| it.is_ours);
        let newest = &self.records.wanted().expect("it is at rest").newest;
        check_nothing_lost(newest, ours.flat_map(|it| it.writes.values()))
    }

    /// The machines that run as members of the wanted cluster.
    fn members(&self) -> Vec<usize> {
        let is_member = |at: &usize| {
            self.status(*at).is_some() && self.records.listed(&self.records.volumes[*at]).is_some()
        };
        self.layout.ours().into_iter().filter(is_member).collect()
    }

    fn has_served(&self, since: Instant) -> bool {
        self.records.wanted().is_some_and(|it| it.served > since)
    }

    pub(super) fn is_at_rest(&self, since: Instant) -> bool {
        let members = self.members();
        let says_so = |at: &usize| {
            self.page(*at).is_some_and(|it| it.page.is_at_rest() && it.page.size == members.len())
        };
        self.has_served(since) && !members.is_empty() && members.iter().all(says_so)
    }

    /// It is owed a cluster if its volumes are of different members of one cluster.
    fn neighbour_serves(&self, since: Instant) -> bool {
        let machines = self.layout.select(|it| !it.is_ours());
        let held = Vec::from_iter(machines.iter().map(|at| self.records.volumes[*at].member));
        let is_owed = match held[..] {
            [Some(one), Some(other)] => one.0 == other.0 && one != other,
            [single] => single.is_some(),
            _ => false,
        };
        !is_owed || self.records.clusters.values().any(|it| !it.is_ours && it.served > since)
    }

    fn activities(&self) -> String {
        let activity = |at| {
            let activity = self.page(at)?.page.activity;
            Some(format!(
                "{} is {}",
                name(at),
                activity.split(": ").next().filter(|it| !it.is_empty())?
            ))
        };
        Vec::from_iter((0..self.layout.machines.len()).filter_map(activity)).join("; ")
    }
}
