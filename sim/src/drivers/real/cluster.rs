//! The state that the tasks of a run share, and the task that supervises members and other tasks.

use super::access::{ClusterAccess, Route};
use super::host::scratch::{ScratchDir, check_space};
use super::member::{RealMember, Seat};
use super::privacy::create_log;
use super::{RealRun, actions, relay};
use crate::clients::black_box::POLL_INTERVAL;
use crate::clients::grpc::Workload;
use crate::judge::availability::Monitor;
use crate::language::Knobs;
use crate::machine::faults::MemberFaults;
use crate::machine::member::name;
use crate::run::history::History;
use crate::run::{Timeline, Violation};
use keel_core::Instant;
use std::cell::{Cell, OnceCell, RefCell};
use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Write};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The time for a start, besides its elections.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
const RESTART_DELAY: Duration = Duration::from_secs(3);

pub(super) struct RealCluster {
    pub(super) run: RealRun,
    /// Those by which the run is judged.
    knobs: Knobs,
    pub(super) members: Vec<RefCell<RealMember>>,
    pub(super) monitor: RefCell<Monitor>,
    pub(super) history: RefCell<History>,
    pub(super) timeline: RefCell<Timeline>,
    pub(super) workload: Workload,
    /// The first violation that was noticed during the run.
    pub(super) violation: OnceCell<Violation>,
    /// The revision at which the members have started.
    pub(super) initial_revision: Cell<i64>,
    /// The newest revision in the committed history, if one is recorded.
    pub(super) witnessed: Cell<Option<i64>>,
    pub(super) actions_left: Cell<usize>,
    pub(super) is_quiescent: Cell<bool>,
    pub(super) exits: Cell<u64>,
    pub(super) peak_memory: Cell<u64>,
    pub(super) peak_disk: Cell<u64>,
    /// Wakes its waiters when the faults have changed, or a process has started or ended.
    pub(super) changed: Notify,
    /// The scenario's `0s`.
    zero: OnceCell<std::time::Instant>,
    tasks: RefCell<JoinSet<io::Result<()>>>,
    events: File,
    /// The last field, so that it is dropped after the members.
    scratch: ScratchDir,
}

impl RealCluster {
    pub(super) fn new(run: RealRun) -> io::Result<RealCluster> {
        let scratch = ScratchDir::new()?;
        let logs = run.logs.as_deref().unwrap_or(scratch.path());
        let events =
            fs::create_dir_all(logs).and_then(|()| create_log(&logs.join("events.log"))).map_err(
                |it| io::Error::other(format!("cannot write to {}: {it}", logs.display())),
            )?;
        let member = |at| RealMember::new(at, &run, scratch.path(), logs).map(RefCell::new);
        Ok(RealCluster {
            members: (0..run.scenario.knobs.machines()).map(member).collect::<Result<_, _>>()?,
            knobs: run.scenario.judged_knobs(),
            monitor: RefCell::new(Monitor::new(&run.scenario)),
            history: RefCell::default(),
            timeline: RefCell::default(),
            workload: Workload::default(),
            violation: OnceCell::new(),
            initial_revision: Cell::new(1),
            witnessed: Cell::default(),
            actions_left: Cell::new(run.scenario.actions.len()),
            is_quiescent: Cell::default(),
            exits: Cell::default(),
            peak_memory: Cell::default(),
            peak_disk: Cell::default(),
            changed: Notify::new(),
            zero: OnceCell::new(),
            tasks: RefCell::default(),
            events,
            scratch,
            run,
        })
    }

    /// Starts the initial members, and waits until each of them serves.
    pub(super) async fn bootstrap(self: &Rc<Self>) -> io::Result<()> {
        self.restore_members().await?;
        relay::start(self);
        for at in 0..self.members.len() {
            self.spawn(actions::schedule_cpu(Rc::clone(self), at));
            self.start(at)?;
        }
        let limit =
            BOOTSTRAP_TIMEOUT + self.knobs().election_timeout() * 5 + self.knobs().time_for_store();
        for at in self.voters() {
            timeout(limit, self.access(Route::Relay).until_served(at)).await.map_err(|_| {
                io::Error::other(format!("{} does not serve: see its log with --logs", name(at)))
            })?;
        }
        self.observe()
    }

    /// Makes this moment the scenario's `0s`.
    pub(super) fn start_clock(&self) {
        self.zero.get_or_init(std::time::Instant::now);
        if let Some(leader) = self.leader() {
            self.monitor.borrow_mut().on_election(Instant(0), leader);
        }
    }

    /// Runs until a task fails, or a member does not start.
    pub(super) async fn supervise(&self) -> io::Result<Infallible> {
        let (mut polls, mut samples) = (interval(POLL_INTERVAL), interval(SAMPLE_INTERVAL));
        loop {
            tokio::select! {
                biased;
                _ = samples.tick() => self.sample(),
                _ = polls.tick() => self.observe().and_then(|()| self.restart_exited())?,
            }
            while let Some(ended) = self.tasks.borrow_mut().try_join_next() {
                ended.unwrap_or_else(|task| std::panic::resume_unwind(task.into_panic()))?;
            }
        }
    }

