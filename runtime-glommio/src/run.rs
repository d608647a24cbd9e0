//! Starts a server with the machine's rings, clock, threads and signals.

use crate::disk::ring_lane;
use crate::executor::{block_on, block_on_without_rings, spawn};
use crate::net::{Ring, RingListener};
use keel_host::disk::CommitMethod;
use keel_host::{Failure, Logger, Stop, signals};
use keel_process::{Recorder, ServerSetup};
use keel_server::early_ports::{AdoptedPort, Handover, OpenPort, Startup};
use keel_server::telemetry::metrics::Process;
use keel_server::{Config, Metrics, ServerParts, Shard, lifecycle_log};
use keel_storage::disk::MapDisk;
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io;
use std::sync::Arc;
use std::thread;

/// Serves until SIGTERM or SIGINT, then stops gracefully. Blocks the calling thread. The process has called
/// [`probe`](crate::probe()), has opened its log and the clients' ports, and handles signals.
///
/// # Errors
///
/// If the server cannot start, or fails. A [`Failure`] prints as one line for the operator; the process then exits
/// with the failure's code.
pub fn serve(config: Config, logger: Logger, startup: Startup) -> Result<(), Failure> {
    let setup = ServerSetup::prepare(&config, logger.clone())?;
    let result = block_on(run_first_shard(&Arc::new(config), setup, startup));
    logger.flush();
    result?
}

/// Runs a server on the thread of shard 0.
async fn run_first_shard(
    config: &Arc<Config>,
    setup: ServerSetup,
    startup: Startup,
) -> Result<(), Failure> {
    let ServerSetup { logger, dir, seed, init } = setup;
    let disk = match dir.syncs_files() {
        true => MapDisk::with_lane(dir, CommitMethod::Pwrite, ring_lane)?,
        // Each write of the ring waits for the device.
        false => MapDisk::open(dir, CommitMethod::Pwrite)?,
    };
    let (tls, local) = (config.tls.to_peers.clone(), config.local_peer_address());
    let metrics = Metrics::new();
    metrics.register(Process::default());
    let stop = Stop::new();
    let parts = ServerParts {
        host: Ring { tls, local, ..Ring::machine() },
        disk: Box::new(disk),
        seed,
        logger: logger.clone(),
        metrics,
        recorder: &|run, epoch| Recorder::recorder(config, run, epoch, &logger),
        descriptors: getrlimit(Resource::Nofile).current,
        ready: Box::new(move || init.notify()),
        stop: stop.clone(),
        cut: Stop::new(),
    };
    let handover = Handover { startup, adopt };
    let server = keel_server::start(config, parts, Some(handover), spawn_shard).await?;
    // Before this call the signals end the process.
    stop_on_signals(stop, logger.clone())?;
    let result = spawn(Box::pin(server.run())).await;
    lifecycle_log::closed(&logger, config);
    result
}

/// Makes a port that of a shard.
fn adopt(OpenPort { file, socket, waiting }: OpenPort) -> io::Result<AdoptedPort<Ring>> {
    Ok((RingListener::on(socket.into(), file)?, waiting.into_iter().collect()))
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
