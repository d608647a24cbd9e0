//! What must be possible from every state: to serve, to come to rest, and to restart.

use super::Site;
use super::judge::require;
use super::steps::machine;
use crate::judge::invariants::losses::check_nothing_lost;
use crate::language::Action;
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::Instant;

/// For how many election timeouts the operator follows advice. A leader may wait out several silent members.
const ADVICE_PATIENCE: u32 = 240;

impl Site<'_> {
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        let was_rewired = self.layout.is_rewired;
        self.carry_out(&Action::Heal);
        for at in 0..self.layout.machines.len() {
            if !self.layout.machines[at].has_autopilot {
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

    fn come_to_rest(&mut self) -> Result<(), Violation> {
        let since = self.now();
        self.advise_until("rest", true, |site| {
            site.is_at_rest(since) && site.neighbour_serves(since)
        })
    }

    fn serve_without_the_dead(&mut self) -> Result<(), Violation> {
        let since = self.now();
        self.advise_until("service by an intact majority", false, |site| {
            let running = site.layout.select(|it| it.is_ours() && it.is_on);
            site.has_served(since) || !site.records.has_majority(&running)
        })
    }

    fn advise_until(
        &mut self,
        goal: &str,
        may_start: bool,
        is_reached: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end = self.now().after(self.election() * ADVICE_PATIENCE);
        while !is_reached(self) {
            require(self.now() < end, "advice", || {
                format!("it does not lead to {goal}: {}", self.activities())
            })?;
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