    /// Starts a task whose error or panic ends the run.
    pub(super) fn spawn(&self, task: impl Future<Output = io::Result<()>> + 'static) {
        self.tasks.borrow_mut().spawn_local(task);
    }

    /// Catches up with the members' elections and exits.
    pub(super) fn observe(&self) -> io::Result<()> {
        check_space(self.scratch.path())?;
        for (at, member) in self.members.iter().enumerate() {
            let member = &mut *member.borrow_mut();
            let (pid, exit) = (member.pid(), member.reap()?);
            if member.pid() != pid {
                self.changed.notify_waiters();
            }
            for term in member.read_elections(|line| self.record_line(at, line))? {
                self.log(&format!("{} leads in term {term}", name(at)));
                if self.zero.get().is_some() {
                    self.monitor.borrow_mut().on_election(self.now(), at);
                }
            }
            let Some(status) = exit else { continue };
            let what = format!("{} has ended ({status}): {}", name(at), member.last_error());
            if self.zero.get().is_none() {
                return Err(io::Error::other(what));
            }
            self.log(&what);
            self.exits.update(|exits| exits + u64::from(!self.is_quiescent.get()));
            if !member.may_exit {
                self.report(Violation::new("crash", what));
            }
        }
        Ok(())
    }

    /// A new member exits if its peers do not know it yet, and any member may exit of a fault that has
    /// just ended. Others have stopped for a `restart`.
    fn restart_exited(&self) -> io::Result<()> {
        let due = self.select(|it| it.exited.is_some_and(|at| at.elapsed() > RESTART_DELAY));
        let is_restarted =
            |at: &usize| self.is_quiescent.get() || *at as u64 >= self.knobs().members;
        let asked = self.select(RealMember::awaits_restart);
        due.into_iter().filter(is_restarted).chain(asked).try_for_each(|at| self.start(at))
    }

    fn sample(&self) {
        for member in self.members.iter().map(RefCell::borrow) {
            self.peak_memory.update(|peak| peak.max(member.memory_bytes()));
            self.peak_disk.update(|peak| peak.max(member.disk_bytes()));
        }
    }

    /// Starts a member, unless it runs or is not in the cluster. One that is still stopping is killed first.
    pub(super) fn start(&self, at: usize) -> io::Result<()> {
        if self.members[at].borrow().is_terminating() {
            self.members[at].borrow_mut().kill()?;
        }
        if self.runs(at) || !self.members[at].borrow().is_listed() {
            return Ok(());
        }
        let initial = self.initial_cluster();
        self.record_process(at);
        self.members[at].borrow_mut().start(&self.run, initial, &self.scratch, self.faults(at))?;
        self.record_process(at);
        self.changed.notify_waiters();
        Ok(())
    }

    /// The listed members, as `--initial-cluster` names them.
    pub(super) fn initial_cluster(&self) -> String {
        let entry = |at: usize| format!("{}={}", name(at), self.members[at].borrow().peer.url());
        self.select(RealMember::is_listed).into_iter().map(entry).collect::<Vec<_>>().join(",")
    }

    /// Waits for a condition on the faults and on which members run.
    pub(super) async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }

    pub(super) fn report(&self, violation: Violation) {
        self.violation.get_or_init(|| violation);
    }

    pub(super) fn log(&self, event: &str) {
        let line = format!("{:7.3}s {event}\n", self.now().since(Instant(0)).as_secs_f64());
        self.record(|timeline, now| timeline.events.push((now, event.to_owned())));
        // A run does not fail for want of its commentary.
        let _ = (&self.events).write_all(line.as_bytes());
        if self.run.is_verbose {
            let _ = io::stderr().write_all(format!("keel-sim: {line}").as_bytes());
        }
    }

    pub(super) fn now(&self) -> Instant {
        Instant(0).after(self.zero.get().map(std::time::Instant::elapsed).unwrap_or_default())
    }

    pub(super) fn knobs(&self) -> &Knobs {
        &self.knobs
    }

    pub(super) fn faults(&self, at: usize) -> MemberFaults {
        self.monitor.borrow().faults().member(at)
    }

    pub(super) fn runs(&self, at: usize) -> bool {
        self.members[at].borrow().pid().is_some()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let term = |at: usize| Some((self.members[at].borrow().leads_in()?, at));
        (0..self.members.len()).filter_map(term).max().map(|(_, at)| at)
    }

    pub(super) fn voters(&self) -> Vec<usize> {
        self.select(|member| member.seat == Seat::Voter)
    }

    pub(super) fn select(&self, wanted: impl Fn(&RealMember) -> bool) -> Vec<usize> {
        (0..self.members.len()).filter(|at| wanted(&self.members[*at].borrow())).collect()
    }

    pub(super) fn client_urls(&self, members: impl IntoIterator<Item = usize>) -> String {
        let urls = members.into_iter().map(|at| self.members[at].borrow().client.url());
        urls.collect::<Vec<_>>().join(",")
    }

    pub(super) fn access(self: &Rc<Self>, route: Route) -> ClusterAccess {
        ClusterAccess { cluster: Rc::clone(self), route }
    }
}
