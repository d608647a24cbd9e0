//! A server inside a program, as etcd's package `embed` is for programs in Go.
//!
//! [`Server::start`] takes a [`Config`], whose values mean what the flags of the same names do. Nothing that belongs to
//! the process is touched: no signal, no standard stream, no environment variable.

mod config;

use crate::net::TokioHost;
use crate::run::{Running, spawn_shard};
use config::{ChosenConfig, with_initial_cluster};
pub use config::{Config, log_to};
use keel_host::{Failure, FailureKind, Logger, Stop};
use keel_machine::clock::Clock;
use keel_machine::net::TcpNet;
use keel_process::executor;
use keel_server::telemetry::metrics::Process;
use keel_server::{self, Handle, Metrics, Ready, ServerParts, lifecycle_log};
use keel_storage::claim_etcd_files;
use keel_storage::disk::MapDisk;
use keel_storage::{DataDir, LockWait};
use rustix::process::{Resource, getrlimit};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

/// A server that runs inside this process. Dropping it stops it, like [`stop`](Server::stop), but
/// without waiting for requests of clients.
#[derive(Debug)]
pub struct Server {
    config: Config,
    handle: Handle,
    process: ServerThread,
    /// The data of a server without a directory. Declared last, since it goes last.
    _home: Option<TempDir>,
}

impl Server {
    /// Starts a server and waits until it serves, or for [`Config::start_timeout`].
    ///
    /// # Errors
    ///
    /// A value of the configuration is invalid, an address or the directory is in use, the data is
    /// damaged, or too few members of the cluster run. [`Failure::kind`] tells which.
    pub fn start(config: Config) -> Result<Server, Failure> {
        StartingServer::begin(ChosenConfig::new(config)?)?.wait()
    }

    /// Starts several members of a new cluster, and waits until all of them serve. Where
    /// [`Config::initial_cluster`] is empty, these members are the cluster.
    ///
    /// # Errors
    ///
    /// Those of [`start`](Server::start), for any member; the others are stopped then.
    pub fn start_cluster(
        members: impl IntoIterator<Item = Config>,
    ) -> Result<Vec<Server>, Failure> {
        let chosen = members.into_iter().map(ChosenConfig::new).collect::<Result<Vec<_>, _>>()?;
        let starting = with_initial_cluster(chosen).into_iter().map(StartingServer::begin);
        let starting = starting.collect::<Result<Vec<_>, _>>()?;
        starting.into_iter().map(StartingServer::wait).collect()
    }

    /// The URLs for clients on this machine.
    #[must_use]
    pub fn client_urls(&self) -> &[String] {
        &self.config.advertise_client_urls
    }

    /// The configuration with all ports and URLs as they were chosen. A member with a directory of
    /// its own starts again with it.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Sends requests to the server without a connection, in the types of `keel-server`.
    #[doc(hidden)]
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Stops the server gracefully: a leader hands over, open requests and connections get some
    /// seconds to end, and a last checkpoint is written. Blocks this thread, so clients on it could
    /// not end theirs: asynchronous programs call [`stop_async`](Server::stop_async).
    ///
    /// # Errors
    ///
    /// The failure that ended the server before.
    ///
    /// # Panics
    ///
    /// If the server has panicked.
    pub fn stop(mut self) -> Result<(), Failure> {
        self.process.stop.trigger();
        self.process.join()
    }

    /// The same as [`stop`](Server::stop), for asynchronous programs on any executor.
    ///
    /// # Errors
    ///
    /// The failure that ended the server before.
    ///
    /// # Panics
    ///
    /// If the server has panicked.
    pub async fn stop_async(mut self) -> Result<(), Failure> {
        self.process.stop.trigger();
        // Nothing is sent: the thread drops the sender when it ends.
        let _ = (&mut self.process.end).await;
        self.process.join()
    }

    /// Waits until the server ends by itself: it has failed, or was removed from its cluster.
    ///
    /// # Errors
    ///
    /// The failure.
    ///
    /// # Panics
    ///
    /// If the server has panicked.
    pub fn wait(mut self) -> Result<(), Failure> {
        self.process.join()
    }
}

/// The thread on which a server runs. Dropping it stops the server and waits for its end.
#[derive(Debug)]
struct ServerThread {
    stop: Stop,
    cut: Stop,
    /// Resolves when the thread ends.
    end: oneshot::Receiver<()>,
    thread: Option<JoinHandle<Result<(), Failure>>>,
}

