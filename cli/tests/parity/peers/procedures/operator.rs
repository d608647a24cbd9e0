//! An operator who carries out a script, and sees each step through before the next one.

use super::Twin;
use super::host::Program;
use super::refusals::{Advice, Refusal};
use super::script::{HostName, Script, Step, Verb};
use super::site::Site;
use keel_testing::calls::{Rpc, call};
use keel_testing::files;
use keel_testing::tool::etcdctl;
use keel_testing::wait::{such_that, within};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a step may take that has to succeed. The autopilot waits 60 election timeouts for a silent member.
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long etcd gets for a step after a slip. It refuses changes for 5 s after a member has connected.
const PATIENCE: Duration = Duration::from_secs(12);
/// How long an operator looks at a step that has no need to succeed, or at a message before acting on it.
const GLANCE: Duration = Duration::from_secs(3);
/// How long a person takes to get to a host after the removal of its member. An autopilot needs less to add it again.
const WALK: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(300);
const FORCE: &str = "--force-new-cluster";
const SELF_REPAIR: &str = "--self-repair";
/// The condition of advice that gives up a cluster. Without it, such advice would end any wait.
const ONLY_IF_LOST: &str = "only if their data is lost";
const NOTHING_LEFT: &str = "there is nothing to recover";

/// What a step is to bring about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    Serves(HostName),
    Added {
        host: HostName,
        is_learner: bool,
    },
    Promoted(HostName),
    Removed(HostName),
    Updated {
        from: HostName,
        to: HostName,
    },
    Saved(HostName),
    Restored(HostName),
    /// The host has every write that any host has acknowledged.
    HasAllWrites(HostName),
    Tolerates(usize),
}

/// A run that has ended with one serving cluster and all its writes.
#[derive(Debug, Default)]
pub(super) struct Success {
    /// The goals that were reached, each with the number of its step.
    reached: BTreeSet<(usize, Goal)>,
    serving: BTreeSet<HostName>,
    failure_tolerance: usize,
    /// The refusals that were met on the way, by their text in the manual.
    pub(super) refusals: BTreeSet<String>,
}

/// A run that has not.
pub(super) struct Failure {
    /// What went wrong, and then what the operator and the hosts have seen.
    pub(super) why: String,
    /// Whether all steps were taken. Any other failure says nothing about the script.
    pub(super) is_at_end: bool,
}

pub(super) struct Operator<'a> {
    script: &'a Script,
    /// etcd's run of the script. This run must get as far in each step, and end as well.
    model: Option<&'a Success>,
    refusals: &'a [Refusal],
    site: Site,
    /// The number of the present step.
    step: usize,
    success: Success,
    /// The member that the present step removes. An autopilot may soon list another one at its URL.
    leaving: Option<u64>,
    /// The hosts that `member add` has printed for each new one.
    printed: BTreeMap<HostName, BTreeSet<HostName>>,
    /// The old hosts that have booted by a slip. Nobody wants them, so they need not serve.
    returned: BTreeSet<HostName>,
    /// The keys in the snapshot, until it is restored.
    saved: Option<BTreeSet<String>>,
    begun: Instant,
    timeline: String,
}

