//! Cluster discovery, which runs before the server starts. The members may register hours apart, so
//! the log says which of them are missing.

use crate::net::TokioHost;
use crate::run::stop_on_signals;
use keel_core::NodeId;
use keel_host::tls::Connector;
use keel_host::{Failure, Stop, signals};
use keel_machine::clock::Clock;
use keel_machine::net::TcpNet;
use keel_process::{executor, open_logger};
use keel_server::config::LogConfig;
use keel_server::registry::Registry;
use tokio::task::LocalSet;

/// Waits until all members of a new cluster, including this one, are in the registry. Returns them
/// in the format of `--initial-cluster`.
///
/// # Errors
///
/// If the log cannot be opened, if the cluster is full without this member, or if a signal stops
/// the process first.
pub fn meet(
    registry: &Registry,
    tls: Option<Connector>,
    log: &LogConfig,
    id: NodeId,
    urls: &str,
) -> Result<String, Failure> {
    let logger = open_logger(log)?;
    let runtime = executor()?;
    let host = TokioHost { net: TcpNet, clock: Clock::machine(), tls, local: None };
    let met = LocalSet::new().block_on(&runtime, async {
        let stop = Stop::new();
        tokio::task::spawn_local(stop_on_signals(stop.clone(), logger.clone())?);
        tokio::select! {
            biased;
            () = stop.triggered() => {
                Err(Failure::stopped("asked to stop while it waited for the other members"))
            }
            joined = registry.join(&host, &logger, id, urls) => joined,
        }
    });
    signals::exit_on_signals()?;
    met
}
