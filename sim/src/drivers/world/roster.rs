//! Membership changes through gRPC, as operators make them, during all other faults. If a change is
//! refused or gets no response, the operator retries.

use super::World;
use super::machine::Machine;
use crate::clients::grpc::{Connection, bounded};
use crate::judge::availability::effects::{Cue, Effect};
use crate::language::CoveragePoint;
use crate::machine::member::url;
use crate::machine::membership::{MembershipChange, MembershipState, Redundancy};
use crate::run::Violation;
use http::Uri;
use keel_core::members::Cluster;
use keel_core::{Index, Instant, NodeId};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// Time between two attempts of an operator.
const AGAIN: Duration = Duration::from_secs(1);

/// A membership change that an operator has to make.
pub(super) struct MembershipTask {
    /// The number of the member.
    at: usize,
    wish: MembershipChange,
    /// When the next attempt is due.
    pub(super) due: Instant,
    /// A running attempt holds a clone of this.
    asking: Rc<()>,
}

impl World {
    /// Schedules a membership change.
    pub(super) fn reconfigure(&mut self, at: usize, wish: MembershipChange) -> Effect {
        let errand =
            MembershipTask { at, wish, due: self.context.now.get(), asking: Rc::default() };
        if self.is_done(&errand) {
            return Effect::UNCHANGED;
        }
        self.errands.push(errand);
        Effect::Awaits(Cue::Change(wish))
    }

    /// Sends a request for every change that is due, until it is made or the quiescent phase
    /// begins.
    pub(super) fn run_membership_tasks(&mut self) {
        let mut errands = std::mem::take(&mut self.errands);
        for done in errands.extract_if(.., |errand| self.is_done(errand)) {
            self.context.on_cue(Cue::Change(done.wish), done.at);
        }
        let now = self.context.now.get();
        for errand in errands.iter_mut().filter(|errand| errand.due <= now) {
            // A member that is still to be added has no id that could be promoted.
            let has_id =
                errand.wish != MembershipChange::Promote || self.belongs(&self.machines[errand.at]);
            if Rc::strong_count(&errand.asking) == 1 && has_id {
                self.request_change(errand);
            }
            errand.due = now.after(AGAIN);
        }
        self.errands = errands;
    }

    /// Whether a change is done. An address is added only once: a member that returned there with
    /// an old disk would have a different identity.
    fn is_done(&self, errand: &MembershipTask) -> bool {
        let machine = &self.machines[errand.at];
        let cluster = self.context.cluster();
        let listed = cluster.members.get(&machine.id.get());
        match errand.wish {
            MembershipChange::Add | MembershipChange::AddLearner => {
                machine.membership.get() != MembershipState::NeverStarted
            }
            MembershipChange::Promote => listed.is_some_and(|member| !member.learner),
            MembershipChange::Remove => !self.belongs(machine),
        }
    }

    /// What the cluster would have left without a member.
    pub(super) fn redundancy(&self, at: usize) -> Redundancy {
        let cluster = self.context.cluster();
        let votes = |id| cluster.members.get(&id).is_some_and(|member| !member.learner);
        let listed = || self.machines.iter().filter(|machine| self.belongs(machine));
        let stays = |other: &&Rc<Machine>| {
            other.at != at && !other.removal_requested.get() && votes(other.id.get())
        };
        let known = listed().map(|machine| machine.known_voters.get().saturating_sub(1));
        let others = known.fold(listed().filter(stays).count(), usize::min);
        let lacks_a_log = listed().any(|machine| machine.lost.get() || !machine.has_log());
        let rots =
            self.machines.iter().any(|machine| machine.rot_due.get() || machine.rotten.get());
        let removes = self.errands.iter().any(|errand| errand.wish == MembershipChange::Remove);
        Redundancy {
            other_voters: if self.belongs(&self.machines[at]) { others } else { 0 },
            is_unsettled: lacks_a_log || rots || removes,
            lacks_a_log,
        }
    }

    /// Sends the request to the leader, if there is one.
    fn request_change(&mut self, errand: &MembershipTask) {
        let Some(leader) = self.leader() else { return };
        let (at, wish, asking) = (errand.at, errand.wish, Rc::clone(&errand.asking));
        let machine = &self.machines[at];
        machine
            .removal_requested
            .set(machine.removal_requested.get() || wish == MembershipChange::Remove);
        let (context, name, who) = (Rc::clone(&self.context), machine.name(), machine.id.get());
        self.send_operator_request(leader, move |line, timeout| async move {
            let _asking = asking;
            let mut client = ClusterClient::with_origin(line, Uri::from_static("http://keel"));
            let result = ask(&mut client, wish, at, who, timeout).await;
            match (result, wish) {
                (Ok(()), MembershipChange::Add | MembershipChange::AddLearner) => {
                    context.count_reached(CoveragePoint::Joined)
                }
                (Ok(()), MembershipChange::Promote) => {
                    context.count_reached(CoveragePoint::Promoted)
                }
                (Ok(()), MembershipChange::Remove) => {}
                (Err(why), _) => context.log_event(&format!("{name} stays: {}", why.message())),
            }
        });
    }

