//! The operator does only what a status says in words, and knows the truth about each "if" in it.

use super::Site;
use super::actions::OnceFlag;
use super::layout::{Flags, Tenant};
use super::steps::machine;
use crate::drivers::world::commands::MemberCommand;
use crate::drivers::world::net::PEERS;
use crate::judge::invariants::autopilot::machine_at;
use crate::language::{Action, Hosts};
use crate::machine::member::{name, url};
use keel_wire::messages::autopilot::{CONFIRM_MOVE_PATH, DetailedPage, RECOVER_PATH};

/// What a status can advise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    StopTwin,
    EmptyCopy,
    EmptyStray,
    Update,
    Confirm,
    Add,
    Promote,
    StartOthers,
    LeaveOut,
    AlignFlags,
    Remove,
    Adopt,
    Recover,
    OptIn,
    EmptyNamed,
    EmptyFenced,
    Restart,
    RestartTwin,
    RestartCopy,
    DeclareMove,
}

/// The words for each, in the order in which they are tried.
const REMEDIES: [(Remedy, &[&str]); 20] = [
    (Remedy::StopTwin, &["stop the unwanted machine"]),
    (
        Remedy::EmptyCopy,
        &["if it is a copy, empty", "if they are copies", "start this one on an empty"],
    ),
    (Remedy::EmptyStray, &["start them on empty data directories"]),
    (Remedy::Update, &["etcdctl member update"]),
    (Remedy::Confirm, &["recover --moved"]),
    (Remedy::Add, &["member add"]),
    (Remedy::Promote, &["member promote"]),
    (
        Remedy::StartOthers,
        &[
            "start etcd there",
            "other members run",
            "stop this member",
            "start the other",
            "start it",
        ],
    ),
    (Remedy::LeaveOut, &["leave those that are gone for good out of --autopilot-peers; to keep"]),
    (Remedy::AlignFlags, &["--autopilot-peers", "all members' flags"]),
    (Remedy::Remove, &["member remove"]),
    (Remedy::Adopt, &["runs without the autopilot", "with the autopilot"]),
    (Remedy::Recover, &["autopilot recover`", "recover --lost"]),
    (Remedy::OptIn, &["--autopilot-found-alone"]),
    (Remedy::EmptyNamed, &["without its data directory"]),
    (Remedy::EmptyFenced, &["move this one's files away"]),
    (Remedy::Restart, &["restart this", "restart the members that are left"]),
    (Remedy::RestartTwin, &["restart the second"]),
    (Remedy::RestartCopy, &["restart it to use these files"]),
    (Remedy::DeclareMove, &["put that URL into --autopilot-peers"]),
];

