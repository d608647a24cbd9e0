//! Checks after each step: leaders, applied entries, the servers' logs, and processes that ended by
//! themselves.

use super::World;
use super::machine::Machine;
use crate::judge::availability::effects::Cue;
use crate::language::CoveragePoint;
use crate::machine::member::id;
use crate::run::history::Call;
use crate::run::{Role, Violation};
use keel_core::{NodeId, Term};
use serde_json::Value;
use std::rc::Rc;

impl World {
    pub(super) fn check_machines(&mut self) -> Result<(), Violation> {
        for at in 0..self.machines.len() {
            let machine = Rc::clone(&self.machines[at]);
            for line in machine.lines(&self.context).lines() {
                self.read(&machine, line)?;
            }
            self.applied(&machine)?;
            self.check_health(&machine)?;
            machine.check_scrub(&self.context)?;
            self.film(&machine);
            self.check_power(&machine);
            let ended = machine.ended.borrow().clone();
            if let Some(ended) = ended {
                self.ended(&machine, ended);
            }
            self.try_again(&machine);
        }
        Ok(())
    }

    /// Only a member that redirects ends streams and connections.
    fn check_health(&self, machine: &Machine) -> Result<(), Violation> {
        match machine.handle.borrow().as_ref().map(keel_server::Handle::health) {
            Some(health) if health.redirects && self.are_members_alike() => {
                let what = format!(
                    "{} redirects to members that are no better: {health:?}",
                    machine.name()
                );
                Err(Violation::new("health", what))
            }
            _ => Ok(()),
        }
    }

    fn are_members_alike(&self) -> bool {
        !self.context.quiet.get() && self.context.monitor.borrow().are_members_alike()
    }

    /// Ends a process whose power has failed during a disk operation.
    pub(super) fn check_power(&mut self, machine: &Machine) {
        if machine.tripped.get() || machine.device.borrow().etcds.has_lost_power() {
            self.context.count_reached(CoveragePoint::PowerLostAtWork);
            self.context.on_cue(Cue::PowerLoss, machine.at);
            self.context.log_event(&format!("{} loses its power", machine.name()));
            self.end_process(machine, true);
            if self.context.start_probe.borrow().is_some() {
                self.start(machine);
            }
        }
    }

    /// Records a member's state in the timeline.
    pub(super) fn film(&self, machine: &Machine) {
        if !self.context.has_timeline() {
            return;
        }
        let status = machine.handle.borrow().as_ref().map(keel_server::Handle::status);
        let role = match status {
            None => Role::Down,
            Some(_) if machine.is_suspended(self.context.now.get()) => Role::Suspended,
            Some(status) if status.leader == status.id => Role::Leads,
            Some(status) if status.leader == NodeId::NONE => Role::WithoutLeader,
            // The timeline identifies members by their numbers.
            Some(status) => Role::Follows(self.place(status.leader).map_or(NodeId::NONE, id)),
        };
        let known = status.map(|status| (status.term.0, status.commit.0));
        self.context.recorded_timeline.borrow_mut().record_state(
            self.context.now.get(),
            machine.at,
            role,
            known,
        );
    }

    /// Compares what a member has applied since the last check with the committed history.
    fn applied(&mut self, machine: &Machine) -> Result<(), Violation> {
        let looked = machine.looked.borrow().as_ref().map(|view| (view.index, view.kv.revision()));
        let newer = |handle: &keel_server::Handle| {
            let applied = handle.status().applied;
            looked.is_none_or(|(index, _)| index != applied).then(|| handle.latest())
        };
        let Some(view) = machine.handle.borrow().as_ref().and_then(newer) else { return Ok(()) };
        let before = looked.map_or(1, |(_, revision)| revision);
        self.context.record_view(machine.id.get(), &view, before)?;
        machine.known_voters.set(view.cluster.voters().count());
        // It has started, so it has a state again.
        machine.lost.set(false);
        self.on_newest_cluster(view.index, &view.cluster);
        machine.looked.replace(Some(view));
        Ok(())
    }

    /// Evaluates a line of a server's log.
    fn read(&mut self, machine: &Machine, line: &str) -> Result<(), Violation> {
        self.context.trace_event(|trace| trace.log_line(line));
        let Ok(fields) = serde_json::from_str::<Value>(line) else { return Ok(()) };
        let message = fields["msg"].as_str().unwrap_or_default();
        let term = |words: &str| message.split_once(words)?.1.parse().ok().map(Term);
        if let Some(term) = term("became candidate at term ") {
            self.leaders.record_campaign(term);
        }
        if let Some(term) = term("became leader at term ") {
            self.leaders.record_leader(machine.id.get(), term)?;
            self.context.count_reached(CoveragePoint::Elected);
            self.context.log_event(&format!("{} leads in term {}", machine.name(), term.0));
            self.elected(machine.at);
        }
        let peer = || fields["peer-id"].as_str().expect("the line names it").to_owned();
        match message {
            "peer became active" => drop(machine.active_peers.borrow_mut().insert(peer())),
            "peer became inactive (message send to peer failed)" => {
                machine.active_peers.borrow_mut().remove(&peer());
            }
            "saved snapshot to disk" => self.context.count_reached(CoveragePoint::Checkpoint),
            "finished scheduled compaction" => self.context.count_reached(CoveragePoint::Compacted),
            // Members compact by themselves, too. `usize::MAX` stands for one who is not a client.
            "scheduled compaction" => {
                let revision = fields["compact-revision"].as_i64().expect("the line names it");
                if self.compactions.insert(revision) {
                    self.context.begin(usize::MAX, Call::Compact { revision });
                }
            }
            "lease expired" => self.context.count_reached(CoveragePoint::LeaseExpired),
            "applied snapshot" => {
                self.context.count_reached(CoveragePoint::StateTaken);
                self.context.log_event(&format!("{} takes another one's state", machine.name()));
            }
            "this member's data is damaged" => {
                self.context.count_reached(CoveragePoint::DamageFound);
                let why = fields["error"].as_str().unwrap_or_default();
                self.context
                    .log_event(&format!("{} finds its disk damaged: {why}", machine.name()));
                // The repair that follows would hide a missing sync.
                if !machine.rotten.get() && !machine.is_corrupted_by_force.get() {
                    return Err(Violation::new("recovery", format!("{}: {why}", machine.name())));
                }
            }
            "a state file is damaged and will be rewritten; check the disk" => {
                self.context.log_event(&format!("{} finds a damaged state file", machine.name()));
            }
            "waiting for disk space for this member's new state" => {
                self.context.log_event(&format!("{} waits for disk space", machine.name()));
            }
            "imported etcd's data directory" => {
                self.context.log_event(&format!("{} imports etcd's files", machine.name()));
            }
            "joining the cluster with an empty log" => {
                self.context.count_reached(CoveragePoint::CameBack);
                self.context.log_event(&format!("{} joins under a new id", machine.name()));
            }
            _ if message.contains("writes need") => {
                self.context.log_event(&format!("{}: {message}", machine.name()))
            }
            "resumed rollback" => {
                self.context.log_event(&format!("{} resumes rollback", machine.name()));
            }
            _ if message.starts_with("suspended rollback") => {
                self.context.log_event(&format!("{} suspends rollback", machine.name()));
            }
            _ if message.ends_with("to lead; handing over") && self.are_members_alike() => {
                let what = format!("{} hands over to a member that is no better", machine.name());
                return Err(Violation::new("handover", what));
            }
            _ if line.contains("the disk is full") => {
                self.context.count_reached(CoveragePoint::DiskFull)
            }
            _ => {}
        }
        Ok(())
    }
}
