//! A shard: one thread's listeners, connections, services and watches.

use super::early_ports::{AdoptedPort, Handover};
use super::http_server::{HttpServer, serve};
use super::hub;
use super::listener::ClientTraffic;
use super::peers::PeerConnections;
use crate::member::autopilot::ClientGate;
use crate::member::config::{Config, Limits};
use crate::member::monitor::{certificate_expiry, lifecycle_log};
use crate::member::runtime::{ServerRuntime, Socket, loop_budget};
use crate::{Handle, HubCall, HubRunner, Services, api};
use futures_util::future::OptionFuture;
use keel_core::basics::steps::Pace;
use keel_core::limits::{GRPC_OVERHEAD_BYTES, STEP_WORK_MAX};
use keel_core::{Order, watch};
use keel_host::{Failure, Logger, Stop, TaskGuard, Time};
use keel_transport::balancer::ShardConnections;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The pause before a shard checks again whether the member can serve.
const READY_PAUSE: Duration = Duration::from_millis(10);

/// How long it may take until pending requests have failed.
const FINAL_REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Calls after which a hub yields to the thread's other tasks.
const HUB_CALLS_PER_YIELD: usize = 64;
/// Watches and responses after which it does, also within a call: about a millisecond.
const HUB_WATCHES_PER_YIELD: usize = STEP_WORK_MAX as usize;

/// Called when the server is ready.
pub type Ready = Box<dyn FnOnce() + Send>;

/// A shard that is ready to run, on any thread.
pub struct Shard<R: ServerRuntime> {
    /// Its number. Shard 0 logs for the whole server.
    pub number: usize,
    pub(in crate::member) host: R,
    pub(in crate::member) config: Arc<Config>,
    /// Sends requests to the driver.
    pub(in crate::member) handle: Handle,
    pub(in crate::member) services: Services,
    /// The calls to its hub.
    pub(in crate::member) hub_calls: mpsc::UnboundedReceiver<HubCall>,
    /// The seed of the hub's randomness.
    pub(in crate::member) seed: u64,
    pub(in crate::member) logger: Logger,
    /// Its share of each listener's connections.
    pub(in crate::member) connections: Vec<ShardConnections<Socket<R>>>,
    pub(in crate::member) peers: Option<PeerConnections<R>>,
    /// How shard 0 gets its listeners, if the process has opened them.
    pub(in crate::member) handover: Option<Handover<R>>,
    /// Called when shard 0 is ready; `None` in the other shards.
    pub(in crate::member) ready: Option<Ready>,
    /// The autopilot's, if there is one.
    pub(in crate::member) gate: Option<ClientGate>,
    pub(in crate::member) stop: Stop,
    /// Ends the wait for clients' requests after a stop.
    pub(in crate::member) cut: Stop,
    pub(in crate::member) results: ShardResults,
}

/// Receives the result of a shard.
#[derive(Clone, Debug)]
pub struct ShardResults(pub(in crate::member) mpsc::UnboundedSender<Result<(), Failure>>);

impl ShardResults {
    /// Reports the result of a shard, which stops the server if it is a failure.
    pub fn report(&self, result: Result<(), Failure>) {
        // After another shard's failure the receiver is gone.
        let _ = self.0.send(result);
    }
}

impl<R: ServerRuntime> Shard<R> {
    /// Where to report that a thread cannot run this shard.
    #[must_use]
    pub fn results(&self) -> ShardResults {
        self.results.clone()
    }

    /// Runs the shard on this thread, and reports its result.
    pub async fn run(mut self) {
        let results = self.results();
        let peers = self.peers.take().map(|it| it.spawn(&self.config, &self.logger));
        let peers = match peers.transpose() {
            Ok(peers) => peers,
            Err(failure) => return results.report(Err(failure)),
        };
        results.report(self.serve_clients().await);
        drop(results);
        OptionFuture::from(peers.map(TaskGuard::ended)).await;
    }