impl Operator<'_> {
    pub(super) async fn run(
        script: &Script,
        twin: Twin,
        model: Option<&Success>,
        refusals: &[Refusal],
    ) -> Result<Success, Failure> {
        let mut operator = Operator {
            script,
            model,
            refusals,
            site: Site::new(script, |host| twin.program(script.adopted.contains(&host))),
            step: 0,
            success: Success::default(),
            leaving: None,
            printed: BTreeMap::new(),
            returned: BTreeSet::new(),
            saved: None,
            begun: Instant::now(),
            timeline: String::new(),
        };
        match operator.carry_out(twin).await {
            Ok(()) => Ok(operator.success),
            Err(why) => Err(Failure {
                why: format!("{why}\n{}{}", operator.timeline, operator.site.describe()),
                is_at_end: operator.step > script.steps.len(),
            }),
        }
    }

    async fn carry_out(&mut self, twin: Twin) -> Result<(), String> {
        self.bootstrap(twin).await.map_err(|why| format!("before the first step: {why}"))?;
        for step in &self.script.steps {
            self.write_everywhere().await;
            self.step += 1;
            self.note(&step.to_string());
            self.take(step).await.map_err(|why| format!("at `{step}`: {why}"))?;
        }
        self.step += 1;
        self.check_end().await.map_err(|why| format!("at the end: {why}"))
    }

    /// Starts the first cluster. One that is half adopted begins as etcd's.
    async fn bootstrap(&mut self, twin: Twin) -> Result<(), String> {
        let first = &self.script.first;
        let is_alone = twin == Twin::Autopilot && first.len() == 1;
        let flags: &[&str] = if is_alone { &["--autopilot-found-alone"] } else { &[] };
        let mut restarted = Vec::new();
        for name in first {
            let host = self.site.host(*name);
            let (program, is_adopted) = (host.program, host.program == Program::Autopilot);
            host.program = twin.program(false);
            host.start(flags).await;
            host.program = program;
            restarted
                .extend((is_alone || twin == Twin::HalfAdopted && is_adopted).then_some(*name));
        }
        for name in first {
            self.insist(Goal::Serves(*name)).await?;
        }
        for name in restarted {
            self.site.host(name).start(&[]).await;
            self.insist(Goal::Serves(name)).await?;
        }
        Ok(())
    }

    async fn take(&mut self, Step { verb, hosts }: &Step) -> Result<(), String> {
        match verb {
            Verb::Update => self.pursue(Goal::Updated { from: hosts[0], to: hosts[1] }).await?,
            Verb::Move | Verb::Copy => self.transfer(*verb, hosts[0], hosts[1]).await,
            Verb::List => {
                let peers = self.site.peers(hosts);
                hosts.iter().for_each(|name| self.site.host(*name).peers.clone_from(&peers));
            }
            _ => {
                for name in hosts {
                    self.take_at(*verb, *name).await?;
                }
            }
        }
        if matches!(verb, Verb::Join | Verb::Start | Verb::Force) {
            for name in hosts {
                self.pursue(Goal::Serves(*name)).await?;
            }
        }
        if *verb == Verb::Boot {
            self.returned.extend(hosts);
            sleep(GLANCE).await;
        }
        Ok(())
    }

    async fn take_at(&mut self, verb: Verb, name: HostName) -> Result<(), String> {
        self.returned.remove(&name);
        let host = self.site.host(name);
        match verb {
            Verb::Die | Verb::Lose => host.kill(),
            Verb::Stop | Verb::Erase => host.stop().await,
            Verb::Start | Verb::Roll => host.start(&[]).await,
            Verb::Force => host.start(&[FORCE]).await,
            Verb::Boot => host.boot(),
            Verb::Plain if host.program == Program::Autopilot => host.program = Program::Keel,
            Verb::Join => self.join(name).await,
            _ => {}
        }
        match verb {
            Verb::Lose | Verb::Erase => self.site.host(name).erase(),
            Verb::Roll => self.pursue(Goal::Serves(name)).await?,
            Verb::Add | Verb::Learn => {
                self.pursue(Goal::Added { host: name, is_learner: verb == Verb::Learn }).await?;
            }
            Verb::Promote => self.pursue(Goal::Promoted(name)).await?,
            Verb::Remove => {
                self.leaving = None;
                self.pursue(Goal::Removed(name)).await?;
                // The guide says that the member stops by itself, so the operator looks for that.
                let _ = within(WALK, async || !self.site.host(name).runs()).await;
            }
            Verb::Save => self.pursue(Goal::Saved(name)).await?,
            Verb::Restore => self.pursue(Goal::Restored(name)).await?,
            _ => {}
        }
        Ok(())
    }

    async fn join(&mut self, name: HostName) {
        let mut hosts = match self.printed.get(&name) {
            Some(printed) => printed.clone(),
            None => {
                let (_, members) = self.site.members().await.unwrap_or_default();
                self.site.hosts_of(&members)
            }
        };
        hosts.insert(name);
        let peers = self.site.peers(&Vec::from_iter(hosts));
        let host = self.site.host(name);
        (host.peers, host.launch.state) = (peers, "existing");
        host.start(&[]).await;
    }

    /// Takes a host's flags and data to another one. A destination that has data keeps them.
    async fn transfer(&mut self, verb: Verb, from: HostName, to: HostName) {
        let source = self.site.host(from);
        source.stop().await;
        let (old, peers, data) = (source.as_peer(), source.peers.clone(), source.launch.data_dir());
        let host = self.site.host(to);
        let (new, destination) = (host.as_peer(), host.launch.data_dir());
        host.peers = peers.into_iter().map(|it| if it == old { new.clone() } else { it }).collect();
        match verb {
            _ if destination.exists() => {}
            Verb::Move => files::rename(data, destination),
            _ => files::copy_dir(&data, &destination),
        }
    }

    /// Expects one cluster, which serves and has all writes. It must last, since an autopilot may still be at work.
    async fn check_end(&mut self) -> Result<(), String> {
        self.note("the end");
        let (serving, failure_tolerance) = match self.model {
            Some(model) => (&model.serving - &self.returned, model.failure_tolerance),
            None => {
                // A host that is only slow must not lower what is asked of keel.
                let site = &mut self.site;
                let all_serve =
                    async || site.write_everywhere().await.len() == site.running().len();
                let _ = within(PATIENCE, all_serve).await;
                let serving = self.write_everywhere().await;
                (serving, self.site.failure_tolerance().await?)
            }
        };
        for rest in [Duration::ZERO, GLANCE] {
            sleep(rest).await;
            for name in &serving {
                self.insist(Goal::Serves(*name)).await?;
            }
        }
        self.insist(Goal::Tolerates(failure_tolerance)).await?;
        // A second cluster lacks the last writes of the first.
        for name in self.write_everywhere().await.union(&serving) {
            self.try_for(PATIENCE, Goal::HasAllWrites(*name)).await?;
        }
        (self.success.serving, self.success.failure_tolerance) = (serving, failure_tolerance);
        Ok(())
    }

    /// Tries to reach a step's goal. A miss is an error if etcd has reached it, or if the script has no slip.
    async fn pursue(&mut self, goal: Goal) -> Result<(), String> {
        let patience = match self.model {
            Some(model) if model.reached.contains(&(self.step, goal)) => TIMEOUT,
            Some(_) => GLANCE,
            None if self.script.is_exact() => TIMEOUT,
            None => PATIENCE,
        };
        match self.try_for(patience, goal).await {
            Ok(()) => self.success.reached.extend([(self.step, goal)]),
            Err(why) if patience == TIMEOUT => return Err(why),
            Err(why) => self.note(&format!("  given up: {why}")),
        }
        Ok(())
    }

    async fn insist(&mut self, goal: Goal) -> Result<(), String> {
        self.try_for(TIMEOUT, goal).await
    }

    async fn try_for(&mut self, patience: Duration, goal: Goal) -> Result<(), String> {
        let (begun, mut was_restarted) = (Instant::now(), false);
        while let Err(why) = self.attempt(goal).await {
            let ended = match goal {
                Goal::Serves(name) if !self.site.host(name).runs() => Some(name),
                _ => None,
            };
            let is_final = matches!(goal, Goal::Restored(_)) || ended.is_some() && was_restarted;
            if is_final || begun.elapsed() > patience {
                return Err(why);
            }
            let is_stuck = patience == TIMEOUT && (ended.is_some() || begun.elapsed() > GLANCE);
            let is_advised = is_stuck && self.follow_advice(goal).await?;
            sleep(PAUSE).await;
            // A supervisor restarts a process that has ended.
            if let Some(name) = ended.filter(|_| !is_advised) {
                self.site.host(name).boot();
                was_restarted = true;
            }
        }
        Ok(())
    }

    /// Does what a host says instead of serving, if the manual lists that refusal. Returns whether it does.
    async fn follow_advice(&mut self, goal: Goal) -> Result<bool, String> {
        let Goal::Serves(name) = goal else { return Ok(false) };
        let message = self.site.host(name).message();
        let found = self.refusals.iter().find_map(|it| Some((it, it.advice(&message)?)));
        let Some((refusal, advice)) = found else { return Ok(false) };
        if message.contains(ONLY_IF_LOST) && !self.has_lost_quorum().await {
            return Ok(false);
        }
        self.note(&format!("  {name} advises {advice:?}"));
        self.success.refusals.insert(refusal.says.clone());
        match advice {
            Advice::Etcdctl(words) => self.run_etcdctl(name, words).await?,
            Advice::SelfRepair => self.site.host(name).start(&[SELF_REPAIR]).await,
            Advice::ForceSurvivor => Box::pin(self.force_survivor_for(name)).await?,
            Advice::RepairAlarmed => self.repair_alarmed().await?,
            Advice::Empty => {
                let host = self.site.host(name);
                host.stop().await;
                host.erase();
                host.start(&[]).await;
            }
        }
        Ok(true)
    }

    async fn repair_alarmed(&mut self) -> Result<(), String> {
        for name in self.site.alarmed().await.unwrap_or_default() {
            self.site.host(name).start(&[SELF_REPAIR]).await;
            let is_repaired = async || {
                self.site.keys_at(name).await?;
                such_that(self.site.alarmed().await?, |hosts| !hosts.contains(&name))
            };
            within(TIMEOUT, is_repaired)
                .await
                .map_err(|seen| format!("no repair of {name}: {seen}"))?;
        }
        Ok(())
    }

    async fn has_lost_quorum(&mut self) -> bool {
        self.script.loses_majority() && self.write_everywhere().await.is_empty()
    }

    async fn run_etcdctl(&mut self, name: HostName, words: &str) -> Result<(), String> {
        if !self.site.host(name).runs() {
            // It has refused a flag.
            self.site.host(name).start(&[]).await;
        }
        // Without `--yes` the autopilot's commands only show their plan. The others need a member that serves.
        let tool = match words.starts_with("autopilot") {
            true => self.site.host(name).etcdctl().args(words).args("--yes"),
            false => etcdctl(&self.site.members().await?.0).args(words),
        };
        // A repeated step may find nothing left to do.
        let works = async || match such_that(tool.run(""), |output| output.status.success()) {
            Ok(_) => Ok(()),
            Err(seen) if seen.contains(NOTHING_LEFT) => self.site.write_at(name).await,
            Err(seen) => Err(seen),
        };
        within(TIMEOUT, works).await.map_err(|seen| format!("the advice fails: {seen}"))
    }

    async fn force_survivor_for(&mut self, name: HostName) -> Result<(), String> {
        self.site.host(name).stop().await;
        self.site.host(name).erase();
        let survivor = *self.site.running().first().ok_or("there is no survivor")?;
        self.site.host(survivor).start(&[FORCE]).await;
        self.insist(Goal::Serves(survivor)).await?;
        self.insist(Goal::Added { host: name, is_learner: false }).await?;
        self.join(name).await;
        Ok(())
    }

    async fn attempt(&mut self, goal: Goal) -> Result<(), String> {
        match goal {
            Goal::Serves(name) => self.site.write_at(name).await,
            Goal::Added { host, is_learner } => self.add(host, is_learner).await,
            Goal::Promoted(name) => self.promote(name).await,
            Goal::Removed(name) => self.remove(name).await,
            Goal::Updated { from, to } => self.update(from, to).await,
            Goal::Saved(name) => self.save(name).await,
            Goal::Restored(name) => self.restore(name),
            Goal::HasAllWrites(name) => {
                let lost = &self.site.acknowledged - &self.site.keys_at(name).await?;
                such_that(lost, BTreeSet::is_empty)
                    .map(drop)
                    .map_err(|it| format!("{name} lacks {it}"))
            }
            Goal::Tolerates(failures) => {
                self.site.write_everywhere().await;
                let found = self.site.failure_tolerance().await?;
                let why = || format!("the cluster tolerates {found} failures, and etcd {failures}");
                (found >= failures).then_some(()).ok_or_else(why)
            }
        }
    }

    /// Like the installers, the operator is content with a member that is listed already.
    async fn add(&mut self, name: HostName, is_learner: bool) -> Result<(), String> {
        let (addr, mut members) = self.site.members().await?;
        if self.member_at(name, &members).is_none() {
            let request =
                pb::MemberAddRequest { peer_ur_ls: vec![self.site.url(name)], is_learner };
            members = send(&addr, &request).await?.members;
        }
        self.printed.insert(name, self.site.hosts_of(&members));
        Ok(())
    }

    async fn promote(&mut self, name: HostName) -> Result<(), String> {
        let (addr, members) = self.site.members().await?;
        let member = self.member_at(name, &members).ok_or(format!("{name} is not listed"))?;
        if member.is_learner {
            send(&addr, &pb::MemberPromoteRequest { id: member.id }).await?;
        }
        Ok(())
    }

    async fn remove(&mut self, name: HostName) -> Result<(), String> {
        let (addr, members) = self.site.members().await?;
        self.leaving = self.leaving.or(self.member_at(name, &members).map(|member| member.id));
        if let Some(id) = self.leaving.filter(|id| members.iter().any(|it| it.id == *id)) {
            send(&addr, &pb::MemberRemoveRequest { id }).await?;
        }
        Ok(())
    }

    async fn update(&mut self, from: HostName, to: HostName) -> Result<(), String> {
        let (addr, members) = self.site.members().await?;
        let member = self.member_at(from, &members).or(self.member_at(to, &members));
        let id = member.ok_or(format!("neither {from} nor {to} is listed"))?.id;
        let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![self.site.url(to)] };
        send(&addr, &request).await.map(drop)
    }

    async fn save(&mut self, name: HostName) -> Result<(), String> {
        self.saved = Some(self.site.keys_at(name).await?);
        let etcdctl = self.site.host(name).etcdctl().args("snapshot save");
        such_that(etcdctl.run(&[self.site.snapshot_file()]), |it| it.status.success()).map(drop)
    }

    /// With the first restore, the operator gives up the writes that the snapshot lacks.
    fn restore(&mut self, name: HostName) -> Result<(), String> {
        let snapshot = self.site.snapshot_file();
        such_that(self.site.host(name).restore(&snapshot), |it| it.status.success())?;
        if let Some(saved) = self.saved.take() {
            self.site.acknowledged = saved;
        }
        Ok(())
    }

    fn member_at<'m>(&self, name: HostName, members: &'m [pb::Member]) -> Option<&'m pb::Member> {
        members.iter().find(|member| member.peer_ur_ls.contains(&self.site.url(name)))
    }

    async fn write_everywhere(&mut self) -> BTreeSet<HostName> {
        let serving = self.site.write_everywhere().await;
        self.note(&format!("  serving: {}", String::from_iter(&serving)));
        serving
    }

    fn note(&mut self, what: &str) {
        self.timeline += &format!("{:5.1} s  {what}\n", self.begun.elapsed().as_secs_f32());
    }
}

async fn send<R: Rpc>(addr: &str, request: &R) -> Result<R::Response, String> {
    call(addr, request).await.map_err(|error| format!("{}: {}", R::PATH, error.message()))
}
