//! The quiescent phase: there are no more faults, and the cluster must recover.

use super::World;
use super::machine::Machine;
use crate::clients::client_model::QUIET_SUCCESSES;
use crate::language::CoveragePoint;
use crate::run::Violation;
use keel_core::store::mvcc::KvView;
use keel_core::{Index, NodeId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How long the recovery may take, in election timeouts: as many as etcd needs, with a reserve.
const ELECTIONS: u32 = 20;
/// Additional time for leases to expire: the time to live, another election, and the check.
const LEASES: Duration = Duration::from_secs(10);
/// Additional time until both ends of a dead connection detect that, and for the next connection.
const CONNECTIONS: Duration = Duration::from_secs(15);
/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl World {
    /// Ends every fault, and waits until the cluster has recovered.
    pub(super) fn run_quiescent_phase(&mut self) -> Result<(), Violation> {
        self.context.quiet.set(true);
        (self.doom, self.strike, self.ends) = (None, None, Vec::new());
        self.errands.clear();
        self.end_faults();
        for at in 0..self.machines.len() {
            let machine = Rc::clone(&self.machines[at]);
            if self.is_isolated(machine.at) {
                self.context.count_reached(CoveragePoint::Abandoned);
                continue;
            }
            self.start(&machine);
        }
        self.update_serving();
        self.await_application()?;
        let knobs = self.scenario.judged_knobs();
        let patience =
            knobs.tick * 10 * ELECTIONS + LEASES + CONNECTIONS + self.scenario.own_delays();
        let end = self.context.now.get().after(patience);
        loop {
            self.run_until(self.context.now.get().after(CHECK_INTERVAL))?;
            let Err(missing) = self.check_recovered() else { return Ok(()) };
            if self.context.now.get() > end {
                return Err(Violation::new("liveness", missing));
            }
        }
    }

    /// Ends the faults of links, disks and CPUs, also those that have not struck yet.
    pub(super) fn end_faults(&self) {
        self.context.log_event("-- quiet");
        self.context.monitor.borrow_mut().end_faults();
        self.apply_faults();
        for machine in &self.machines {
            machine.power_loss_in.set(None);
            machine.corrupts_next_chunk.set(false);
            machine.suspended_until.set(self.context.now.get());
            machine.device.borrow_mut().clear_faults();
        }
    }

    /// The members that count in the end: those of the cluster, except abandoned ones.
    fn final_members(&self) -> impl Iterator<Item = &Rc<Machine>> {
        let machines = self.machines.iter().filter(|machine| self.belongs(machine));
        machines.filter(|machine| !self.is_isolated(machine.at))
    }

    /// The names of the cluster's members.
    fn members(&self) -> String {
        let names: Vec<String> = self
            .machines
            .iter()
            .filter(|machine| self.belongs(machine))
            .map(|machine| machine.name())
            .collect();
        names.join(" and ")
    }

    /// Whether the cluster has recovered; the error says what is missing.
    fn check_recovered(&self) -> Result<(), String> {
        let lives = |machine: &Rc<Machine>| {
            let handle = machine.handle.borrow().clone();
            handle.ok_or_else(|| format!("{} does not run, of {}", machine.name(), self.members()))
        };
        let handles = self.final_members().map(lives).collect::<Result<Vec<_>, _>>()?;
        if let Some(machine) = self.final_members().find(|it| it.scrub_deadline.get().is_some()) {
            return Err(format!("{} still has time to find its damage", machine.name()));
        }
        let stands: Vec<_> = handles.iter().map(keel_server::Handle::status).collect();
        let leaders: BTreeSet<NodeId> = stands.iter().map(|status| status.leader).collect();
        if leaders.len() != 1 || leaders.contains(&NodeId::NONE) {
            return Err(format!("members follow {leaders:?}"));
        }
        for (at, successes) in self.successes.iter().enumerate() {
            if successes.get() < QUIET_SUCCESSES {
                return Err(format!("client {at} is not served"));
            }
        }
        let newest = stands.iter().map(|status| status.applied).max();
        let slow =
            self.final_members().zip(&stands).find(|(_, status)| Some(status.applied) < newest);
        if let Some((machine, status)) = slow {
            let (name, Index(applied)) = (machine.name(), status.applied);
            return Err(format!("{name} has applied up to {applied}, less than others"));
        }
        let canon = self.context.committed_history.borrow();
        if let Some(key) = canon.leased().filter(|_| self.application.is_none()) {
            return Err(format!("{key:?} outlives its lease"));
        }
        for (number, model) in self.watchers.iter().enumerate() {
            if let Some(due) = model.borrow().current_watch.missing_revision(&canon) {
                return Err(format!("watcher {number} has not received revision {due}"));
            }
        }
        // A member that misses a peer refuses changes of the membership.
        for machine in self.final_members() {
            let active = machine.active_peers.borrow();
            let mut peers = self.final_members().filter(|peer| peer.at != machine.at);
            if let Some(peer) = peers.find(|peer| !active.contains(&peer.id.get().to_string())) {
                return Err(format!("{} takes {} for unreachable", machine.name(), peer.name()));
            }
        }
        Ok(())
    }

    /// The final stores of all members.
    pub(super) fn stores(&self) -> Vec<(String, KvView)> {
        let store = |machine: &Rc<Machine>| {
            let handle = machine.handle.borrow();
            let handle = handle.as_ref().expect("all members run at the end");
            (machine.name(), handle.latest().kv)
        };
        self.final_members().map(store).collect()
    }
}
