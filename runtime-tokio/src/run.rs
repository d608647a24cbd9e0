//! Starts servers on tokio: in production with the machine's sockets, disk, clock and threads.

use crate::net::TokioHost;
use crate::startup::adopt;
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_host::{Failure, Logger, Stop, signals};
use keel_machine::clock::Clock;
use keel_machine::init_daemon::InitDaemon;
use keel_machine::net::{Net, TcpNet};
use keel_process::{Recorder, ServerSetup, executor};
use keel_server::early_ports::{Handover, Startup};
use keel_server::telemetry::metrics::Process;
use keel_server::{
    self, Config, Handle, Metrics, OpenRecorder, RunningServer, ServerParts, Shard, lifecycle_log,
};
use keel_storage::disk::MapDisk;
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use std::sync::Arc;
use std::thread;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinError, JoinHandle, LocalSet};

/// What a server runs on: the machine, or a simulated one.
pub struct World<'a, N> {
    /// The network.
    pub net: N,
    /// The disk.
    pub disk: Box<dyn Storage>,
    /// The clock.
    pub clock: Clock,
    /// The seed of the core's randomness.
    pub seed: u64,
    /// The server's log.
    pub logger: Logger,
    /// Opens the flight recorder.
    pub recorder: OpenRecorder<'a>,
    /// Notifies the init daemon when the server is ready.
    pub init: InitDaemon,
}

/// A server that runs in the caller's `LocalSet`.
pub struct Running {
    handle: Handle,
    stop: Stop,
    task: JoinHandle<Result<(), Failure>>,
}

impl Running {
    /// Runs a server that has started.
    pub(crate) fn new<N: Net>(stop: Stop, server: RunningServer<TokioHost<N>>) -> Running {
        let handle = server.handle.clone();
        Running { handle, stop, task: tokio::task::spawn_local(server.run()) }
    }

    /// Sends requests to the server without a connection.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Stops the server gracefully.
    pub fn stop(&self) {
        self.stop.trigger();
    }

    /// What stops the server while another task waits for its end.
    #[must_use]
    pub fn stopper(&self) -> Stop {
        self.stop.clone()
    }

    /// Waits until the server has ended.
    ///
    /// # Errors
    ///
    /// The failure that ended the server, unless it was asked to stop.
    pub async fn ended(self) -> Result<(), Failure> {
        task_result(self.task.await)
    }
}

/// Starts a server inside the caller's `LocalSet`, where all its shards run.
///
/// # Errors
///
/// If recovery finds damage on the disk.
pub async fn start<N: Net>(config: Config, world: World<'_, N>) -> Result<Running, Failure> {
    let beside = |shard: Shard<TokioHost<N>>| {
        tokio::task::spawn_local(shard.run());
        Ok(())
    };
    launch(&Arc::new(config), world, Metrics::new(), None, beside).await
}

/// Serves until SIGTERM or SIGINT, then stops gracefully. Blocks the calling thread. The process has opened its log,
/// handles signals, and has a [`StartupThread`](crate::startup::StartupThread).
///
/// # Errors
///
/// If the server cannot start, or fails. A [`Failure`] prints as one line for the operator; the process then exits
/// with the failure's code.
pub fn serve(config: Config, logger: Logger, startup: Startup) -> Result<(), Failure> {
    let setup = ServerSetup::prepare(&config, logger.clone())?;
    let config = Arc::new(config);
    let result = LocalSet::new().block_on(&executor()?, run_first_shard(&config, setup, startup));
    logger.flush();
    result
}

fn log_commit_method(logger: &Logger, asked: CommitMethod, chosen: CommitMethod) {
    let (method, reason) = match (asked, chosen) {
        (_, CommitMethod::Auto) => ("map", "large commits, and pages not in memory, are written"),
        (CommitMethod::Auto, _) => ("write", "file system or page size do not suit a mapping"),
        (_, CommitMethod::Map) => ("map", "configured"),
        (_, CommitMethod::Pwrite) => ("write", "configured"),
    };
    logger.info(
        "opened the write-ahead log",
        &[("wal-commit", method.into()), ("reason", reason.into())],
    );
}

/// Runs a production server on the thread of shard 0.
async fn run_first_shard(
    config: &Arc<Config>,
    setup: ServerSetup,
    startup: Startup,
) -> Result<(), Failure> {
    let ServerSetup { logger, dir, seed, init } = setup;
    let disk = MapDisk::open(dir, config.backend)?;
    log_commit_method(&logger, config.backend, disk.method());
    let world = World {
        net: TcpNet,
        disk: Box::new(disk),
        clock: Clock::machine(),
        seed,
        logger: logger.clone(),
        recorder: &|run, epoch| Recorder::recorder(config, run, epoch, &logger),
        init,
    };
    let metrics = Metrics::new();
    // Metrics of the process are registered only here: simulated members share one process.
    metrics.register(Process::default());
    let handover = Handover { startup, adopt };
    let running = launch(config, world, metrics, Some(handover), spawn_shard).await?;
    let signals = tokio::task::spawn_local(stop_on_signals(running.stop.clone(), logger.clone())?);
    let result = running.ended().await;
    signals.abort();
    lifecycle_log::closed(&logger, config);
    result
}

/// Starts a server on this thread; `place` gives every further shard a thread of its own.
async fn launch<N: Net>(
    config: &Arc<Config>,
    world: World<'_, N>,
    metrics: Metrics,
    handover: Option<Handover<TokioHost<N>>>,
    place: impl Fn(Shard<TokioHost<N>>) -> Result<(), Failure>,
) -> Result<Running, Failure> {
    let World { net, disk, clock, seed, logger, recorder, init } = world;
    let stop = Stop::new();
    let (tls, local) = (config.tls.to_peers.clone(), config.local_peer_address());
    let parts = ServerParts {
        host: TokioHost { net, clock, tls, local },
        disk,
        seed,
        logger,
        metrics,
        recorder,
        descriptors: getrlimit(Resource::Nofile).current,
        ready: Box::new(move || init.notify()),
        stop: stop.clone(),
        cut: Stop::new(),
    };
    Ok(Running::new(stop, keel_server::start(config, parts, handover, place).await?))
}

/// Runs a shard on a thread of its own.
pub(crate) fn spawn_shard(shard: Shard<TokioHost<TcpNet>>) -> Result<(), Failure> {
    let runtime = executor()?;
    let name = format!("keel-shard-{}", shard.number);
    let body = move || LocalSet::new().block_on(&runtime, shard.run());
    let thread = thread::Builder::new().name(name).spawn(body);
    thread.map(drop).map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
}

/// The result of a task. A panic of the task continues in the caller.
fn task_result(result: Result<Result<(), Failure>, JoinError>) -> Result<(), Failure> {
    result.unwrap_or_else(|lost| match lost.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Err(Failure::new("the executor ended before the server")),
    })
}

/// Stops the server at the first SIGTERM or SIGINT. Before this call the signals end the process.
pub(crate) fn stop_on_signals(
    stop: Stop,
    logger: Logger,
) -> Result<impl Future<Output = ()>, Failure> {
    let listen_for = |kind| {
        signal(kind).map_err(|error| Failure::new(format!("cannot handle signals: {error}")))
    };
    let (mut term, mut int) =
        (listen_for(SignalKind::terminate())?, listen_for(SignalKind::interrupt())?);
    signals::disable_exit_on_signals();
    Ok(async move {
        let name = tokio::select! {
            biased;
            _ = term.recv() => "terminated",
            _ = int.recv() => "interrupt",
        };
        logger.info("received signal; shutting down", &[("signal", Value::from(name))]);
        stop.trigger();
    })
}