impl Site<'_> {
    /// Each deployment's operator does the first thing that applies. Unless they `may_start`, machines that are off
    /// are dead.
    ///
    /// Returns whether any advice has applied.
    pub(super) fn follow_advice(&mut self, may_start: bool) -> bool {
        self.choose_cluster();
        let mut has_followed = false;
        for is_ours in [true, false] {
            let machines = self.layout.select(|it| it.is_ours() == is_ours);
            let pages =
                Vec::from_iter(machines.into_iter().filter_map(|at| Some((at, self.page(at)?))));
            let remedies =
                REMEDIES.iter().filter(|(it, _)| may_start || *it != Remedy::StartOthers);
            let mut advised = remedies.flat_map(|(remedy, words)| {
                let says =
                    |page: &DetailedPage| words.iter().any(|it| page.page.activity.contains(it));
                pages
                    .iter()
                    .filter(move |(_, page)| says(page))
                    .map(|(at, page)| (*remedy, *at, page))
            });
            let try_remedy = if is_ours { Site::try_remedy } else { Site::try_neighbours_remedy };
            if let Some((remedy, at, _)) =
                advised.find(|(remedy, at, page)| try_remedy(self, *remedy, *at, page).is_some())
            {
                self.log(&format!("-- that was the advice of {}: {remedy:?}", name(at)));
                has_followed = true;
            }
        }
        has_followed
    }

    /// If no machine has files of the wanted cluster, the operator makes do with the one of which most are left. A
    /// forced one comes before the one that it has left.
    pub(super) fn choose_cluster(&mut self) {
        let (ours, records) = (self.layout.ours(), &mut self.records);
        let held = Vec::from_iter(ours.iter().filter_map(|at| records.history_on(*at)));
        if records.wanted.is_some_and(|wanted| !held.contains(&wanted)) {
            let count = |key: &u64| held.iter().filter(|it| *it == key).count();
            let rank = |key: &&u64| (!records.clusters[*key].is_forsaken, count(key));
            records.wanted = held.iter().max_by_key(rank).copied().or(records.wanted);
        }
    }

    /// `None` if the remedy does not apply.
    fn try_remedy(&mut self, remedy: Remedy, at: usize, details: &DetailedPage) -> Option<()> {
        let ours = self.layout.ours();
        let waits = self.status(at).is_none();
        let is_forsaken = self.records.wanted().is_some_and(|it| it.is_forsaken);
        match remedy {
            Remedy::StopTwin => self.stop_twin(),
            Remedy::EmptyCopy if self.has_last_data(at) => None,
            Remedy::EmptyCopy => {
                self.empty(|site, it| it == at && waits && site.is_needless_copy(it))
            }
            Remedy::EmptyStray => self.empty(|site, it| {
                let is_named = details.page.activity.contains(&site.url_of(it));
                site.records.history_on(it).is_some() && !site.records.holds_wanted(it)
                    || is_named && site.is_needless_copy(it)
            }),
            Remedy::Update => self.update(),
            Remedy::Confirm => self.confirm(at, details),
            Remedy::Add => self.add(details),
            Remedy::Promote => self.promote(),
            Remedy::Remove => self.remove(),
            Remedy::Adopt => self.adopt(),
            Remedy::StartOthers => self.start_others(),
            Remedy::LeaveOut => self.leave_out_the_dead(),
            Remedy::AlignFlags => self.align_flags(),
            Remedy::Recover if self.has_majority(&ours) && !is_forsaken => None,
            Remedy::Recover => self.recover(details).map(|()| self.records.is_given_up = true),
            Remedy::OptIn => waits.then(|| self.boot_once_with(at, Some(OnceFlag::FoundAlone))),
            Remedy::EmptyNamed => self.empty(|site, it| {
                details.page.activity.contains(&site.url_of(it))
                    && site.records.volumes[it].member.is_none()
            }),
            Remedy::EmptyFenced => self.leader().and_then(|_| self.empty(|_, it| it == at)),
            Remedy::Restart => (waits
                && self.now().since(self.records.booted[at]) > self.election() * 20)
                .then(|| self.boot(at)),
            Remedy::RestartTwin => self.restart_twin(at, details),
            Remedy::RestartCopy => self.has_last_data(at).then(|| self.boot(at)),
            Remedy::DeclareMove => self.declare_move(at),
        }
    }

    /// The neighbour wants a cluster of whatever it has. It does not pass its copies off as ours.
    fn try_neighbours_remedy(
        &mut self,
        remedy: Remedy,
        at: usize,
        details: &DetailedPage,
    ) -> Option<()> {
        match remedy {
            Remedy::Confirm if self.has_own_name(at) => self.confirm(at, details),
            Remedy::Recover => self.recover(details),
            _ => None,
        }
    }

    fn has_own_name(&self, at: usize) -> bool {
        self.deployment_name(self.layout.machines[at].tenant) != self.deployment_name(Tenant::Ours)
    }

    /// Of two machines with one name, the one with the better volume stays.
    fn stop_twin(&mut self) -> Option<()> {
        let bearers = |host| self.layout.select(|it| it.host == host);
        let mut twins = (0..self.layout.machines.len()).map(bearers).find(|it| it.len() > 1)?;
        twins.sort_by_key(|at| {
            let has_state = self.records.volumes[*at].member.is_some();
            (self.records.is_intact(*at), self.layout.machines[*at].is_on, has_state)
        });
        self.carry_out(&Action::PowerOff(machine(twins[0])));
        self.layout.machines[twins[0]].is_deployed = false;
        self.point_name(self.layout.machines[twins[1]].host, twins[1]);
        Some(())
    }

    /// The second of two such machines goes on waiting when the first has been stopped.
    fn restart_twin(&mut self, at: usize, DetailedPage { page, .. }: &DetailedPage) -> Option<()> {
        let is_claimant = page.activity.contains(&format!("claim {},", self.url_of(at)));
        (is_claimant && self.status(at).is_none()).then(|| {
            let has_first_served = !self.records.is_current(&self.records.volumes[at]);
            if has_first_served {
                self.carry_out(&Action::WipeDisk(machine(at)));
            }
            self.carry_out(&Action::Kill(machine(at)));
            self.carry_out(&Action::Start(machine(at)));
        })
    }

    /// A machine that has the volume of a dead one takes its place in all flags. So does one that has the last volume,
    /// or a member's only one.
    fn declare_move(&mut self, at: usize) -> Option<()> {
        let (volumes, machines) = (&self.records.volumes, &self.layout.machines);
        let off = self.layout.select(|it| it.is_ours() && !it.is_on);
        let original = off.into_iter().find(|it| volumes[*it].id() == volumes[at].id());
        let from = original.map(|it| machines[it].host);
        let (to, peers) = (machines[at].host, self.wanted_peers());
        let has_moved = original.is_some() || self.has_last_data(at) || self.records.is_intact(at);
        if !has_moved || peers.contains(to) || self.is_needless_copy(at) {
            return None;
        }
        original.into_iter().for_each(|it| self.layout.machines[it].is_deployed = false);
        self.layout.intended = Hosts::of(peers.iter().filter(|it| Some(*it) != from).chain([to]));
        self.align_flags()
    }

    /// Whether no other member has files. Even stale ones are then the best that is left. Of several copies of one
    /// member's files, all at other places than its own, the operator takes the best.
    fn has_last_data(&self, at: usize) -> bool {
        let volumes = &self.records.volumes;
        let listed = |it: usize| volumes[it].member.and(self.records.listed(&volumes[it]));
        let holders =
            Vec::from_iter(self.layout.ours().into_iter().filter(|it| listed(*it).is_some()));
        let is_stray_copy = |it: &usize| {
            volumes[*it].id() == volumes[at].id()
                && listed(*it).is_some_and(|member| !member.peer_urls.contains(&self.url_of(*it)))
        };
        let best = holders.iter().max_by_key(|it| self.records.is_current(&volumes[**it]));
        best == Some(&at) && (holders.len() == 1 || holders.iter().all(is_stray_copy))
    }

    /// Whether a machine has a member's files at another place, although the member has not moved there.
    fn is_needless_copy(&self, at: usize) -> bool {
        let volume = &self.records.volumes[at];
        let is_listed_here =
            |it: &keel_core::members::Member| it.peer_urls.contains(&self.url_of(at));
        let is_twin = |other: usize| {
            other != at
                && self.records.is_intact(other)
                && self.records.volumes[other].id() == volume.id()
        };
        let has_twin = self.layout.select(|it| it.is_ours() && it.is_on).into_iter().any(is_twin);
        // Members may have exchanged their places.
        let is_elsewhere = |id| {
            let holds =
                |it: usize| self.records.is_intact(it) && self.records.volumes[it].id() == Some(id);
            let holders = Vec::from_iter(self.layout.ours().into_iter().filter(|it| holds(*it)));
            matches!(holders[..], [it] if self.entry_at(it).is_some_and(|(other, _)| other != id))
        };
        let is_place_taken =
            !self.has_last_data(at) && self.entry_at(at).is_some_and(|(id, _)| !is_elsewhere(id));
        volume.member.is_some()
            && !self.records.listed(volume).is_some_and(is_listed_here)
            && (!self.records.is_intact(at) || has_twin || is_place_taken)
    }

    fn empty(&mut self, is_meant: impl Fn(&Self, usize) -> bool) -> Option<()> {
        let running = self.layout.select(|it| it.is_ours() && it.is_on);
        let meant = running.into_iter().filter(|at| is_meant(self, *at)).map(machine);
        self.carry_out_all(meant.flat_map(|it| [Action::WipeDisk(it), Action::Start(it)]).collect())
    }

    fn update(&self) -> Option<()> {
        let running = self.layout.select(|it| it.is_ours() && it.is_on);
        let mut intact = running.into_iter().filter(|at| self.records.is_intact(*at));
        let leader =
            intact.clone().find(|at| self.status(*at).is_some_and(|it| it.leader == it.id))?;
        let moved = intact.find(|at| {
            let listed = self.records.listed(&self.records.volumes[*at]);
            listed.is_some_and(|it| !it.peer_urls.contains(&self.url_of(*at)))
                && !self.is_needless_copy(*at)
        })?;
        // A member that is listed there gets an unused URL first.
        let (id, to) = match self.entry_at(moved) {
            Some((other, _)) => (other, self.unused_url(moved)),
            None => (self.records.volumes[moved].id()?, self.url_of(moved)),
        };
        self.world.send_update(leader, id, to);
        Some(())
    }

    /// That of a spare machine. If all are in use, another spelling of this machine's URL will do.
    fn unused_url(&self, at: usize) -> String {
        let is_unused =
            |at: &usize| !self.layout.machines[*at].is_deployed && self.entry_at(*at).is_none();
        let respelled = || self.url_of(at).replace(&format!(":{PEERS}"), &format!(":0{PEERS}"));
        (0..self.layout.machines.len()).find(is_unused).map_or_else(respelled, |it| self.url_of(it))
    }

    /// Adds a wanted host that waits beside members without the autopilot.
    fn add(&mut self, DetailedPage { page, .. }: &DetailedPage) -> Option<()> {
        let as_learner = page.activity.contains("--learner");
        let leader = self.leader().filter(|_| as_learner || self.obstacle_to_join().is_none())?;
        let url = self.url_of(self.applicant()?);
        self.order(
            leader,
            if as_learner { MemberCommand::AddLearner(url) } else { MemberCommand::Add(url) },
        );
        Some(())
    }

    /// A wanted host that is empty and not listed, in a cluster whose operator has to add it.
    fn applicant(&self) -> Option<usize> {
        let plain = self.layout.select(|it| it.is_ours() && !it.has_autopilot());
        let is_manual = plain.iter().any(|at| self.records.is_intact(*at));
        let peers = self.wanted_peers();
        let wanted = self.layout.select(|it| it.is_ours() && it.is_on && peers.contains(it.host));
        let is_new =
            |at: &usize| self.entry_at(*at).is_none() && self.records.volumes[*at].member.is_none();
        wanted.into_iter().find(is_new).filter(|_| is_manual)
    }

    /// A voter that is down while a host waits to be added. As in etcd, the cluster then takes no further voter.
    fn obstacle_to_join(&self) -> Option<usize> {
        let votes = |at: &usize| self.entry_at(*at).is_some_and(|(_, it)| !it.learner);
        self.applicant()?;
        let is_down = |at: &usize| {
            let setup = self.layout.machines[*at];
            let is_wiped =
                self.records.volumes[*at].member.is_none() && self.added_id(*at).is_none();
            // With the autopilot, a status asks to empty such a host instead.
            let is_astray =
                self.records.history_on(*at).is_some() && !self.records.holds_wanted(*at);
            !setup.is_on
                || setup.flags == Flags::Plain && is_wiped
                || !setup.has_autopilot() && is_astray
        };
        self.layout.ours().into_iter().filter(is_down).find(votes)
    }

    /// Promotes a learner that runs on a wanted host.
    fn promote(&mut self) -> Option<()> {
        let (leader, peers) = (self.leader()?, self.wanted_peers());
        let wanted = self.layout.select(|it| it.is_ours() && peers.contains(it.host));
        let (id, _) = wanted.into_iter().find_map(|at| {
            let running = self.status(at)?.id;
            self.entry_at(at).filter(|(id, it)| *id == running && it.learner)
        })?;
        self.order(leader, MemberCommand::Promote(id));
        Some(())
    }

    /// Removes a member at an unwanted URL, if its host is gone or has no autopilot, or a dead one that keeps another
    /// host out.
    fn remove(&mut self) -> Option<()> {
        let (leader, peers) = (self.leader()?, self.wanted_peers());
        let is_unwanted = |at: &usize| {
            let setup = self.layout.machines[*at];
            !peers.contains(setup.host)
                && self.is_sole_bearer(*at)
                && (!setup.is_deployed || !setup.has_autopilot())
        };
        let unwanted = (0..self.layout.machines.len()).filter(is_unwanted);
        let has_moved = |listed: usize, id| {
            let runs_as = |at: usize| self.status(at).is_some_and(|it| it.id == id);
            self.layout.ours().into_iter().any(|at| at != listed && runs_as(at))
        };
        let removable = |at| self.entry_at(at).filter(|(id, _)| !has_moved(at, *id));
        let (id, _) = unwanted.chain(self.obstacle_to_join()).find_map(removable)?;
        self.order(leader, MemberCommand::Remove(id));
        Some(())
    }

    fn confirm(&self, asked: usize, DetailedPage { page, moved, .. }: &DetailedPage) -> Option<()> {
        let machines = moved
            .iter()
            .map(|url| self.machine_named(machine_at(url)))
            .collect::<Option<Vec<_>>>()?;
        let has_moved = |at: &usize| match self.layout.machines[*at].tenant {
            tenant if tenant != self.layout.machines[asked].tenant => false,
            Tenant::Ours => self.records.is_intact(*at) && !self.is_needless_copy(*at),
            _ => true,
        };
        (!machines.is_empty() && machines.iter().all(has_moved)).then(|| {
            machines.iter().for_each(|at| {
                self.world.request_recovery(*at, CONFIRM_MOVE_PATH, page.cluster.clone())
            });
        })
    }

    fn recover(&self, DetailedPage { page, .. }: &DetailedPage) -> Option<()> {
        let host = machine_at(page.best_survivor.as_ref()?);
        let at = self.machine_named(host).filter(|at| self.layout.machines[*at].host == host)?;
        self.world.request_recovery(at, RECOVER_PATH, page.cluster.clone());
        Some(())
    }

    /// Starts the machines that are off, and those that the operator has yet to set up.
    fn start_others(&mut self) -> Option<()> {
        let peers = self.wanted_peers();
        let missing = peers
            .iter()
            .filter(|host| self.layout.select(|it| it.host == *host).is_empty())
            .map(machine);
        let new = missing.flat_map(|it| [Action::SetPeers(it, peers), Action::Start(it)]);
        let off = self.layout.select(|it| it.is_ours() && !it.is_on).into_iter().map(machine);
        self.carry_out_all(off.map(Action::Start).chain(new).collect())
    }

    fn adopt(&mut self) -> Option<()> {
        let plain = self.layout.select(|it| it.is_ours() && !it.has_autopilot());
        self.carry_out_all(plain.into_iter().map(machine).map(Action::ToggleAutopilot).collect())
    }

    /// Machines that are still off are dead: the operator would have started them first.
    fn leave_out_the_dead(&mut self) -> Option<()> {
        let (peers, running) =
            (self.wanted_peers(), self.layout.select(|it| it.is_ours() && it.is_on));
        let hosts = running.into_iter().map(|at| self.layout.machines[at].host);
        let alive = Vec::from_iter(hosts.filter(|host| peers.contains(*host)));
        if alive.is_empty() || peers.iter().all(|host| alive.contains(&host)) {
            return None;
        }
        self.layout.intended = Hosts::of(alive);
        self.align_flags()
    }

    fn align_flags(&mut self) -> Option<()> {
        let peers = self.wanted_peers();
        let differing = self.layout.select(|it| it.is_ours() && it.peers != peers);
        self.carry_out_all(
            differing.into_iter().map(|at| Action::SetPeers(machine(at), peers)).collect(),
        )
    }

    /// The intended list, unless it has a name that no machine has any more.
    pub(super) fn wanted_peers(&self) -> Hosts {
        let (intended, machines) = (self.layout.intended, &self.layout.machines);
        match intended.iter().all(|host| machines[host].host == host && !machines[host].is_dead) {
            true => intended,
            false => Hosts::of(self.layout.ours().into_iter().map(|at| machines[at].host)),
        }
    }

    /// `None` if there is nothing to do.
    fn carry_out_all(&mut self, actions: Vec<Action>) -> Option<()> {
        (!actions.is_empty()).then(|| actions.iter().for_each(|action| self.carry_out(action)))
    }

    pub(super) fn url_of(&self, at: usize) -> String {
        url(self.layout.machines[at].host, PEERS)
    }
}
