//! Hosts on which starts and the autopilot decide in rounds. In place of raft, a majority of voters
//! that run has a leader, whose state all share at once.

use super::*;
use crate::membership::startup::{
    ArchivedCluster, AskedPeer, BackupListing, BackupPlace, DirContents, FileDamage, FoundMember,
    InitialFlags, InitialMode, OperatorRequests, RejoinProposal, RestorePolicy, RestoreRequest,
    RestoreWait, StartDriver, StartFlags, StartRefusal, StartResult, StartStage, StateSource,
    Surveyed, Vacancy, start,
};
use crate::store::Checkpoint;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use core::cell::{RefCell, RefMut};
use core::convert::Infallible;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};

/// Enough for a cluster to change all its members. Time stands still, so no patience ends a wait.
const ROUNDS: usize = 25;

#[derive(Clone, Default)]
struct ModelDirectory {
    stage: Option<StartStage>,
    member: Option<Running>,
}

struct ModelProcess {
    report: Report,
    /// `None` once the member runs.
    start: Option<ModelStart>,
    is_move_confirmed: bool,
    has_listened: bool,
    is_sick: bool,
    is_draining: bool,
    activity: String,
}

struct ModelStart {
    steps: Pin<Box<dyn Future<Output = Result<(), Infallible>>>>,
    /// Its driver has the hosts during a step.
    hosts: Rc<RefCell<ModelHosts>>,
}

/// Hosts by their URLs, and what surrounds them.
#[derive(Default)]
pub(super) struct ModelHosts {
    directories: BTreeMap<String, ModelDirectory>,
    processes: BTreeMap<String, ModelProcess>,
    desired: BTreeMap<u64, DesiredMembership>,
    /// The flags of the next start.
    peers: Peers,
    may_bootstrap_alone: bool,
    restore: RestorePolicy,
    starts: u64,
    is_raft_cut: bool,
    /// The hosts that take calls only from each other.
    firewalled: Peers,
    /// The hosts whose files come from another deployment.
    cloned: Peers,
    /// What the peers say about another machine with a host's URL.
    contest: Option<Contest>,
    is_unmounted: bool,
    archive: Vec<ArchivedCluster>,
    /// All that was waited for.
    pub(super) history: BTreeSet<String>,
}

impl ModelHosts {
    pub(super) fn with_archive(archive: Vec<ArchivedCluster>) -> ModelHosts {
        let restore = RestorePolicy { name: Some("shop".into()), ..RestorePolicy::default() };
        ModelHosts { archive, restore, peers: peers(3), ..ModelHosts::default() }
    }

    /// Carries out commands such as `stop 1 2, wipe 2; start 1 2`. Rounds pass at each `;`, and at the end.
    pub(super) fn play(&mut self, script: &str) {
        for commands in script.split(';') {
            commands.split_terminator(',').for_each(|it| self.command(it));
            (0..ROUNDS).for_each(|_| self.round());
        }
    }

    pub(super) fn activities(&self) -> Vec<&str> {
        self.processes.values().map(|it| it.activity.as_str()).collect()
    }

    /// Whether the hosts in the flags are the voters of one cluster, follow its leader, and wait for nothing.
    pub(super) fn serve(&self) -> bool {
        let leader_at = |url| {
            let process = self.processes.get(url).filter(|it| it.activity.is_empty())?;
            let member = process.report.running().filter(|it| it.leader != NodeId::NONE)?;
            let voters: Peers =
                member.cluster.voters().flat_map(|(_, it)| it.peer_urls.clone()).collect();
            (voters == self.peers).then_some(member.leader)
        };
        let leaders: BTreeSet<_> = self.peers.iter().map(leader_at).collect();
        leaders.len() == 1 && !leaders.contains(&None)
    }

