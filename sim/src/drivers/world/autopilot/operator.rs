//! What an operator does when the autopilot asks for it.

use super::archive::Archive;
use super::{Fleet, NO_CLUSTER};
use crate::drivers::world::net::NEIGHBOUR;
use crate::judge::availability::effects::{Cue, Effect};
use crate::judge::invariants::autopilot::machine_at;
use crate::judge::invariants::copies::Holdings;
use crate::machine::member::name;
use keel_core::membership::autopilot::Wait;
use keel_wire::messages::autopilot::{RECOVER_PATH, RESTORE_COPY_PATH, StatusPage};

/// For how many election timeouts the operator watches before each intervention.
pub(super) const PATIENCE: u32 = 8;

impl Fleet<'_> {
    /// Helps only where data was lost, moved or given up. Everything else is the autopilot's job.
    pub(super) fn intervene(&mut self) {
        let deployed: Vec<usize> =
            (0..self.declared.len()).filter(|at| self.declared[*at].is_some()).collect();
        let those = |has: &dyn Fn(usize) -> bool| -> Vec<usize> {
            deployed.iter().copied().filter(|at| has(*at)).collect()
        };
        let (strangers, holders, has_majority) = {
            let ledger = self.ledger.borrow();
            let strangers = those(&|at| ledger.holds_former_cluster(at));
            (strangers, those(&|at| ledger.holds_state(at)), ledger.has_majority_among(&deployed))
        };
        if holders.is_empty() {
            self.begin_anew(&deployed);
        } else if strangers.is_empty() || strangers == holders {
            let waiting = |wait: Wait| {
                those(&|at| self.page(at).is_some_and(|it| it.activity == wait.to_string()))
            };
            // With all volumes left, a move must need no recovery.
            let is_stranded = holders != deployed
                && self.rollout.is_done()
                && !waiting(Wait::Misplaced).is_empty();
            // The other cluster is gone, which only an operator can know.
            waiting(Wait::TwoClusters).into_iter().for_each(|at| self.restart(at));
            self.update_members_for(|_, url| Wait::Restart(url));
            if !has_majority || is_stranded {
                self.recover();
            }
        } else {
            for at in strangers {
                self.log(&format!("-- {} is emptied: it belongs to another cluster", name(at)));
                self.wipe(at);
                self.start(at);
            }
        }
    }

    /// No machine has a state: does what the members wait for.
    fn begin_anew(&mut self, deployed: &[usize]) {
        let activities: Vec<_> =
            deployed.iter().filter_map(|at| Some(self.page(*at)?.activity)).collect();
        let awaits =
            |what: &str| activities.iter().any(|it| it.starts_with(&format!("waiting for {what}")));
        if !["opt-in", "data", "a named source", "an operator"].into_iter().any(awaits) {
            return;
        }
        if !std::mem::replace(&mut self.has_tried_quarantine, true) && self.restore_copy(deployed) {
            return;
        }
        self.log("-- the operator agrees to begin anew");
        self.has_restore_consent = true;
        if awaits("a named source") {
            match self.ledger.borrow().archived() {
                Some(cluster) => self.archive.request_cluster(cluster, self.now()),
                None => self.archive = Archive::default(),
            }
        }
        (0..self.declared.len()).for_each(|at| self.wipe(at));
        deployed.iter().for_each(|at| self.start(*at));
    }

    /// Asks for a new cluster of a quarantined copy, if there is one.
    fn restore_copy(&self, deployed: &[usize]) -> bool {
        let found = deployed.iter().find_map(|at| {
            let (number, mut files) =
                self.machine(*at).device.borrow().quarantine.copies().pop()?;
            Some((*at, number, files.recover()?.owner?.0, Holdings::of_files([files])))
        });
        let Some((at, number, cluster, holdings)) = found else { return false };
        let mut ledger = self.ledger.borrow_mut();
        let writes = ledger.writes().filter(|(id, _)| *id == cluster).map(|(_, write)| write);
        let revision = writes.take_while(|it| holdings.has(it)).last().map_or(0, |it| it.revision);
        self.log(&format!("-- {} is asked to restore its copy with revision {revision}", name(at)));
        ledger.on_consent(at, cluster, revision);
        self.world.request_recovery(at, RESTORE_COPY_PATH, number.to_string());
        true
    }

    pub(super) fn save_snapshot(&mut self) -> Effect {
        self.snapshot = self.ledger.borrow().newest().cloned();
        Effect::done_or(self.snapshot.is_some(), NO_CLUSTER)
    }

    pub(super) fn restore_snapshot(&mut self) -> Effect {
        let Some(view) = &self.snapshot else { return Effect::Needless("there is no snapshot") };
        self.archive.request_snapshot(view, self.now());
        self.ledger.borrow_mut().on_archive(view);
        (0..self.declared.len()).for_each(|at| self.wipe(at));
        Effect::Done
    }

    /// Asks for a recovery as `etcdctl` does, by the first page that names a survivor.
    pub(super) fn recover(&mut self) -> Effect {
        let mut pages = (0..self.declared.len()).filter_map(|at| self.page(at));
        let named = pages.find_map(|page| Some((page.best_survivor.clone()?, page)));
        let named = named.filter(|(url, _)| !url.contains(NEIGHBOUR));
        let Some((url, StatusPage { cluster, members, .. })) = named else {
            return Effect::Needless("no status names a survivor");
        };
        let at = machine_at(&url);
        let survivors = members.iter().filter(|member| member.state == "running");
        let revision = survivors.map(|member| member.revision).max().unwrap_or_default();
        let id = u64::from_str_radix(&cluster, 16).expect("the page names the cluster");
        self.log(&format!(
            "-- {} is asked to recover {cluster} with revision {revision}",
            name(at)
        ));
        self.ledger.borrow_mut().on_consent(at, id, revision);
        self.world.request_recovery(at, RECOVER_PATH, cluster);
        Effect::Awaits(Cue::Recovery)
    }
}
