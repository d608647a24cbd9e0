//! The settings of a cluster, and how it joins a simulation.

use crate::member::{self, Member};
use crate::{Cluster, warn_once};
use futures_lite::future::block_on;
use keel_core::Checkpoint;
use keel_server::config::Config;
use keel_wire::files::{MemorySpill, restore};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use turmoil::Sim;

/// Whether turmoil seeds tokio's choices, and fails a run for the panic of any task. Cargo gives all crates the same
/// flags.
#[allow(unexpected_cfgs, reason = "the flag is tokio's")]
const HAS_TOKIO_UNSTABLE: bool = cfg!(tokio_unstable);

const NO_TOKIO_UNSTABLE: &str = "this build lacks `--cfg tokio_unstable`, so equal seeds may give different runs, and \
    a spawned task may panic without failing its test; put `build.rustflags = [\"--cfg\", \"tokio_unstable\"]` into \
    .cargo/config.toml";

/// The settings of a [`Cluster`].
#[derive(Debug)]
#[must_use = "`add_to` starts the members"]
pub struct ClusterBuilder {
    pub(crate) configs: Vec<Config>,
    #[cfg(feature = "flags")]
    pub(crate) tuning: keel_process::parser::tuning::Tuning,
    snapshot: Option<PathBuf>,
    seed: u64,
    sync_time: Duration,
    has_foreign_hosts: bool,
}

impl ClusterBuilder {
    #[track_caller]
    pub(crate) fn new(names: &[String]) -> ClusterBuilder {
        assert!(!names.is_empty(), "a cluster needs a member: give it a host name");
        for (at, name) in names.iter().enumerate() {
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            let is_name = is_plain && !name.is_empty() && name.parse::<Ipv4Addr>().is_err();
            assert!(is_name, "{name:?} is no host name, such as \"keel-1\"");
            assert!(!names[..at].contains(name), "two members have the name {name:?}");
        }
        ClusterBuilder {
            configs: member::default_configs(names),
            #[cfg(feature = "flags")]
            tuning: Default::default(),
            snapshot: None,
            seed: 0,
            sync_time: Duration::from_millis(1),
            has_foreign_hosts: true,
        }
    }

    /// Seeds what the members draw, such as election timeouts. turmoil does not share its own seed with hosts.
    pub fn seed(self, seed: u64) -> ClusterBuilder {
        ClusterBuilder { seed, ..self }
    }

    /// Sets how long a disk takes for a sync, by default a millisecond. A crash in that time loses the write.
    pub fn sync_time(self, sync_time: Duration) -> ClusterBuilder {
        ClusterBuilder { sync_time, ..self }
    }

    /// Starts the members with the keys, leases and users in a file of `etcdctl snapshot save`, from etcd or keel. The
    /// file is only read. Each member keeps its copy in memory.
    pub fn snapshot(self, file: impl Into<PathBuf>) -> ClusterBuilder {
        ClusterBuilder { snapshot: Some(file.into()), ..self }
    }

    /// Changes the configuration of each member, which is counted from zero.
    #[doc(hidden)]
    pub fn configure(self, change: impl Fn(usize, Config) -> Config) -> ClusterBuilder {
        let configs = self.configs.into_iter().enumerate().map(|(at, config)| change(at, config));
        ClusterBuilder { configs: configs.collect(), ..self }
    }

    /// Says that all hosts run keel's own code, which needs no help from tokio to repeat.
    #[doc(hidden)]
    pub fn without_foreign_hosts(self) -> ClusterBuilder {
        ClusterBuilder { has_foreign_hosts: false, ..self }
    }

    /// Adds a host for each member. They start with the simulation's next step.
    ///
    /// # Panics
    ///
    /// If the snapshot cannot be read.
    #[track_caller]
    pub fn add_to(self, sim: &mut Sim<'_>) -> Cluster {
        if self.has_foreign_hosts && !HAS_TOKIO_UNSTABLE {
            warn_once(NO_TOKIO_UNSTABLE);
        }
        let state = match self.snapshot.as_deref().map(read_snapshot).transpose() {
            Ok(state) => state,
            Err(why) => panic!("{why}"),
        };
        let add = |config: Config| {
            let address = sim.lookup(config.node.name.as_str());
            let member = Rc::new(Member::new(config, address, self.seed, self.sync_time));
            state.iter().for_each(|state| member.restore(state));
            #[cfg(feature = "flags")]
            member.tuning.replace(self.tuning.clone());
            let hosted = Rc::clone(&member);
            sim.host(member.name(), move || hosted.start());
            member
        };
        Cluster { members: self.configs.into_iter().map(add).collect(), next_member: Rc::default() }
    }
}

fn read_snapshot(path: &Path) -> Result<Checkpoint, String> {
    let refused = |why: String| format!("cannot read the snapshot {}: {why}", path.display());
    let file = fs::read(path).map_err(|error| refused(error.to_string()))?;
    // The members bring their own cluster's id.
    let restored = block_on(restore::snapshot(0, &file, &mut MemorySpill::default()));
    Ok(restored.map_err(|error| refused(error.to_string()))?.checkpoint())
}
