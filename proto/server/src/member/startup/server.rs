//! Starts a server and waits for its end: which task runs where, and in which order.
//!
//! ```text
//!   shard 0   driver, links and listeners for peers ┐
//!   shard 0…n listeners for clients, watch hub      ├─► the first failure stops all of them
//! ```

use super::engine::{Engine, EngineBuilder};
use crate::admission::{Admission, Supervisor};
use crate::api::Redirection;
use crate::member::autopilot::{PeerHost, Pilot, PilotEnd};
use crate::member::config::Config;
use crate::member::driver::recorder::OpenRecorder;
use crate::member::listen::early_ports::Handover;
use crate::member::listen::shard::{Ready, Shard, ShardResults};
use crate::member::monitor::corruption::Corruption;
use crate::member::monitor::{holders, memory_limit};
use crate::member::runtime::ServerRuntime;
use crate::{Handle, HubHandle, Metrics, Services};
use keel_host::storage::Storage;
use keel_host::{AnyHost, Failure, Logger, Stop};
use keel_transport::balancer::shares;
use keel_transport::descriptors::assumed_connections;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;

/// What a runtime lends to one server.
pub struct ServerParts<'a, R> {
    /// The runtime, on the thread of shard 0.
    pub host: R,
    /// The disk.
    pub disk: Box<dyn Storage>,
    /// The seed of the core's randomness.
    pub seed: u64,
    /// The server's log.
    pub logger: Logger,
    /// The server's metrics.
    pub metrics: Metrics,
    /// Opens the flight recorder.
    pub recorder: OpenRecorder<'a>,
    /// How many file descriptors the process may have; `None` for no limit.
    pub descriptors: Option<u64>,
    /// Called when the server is ready.
    pub ready: Ready,
    /// Stops the server gracefully.
    pub stop: Stop,
    /// Closes the connections of clients when the server stops, without waiting for their requests.
    pub cut: Stop,
}

/// A server that has started. It works as long as [`run`](RunningServer::run) is polled.
pub struct RunningServer<R> {
    /// Sends requests to the server without a connection.
    pub handle: Handle,
    stop: Stop,
    engine: Engine<R>,
    /// The results of the shards.
    results: mpsc::UnboundedReceiver<Result<(), Failure>>,
    /// How many report there: the shards, and the autopilot. A shard serves peers beyond that.
    reporters: usize,
    autopilot: Option<PilotEnd>,
    host: R,
}