    /// Waits until the member is ready, serves until the server stops, and then waits for connections
    /// to finish, with the configured timeout. Clients that connect earlier wait, too.
    async fn serve_clients(self) -> Result<(), Failure> {
        let Shard { number, config, handle, services, logger, stop, .. } = self;
        let mut ports = match self.handover {
            None => listen(&self.host, &config, number).await?,
            Some(_) => Vec::new(),
        };
        let host = self.host.on_shard();
        let stop = match &self.gate {
            Some(gate) => gate.shard_stop(&host, stop),
            None => stop,
        };
        let time = host.time().clone();
        let mut hub = new_hub_runner(&config.limits, self.seed, &handle, &services);
        host.spawn({
            let (time, timer, stop, calls) =
                (time.clone(), host.timer(), stop.clone(), self.hub_calls);
            async move {
                let mut pace = Pace::of(HUB_WATCHES_PER_YIELD);
                let turn = async |now, call| hub.serve(&mut pace, now, call).await;
                hub::run(time, timer, loop_budget::<R>(HUB_CALLS_PER_YIELD), stop, calls, turn)
                    .await;
                hub.finish(&mut Pace::of(HUB_WATCHES_PER_YIELD)).await;
            }
        });
        let services = services.on_shard(&host, config.shards);
        if let (0, Some(handover)) = (number, &self.handover) {
            handover.startup.set_services(&services);
        }
        config.tls.log_to(&logger);
        // With an expired certificate the member may never be ready.
        let _expiry = (number == 0).then(|| {
            let (tls, metrics) = (config.tls.clone(), services.metrics().clone());
            host.spawn_guarded(certificate_expiry::monitor(
                time.clone(),
                tls,
                metrics,
                logger.clone(),
            ))
        });
        // A shadow is never listed, and its report is needed most while it cannot follow.
        let is_shadow = services.context().shadow().is_some();
        if !is_shadow && !is_ready(&handle, self.gate.as_ref(), &time, &stop).await {
            return Ok(());
        }
        match (number, &self.handover) {
            (_, None) => {}
            (0, Some(handover)) => ports = adopt(handover, &config).await?,
            // Not earlier: the kernel would give this shard its part of the probes.
            (_, Some(_)) => ports = listen(&self.host, &config, number).await?,
        }
        let election = config.node.election;
        host.spawn(supervise_streams(time.clone(), stop.clone(), services.clone(), election));
        let _redirects = host.spawn_guarded({
            let (services, time) = (services.clone(), time.clone());
            async move { services.redirect_streams(time).await }
        });
        let mut acceptors = Vec::new();
        for (((traffic, listen), port), share) in
            config.listeners().zip(ports).zip(self.connections)
        {
            if number == 0 {
                lifecycle_log::serving(&logger, &config, traffic, listen);
            }
            let server = HttpServer {
                answer: ClientTraffic { services: services.clone(), traffic },
                limits: config.limits.clone(),
                host: host.clone(),
                connections: share.connections,
                traffic: services.traffic(),
                tls: config.acceptor(listen, traffic.endpoint())?,
                logger: logger.clone(),
                stop: stop.clone(),
            };
            let (guard, acceptor) =
                TaskGuard::new(Box::pin(serve(server, api::classify, port, share)));
            host.spawn_acceptor(acceptor);
            acceptors.push(guard);
        }
        if let Some(ready) = self.ready {
            ready();
        }
        stop.triggered().await;
        if number == 0 {
            hand_over(&config, &logger, &handle, &time).await;
        }
        let finished = async {
            for acceptor in acceptors {
                acceptor.ended().await;
            }
            services.wait_for_cleanups().await;
        };
        tokio::select! {
            biased;
            () = drain_connections(&config, &logger, &handle, &time, finished) => {}
            () = self.cut.triggered() => {}
        }
        Ok(())
    }
}

/// Listens on each of the configuration's addresses at which this shard accepts.
async fn listen<R: ServerRuntime>(
    host: &R,
    config: &Config,
    shard: usize,
) -> Result<Vec<Option<AdoptedPort<R>>>, Failure> {
    let mut ports = Vec::new();
    for (traffic, listen) in config.listeners() {
        let listener = match listen.is_accepted_on(shard) {
            true => Some(host.listen(&listen.addr).await),
            false => None,
        };
        let listener = listener.transpose();
        let listener = listener.map_err(|error| listen.refused(traffic.flag(), &error))?;
        ports.push(listener.map(|listener| (listener, Vec::new())));
    }
    Ok(ports)
}

/// Takes over the ports that the process has opened at its start.
async fn adopt<R: ServerRuntime>(
    handover: &Handover<R>,
    config: &Config,
) -> Result<Vec<Option<AdoptedPort<R>>>, Failure> {
    let ports = config.listeners().zip(handover.startup.take_ports().await?);
    let adopted = ports.map(|((traffic, listen), port)| {
        (handover.adopt)(port).map(Some).map_err(|error| listen.refused(traffic.flag(), &error))
    });
    adopted.collect()
}

/// Waits until the member can answer a linearizable read, and until the member list shows it with
/// its client URLs: who waits for a server to be ready may look for it there. Returns `false` if it
/// is told to stop before that.
async fn is_ready(
    handle: &Handle,
    gate: Option<&ClientGate>,
    clock: &impl Time,
    stop: &Stop,
) -> bool {
    let ready = async {
        if let Some(gate) = gate {
            gate.opened().await;
        }
        while handle.read().await.is_err() || !handle.is_listed() {
            clock.sleep(READY_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.triggered() => false,
        () = ready => true,
    }
}

/// Checks for a leader every election timeout; streams that require one end after too long without
/// it. It also does what else is due about once a second. When the member stops, all clients' streams end.
async fn supervise_streams(clock: impl Time, stop: Stop, services: Services, election: Duration) {
    while clock.within(election, stop.triggered()).await.is_err() {
        services.look_for_leader();
        services.tick(clock.now());
    }
    services.end_streams();
}

/// The runner of a shard's watch hub.
fn new_hub_runner(limits: &Limits, seed: u64, handle: &Handle, services: &Services) -> HubRunner {
    let config = watch::HubConfig {
        progress_interval: limits.watch_progress,
        fragment_bytes: limits.request_bytes + GRPC_OVERHEAD_BYTES,
        seed,
        ..watch::HubConfig::default()
    };
    HubRunner::new(config, handle.clone())
        .with_metrics(services.metrics())
        .with_route_of(services.hub())
}

/// What the first shard does when the member begins to stop.
async fn hand_over(config: &Config, logger: &Logger, handle: &Handle, clock: &impl Time) {
    lifecycle_log::closing(logger, config);
    // Transferring the leadership to an up-to-date member is faster than an election later. It
    // fails if another member leads, which is fine.
    let _ = clock.within(config.node.election, handle.admin(Order::HandOver)).await;
}

/// Waits until all clients of a stopping shard have their responses, for as long as the
/// configuration allows. After that, requests that still wait, such as for a leader, fail.
async fn drain_connections(
    config: &Config,
    logger: &Logger,
    handle: &Handle,
    clock: &impl Time,
    finished: impl Future<Output = ()>,
) {
    let mut finished = pin!(finished);
    if clock.within(config.drain, finished.as_mut()).await.is_ok() {
        return;
    }
    handle.fail_pending_requests();
    if clock.within(FINAL_REPLY_TIMEOUT, finished).await.is_err() {
        logger.info("closed client connections that did not finish in time", &[]);
    }
}