    /// A member has applied a new entry. Members that the cluster has added are started.
    pub(super) fn on_newest_cluster(&mut self, index: Index, cluster: &Arc<Cluster>) {
        if index <= self.followed {
            return;
        }
        self.followed = index;
        if *cluster == self.context.cluster() {
            return;
        }
        self.context.cluster.replace(Arc::clone(cluster));
        for at in 0..self.machines.len() {
            let machine = Rc::clone(&self.machines[at]);
            let mine = url(at, 2380);
            let listed = cluster.members.iter().find(|(_, member)| member.peer_urls == [&*mine]);
            let Some((id, _)) = listed else { continue };
            machine.id.set(*id);
            if machine.membership.get() == MembershipState::NeverStarted {
                machine.membership.set(MembershipState::In);
                self.start(&machine);
            }
        }
        self.update_serving();
    }

    /// Updates the list of members to which clients send requests.
    pub(super) fn update_serving(&self) {
        let quiet = self.context.quiet.get();
        let serves = |machine: &&Rc<Machine>| match quiet {
            true => self.belongs(machine) && !self.is_isolated(machine.at),
            false => machine.membership.get() == MembershipState::In,
        };
        let serving = Vec::from_iter(self.machines.iter().filter(serves).map(|machine| machine.at));
        // If no member is left, clients keep trying the last ones.
        if !serving.is_empty() {
            self.context.serving.replace(serving);
        }
    }

    /// The member list that a joining member must be given, according to the running members. A
    /// removed member may have known a longer one.
    pub(super) fn member_list(&self, machine: &Machine) -> Arc<Cluster> {
        let views =
            self.machines.iter().filter_map(|one| Some(one.handle.borrow().as_ref()?.latest()));
        let knows = views.filter(|view| view.cluster.members.contains_key(&machine.id.get()));
        let newest = knows.max_by_key(|view| view.index);
        newest.map_or_else(|| self.context.cluster(), |view| view.cluster)
    }

    /// Whether a member belongs to the cluster.
    pub(super) fn belongs(&self, machine: &Machine) -> bool {
        self.context.cluster().members.contains_key(&machine.id.get()) || machine.is_rejoining()
    }

    /// A process has ended by itself. A removed member never starts again. One that could not join
    /// is started again, since its member list may have been outdated.
    pub(super) fn ended(&mut self, machine: &Machine, how: Result<(), String>) {
        match how {
            Ok(()) if machine.is_stopping.get() => {
                self.context.log_event(&format!("{} has stopped", machine.name()));
                self.check_final_database(machine);
            }
            Ok(()) => {
                self.context.log_event(&format!("{} leaves", machine.name()));
                self.context.count_reached(CoveragePoint::Left);
                let status = machine.handle.borrow().as_ref().map(keel_server::Handle::status);
                if status.is_some_and(|status| status.leader == status.id) {
                    self.context.count_reached(CoveragePoint::LeaderLeft);
                }
                machine.membership.set(MembershipState::Out);
                self.update_serving();
            }
            Err(why) => {
                self.context.log_event(&format!("{} ends: {why}", machine.name()));
                let no_space = std::io::ErrorKind::StorageFull.to_string();
                if machine.handle.borrow().is_some() && why.contains(&no_space) {
                    let what = format!("{} has exited for lack of disk space", machine.name());
                    self.context.record_violation(Violation::new("disk-budget", what));
                }
                if machine.is_newcomer() {
                    machine.restart_at.set(Some(self.context.now.get().after(AGAIN)));
                }
            }
        }
        if machine.is_restarting.get() {
            machine.restart_at.set(Some(self.context.now.get()));
        }
        self.end_process(machine, false);
    }

    /// Starts a member when that is due.
    pub(super) fn try_again(&mut self, machine: &Machine) {
        if machine.restart_at.get().is_some_and(|at| at <= self.context.now.get()) {
            machine.restart_at.set(None);
            if self.belongs(machine) {
                self.start(machine);
            }
        }
    }

    /// The number of the member with this id.
    pub(super) fn place(&self, id: NodeId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.id.get() == id)
    }
}

async fn ask(
    client: &mut ClusterClient<Connection>,
    wish: MembershipChange,
    at: usize,
    id: NodeId,
    timeout: Duration,
) -> Result<(), Status> {
    match wish {
        MembershipChange::Add | MembershipChange::AddLearner => {
            let is_learner = wish == MembershipChange::AddLearner;
            let add = pb::MemberAddRequest { peer_ur_ls: vec![url(at, 2380)], is_learner };
            client.member_add(bounded(add, timeout)).await.map(drop)
        }
        MembershipChange::Promote => {
            let promote = pb::MemberPromoteRequest { id: id.0 };
            client.member_promote(bounded(promote, timeout)).await.map(drop)
        }
        MembershipChange::Remove => {
            let remove = pb::MemberRemoveRequest { id: id.0 };
            client.member_remove(bounded(remove, timeout)).await.map(drop)
        }
    }
}