/// Starts a server on this thread, which becomes shard 0's; `place` gives every further shard a
/// thread of its own. A process that has opened the clients' ports already passes a `handover`.
///
/// # Errors
///
/// The disk's data is unusable, this member does not fit the cluster, or an address for peers
/// cannot be used.
pub async fn start<R: ServerRuntime>(
    config: &Arc<Config>,
    parts: ServerParts<'_, R>,
    handover: Option<Handover<R>>,
    place: impl Fn(Shard<R>) -> Result<(), Failure>,
) -> Result<RunningServer<R>, Failure> {
    let ServerParts { host, disk, seed, logger, metrics, recorder, descriptors, .. } = parts;
    let (stop, cut) = (parts.stop, parts.cut);
    let (hubs, calls): (Vec<_>, Vec<_>) =
        HubHandle::for_shards(config.shards, seed).into_iter().unzip();
    let peer_host = PeerHost::new(host.clone());
    let mut pilot = Pilot::new(config, peer_host.erased(), seed, &logger);
    let admission = Admission::new(config.limits.memory_bytes, Some(metrics.held_back()));
    let builder = EngineBuilder {
        config,
        host: &peer_host,
        seed,
        logger: &logger,
        metrics: &metrics,
        admission: &admission,
        stop: &stop,
    };
    let engine = builder.build(disk, pilot.as_mut(), recorder, hubs.clone());
    let (engine, peers, info) = engine.await?;
    let handle = peers.handle.clone();
    host.spawn(holders::release_views(
        admission.clone(),
        handle.clone(),
        logger.clone(),
        stop.clone(),
    ));
    if host.memory_budget(config.limits.memory_bytes).is_some() {
        let (first, users) = (config.limits.memory_bytes, (admission.clone(), handle.clone()));
        host.spawn(memory_limit::follow(host.clone(), first, users, logger.clone(), stop.clone()));
    }
    let redirection = Arc::new(Redirection::new(config.redirect_mode(), config.node.election));
    let services = |hub| {
        Services::new(handle.clone(), hub, Arc::clone(&info), metrics.clone())
            .with_admission(admission.clone())
            .with_redirection(Arc::clone(&redirection))
            .with_autopilot(config.autopilot.as_ref().map(|it| it.status.clone()))
            .with_shadow(config.shadow.clone())
    };
    let first = services(hubs[0].clone());
    config.shadow.iter().for_each(|shadow| shadow.start(&first));
    let checks = Corruption {
        host: AnyHost::of(host.clone()),
        me: peers.me.clone(),
        logger: logger.clone(),
    };
    checks.spawn_all(config, &first, pilot.as_ref());
    let exchange = pilot.as_ref().map(Pilot::exchange);
    let gate = pilot.as_ref().map(|pilot| pilot.admit_clients(&first, stop.clone()));
    let (sender, results) = mpsc::unbounded_channel();
    let (sender, reporters) = (ShardResults(sender), hubs.len() + usize::from(pilot.is_some()));
    let peer_stop = if pilot.is_some() { Stop::new() } else { stop.clone() };
    let autopilot = pilot.map(|pilot| {
        let (peer_stop, sender) = (peer_stop.clone(), sender.clone());
        let release = move || {
            peer_stop.trigger();
            sender.report(Ok(()));
        };
        pilot.spawn(handle.clone(), stop.clone(), Box::new(release))
    });
    let peers = peers
        .listen(&peer_host, config, (&first, exchange), &logger, &peer_stop, descriptors)
        .await?;
    let mut peers = peers.into_iter();
    let (shards, listeners) = (hubs.len(), config.listeners().count());
    let connections = assumed_connections(descriptors, shards, listeners);
    admission.limit_connections(connections);
    // Enough to keep all cores busy.
    admission.limit_logins(2 * (shards + 1));
    let shares = shares(shards, listeners, connections);
    let mut ready = Some(parts.ready);
    for (number, ((hub, hub_calls), connections)) in
        hubs.into_iter().zip(calls).zip(shares).enumerate()
    {
        let shard = Shard {
            number,
            host: host.clone(),
            config: Arc::clone(config),
            handle: handle.clone(),
            services: services(hub),
            hub_calls,
            seed: seed.wrapping_add(number as u64),
            logger: logger.clone(),
            connections,
            peers: if number == 0 { None } else { peers.next() },
            handover: handover.clone(),
            ready: ready.take(),
            gate: gate.clone(),
            stop: stop.clone(),
            cut: cut.clone(),
            results: sender.clone(),
        };
        if number == 0 {
            host.spawn(shard.run());
        } else {
            place(shard)?;
        }
    }
    if config.owns_process {
        let supervisor = Supervisor::new(&admission, shards * listeners, logger.clone());
        host.supervise(supervisor, config.limits.memory_bytes, &logger);
    }
    Ok(RunningServer { handle, stop, engine, results, reporters, autopilot, host })
}

impl<R: ServerRuntime> RunningServer<R> {
    /// Runs the driver, waits for the shards, and then lets the driver write its last checkpoint.
    /// The first failure ends all of them.
    ///
    /// # Errors
    ///
    /// The failure that has ended the server, unless it was told to stop.
    pub async fn run(self) -> Result<(), Failure> {
        let (mut driver, finish, time) = (self.engine.driver, self.engine.finish, self.host.time());
        let mut result =
            supervise(driver.run(), &finish, self.results, self.reporters, &self.stop).await;
        if let Some(autopilot) = self.autopilot {
            result = driver.pass_files_to(autopilot, result);
        }
        drop(driver);
        if let Some(archive) = self.engine.archive {
            archive.finish(time).await;
        }
        if let Some(collector) = self.engine.collector {
            collector.finish(time).await;
        }
        self.engine.audit.finish(time).await;
        result
    }
}

async fn supervise(
    driver: impl Future<Output = Result<(), Failure>>,
    finish: &Stop,
    mut results: mpsc::UnboundedReceiver<Result<(), Failure>>,
    reporters: usize,
    stop: &Stop,
) -> Result<(), Failure> {
    let mut driver = pin!(driver);
    let mut result = Ok(());
    for _ in 0..reporters {
        tokio::select! {
            biased;
            failed = &mut driver => {
                stop.trigger();
                return failed;
            }
            end = results.recv() => match end {
                Some(Ok(())) => {}
                Some(Err(failure)) => {
                    stop.trigger();
                    result = result.and(Err(failure));
                }
                None => break,
            }
        }
    }
    finish.trigger();
    result.and(driver.await)
}