impl ServerThread {
    fn join(&mut self) -> Result<(), Failure> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop.trigger();
        self.cut.trigger();
        if let Some(thread) = self.thread.take() {
            // A panic was already reported on the standard error stream.
            let _ = thread.join();
        }
    }
}

/// A server that does not serve yet.
struct StartingServer {
    process: ServerThread,
    handle: Receiver<Handle>,
    ready: Receiver<()>,
    chosen: ChosenConfig,
}

impl StartingServer {
    fn begin(chosen: ChosenConfig) -> Result<StartingServer, Failure> {
        let config = Arc::new(chosen.server_config()?);
        let (serves, ready) = channel();
        let (started, handle) = channel();
        let parts = EmbeddedParts {
            logger: chosen.config.logger.clone(),
            stop: Stop::new(),
            cut: Stop::new(),
            ready: Box::new(move || {
                // The program may have given up.
                let _ = serves.send(());
            }),
            started,
        };
        let (stop, cut) = (parts.stop.clone(), parts.cut.clone());
        let (ends, end) = oneshot::channel();
        let life = move || {
            let _ends: oneshot::Sender<()> = ends;
            LocalSet::new().block_on(&executor()?, parts.run(config))
        };
        let thread = thread::Builder::new().name(String::from("keel-server")).spawn(life);
        let thread =
            thread.map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        let process = ServerThread { stop, cut, end, thread: Some(thread) };
        Ok(StartingServer { process, handle, ready, chosen })
    }

    fn wait(mut self) -> Result<Server, Failure> {
        let patience = self.chosen.config.start_timeout;
        match self.ready.recv_timeout(patience) {
            Ok(()) => {}
            Err(RecvTimeoutError::Disconnected) => {
                self.process.join()?;
                return Err(Failure::new("the server ended before it served"));
            }
            Err(RecvTimeoutError::Timeout) => {
                return Err(Failure::new(format!(
                    "the server does not serve after {patience:?}: most members of its cluster \
                     must run"
                ))
                .with_kind(FailureKind::TimedOut));
            }
        }
        let handle = self.handle.recv();
        let handle = handle.map_err(|_| Failure::new("the server has ended"))?;
        let StartingServer { process, chosen, .. } = self;
        Ok(Server { config: chosen.config, handle, process, _home: chosen.home })
    }
}

/// What connects a server with the program around it.
struct EmbeddedParts {
    logger: Logger,
    stop: Stop,
    cut: Stop,
    /// Called when the server serves.
    ready: Ready,
    /// Receives the handle before that.
    started: Sender<Handle>,
}

impl EmbeddedParts {
    /// Runs the server on this thread.
    async fn run(self, config: Arc<keel_server::Config>) -> Result<(), Failure> {
        let logger = self.logger.clone();
        lifecycle_log::beginning(&logger, &config);
        let result = self.serve(&config).await;
        lifecycle_log::closed(&logger, &config);
        logger.flush();
        result
    }

    async fn serve(self, config: &Arc<keel_server::Config>) -> Result<(), Failure> {
        let EmbeddedParts { logger, stop, cut, ready, started } = self;
        let dir = DataDir::for_server(&config.data_dir, LockWait::Short, &logger)?;
        claim_etcd_files(dir.path(), None, LockWait::Short, &logger)?;
        let metrics = Metrics::new();
        metrics.register(Process::default());
        let (tls, local) = (config.tls.to_peers.clone(), config.local_peer_address());
        let parts = ServerParts {
            host: TokioHost { net: TcpNet, clock: Clock::machine(), tls, local },
            disk: Box::new(MapDisk::open(dir, config.backend)?),
            seed: keel_process::seed()?,
            logger,
            metrics,
            recorder: &|_, _| Ok(None),
            descriptors: getrlimit(Resource::Nofile).current,
            ready,
            stop: stop.clone(),
            cut,
        };
        let server = tokio::select! {
            biased;
            // A member that joins may wait for the others.
            () = stop.triggered() => return Ok(()),
            server = keel_server::start(config, parts, None, spawn_shard) => server?,
        };
        // The program may have given up.
        let _ = started.send(server.handle.clone());
        Running::new(stop, server).ended().await
    }
}