    fn command(&mut self, command: &str) {
        let mut words = command.split_whitespace();
        let verb = words.next().expect("a verb");
        let numbers: Vec<u64> = words.map(|it| it.parse().expect("a number")).collect();
        let urls: Vec<String> = numbers.iter().copied().map(url).collect();
        match (verb, &urls[..]) {
            ("--peers", _) => self.peers = urls.into_iter().collect(),
            ("--found-alone", []) => self.may_bootstrap_alone = true,
            ("--restore", []) => self.restore.may_restore = true,
            ("--restore-from", _) => {
                let cluster = numbers.first().copied();
                self.restore.request =
                    Some(RestoreRequest { cluster, ..RestoreRequest::new("source") });
            }
            ("start", _) => urls.into_iter().for_each(|url| self.start(url)),
            ("stop", _) => self.processes.retain(|url, _| !urls.contains(url)),
            ("wipe", _) => {
                self.processes.retain(|url, _| !urls.contains(url));
                self.directories.retain(|url, _| !urls.contains(url));
            }
            ("copy", [from, to]) => {
                drop(self.directories.insert(to.clone(), self.directories[from].clone()))
            }
            ("quarantine", [at]) => {
                let stage = Some(StartStage::Vacant(Vacancy::after_member(NodeId(DRAWN))));
                self.directories.insert(at.clone(), ModelDirectory { stage, member: None });
            }
            ("sicken", _) => urls.iter().for_each(|url| self.process(url).is_sick = true),
            ("cloned", _) => self.cloned.extend(urls),
            ("twin" | "predecessor", [at]) => {
                let (url, holder) = (at.clone(), self.member(at).id);
                let addresses = [1, 2].map(|it| Some([10, 0, 0, it].into()));
                self.contest = Some(Contest { url, holder, addresses, is_proven: verb == "twin" });
            }
            ("stop-twin", []) => self.contest = None,
            ("remove", [leader, of]) => {
                let id = self.member(of).id;
                self.commit(leader).members.remove(&id);
                self.desired.clear();
            }
            ("firewall", _) => self.firewalled = urls.into_iter().collect(),
            ("cut" | "heal", []) => self.is_raft_cut = verb == "cut",
            ("unmount" | "mount", []) => self.is_unmounted = verb == "unmount",
            ("update", [leader, of, to]) => {
                let id = self.member(of).id;
                self.listed(leader, id).peer_urls = [to.clone()].into();
            }
            ("recover", [at]) => self.recover(at),
            ("hang-in-recovery", [at]) => self.process(at).report.stage = MemberStage::Recovering,
            _ => panic!("there is no command {command}"),
        }
    }

    fn start(&mut self, url: String) {
        let (cluster, me, advertised) = Default::default();
        let flags = StartFlags {
            initial: InitialFlags { mode: InitialMode::New, cluster, me, advertised },
            has_autopilot: true,
            has_peers: true,
            may_repair: false,
            may_bootstrap_alone: self.may_bootstrap_alone,
            restore: self.restore.clone(),
        };
        self.starts += 1;
        let hosts = Rc::default();
        let driver = ModelDriver { hosts: Rc::clone(&hosts), at: url.clone() };
        let steps = Box::pin(start(driver, flags, self.starts));
        let process = ModelProcess {
            report: Report { declared: self.peers.clone(), stage: MemberStage::Damaged },
            start: Some(ModelStart { steps, hosts }),
            is_move_confirmed: false,
            has_listened: false,
            is_sick: false,
            is_draining: false,
            activity: String::new(),
        };
        self.processes.insert(url, process);
    }

    /// Starts a member again with the flags that it has.
    fn restart(&mut self, at: &str, stage: StartStage) {
        self.directory(at).stage = Some(stage);
        let declared = self.process(at).report.declared.clone();
        self.start(at.into());
        self.process(at).report.declared = declared;
    }

    /// As `etcdctl autopilot recover` does.
    fn recover(&mut self, at: &str) {
        let survey = self.survey(at);
        if let Wait::Confirmation(urls) = self.signs(at).wait_for_leader(&survey) {
            for url in urls {
                self.process(&url).is_move_confirmed = true;
            }
        } else {
            let best = self.signs(at).best_survivor(&survey).expect("the majority is lost");
            self.restart(best, StartStage::Consent { at: 1, copy: None });
        }
    }

