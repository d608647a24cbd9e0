//! Functions of released versions that have a successor.

use super::autopilot::PeerHost;
use super::config::{Config, MemberConfig};
use super::driver::recorder::{InputRecorder, RecordedNode};
use super::listen::early_ports::Handover;
use super::listen::peers::NoPorts;
use super::listen::shard::Shard;
use super::runtime::ServerRuntime;
use super::startup::actions::{InitialState, load};
use super::startup::server::{RunningServer, ServerParts, start_member};
use super::storage::{read_files, write_log};
use keel_core::storage::planner::{FileOptions, Recovered};
use keel_core::{Boot, Instant, Planner, Resources};
use keel_host::disk::{Disk, Released};
use keel_host::{AnyHost, Failure, Host, Logger, Time};
use std::path::Path;
use std::sync::Arc;

/// Starts a server on this thread, which becomes shard 0's; `place` gives every further shard a
/// thread of its own. A process that has opened the clients' ports already passes a `handover`, and
/// is taken to run nothing else.
///
/// # Errors
///
/// The disk's data is unusable, this member does not fit the cluster, or an address for peers
/// cannot be used.
pub async fn start_with_handover<R: ServerRuntime, D: Disk>(
    config: &Arc<Config>,
    parts: ServerParts<'_, R, D>,
    handover: Option<Handover<R>>,
    place: impl Fn(Shard<R>) -> Result<(), Failure>,
) -> Result<RunningServer<R, D>, Failure> {
    let config = Arc::new(MemberConfig {
        owns_process: handover.is_some(),
        ..MemberConfig::from(Config::clone(config))
    });
    start_member(&config, parts, handover, place).await
}

/// [`start_with_handover`] without a handover.
#[deprecated(note = "use `start_with_handover`")]
pub async fn start<R: ServerRuntime, D: Disk>(
    config: &Arc<Config>,
    parts: ServerParts<'_, R, D>,
    place: impl Fn(Shard<R>) -> Result<(), Failure>,
) -> Result<RunningServer<R, D>, Failure> {
    start_with_handover(config, parts, None, place).await
}

/// Reads the disk as a start does, without answering at the peer ports meanwhile.
#[deprecated(note = "use `start`: with `--self-repair`, new members wait for each other's answers")]
pub async fn load_initial_state<H: Host, D: Disk>(
    config: &Config,
    host: &H,
    disk: &mut D,
    logger: &Logger,
) -> Result<InitialState, Failure> {
    let host = PeerHost::new(AnyHost::of(host.clone()));
    // This function has no seed, and a repair draws an id.
    let seed = u64::try_from(host.time().unix().as_nanos()).unwrap_or_default() ^ config.node.id.0;
    match load(config, &host, None, seed, &NoPorts, &mut Released(disk), logger).await? {
        (state, None) => Ok(state),
        (_, Some(_)) => Err(Failure::new("only `start` supports rollback mode: disable it first")),
    }
}

/// Reads everything that the planner needs, and executes the plans that must precede all others.
/// `options` names the owner of new files; a directory with an owner keeps it.
pub async fn recover<D: Disk>(
    disk: &mut D,
    options: FileOptions,
    dir: &Path,
) -> Result<(Planner, Recovered), Failure> {
    let disk = &mut Released(disk);
    let (mut planner, recovered) = read_files(disk, options, dir)?;
    write_log(disk, &mut planner).await?;
    Ok((planner, recovered))
}

impl RecordedNode {
    /// Creates a node, and records it if there is a recorder.
    #[must_use]
    #[deprecated(note = "use `with_resources`")]
    pub fn new(
        config: keel_core::Config,
        boot: Boot,
        seed: u64,
        now: Instant,
        recorder: Option<Box<dyn InputRecorder>>,
    ) -> RecordedNode {
        RecordedNode::with_resources(config, boot, seed, now, Resources::default(), recorder)
    }
}
