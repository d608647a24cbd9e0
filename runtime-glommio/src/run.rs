//! Starts a server with the machine's rings, clock, threads and signals.

use crate::disk::ring_lane;
use crate::executor::{block_on, block_on_without_rings, spawn};
use crate::net::{Ring, RingListener};
use crate::probe::probe;
use keel_host::disk::{CommitMethod, DiskFailure, MakeLane, PolledDisk};
use keel_host::{Failure, Logger, Stop, signals};
use keel_process::{Recorder, ServerSetup};
use keel_server::config::MemberConfig;
use keel_server::startup::{AdoptedPort, Handover, OpenPort, Startup};
use keel_server::telemetry::metrics::Process;
use keel_server::{self, Config, Metrics, OpenRecorder, Ready, ServerParts, Shard, lifecycle_log};
use keel_storage::disk::MapDisk;
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io;
use std::sync::Arc;
use std::thread;

/// Serves until SIGTERM or SIGINT, then stops gracefully. Blocks the calling thread.
///
/// # Errors
///
/// If this machine has no io_uring, or the server cannot start, or fails. A [`Failure`] prints as one line
/// for the operator; the process then exits with the failure's code.
pub fn serve(config: Config) -> Result<(), Failure> {
    probe()?;
    let setup = ServerSetup::prepare(&config)?;
    signals::exit_on_signals()?;
    serve_prepared(config.into(), setup, None)
}

/// Like [`serve`], in a process that has called [`probe`], has opened its log and the clients' ports,
/// and handles signals.
///
/// # Errors
///
/// As [`serve`].
pub fn resume(config: Config, logger: Logger, startup: Startup) -> Result<(), Failure> {
    let mut config = MemberConfig::from(config);
    config.owns_process = true;
    resume_member(config, logger, startup)
}

/// [`resume`], with all settings.
#[doc(hidden)]
pub fn resume_member(
    config: MemberConfig,
    logger: Logger,
    startup: Startup,
) -> Result<(), Failure> {
    let setup = ServerSetup::resume_member(&config, logger)?;
    serve_prepared(config, setup, Some(Handover { startup, adopt }))
}

fn serve_prepared(
    config: MemberConfig,
    setup: ServerSetup,
    handover: Option<Handover<Ring>>,
) -> Result<(), Failure> {
    let ServerSetup { logger, dir, seed, init } = setup;
    let config = Arc::new(config);
    let parts = ProcessParts {
        logger: logger.clone(),
        disk: Box::new(|lane| {
            Ok(Box::new(match dir.syncs_files() {
                true => MapDisk::with_lane(dir, CommitMethod::Pwrite, lane)?,
                // Each write of the ring waits for the device.
                false => MapDisk::open(dir, CommitMethod::Pwrite)?,
            }))
        }),
        recorder: &|run, epoch| Recorder::recorder(&config, run, epoch, &logger),
        seed,
        ready: Box::new(move || init.notify()),
    };
    serve_until_signal(&config, parts, handover)
}

/// Makes a port that of a shard.
fn adopt(OpenPort { file, socket, waiting }: OpenPort) -> io::Result<AdoptedPort<Ring>> {
    Ok((RingListener::on(socket.into(), file)?, waiting.into_iter().collect()))
}

/// What a server gets from its process.
pub(crate) struct ProcessParts<'a> {
    pub(crate) logger: Logger,
    pub(crate) disk: OpenDisk<'a>,
    pub(crate) recorder: OpenRecorder<'a>,
    pub(crate) seed: u64,
    pub(crate) ready: Ready,
}

/// Opens a disk with a log lane of this runtime.
type OpenDisk<'a> = Box<dyn FnOnce(MakeLane) -> Result<Box<dyn PolledDisk>, DiskFailure> + 'a>;

pub(crate) fn serve_until_signal(
    config: &Arc<MemberConfig>,
    parts: ProcessParts<'_>,
    handover: Option<Handover<Ring>>,
) -> Result<(), Failure> {
    let logger = parts.logger.clone();
    let result = block_on(run_first_shard(config, parts, handover));
    logger.flush();
    result?
}

/// Runs a server on the thread of shard 0.
async fn run_first_shard(
    config: &Arc<MemberConfig>,
    parts: ProcessParts<'_>,
    handover: Option<Handover<Ring>>,
) -> Result<(), Failure> {
    let ProcessParts { logger, disk, recorder, seed, ready } = parts;
    let (tls, local) = (config.tls.to_peers.clone(), config.local_peer_address());
    let metrics = Metrics::new();
    metrics.register(Process::default());
    let stop = Stop::new();
    let parts = ServerParts {
        host: Ring { tls, local, ..Ring::machine() },
        disk: disk(ring_lane)?,
        seed,
        logger: logger.clone(),
        metrics,
        recorder,
        descriptors: getrlimit(Resource::Nofile).current,
        ready,
        stop: stop.clone(),
        cut: Stop::new(),
    };
    let server = keel_server::start_member(config, parts, handover, spawn_shard).await?;
    // Before this call the signals end the process.
    stop_on_signals(stop, logger.clone())?;
    let result = spawn(Box::pin(server.run())).await;
    lifecycle_log::closed(&logger, config);
    result
}

/// Runs a further shard on a thread of its own. It has no files, and so needs no rings.
fn spawn_shard(shard: Shard<Ring>) -> Result<(), Failure> {
    let results = shard.results();
    let body = move || {
        if let Err(failure) = block_on_without_rings(shard.run()) {
            results.report(Err(failure));
        }
    };
    let thread = thread::Builder::new().name(String::from("keel-shard")).spawn(body);
    thread.map(drop).map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
}

/// Stops the server at the first SIGTERM or SIGINT. glommio does not handle signals, so a thread
/// waits for them.
fn stop_on_signals(stop: Stop, logger: Logger) -> Result<(), Failure> {
    let fail = |error| Failure::new(format!("cannot handle signals: {error}"));
    let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(fail)?;
    signals::disable_exit_on_signals();
    let forward_signals = move || {
        for signal in signals.forever() {
            let name = if signal == SIGTERM { "terminated" } else { "interrupt" };
            logger.info("received signal; shutting down", &[("signal", Value::from(name))]);
            stop.trigger();
        }
    };
    let thread = thread::Builder::new().name(String::from("keel-signals")).spawn(forward_signals);
    thread.map(drop).map_err(fail)
}
