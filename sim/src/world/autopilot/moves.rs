//! An operator who renames hosts, turns the autopilot off and on, and moves to a host that has started too early.

use super::Fleet;
use super::writer::origin;
use crate::grpc_client::Connection;
use crate::invariants::Violation;
use crate::invariants::autopilot::majority;
use crate::world::addresses::peer_url;
use crate::world::net::WorldNet;
use keel_core::Instant;
use keel_core::autopilot::Peers;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;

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

    pub(super) fn update_member(&mut self, at: usize) {
        let net = WorldNet::of_clients(&self.world.context);
        let url = peer_url(at, !net.context.addresses.borrow().is_renamed(at));
        let request =
            pb::MemberUpdateRequest { id: self.machine(at).id.get().0, peer_ur_ls: vec![url] };
        self.world.scheduler.spawn_client(async move {
            let Ok(connection) = Connection::open(&net, at).await else { return };
            let result =
                ClusterClient::with_origin(connection, origin()).member_update(request).await;
            net.context.log_event(if result.is_ok() {
                "the member is updated"
            } else {
                "the update fails"
            });
        });
    }

    pub(super) fn toggle_autopilot(&mut self, at: usize) {
        if !self.without_autopilot.remove(&at) {
            self.without_autopilot.insert(at);
        }
        self.restart(at);
    }

    pub(super) fn move_to_neighbour(&mut self) {
        let Some(url) = self.second_cluster() else { return };
        self.destination = Some(Destination { url, called_since: self.now() });
        (0..self.declared.len()).for_each(|at| self.restart(at));
    }

    pub(super) fn revert_move(&mut self) {
        self.stop_second_cluster();
        if self.destination.take().is_some() {
            (0..self.declared.len()).for_each(|at| self.restart(at));
        }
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
