//! Membership changes through gRPC, as operators make them, during all other faults. If a change is
//! refused or gets no response, the operator retries.

use super::World;
use super::machine::Machine;
use crate::clients::grpc::{Connection, bounded};
use crate::language::{CoveragePoint, Target};
use crate::machine::member::url;
use crate::machine::membership::{MembershipChange, MembershipState};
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
    due: Instant,
    /// A running attempt holds a clone of this.
    asking: Rc<()>,
}

impl World {
    /// Schedules a membership change.
    pub(super) fn reconfigure(&mut self, whom: Target, wish: MembershipChange) {
        let Some(at) = self.resolve_target(whom).first().copied() else { return };
        self.errands.push(MembershipTask {
            at,
            wish,
            due: self.context.now.get(),
            asking: Rc::default(),
        });
    }

    /// Sends a request for every change that is due, until it is made or the quiescent phase
    /// begins.
    pub(super) fn run_membership_tasks(&mut self) {
        let mut errands = std::mem::take(&mut self.errands);
        errands.retain(|errand| !self.is_done(errand));
        let now = self.context.now.get();
        for errand in errands.iter_mut().filter(|errand| errand.due <= now) {
            if Rc::strong_count(&errand.asking) == 1 && self.is_allowed(errand) {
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

    /// Whether the cluster can survive the change now. With two voters, the remaining one may need
    /// the vote of the removed one: if either is gone, the cluster may be stuck, as with etcd. And
    /// no member may be removed while another one needs a majority to repair its disk.
    fn is_allowed(&self, errand: &MembershipTask) -> bool {
        match errand.wish {
            MembershipChange::Add | MembershipChange::AddLearner => true,
            MembershipChange::Promote => self.belongs(&self.machines[errand.at]),
            MembershipChange::Remove => {
                self.left_without(&self.machines[errand.at]) >= 2 && !self.is_damaged()
            }
        }
    }

    /// The number of voters that remain without this one, considering pending removals.
    pub(super) fn left_without(&self, machine: &Machine) -> usize {
        let cluster = self.context.cluster();
        let votes = |id| cluster.members.get(&id).is_some_and(|member| !member.learner);
        let stays = |other: &&Rc<Machine>| {
            other.at != machine.at && !other.removal_requested.get() && votes(other.id.get())
        };
        self.machines.iter().filter(stays).count()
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
            if result.is_ok() {
                context.monitor.borrow_mut().on_membership_change();
            }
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
        let serving = self.machines.iter().filter(serves).map(|machine| machine.at);
        self.context.serving.replace(serving.collect());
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

    /// Whether any member has a damaged disk or no log, or may find that it has.
    pub(super) fn is_damaged(&self) -> bool {
        let rots = |machine: &Rc<Machine>| machine.rot_due.get() || machine.rotten.get();
        self.machines.iter().any(rots) || self.lacks_a_log()
    }

    /// Whether a member has no log yet. It may need every other member to get one.
    pub(super) fn lacks_a_log(&self) -> bool {
        let lacks = |machine: &&Rc<Machine>| machine.lost.get() || !machine.has_log();
        self.machines.iter().filter(lacks).any(|machine| self.belongs(machine))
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
