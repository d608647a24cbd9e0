//! An operator who renames hosts, turns the autopilot off and on, and moves to a host that has started too early.

use super::Fleet;
use super::neighbour::NeighbourKind;
use crate::drivers::world::addresses::peer_url;
use crate::drivers::world::net::NEIGHBOUR;
use crate::judge::availability::effects::Effect;
use crate::judge::invariants::autopilot::{machine_at, majority};
use crate::run::Violation;
use keel_core::membership::autopilot::{Peers, Wait};
use keel_core::{Instant, NodeId};
use keel_wire::messages::autopilot::{CONFIRM_MOVE_PATH, DetailedPage};

/// Within how many election timeouts two clusters meet, and one of them stops.
const MEETING: u32 = 10;

/// A move to a host on which a second cluster runs.
pub(super) struct Destination {
    url: String,
    /// Since when a majority of the members has been able to call it.
    called_since: Instant,
}

impl Fleet<'_> {
    /// What a member that starts now declares for this size.
    pub(super) fn peers(&self, size: usize) -> Peers {
        let addresses = self.world.context.addresses.borrow();
        match &self.destination {
            Some(destination) => [destination.url.clone()].into(),
            None => (0..size).map(|at| addresses.peer_url(at)).collect(),
        }
    }

    pub(super) fn rename(&mut self, at: usize) {
        self.world.end_process(&self.machine(at), false);
        self.world.context.addresses.borrow_mut().rename(at);
        self.begin_rollout(self.rollout.size);
    }

    /// Runs the commands that renamed members ask for. The operator knows them from clones.
    pub(super) fn vouch_for_moves(&mut self) {
        if self.now().since(self.moves_checked) < self.election() * 2 {
            return;
        }
        self.moves_checked = self.now();
        let pages = (0..self.declared.len()).filter_map(|at| self.details(at));
        for DetailedPage { page, moved, .. } in pages {
            if moved.contains(&page.url) && !moved.iter().any(|url| url.contains(NEIGHBOUR)) {
                self.log(&format!("-- the move to {} is confirmed", page.url));
                self.world.request_recovery(machine_at(&page.url), CONFIRM_MOVE_PATH, page.cluster);
            }
        }
        self.update_members_for(Wait::Update);
    }

    /// Lists each member at its present URL for which a page shows this wait.
    pub(super) fn update_members_for(&self, wait: fn(NodeId, String) -> Wait) {
        let (ledger, machines) = (self.ledger.borrow(), || 0..self.declared.len());
        let leads = |at: &usize| {
            let handle = self.world.machines[*at].handle.borrow();
            handle.as_ref().is_some_and(|it| it.status().leader == it.status().id)
        };
        let Some((leader, view)) = machines().find(leads).zip(ledger.newest()) else { return };
        let shown: Vec<_> = machines().filter_map(|at| Some(self.page(at)?.activity)).collect();
        for (id, member) in &view.cluster.members {
            let url =
                self.world.context.addresses.borrow().peer_url(machine_at(&member.peer_urls[0]));
            if shown.contains(&wait(*id, url.clone()).to_string()) {
                self.world.send_update(leader, *id, url);
            }
        }
    }

    pub(super) fn update_member(&mut self, at: usize) {
        let url = peer_url(at, !self.world.context.addresses.borrow().is_renamed(at));
        self.world.send_update(at, self.machine(at).id.get(), url);
    }

    pub(super) fn toggle_autopilot(&mut self, at: usize) {
        if !self.without_autopilot.remove(&at) {
            self.without_autopilot.insert(at);
        }
        self.restart(at);
    }

    pub(super) fn move_to_neighbour(&mut self) -> Effect {
        let Some(url) = self.second_cluster() else {
            return Effect::Needless("no second cluster serves");
        };
        self.destination = Some(Destination { url, called_since: self.now() });
        (0..self.declared.len()).for_each(|at| self.restart(at));
        Effect::Done
    }

    pub(super) fn revert_move(&mut self) -> Effect {
        let has_stopped = self.stop_neighbour_if(|kind| kind == NeighbourKind::SecondCluster);
        let has_moved = self.destination.take().is_some();
        if has_moved {
            (0..self.declared.len()).for_each(|at| self.restart(at));
        }
        Effect::of_change(has_stopped || has_moved)
    }

    /// Checks that the second cluster does not serve once the members have met it.
    pub(super) fn check_meeting(&mut self) -> Result<(), Violation> {
        let Some(mut destination) = self.destination.take() else { return Ok(()) };
        if self.has_faults()
            || self.running_voters() < majority(self.ledger.borrow().voters().len())
        {
            destination.called_since = self.now();
        }
        let have_met = self.now().since(destination.called_since) > self.election() * MEETING;
        self.destination = Some(destination);
        match self.second_cluster().filter(|_| have_met) {
            Some(url) => Err(Violation::new(
                "one-cluster",
                format!("{url} serves beside the cluster that it has met"),
            )),
            None => Ok(()),
        }
    }
}
