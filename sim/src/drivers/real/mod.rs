//! Scenarios on real processes: keel, etcd, or both in one cluster. `docs/guides/real-clusters.md` is the manual.
//!
//! ```text
//!   actions ─► Faults ─┬─► relay: every connection of a peer or a client passes it
//!      │               └─► host: signals, intercepted syncs, small or frozen file systems
//!      └─► operator                     │
//!   load ──────────► relay ─► cluster of members ─► black_box ─► RealReport
//! ```
//!
//! A run's tasks share one thread and one `LocalSet`. Dropping it ends them, and with them all processes.

mod access;
mod actions;
mod cluster;
mod go_client;
mod host;
mod load;
mod member;
mod operator;
mod privacy;
mod recovery;
mod relay;
mod restore;
mod server;
mod server_log;
mod support;
mod timeline;

pub use go_client::GoClient;
pub use host::freezer::{DiskLayer, FreezableDisk};
pub use host::volumes::TmpfsVolume;
pub use privacy::keep_private;
pub use server::{ExtraFlags, ServerSpec};

use crate::language::Scenario;
use crate::run::{Availability, Timeline, Violation};
use cluster::RealCluster;
use host::process::spawn_foreground;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::rc::Rc;
use tokio::task::LocalSet;

/// A scenario, and the servers that it runs on.
#[derive(Clone, Debug)]
pub struct RealRun {
    scenario: Scenario,
    servers: ServerSpec,
    flags: ExtraFlags,
    /// The directory that keeps the members' logs and the events.
    pub logs: Option<PathBuf>,
    /// Whether events are printed to standard error as they happen.
    pub is_verbose: bool,
    /// Whether the report gets a timeline.
    pub has_timeline: bool,
}

/// The result of a run under the scenario's load.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RealReport {
    /// The violated invariant, if there is one.
    pub violation: Option<Violation>,
    /// What clients saw during the faults.
    pub availability: Availability,
    /// How often a member has exited by itself before the faults ended.
    pub exits: u64,
    /// The most anonymous resident memory of one member, in bytes.
    pub peak_memory: u64,
    /// The most disk space of one member, in bytes.
    pub peak_disk: u64,
    /// Whether revisions were compacted before any watch saw them, which leaves fewer checks.
    pub has_unseen_revisions: bool,
    /// Empty, unless the run [has one](RealRun::has_timeline).
    pub timeline: Timeline,
}

impl RealRun {
    /// Prepares a scenario that was parsed for [`Platform::Real`](crate::language::Platform::Real).
    ///
    /// # Errors
    ///
    /// Names what this machine or these servers cannot do.
    pub fn new(scenario: Scenario, servers: ServerSpec, flags: ExtraFlags) -> Result<Self, String> {
        let run = RealRun {
            scenario,
            servers,
            flags,
            logs: None,
            is_verbose: false,
            has_timeline: false,
        };
        run.check_support().map(|()| run)
    }

    /// What it runs.
    #[must_use]
    pub fn scenario(&self) -> &Scenario {
        &self.scenario
    }

    /// Runs the scenario with its load, and checks the result. A snapshot is [kept private](keep_private).
    ///
    /// # Errors
    ///
    /// If the cluster does not start, or a fault cannot be injected.
    pub async fn measure(&self, client: Option<&GoClient>) -> io::Result<RealReport> {
        self.scenario.knobs.check_load().map_err(io::Error::other)?;
        self.with_cluster(async |cluster| load::measure(cluster, client).await).await
    }

    /// Runs a program in place of the scenario's load, until it exits. A snapshot is [kept private](keep_private).
    ///
    /// # Errors
    ///
    /// If the cluster or the program does not start, or a fault cannot be injected.
    pub async fn exec(&self, mut program: Command) -> io::Result<ExitStatus> {
        let mut run = self.clone();
        // They would change the servers' flags.
        run.scenario.knobs.watchers = 0;
        run.with_cluster(async move |cluster| {
            let endpoints = cluster.client_urls(cluster.voters());
            program.env("ETCD_ENDPOINTS", &endpoints).env("ETCDCTL_ENDPOINTS", &endpoints);
            let mut program = spawn_foreground(program)?;
            cluster.start_clock();
            cluster.spawn(actions::play(Rc::clone(cluster)));
            let status = program.wait().await?;
            match cluster.actions_left.get() {
                0 => {}
                left => cluster.log(&format!("the program has exited with {left} actions to go")),
            }
            Ok(status)
        })
        .await
    }

    async fn with_cluster<T>(
        &self,
        work: impl AsyncFnOnce(&Rc<RealCluster>) -> io::Result<T>,
    ) -> io::Result<T> {
        keep_private(&self.scenario)?;
        let run = async {
            let cluster = Rc::new(RealCluster::new(self.clone())?);
            tokio::select! {
                biased;
                Err(error) = cluster.supervise() => Err(error),
                result = async { cluster.bootstrap().await?; work(&cluster).await } => result,
            }
        };
        LocalSet::new().run_until(run).await
    }
}