    fn round(&mut self) {
        for at in Vec::from_iter(self.processes.keys().cloned()) {
            let activity = match self.process(&at).start.take() {
                Some(start) => self.continue_start(&at, start),
                None if self.process(&at).report.stage == MemberStage::Recovering => continue,
                None => self.run(&at).map(|wait| wait.to_string()),
            };
            self.history.extend(activity.clone());
            self.process(&at).activity = activity.unwrap_or_default();
        }
        self.contest.take_if(|it| !it.is_proven);
    }

    /// Members know each other by the flags or the list of either one.
    fn survey(&self, me: &str) -> Survey {
        let knows = |one: &str, other: &str| {
            let report = &self.processes[one].report;
            let listed = report.running().into_iter().flat_map(|it| it.cluster.members.values());
            listed.flat_map(|it| &it.peer_urls).chain(&report.declared).any(|it| it == other)
        };
        let known =
            self.processes.iter().filter(|(url, _)| *url == me || knows(me, url) || knows(url, me));
        let reached = known
            .filter(|(url, _)| self.firewalled.contains(me) || !self.firewalled.contains(*url));
        Survey {
            me: me.into(),
            reports: reached.map(|(url, it)| (url.clone(), it.report.clone())).collect(),
        }
    }

    fn signs(&self, me: &str) -> Signs {
        Signs {
            callers: self.callers(me),
            contests: self.contest.iter().filter(|it| it.url == me).cloned().collect(),
            has_foreign_files: self.cloned.contains(me),
            ..Signs::default()
        }
    }

    /// The members of clusters whose flags name a host.
    fn callers(&self, me: &str) -> Peers {
        let calls = |report: &Report| report.running().is_some() && report.declared.contains(me);
        self.processes
            .iter()
            .filter(|(_, it)| calls(&it.report))
            .map(|(url, _)| url.clone())
            .collect()
    }

    /// Returns what the start waits for, unless it has ended.
    fn continue_start(&mut self, at: &str, mut start: ModelStart) -> Option<String> {
        start.hosts.replace(core::mem::take(self));
        let polled = start.steps.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        *self = start.hosts.take();
        polled.is_pending().then(|| {
            let process = self.process(at);
            (process.start, process.has_listened) = (Some(start), true);
            process.activity.clone()
        })
    }

    /// Gives a member the newest state of its cluster if that has a quorum. The first voter leads.
    fn replicate(&mut self, at: &str) {
        let own = self.member(at).clone();
        let running = self.processes.iter().filter(|(_, it)| it.start.is_none());
        let members = running.filter_map(|(url, _)| self.directories[url].member.clone());
        let fellows: Vec<_> = members.filter(|it| it.cluster.id == own.cluster.id).collect();
        let newest = fellows.iter().max_by_key(|it| it.applied).expect("this one runs");
        let votes = |id: &NodeId| newest.cluster.voters().any(|(it, _)| it == *id);
        let voters: Vec<_> = fellows.iter().map(|it| it.id).filter(votes).collect();
        let mut leader = NodeId::NONE;
        if !self.is_raft_cut && voters.len() >= majority(newest.cluster.voters().count()) {
            (leader, *self.member(at)) = (voters[0], Running { id: own.id, ..newest.clone() });
        }
        let is_drained = self.process(at).is_draining;
        let report = Running { leader, is_drained, commit: Index(1), ..self.member(at).clone() };
        self.process(at).report.stage = MemberStage::Running(report);
    }

    /// Returns what a running member waits for.
    fn run(&mut self, at: &str) -> Option<Wait> {
        self.replicate(at);
        let survey = self.survey(at);
        match (Standing::of(&survey), must_yield(&survey)) {
            (Standing::Confirmed | Standing::Undisputed, None) => return self.act(&survey),
            (Standing::Confirmed | Standing::Undisputed, _) => {
                self.restart(at, StartStage::Yielded)
            }
            _ => self.restart(at, StartStage::Settled),
        }
        None
    }

