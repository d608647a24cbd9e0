//! Hosts on which the start-up machine and the autopilot decide in rounds. In place of raft, a majority of voters
//! that run has a leader, whose state all share at once.

use super::*;
use crate::startup::{
    ArchivedCluster, BackupListing, BackupPlace, DirContents, FoundMember, InitialFlags,
    InitialMode, RestorePolicy, RestoreRequest, RestoreWait, StartAction, StartEvent, StartFlags,
    StartMachine, StartStage, StateSource, Vacancy,
};
use alloc::collections::{BTreeMap, BTreeSet};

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
    start: Option<StartMachine>,
    has_listened: bool,
    is_sick: bool,
    is_draining: bool,
    activity: String,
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
        let process = ModelProcess {
            report: Report { declared: self.peers.clone(), stage: MemberStage::Damaged },
            start: Some(StartMachine::new(flags, self.starts)),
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
                self.process(&url).start.as_mut().expect("it waits").confirm_move();
            }
        } else {
            let best = self.signs(at).best_survivor(&survey).expect("the majority is lost");
            self.restart(best, StartStage::Consent { at: 1, copy: None });
        }
    }

    fn round(&mut self) {
        for at in Vec::from_iter(self.processes.keys().cloned()) {
            let activity = match self.process(&at).start.take() {
                Some(machine) => self.continue_start(&at, machine),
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
    fn continue_start(&mut self, at: &str, mut machine: StartMachine) -> Option<String> {
        let (mut event, mut fetched) = (StartEvent::Done, None);
        loop {
            match machine.step(core::mem::replace(&mut event, StartEvent::Done)).1 {
                StartAction::Inspect => {
                    let ModelDirectory { stage, member } = self.directory(at).clone();
                    let contents = member.map_or(DirContents::Empty, |_| DirContents::Member);
                    event = StartEvent::Inspected {
                        stage: stage.unwrap_or(StartStage::Settled),
                        contents,
                        now: 1,
                    };
                }
                StartAction::Read => {
                    let member = self.member(at).clone();
                    let is_sole_voter = member.cluster.voters().map(|(id, _)| id).eq([member.id]);
                    event = StartEvent::Intact(FoundMember {
                        id: member.id,
                        is_sole_voter,
                        ..FoundMember::default()
                    });
                    self.process(at).report.stage = MemberStage::Running(member);
                }
                StartAction::Ask => {
                    let has_listened = self.process(at).has_listened;
                    event = StartEvent::Surveyed {
                        survey: self.survey(at),
                        has_listened,
                        elections: 0,
                        signs: self.signs(at),
                    };
                }
                StartAction::CheckArchive => event = StartEvent::Archive(self.listing()),
                StartAction::Fetch(source) => match self.fetch(at, source) {
                    Ok(member) => fetched = Some(member),
                    Err(wait) => event = StartEvent::Failed(wait.to_string()),
                },
                StartAction::Install => self.directory(at).member = fetched.take(),
                StartAction::Record(stage) => self.directory(at).stage = Some(stage),
                StartAction::Quarantine(_) => self.directory(at).member = None,
                StartAction::Announce(Some(stage)) => self.process(at).report.stage = stage,
                StartAction::AnnounceMember { .. }
                | StartAction::Announce(None)
                | StartAction::Withdraw(_)
                | StartAction::Warn(..) => {}
                StartAction::Wait(reason) => {
                    let process = self.process(at);
                    (process.start, process.has_listened) = (Some(machine), true);
                    return Some(reason);
                }
                StartAction::Run(_) => return None,
                other => panic!("{at} is told to {other:?}"),
            }
        }
    }

    fn listing(&self) -> BackupListing {
        let source = match self.is_unmounted {
            true => Err(RestoreWait::Unreadable(BackupPlace::Source, "mount it".into())),
            false => Ok(Some(self.archive.clone())),
        };
        BackupListing { own: self.archive.clone(), source, time: Duration::from_secs(3600) }
    }

    fn fetch(&mut self, at: &str, source: StateSource) -> Result<Running, RestoreWait> {
        let mut state = empty_state();
        let member = |id, cluster| Running { id, cluster, ..Running::default() };
        let (id, cluster, members) = match source {
            StateSource::Join { id, cluster, .. } => return Ok(member(id, cluster)),
            StateSource::Bootstrap { id, cluster, members } => (id, cluster, members),
            StateSource::Restore { id, cluster, members, backup } => {
                backup.verify(&state.cluster, &self.peers)?;
                (id, cluster, members)
            }
            StateSource::Recover { id, cluster } => {
                state.cluster = self.member(at).cluster.clone().into();
                Descent::Recovery.record(&mut state);
                (id, cluster, successor(id, at))
            }
        };
        Ok(member(id, Cluster::clone(&first_state(&state, cluster, members).1.cluster)))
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
        autopilot.observe_with(now, survey, &Signs { sick: sick.collect(), ..Signs::default() });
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
