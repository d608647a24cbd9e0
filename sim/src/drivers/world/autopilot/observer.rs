//! Tells the ledger after each step what the machines hold and have applied.

use super::{Fleet, neighbour};
use crate::drivers::world::machine::Machine;
use crate::judge::availability::effects::Cue;
use crate::judge::invariants::autopilot::Disk;
use crate::judge::invariants::copies::{Holdings, check_deletion};
use crate::judge::invariants::losses::check_nothing_lost;
use crate::language::CoveragePoint;
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::Index;
use keel_core::membership::startup::StartStage;
use serde_json::Value;

impl Fleet<'_> {
    pub(super) fn observe(&mut self) -> Result<(), Violation> {
        for at in 0..self.declared.len() {
            let machine = self.machine(at);
            let lines = machine.lines(&self.world.context);
            lines.lines().for_each(|line| self.read(&machine, line));
            // An old copy has overwritten its successor's volume, so the operator does what it advises.
            if lines.contains("start this one on an empty") && machine.autopilot.borrow().is_some()
            {
                self.log(&format!("-- {} is emptied", machine.name()));
                self.wipe(at);
                self.start(at);
            }
            self.follow(&machine)?;
            self.world.film(&machine);
            self.world.check_power(&machine);
            self.observe_disk(&machine)?;
            self.check_deletions(&machine)?;
            self.restart_if_ended(&machine)?;
        }
        self.observe_neighbour()?;
        self.check_meeting()?;
        let running = self.running_voters();
        self.ledger.borrow_mut().check_quorum(self.now(), running, self.election())?;
        if self.ledger.borrow().is_unsettled() && !self.has_faults() && self.check_rest().is_ok() {
            self.on_rest();
        }
        Ok(())
    }

    fn observe_disk(&self, machine: &Machine) -> Result<(), Violation> {
        let (disk, mut ledger) = (disk(machine), self.ledger.borrow_mut());
        let gives_up = disk.drawn.is_some() && ledger.holds_state(machine.at);
        if gives_up && machine.device.borrow().has_given_up_empty_log() {
            ledger.on_empty_log(machine.at);
        }
        ledger.on_disk(machine.at, disk)
    }

    fn check_deletions(&self, machine: &Machine) -> Result<(), Violation> {
        let deleted = machine.device.borrow().quarantine.take_deleted();
        if deleted.is_empty() {
            return Ok(());
        }
        self.log(&format!("{} deletes files", machine.name()));
        let volumes: Vec<_> =
            self.world.machines.iter().map(|it| Holdings::of_volume(&it.device.borrow())).collect();
        let (ledger, deleted) = (self.ledger.borrow(), Holdings::of_files(deleted));
        let size = ledger.size().unwrap_or(self.rollout.size);
        check_deletion((machine.at, &deleted), &volumes, ledger.writes().map(|(_, it)| it), size)
    }

    fn on_rest(&mut self) {
        if let Some(at) = self.pending_revert.take_if(|_| self.rollout.size > 1) {
            self.log(&format!("-- {} is set back to its old copy", name(at)));
            self.ledger.borrow_mut().disturb();
            self.revert(at);
            self.world.context.on_cue(Cue::Revert, at);
            return self.start(at);
        }
        let (context, size) = (&self.world.context, self.rollout.size);
        self.log("at rest");
        self.ledger.borrow_mut().on_rest(self.now());
        context.serving.replace((0..size).collect());
        if size as u64 == context.knobs.members {
            context.monitor.borrow_mut().on_steady_state(self.now());
        }
    }

    /// Evaluates a line of a server's log.
    fn read(&self, machine: &Machine, line: &str) {
        let context = &self.world.context;
        context.trace_event(|trace| trace.log_line(line));
        let Ok(fields) = serde_json::from_str::<Value>(line) else { return };
        let told = match fields["msg"].as_str().unwrap_or_default() {
            "autopilot" => fields["activity"].as_str().unwrap_or_default(),
            message @ "quarantined this member's files" => {
                context.count_reached(CoveragePoint::PutAside);
                message
            }
            message if message.contains("became leader at term") => {
                context.count_reached(CoveragePoint::Elected);
                context.monitor.borrow_mut().on_election(self.now(), machine.at);
                message
            }
            _ => return,
        };
        self.log(&format!("{}: {told}", machine.name()));
    }

    /// Records what a member has applied since the last step.
    fn follow(&self, machine: &Machine) -> Result<(), Violation> {
        let Some(handle) = &*machine.handle.borrow() else { return Ok(()) };
        let (status, looked) =
            (handle.status(), machine.looked.borrow().as_ref().map(|it| it.index));
        // One that has joined holds nothing until the leader has sent it something.
        if looked == Some(status.applied) || status.applied == Index(0) {
            return Ok(());
        }
        let (view, mut ledger) = (handle.latest(), self.ledger.borrow_mut());
        machine.id.set(status.id);
        neighbour::check_state(machine.at, &view)?;
        for (point, line) in ledger.on_view(machine.at, status.id, &view)? {
            self.world.context.count_reached(point);
            self.log(&line);
        }
        if looked.is_none() {
            ledger.check_writes(machine.at, &view)?;
        }
        if let Some(config) = &*machine.autopilot.borrow()
            && ledger.is_newest(&view)
            && self.archive.offer(config, &view, self.now(), self.world.scenario.knobs.archive)
        {
            ledger.on_archive(&view);
        }
        machine.looked.replace(Some(view));
        Ok(())
    }

    /// No disk fails here, so a server ends by itself only to be started again.
    fn restart_if_ended(&mut self, machine: &Machine) -> Result<(), Violation> {
        let Some(ended) = machine.ended.borrow().clone() else { return Ok(()) };
        if ended.is_ok() && machine.is_stopping.get() {
            self.log(&format!("{} has stopped", machine.name()));
            self.world.end_process(machine, false);
            return Ok(());
        }
        let restarts =
            machine.autopilot.borrow().as_ref().is_some_and(|it| it.restart.is_triggered());
        if ended.is_err() || !restarts {
            return Err(Violation::new("ends", format!("{} ends with {ended:?}", machine.name())));
        }
        self.log(&format!("{} starts again", machine.name()));
        self.restart(machine.at);
        Ok(())
    }

    /// Checks that all members have all that their cluster has acknowledged.
    pub(super) fn check_final_states(&mut self) -> Result<(), Violation> {
        let revision = self.ledger.borrow().revision();
        // The writers go on, and a follower may not have applied their very last write yet.
        let keys = Vec::from_iter(self.ledger.borrow().writes().map(|(_, it)| it.key.clone()));
        self.run_until(self.now().after(self.election()))?;
        for at in 0..self.rollout.size {
            let view = self.world.machines[at].looked.borrow().clone();
            let Some(view) = view.filter(|view| view.kv.revision() >= revision) else {
                return Err(Violation::new(
                    "liveness",
                    format!("{} lacks revision {revision}", name(at)),
                ));
            };
            self.ledger.borrow().check_writes(at, &view)?;
            if self.world.scenario.knobs.may_lose_writes == 0 {
                check_nothing_lost(&view, keys.iter())?;
            }
        }
        Ok(())
    }
}

/// What a machine's disk has.
fn disk(machine: &Machine) -> Disk {
    let device = machine.device.borrow();
    let drawn = match StartStage::decode(device.note.as_deref(), false) {
        Some(StartStage::Vacant(it)) if it.has_void_files || !device.has_files() => Some(it.id),
        _ => None,
    };
    Disk { drawn, has_files: device.has_files(), is_in_use: machine.should_run.get() }
}