    fn act(&mut self, survey: &Survey) -> Option<Wait> {
        let (at, own, now) = (&survey.me, survey.own().running()?, Instant(0));
        let desired = self.desired.get(&own.cluster.id).cloned();
        let sick = self.processes.iter().filter(|(_, it)| it.is_sick).map(|(url, _)| url.clone());
        let mut autopilot = Autopilot::new(Duration::from_secs(1));
        autopilot.observe(now, survey, &Signs { sick: sick.collect(), ..Signs::default() });
        if own.leader == NodeId::NONE {
            return Some(wait_for_leader(survey));
        }
        self.process(at).is_draining =
            desired.as_ref().is_some_and(|it| autopilot.must_drain(now, survey, it));
        if let Some(Relocation { id, url, desired }) = Relocation::next(survey, desired.as_ref()) {
            self.listed(at, id).peer_urls = [url].into();
            self.desired.extend(desired.map(|it| (own.cluster.id, it)));
            return None;
        }
        match autopilot.lead(now, survey, desired.as_ref())? {
            Step::Rest | Step::MoveLeader(_) => {}
            Step::Wait(wait) => return Some(wait),
            Step::Declare(next) => drop(self.desired.insert(own.cluster.id, next)),
            Step::AddLearner(id, url) => {
                *self.listed(at, id) =
                    Member { peer_urls: [url].into(), learner: true, ..Member::default() };
            }
            Step::Promote(id) => self.listed(at, id).learner = false,
            Step::Remove(id, _) => {
                let cluster = self.commit(at);
                cluster.members.remove(&id);
                cluster.removed.insert(id);
            }
        }
        None
    }

    /// The membership that a leader's next entry makes.
    fn commit(&mut self, leader: &str) -> &mut Cluster {
        let member = self.member(leader);
        member.applied.0 += 1;
        member.last.1 = member.applied;
        &mut member.cluster
    }

    fn listed(&mut self, leader: &str, id: NodeId) -> &mut Member {
        self.commit(leader).members.entry(id).or_default()
    }

    pub(super) fn member(&mut self, at: &str) -> &mut Running {
        self.directory(at).member.as_mut().expect("it has a state")
    }

    fn directory(&mut self, at: &str) -> &mut ModelDirectory {
        self.directories.entry(at.into()).or_default()
    }

    fn process(&mut self, at: &str) -> &mut ModelProcess {
        self.processes.get_mut(at).expect("it was started")
    }
}

/// The driver of a host's start. A wait ends its round.
struct ModelDriver {
    hosts: Rc<RefCell<ModelHosts>>,
    at: String,
}

impl ModelDriver {
    fn directory(&self) -> RefMut<'_, ModelDirectory> {
        RefMut::map(self.hosts.borrow_mut(), |it| it.directory(&self.at))
    }

    fn process(&self) -> RefMut<'_, ModelProcess> {
        RefMut::map(self.hosts.borrow_mut(), |it| it.process(&self.at))
    }
}

fn first_member(id: NodeId, state: &Checkpoint) -> Running {
    Running { id, cluster: Cluster::clone(&state.cluster), ..Running::default() }
}

impl StartDriver for ModelDriver {
    type Failure = Infallible;
    type Files = Running;
    type Member = ();

    async fn inspect(&mut self) -> StartResult<Self, (StartStage, DirContents, u64)> {
        let ModelDirectory { stage, member } = self.directory().clone();
        Ok((
            stage.unwrap_or_default(),
            member.map_or(DirContents::Empty, |_| DirContents::Member),
            1,
        ))
    }

    async fn read(&mut self) -> StartResult<Self, Result<FoundMember, FileDamage>> {
        let member = self.directory().member.clone().expect("it has a state");
        let (id, is_sole_voter) =
            (member.id, member.cluster.voters().map(|(id, _)| id).eq([member.id]));
        self.process().report.stage = MemberStage::Running(member);
        Ok(Ok(FoundMember { id, is_sole_voter, ..FoundMember::default() }))
    }

