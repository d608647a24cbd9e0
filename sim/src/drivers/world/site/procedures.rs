//! Carries out the commands of etcd's manual.

use super::Site;
use super::records::{ClusterHistory, Snapshot, VolumeRecord};
use crate::drivers::world::commands::{Answer, MemberCommand};
use crate::drivers::world::net::PEERS;
use crate::judge::availability::effects::{Effect, NO_LEADER};
use crate::language::{Action, Hosts};
use crate::machine::device::Device;
use crate::machine::member::{file_options, name, url};
use crate::run::Violation;
use keel_core::membership::autopilot::empty_state;
use keel_core::node::begin_anew;
use keel_core::storage::disk::Lane;
use keel_core::storage::planner::FileOptions;
use keel_core::{Checkpoint, Mark, NodeId, Planner, View};
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};

impl Site<'_> {
    /// Sends the request of an action to the leader of the wanted cluster. `that` is the action's second machine.
    pub(super) fn send_command(
        &mut self,
        action: &Action,
        (this, that): (usize, Option<usize>),
    ) -> Result<Answer, Effect> {
        let leader = self.leader().ok_or(Effect::Missed(NO_LEADER))?;
        let listed = self.entry_at(this).map(|(id, _)| id);
        let listed = || listed.ok_or(Effect::Missed("the cluster lists no member there"));
        let command = match (action, that) {
            (Action::MemberAdd(_), _) => MemberCommand::Add(self.url_of(this)),
            (Action::MemberAddLearner(_), _) => MemberCommand::AddLearner(self.url_of(this)),
            (Action::MemberUpdate(..), Some(to)) => {
                MemberCommand::Update(listed()?, self.url_of(to))
            }
            (Action::Promote(_), _) => MemberCommand::Promote(listed()?),
            (Action::Remove(_), _) => MemberCommand::Remove(listed()?),
            (Action::MoveLeader(_), _) => MemberCommand::MoveLeader(listed()?),
            _ => unreachable!("`{action}` is no command"),
        };
        Ok(self.order(leader, command))
    }

    /// Sends a command, and notes what the operator has thereby asked for.
    pub(super) fn order(&mut self, leader: usize, command: MemberCommand) -> Answer {
        let listed = self.records.wanted().map(|it| it.newest.cluster.clone()).unwrap_or_default();
        self.records.leaving = self.leaving_by(&command).map(|at| (self.url_of(at), self.now()));
        let records = &mut self.records;
        match &command {
            MemberCommand::Add(url) => {
                records.added.insert(url.clone());
                records.may_vote.insert(url.clone());
            }
            MemberCommand::AddLearner(url) => records.added.extend([url.clone()]),
            MemberCommand::Update(_, url) => records.may_vote.extend([url.clone()]),
            MemberCommand::Promote(id) => {
                records.may_vote.extend(listed.members[id].peer_urls.clone())
            }
            MemberCommand::Remove(id) => records.dismissed.extend([*id]),
            MemberCommand::MoveLeader(_) => {}
        }
        self.world.send_command(leader, command)
    }

    /// As `etcdctl` does, the operator waits for the end of a command.
    pub(super) fn await_answer(&mut self, answer: &Answer) -> Result<Effect, Violation> {
        loop {
            match answer.get() {
                Some(is_done) => return Ok(Effect::done_or(is_done, "the cluster has refused it")),
                None => self.run_until(self.now().after(self.world.scenario.knobs.tick))?,
            }
        }
    }

    /// The machine that leads the wanted cluster.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = |at: usize| {
            let status = self.status(at).filter(|it| it.leader == it.id)?;
            self.records.holds_wanted(at).then_some((status.term, at))
        };
        self.layout.ours().into_iter().filter_map(term).max().map(|(_, at)| at)
    }

    pub(super) fn save_snapshot(&mut self) -> Effect {
        let token = self.now().0.to_string();
        self.records.snapshot = self.records.wanted().map(|history| Snapshot {
            state: history.newest.clone(),
            writes: history.writes.clone(),
            token,
        });
        Effect::done_or(self.records.snapshot.is_some(), "there is no cluster yet")
    }

    /// Does what `etcdutl snapshot restore` does. The operator wants the cluster that comes of it.
    pub(super) fn restore_disk(&mut self, at: usize, members: Hosts) {
        self.world.end_process(&self.machine(at), false);
        let snapshot = self.records.snapshot.clone().filter(|_| self.is_among(at, members));
        let Some(Snapshot { state, mut writes, token }) = snapshot else { return };
        let entries = members.iter().map(|host| format!("{}={}", name(host), url(host, PEERS)));
        let cluster = InitialCluster::parse(&Vec::from_iter(entries).join(","))
            .and_then(|it| it.cluster(&token))
            .expect("the hosts have URLs of their own");
        let owner = (cluster.id, member_id(&[self.url_of(at)], &token));
        let View { kv, index, term, alarms, cluster: source, auth } = state;
        let saved = Checkpoint { kv, index, term, alarms, cluster: source, auth, ..empty_state() };
        let (write, first) = begin_anew(&saved, cluster);

        let Checkpoint { kv, index, term, alarms, cluster, auth, .. } = Checkpoint::clone(&first);
        writes.retain(|revision, _| *revision <= kv.revision());
        self.records.applied.insert(owner, cluster.clone());
        self.records.may_vote.extend(members.iter().map(|host| url(host, PEERS)));
        let history = ClusterHistory::new(View { kv, index, term, alarms, cluster, auth }, true);
        self.records.clusters.entry(owner.0).or_insert(ClusterHistory { writes, ..history });
        if self.records.wanted.replace(owner.0) != Some(owner.0) {
            self.log(&format!("-- the operator wants the restored cluster {:x}", owner.0));
        }

        let mut planner = Planner::create(self.file_options(owner));
        planner.store(Mark(1), first);
        planner.persist(Mark(1), write);
        self.replace_disk(at, Default::default());
        write_out(planner, &mut self.machine(at).device.borrow_mut());
        self.records.volumes[at] = VolumeRecord { member: Some(owner), ..VolumeRecord::default() };
    }

    pub(super) fn is_among(&self, at: usize, hosts: Hosts) -> bool {
        hosts.contains(self.layout.machines[at].host)
    }

    fn file_options(&self, (cluster, node): (u64, NodeId)) -> FileOptions {
        FileOptions { cluster, node, ..file_options(&self.world.scenario.knobs) }
    }
}

fn write_out(mut planner: Planner, device: &mut Device) {
    while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
        plan.ops.iter().for_each(|op| device.execute_op(op).expect("a new disk is sound"));
        planner.done(plan.id);
    }
}
