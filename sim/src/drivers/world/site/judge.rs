//! Checks the invariants after each step of the simulation, and notes when the operator breaks an assumption.

use super::Site;
use super::layout::Flags;
use super::records::{Acknowledgement, Assumption, ClusterHistory, VolumeRecord};
use crate::drivers::world::commands::MemberCommand;
use crate::drivers::world::machine::Machine;
use crate::judge::invariants::autopilot::machine_at;
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::members::Cluster;
use keel_core::membership::autopilot::REVISION_BUMP;
use keel_core::membership::startup::StartStage;
use keel_core::{Instant, NodeId, Status, View};
use serde_json::Value;

/// Within how many election timeouts one machine hears of another, or that it is gone.
const HEARING: u32 = 4;
/// For how many a voter is away before its cluster may do without it.
const ABSENCE: u32 = 55;
/// For how many two clusters may acknowledge writes although they can hear each other.
pub(super) const SPLIT_MAX: u32 = 3 * HEARING;

pub(super) fn require(
    holds: bool,
    invariant: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

impl Site<'_> {
    pub(super) fn judge(&mut self) -> Result<(), Violation> {
        for at in 0..self.layout.machines.len() {
            let machine = self.machine(at);
            if machine.should_run.get() {
                self.read_log(&machine);
                self.world.film(&machine);
                match self.status(at) {
                    Some(status) => self.follow_member(&machine, status)?,
                    None => self.follow_disk(&machine)?,
                }
                self.follow_end(&machine)?;
            }
        }
        while let Ok(write) = self.acknowledgements.try_recv() {
            self.on_acknowledgement(write)?;
        }
        if self.now().since(self.records.reviewed) >= self.election() {
            self.records.reviewed = self.now();
            self.review_links();
            self.review_pages()?;
            self.review_splits()?;
        }
        Ok(())
    }

    /// Drops a violation that follows a broken assumption, if the scenario allows that.
    pub(super) fn excuse(&self, violation: Violation) -> Result<(), Violation> {
        let is_allowed = self.world.scenario.knobs.may_lose_writes > 0;
        let Some(assumption) = self.records.broken.filter(|_| is_allowed) else {
            return Err(violation);
        };
        self.log(&format!("excused, since {assumption:?} does not hold: {violation}"));
        Ok(())
    }

    fn read_log(&self, machine: &Machine) {
        for line in machine
            .lines(&self.world.context)
            .lines()
            .filter(|it| it.contains("\"activity\"") || it.contains("this member"))
        {
            let fields: Value = serde_json::from_str(line).expect("the log is JSON");
            let told = fields["activity"].as_str().or(fields["msg"].as_str());
            self.log(&format!("{}: {}", machine.name(), told.unwrap_or_default()));
        }
    }

    fn follow_member(&mut self, machine: &Machine, status: Status) -> Result<(), Violation> {
        let (at, looked) = (machine.at, machine.looked.borrow().as_ref().map(|it| it.index));
        // One that has joined under its recorded id holds nothing until the leader has sent it something.
        let volume = &self.records.volumes[at];
        if status.applied.0 == 0 && volume.member.is_none() && volume.id() == Some(status.id) {
            let now = self.now();
            self.records.volumes[at].ran_until = now;
            self.records.ran_until.insert(status.id, now);
            return Ok(());
        }
        if looked != Some(status.applied) {
            let view = machine.handle.borrow().as_ref().expect("it runs").latest();
            if looked.is_none() {
                machine.id.set(status.id);
                self.on_start(at, status.id, &view)?;
            }
            let member = self.records.volumes[at].member.expect("its start was noted");
            self.records.applied.insert(member, view.cluster.clone());
            self.on_view(at, &view)?;
            machine.looked.replace(Some(view));
        }
        let (now, volume) = (self.now(), &mut self.records.volumes[at]);
        let (cluster, _) = volume.member.expect("its start was noted");
        volume.ran_until = now;
        self.records.ran_until.insert(status.id, now);
        let history = self.records.clusters.get_mut(&cluster).expect("its start was noted");
        if status.leader == status.id
            && (history.led.insert((status.term, status.id)) || volume.owes.is_some())
        {
            let has_forgotten =
                |at: usize| self.records.volumes[at].owes.is_some() && self.status(at).is_some();
            if self.layout.ours().into_iter().any(has_forgotten) {
                self.records.broken = Some(Assumption::OldCopyElectsNobody);
            }
        }
        self.records.volumes[at].owes.take_if(|index| status.applied >= *index);
        Ok(())
    }

    /// A member begins to take part in raft.
    fn on_start(&mut self, at: usize, id: NodeId, view: &View) -> Result<(), Violation> {
        let is_ours = self.layout.machines[at].is_ours();
        self.log(&format!("{} runs as {id} in {:x}", name(at), view.cluster.id));
        let cluster = self.records.history_of(at, view.cluster.id, id);
        if self.records.forcing.contains(&at) {
            self.on_forced_start(at, (cluster, id), view);
            return Ok(());
        }
        if !self.records.clusters.contains_key(&cluster) {
            self.on_new_cluster(at, view)?;
        }
        require(self.records.clusters[&cluster].is_ours == is_ours, "stranger", || {
            format!("{} runs with the cluster id of another deployment", name(at))
        })?;
        let volume = self.records.volumes[at];
        if volume.id() != Some(id) && self.records.ran_until.contains_key(&id) {
            let is_unseen_in =
                |list: &Cluster| list.members.get(&id).is_some_and(|it| it.client_urls.is_empty());
            let is_plain = self.layout.machines[at].flags == Flags::Plain;
            // As in etcd, a plain member believes the first peer that answers.
            let has_run = |peer| self.records.ran_until[&peer] >= self.records.booted[at];
            let lists = self.records.applied.iter();
            let mut lists = lists.filter(|(it, _)| it.0 == cluster && it.1 != id && has_run(it.1));
            let is_unseen = is_unseen_in(&self.records.clusters[&cluster].newest.cluster)
                || is_plain && lists.any(|(_, list)| is_unseen_in(list));
            // `--self-repair` does the same where the others have no quorum that could replace its id.
            let cannot_repair =
                !self.layout.machines[at].has_autopilot() && !self.has_majority(&self.in_place());
            let joins_as_in_etcd =
                is_plain || cannot_repair || self.records.added.contains(&self.url_of(at));
            require(is_unseen && joins_as_in_etcd, "one-voter", || {
                format!("{} is given the id {id}, which has run on another volume", name(at))
            })?;
            self.records.broken = Some(Assumption::NewMemberKeepsVolume);
        }
        let is_twin =
            |other: &usize| *other != at && self.status(*other).is_some_and(|it| it.id == id);
        if let Some(twin) = self.layout.ours().into_iter().find(is_twin) {
            require(!self.have_witness([at, twin]), "one-voter", || {
                format!("{} and {} both run as {id}", name(at), name(twin))
            })?;
            self.records.broken = Some(Assumption::CopiesMeet);
        }
        let is_old = volume.id() == Some(id) && !self.records.is_current(&volume);
        let owes = is_old.then(|| self.records.clusters[&cluster].newest.index.next());
        self.records.volumes[at] = VolumeRecord { member: Some((cluster, id)), owes, ..volume };
        Ok(())
    }

    /// A forced member begins a history of its own, which the operator wants.
    fn on_forced_start(&mut self, at: usize, (left, id): (u64, NodeId), view: &View) {
        let (url, records) = (self.url_of(at), &mut self.records);
        let mut keys = (1..).map(|nth| left.wrapping_add(nth));
        let key = keys.find(|it| !records.clusters.contains_key(it)).expect("few are taken");
        if let Some(history) = records.clusters.get_mut(&left) {
            history.is_forsaken = true;
            let known = history.newest.cluster.members.keys().chain(view.cluster.members.keys());
            records.dismissed.extend(known.filter(|it| **it != id));
        }
        records.may_vote.insert(url);
        records.clusters.insert(key, ClusterHistory::new(view.clone(), true));
        records.wanted = Some(key);
        records.volumes[at] = VolumeRecord { member: Some((key, id)), ..VolumeRecord::default() };
    }

    fn have_witness(&self, twins: [usize; 2]) -> bool {
        let hears = |witness, twin| self.has_called(twin, witness) && self.is_established(witness);
        let share_name = self.layout.machines[twins[0]].host == self.layout.machines[twins[1]].host;
        (share_name || self.has_called(twins[0], twins[1]))
            && self
                .layout
                .ours()
                .into_iter()
                .any(|it| !twins.contains(&it) && twins.iter().all(|twin| hears(it, *twin)))
    }

    /// Whether a machine's flags name another one, which it has been able to reach for a while.
    fn has_called(&self, from: usize, to: usize) -> bool {
        let caller = self.layout.machines[from];
        caller.has_autopilot()
            && caller.peers.contains(self.layout.machines[to].host)
            && self.has_reached(from, to)
    }

    fn has_reached(&self, from: usize, to: usize) -> bool {
        let failed = self.records.unreachable.get(&(from, to));
        self.can_reach(from, to)
            && failed.is_none_or(|at| self.now() > at.after(self.election() * HEARING))
    }

    /// Whether a machine has run as a member with the autopilot for a while.
    fn is_established(&self, at: usize) -> bool {
        self.layout.machines[at].has_autopilot() && self.has_run_a_while(at)
    }

    fn has_run_a_while(&self, at: usize) -> bool {
        self.status(at).is_some()
            && self.now().since(self.records.booted[at]) > self.election() * HEARING
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        self.machine_named(self.layout.machines[to].host) == Some(to)
            && !self.world.context.network.borrow().links().firewalled.contains(&(from, to))
    }

    fn on_new_cluster(&mut self, at: usize, view: &View) -> Result<(), Violation> {
        let (is_ours, ours) = (self.layout.machines[at].is_ours(), self.layout.ours());
        let is_recovered = view.kv.revision().unsigned_abs() >= REVISION_BUMP;
        let holds_wanted = |other: &usize| self.records.holds_wanted(*other);
        if is_ours && (is_recovered || !ours.iter().any(holds_wanted)) {
            require(!is_recovered || self.records.is_given_up, "consent", || {
                format!("{} makes a new cluster of its files unasked", name(at))
            })?;
            (self.records.wanted, self.records.is_given_up) = (Some(view.cluster.id), false);
        } else if is_ours {
            let calls = |it: &usize| {
                *it != at
                    && holds_wanted(it)
                    && self.is_established(*it)
                    && self.has_called(*it, at)
            };
            require(!ours.iter().any(calls), "one-cluster", || {
                format!("{} founds a cluster while a member of another one calls", name(at))
            })?;
        }
        self.records.clusters.insert(view.cluster.id, ClusterHistory::new(view.clone(), is_ours));
        Ok(())
    }

    fn on_view(&mut self, at: usize, view: &View) -> Result<(), Violation> {
        let history = self.records.history_on(at).and_then(|it| self.records.clusters.get_mut(&it));
        let history = history.expect("its start was noted");
        if let Some((_, key)) = history.writes.range(..=view.kv.revision()).next_back() {
            require(view.kv.get(key).is_some(), "durable", || {
                format!("{} lacks {key:?}", name(at))
            })?;
        }
        if view.index <= history.newest.index {
            return Ok(());
        }
        let before = std::mem::replace(&mut history.newest, view.clone());
        let is_evicted =
            |id: &NodeId| view.cluster.removed.contains(id) && !self.records.dismissed.contains(id);
        for (id, member) in before.cluster.members.iter().filter(|(id, _)| is_evicted(id)) {
            let host = machine_at(&member.peer_urls[0]);
            self.on_eviction(*id, host)?;
            if !member.learner {
                self.on_removal(*id, host, view)?;
            }
        }
        let had_vote = |id| before.cluster.voters().any(|(it, _)| it == id);
        view.cluster.voters().filter(|(id, _)| !had_vote(*id)).try_for_each(|(_, voter)| {
            let url = &voter.peer_urls[0];
            let is_undone = self.records.leaving.as_ref().is_some_and(|(removed, at)| {
                removed == url && self.now().since(*at) < self.election() * ABSENCE
            });
            require(!is_undone, "consent", || {
                format!("{url} votes again right after `member remove`")
            })?;
            require(self.records.may_vote.contains(url), "consent", || {
                format!("{url} gets a vote, for which no flags and no command have asked")
            })
        })
    }

    /// The machine of the voter that a command removes, if all members have long run, and its flags name it.
    pub(super) fn leaving_by(&self, command: &MemberCommand) -> Option<usize> {
        let MemberCommand::Remove(id) = command else { return None };
        let ours = self.layout.ours();
        let is_sound = !self.layout.is_rewired && ours.iter().all(|at| self.is_established(*at));
        ours.into_iter().filter(|_| is_sound).find(|at| {
            self.status(*at).is_some_and(|it| it.id == *id)
                && self.entry_at(*at).is_some_and(|(listed, it)| listed == *id && !it.learner)
                && self.is_among(*at, self.layout.machines[*at].peers)
        })
    }

    /// Only a command removes a member without the autopilot that answers at its listed URL.
    fn on_eviction(&self, id: NodeId, at: usize) -> Result<(), Violation> {
        let answers = !self.layout.machines[at].has_autopilot()
            && self.layout.machines[at].host == at
            && self.is_sole_bearer(at)
            && self.has_run_a_while(at)
            && self.status(at).is_some_and(|it| it.id == id)
            && self.layout.ours().into_iter().all(|from| self.has_reached(from, at));
        require(!answers, "stays", || {
            format!("{} is removed, although it answers and has no autopilot", name(at))
        })
    }

    /// A voter that has its volume leaves only if it is not desired and its successors vote, or after a long absence.
    fn on_removal(&self, id: NodeId, host: usize, view: &View) -> Result<(), Violation> {
        let votes = |url| view.cluster.voters().any(|(_, it)| it.peer_urls.contains(url));
        if view.cluster.desired.as_ref().is_none_or(|it| it.peers.iter().all(votes)) {
            return Ok(());
        }
        let bearers = self.layout.select(|it| it.host == host);
        let is_present = |at: &usize| {
            let volume = &self.records.volumes[*at];
            let leads = |other: &usize| self.status(*other).is_some_and(|it| it.leader == it.id);
            let is_heard = self
                .layout
                .ours()
                .into_iter()
                .filter(leads)
                .all(|leader| self.has_called(*at, leader));
            // An empty machine under its name says that its volume is lost, unless it answers itself.
            let is_expected = bearers.len() == 1
                && self.now().since(volume.ran_until) < self.election() * ABSENCE;
            volume.id() == Some(id)
                && self.records.is_current(volume)
                && !volume.is_copy
                && is_heard
                && (is_expected || self.is_established(*at))
        };
        require(!bearers.iter().any(is_present), "stays", || {
            format!("{} is removed with its volume, and has no successor", name(host))
        })
    }

    fn follow_disk(&mut self, machine: &Machine) -> Result<(), Violation> {
        let note = StartStage::decode(machine.device.borrow().note.as_deref(), false);
        let Some(StartStage::Vacant(vacancy)) = note else { return Ok(()) };
        let (at, volume) = (machine.at, self.records.volumes[machine.at]);
        if volume.id() == Some(vacancy.id) {
            return Ok(());
        }
        let is_needed = |at: &usize| {
            self.records.is_intact(*at) && self.records.volumes[*at].member == volume.member
        };
        // A plain member that joins has no files before the leader sends it something.
        let has_had_state =
            |it| self.records.applied.get(&it).is_none_or(|it| !it.members.is_empty());
        let is_last = volume.member.is_some_and(has_had_state)
            && self.layout.ours().into_iter().filter(is_needed).eq([at])
            && !machine.device.borrow().has_given_up_empty_log();
        require(!is_last || self.records.is_given_up, "stays", || {
            format!("{} gives up the files of a member", name(at))
        })?;
        self.records.volumes[at] =
            VolumeRecord { drawn: Some(vacancy.id), ..VolumeRecord::default() };
        Ok(())
    }

    /// With the autopilot, a process ends only to start again. Without it, it may end as etcd does.
    fn follow_end(&mut self, machine: &Machine) -> Result<(), Violation> {
        let Some(ended) = machine.ended.borrow().clone() else { return Ok(()) };
        let restarts = machine.autopilot.borrow().as_ref().map(|it| it.restart.is_triggered());
        let line = format!("{} ends with {ended:?}", machine.name());
        self.log(&line);
        if line.contains("name exactly the members at") {
            self.records.mislisted.insert(machine.at);
        }
        match restarts {
            Some(true) if ended.is_ok() => self.boot(machine.at),
            Some(_) => return Err(Violation::new("ends", line)),
            None => self.world.end_process(machine, false),
        }
        Ok(())
    }

    fn on_acknowledgement(
        &mut self,
        Acknowledgement { at, cluster, revision, key, sent }: Acknowledgement,
    ) -> Result<(), Violation> {
        let cluster = self.records.history_of(at, cluster, self.machine(at).id.get());
        self.records.acknowledged[at] = Some(self.now());
        let history = self.records.clusters.get_mut(&cluster).expect("a member of it has run");
        history.served = history.served.max(sent);
        require(history.writes.insert(revision, key).is_none(), "durable", || {
            format!("{cluster:x} acknowledges two writes at revision {revision}")
        })
    }

    pub(super) fn review_links(&mut self) {
        let machines = self.layout.machines.len();
        for (from, to) in (0..machines).flat_map(|from| (0..machines).map(move |to| (from, to))) {
            if !self.can_reach(from, to) {
                self.records.unreachable.insert((from, to), self.now());
            }
        }
    }

    /// Two clusters of one deployment do not go on acknowledging writes while their members can hear each other.
    fn review_splits(&mut self) -> Result<(), Violation> {
        let (now, mut serving) = (self.now(), self.layout.ours());
        serving.retain(|at| {
            let is_recent = |it: Instant| now.since(it) < self.election() * HEARING;
            self.status(*at).is_some() && self.records.acknowledged[*at].is_some_and(is_recent)
        });
        let pairs = serving.iter().flat_map(|from| serving.iter().map(|to| (*from, *to)));
        let since = |pair| (pair, self.records.splits.get(&pair).copied().unwrap_or(now));
        self.records.splits = pairs.filter(|pair| self.must_yield(*pair)).map(since).collect();
        self.records.splits.iter().try_for_each(|((from, to), since)| {
            require(now.since(*since) < self.election() * SPLIT_MAX, "one-cluster", || {
                format!("{} and {} acknowledge writes for two clusters", name(*from), name(*to))
            })
        })
    }

    /// Whether a member calls one of another cluster, and can tell: by the autopilot on both, or as in etcd because
    /// the other has the same cluster id and calls it removed.
    fn must_yield(&self, (from, to): (usize, usize)) -> bool {
        let [Some(caller), Some(other)] = [from, to].map(|at| self.records.volumes[at].member)
        else {
            return false;
        };
        let [own, others] = [caller, other].map(|it| &self.records.applied[&it]);
        let is_fenced = own.id == others.id
            && others.removed.contains(&caller.1)
            && own.members.values().any(|it| it.peer_urls.contains(&self.url_of(to)));
        let have_met = self.has_called(from, to) && self.layout.machines[to].has_autopilot();
        caller.0 != other.0 && self.has_reached(from, to) && (is_fenced || have_met)
    }

    /// A page says "at rest" only while each member runs once, and all follow one leader.
    fn review_pages(&mut self) -> Result<(), Violation> {
        let is_whole = |at: &usize| {
            let (Some(own), Some((cluster, _))) =
                (self.status(*at), self.records.volumes[*at].member)
            else {
                return false;
            };
            // A copy of an empty directory may run under the same id in another deployment's cluster.
            let is_elsewhere =
                |at: usize| self.records.volumes[at].member.is_some_and(|(it, _)| it != cluster);
            self.records.clusters[&cluster].newest.cluster.members.keys().all(|id| {
                let machines = (0..self.layout.machines.len()).filter(|it| !is_elsewhere(*it));
                let running = machines.filter_map(|it| self.status(it));
                running.filter(|it| it.id == *id).map(|it| it.leader).eq([own.leader])
            })
        };
        let errs =
            |at: &usize| !is_whole(at) && self.page(*at).is_some_and(|it| it.page.is_at_rest());
        let (now, wrong) = (self.now(), self.layout.ours().into_iter().find(errs));
        self.records.false_rest = wrong.and(self.records.false_rest.or(Some(now)));
        let Some((at, since)) = wrong.zip(self.records.false_rest) else { return Ok(()) };
        require(now.since(since) < self.election() * HEARING * 2, "at-rest", || {
            format!("{} says so, and its members do not all follow its leader", name(at))
        })
    }
}