    fn record(&mut self, stage: StartStage) -> StartResult<Self> {
        self.directory().stage = Some(stage);
        Ok(())
    }

    async fn quarantine(&mut self, _: Option<QuarantineReason>) -> StartResult<Self> {
        self.directory().member = None;
        Ok(())
    }

    async fn fetch(&mut self, source: StateSource) -> Result<Running, String> {
        match source {
            StateSource::Join { id, cluster, .. } => {
                Ok(Running { id, cluster, ..Running::default() })
            }
            StateSource::Bootstrap { id, cluster, members, backup } => {
                let state = empty_state();
                if let Some(backup) = backup {
                    backup
                        .verify(&state.cluster, &self.hosts.borrow().peers)
                        .map_err(|it| it.to_string())?;
                }
                Ok(first_member(id, &first_state(&state, cluster, members).1))
            }
        }
    }

    async fn recover(&mut self, id: NodeId, cluster: u64) -> StartResult<Self, Running> {
        let mut state = empty_state();
        state.cluster = self.hosts.borrow_mut().member(&self.at).cluster.clone().into();
        Descent::Recovery.record(&mut state);
        Ok(first_member(id, &first_state(&state, cluster, successor(id, &self.at)).1))
    }

    async fn install(&mut self, member: Running) -> StartResult<Self> {
        self.directory().member = Some(member);
        Ok(())
    }

    async fn survey(&mut self, requests: &mut OperatorRequests) -> StartResult<Self, Surveyed> {
        requests.move_here |= core::mem::take(&mut self.process().is_move_confirmed);
        let has_listened = self.process().has_listened;
        let hosts = self.hosts.borrow();
        Ok(Surveyed {
            survey: hosts.survey(&self.at),
            has_listened,
            elections: 0,
            signs: hosts.signs(&self.at),
        })
    }

    async fn list_backups(&mut self) -> Result<BackupListing, RestoreWait> {
        let hosts = self.hosts.borrow();
        let source = match hosts.is_unmounted {
            true => Err(RestoreWait::Unreadable(BackupPlace::Source, "mount it".into())),
            false => Ok(Some(hosts.archive.clone())),
        };
        Ok(BackupListing { own: hosts.archive.clone(), source, time: Duration::from_secs(3600) })
    }

    async fn announce(&mut self, stage: Option<MemberStage>) {
        if let Some(stage) = stage {
            self.process().report.stage = stage;
        }
    }

    async fn wait(&mut self, reason: String) {
        self.process().activity = reason;
        let mut has_waited = false;
        let pause = |_: &mut Context<'_>| match core::mem::replace(&mut has_waited, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        };
        core::future::poll_fn(pause).await;
    }

    fn run(self, _: Term) -> StartResult<Self> {
        self.hosts.borrow_mut().cloned.remove(&self.at);
        Ok(())
    }

    async fn make_room(&mut self, _: &[&Cluster]) {}

    async fn announce_member(&mut self, _: bool) {}

    fn withdraw(&mut self, _: bool) {}

    fn warn(&mut self, _: &'static str, _: Option<(&'static str, &str)>) {}

    fn unquarantine(&mut self, _: Option<u32>) -> StartResult<Self> {
        unreachable!("these hosts keep no copies")
    }

    fn discard(&mut self) -> StartResult<Self> {
        unreachable!("no recovery is interrupted")
    }

    async fn enroll(&mut self) -> StartResult<Self, (NodeId, Option<Member>)> {
        unreachable!("all hosts have the autopilot")
    }

    async fn ask_members(&mut self, _: bool) -> StartResult<Self, Vec<AskedPeer>> {
        unreachable!("all hosts have the autopilot")
    }

    async fn wait_for_all(&mut self, _: String) {
        unreachable!("all hosts have the autopilot")
    }

    async fn propose(&mut self, proposal: RejoinProposal) -> Result<(), String> {
        panic!("{} proposes {proposal:?}", self.at)
    }

    fn refuse(self, why: StartRefusal) -> Infallible {
        panic!("{} is refused: {why:?}", self.at)
    }
}
