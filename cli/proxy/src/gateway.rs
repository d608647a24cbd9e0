//! `etcd gateway start`: forwards each connection to a reachable endpoint, byte by byte, so TLS is
//! between the client and the server.

use super::endpoints::{Endpoint, EndpointFlags, PATIENCE, unbound, unreached};
use clap::Args;
use keel_host::net::{lookup_host, resolve_listener};
use keel_host::tls::authorities;
use keel_host::{Logger, go_duration};
use keel_machine::connect::connect;
use keel_machine::init_daemon::InitDaemon;
use keel_machine::listen_address::in_both_families;
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_wire::messages::urls::{socket_path, split_host_port, target};
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

/// How long failed endpoints are skipped if `--retry-delay` is zero, as in etcd.
const REST: Duration = Duration::from_secs(5 * 60);
/// Delay after a failed accept: a lack of file descriptors is temporary.
const PAUSE: Duration = Duration::from_millis(100);

/// The flags of the gateway.
#[derive(Debug, Args)]
pub(super) struct Gateway {
    /// Address to listen on for client connections
    #[arg(long, default_value = "127.0.0.1:23790")]
    listen_addr: String,
    #[command(flatten)]
    named: EndpointFlags,
    /// CA certificates that verify discovered endpoints, a PEM file
    #[arg(long, default_value = "")]
    trusted_ca_file: String,
    /// Delay before an unreachable endpoint is tried again
    #[arg(long, default_value = "1m0s", value_parser = command_line::duration)]
    retry_delay: Duration,
}

impl Gateway {
    /// The refusals of a start that need no network.
    pub(super) fn check(&self) -> Result<(), ExitError> {
        if !self.trusted_ca_file.is_empty() && !self.named.verifies_discovery() {
            return Err(ExitError::new(
                "--trusted-ca-file verifies only the endpoints of --discovery-srv, without \
                 --insecure-discovery: leave it out, and let the members check their clients",
            ));
        }
        if !self.trusted_ca_file.is_empty() {
            authorities(self.trusted_ca_file.as_ref())?;
        }
        for endpoint in self.named.known()? {
            GatewayTarget::of(&endpoint)?;
        }
        host_and_port(&self.listen_addr).map(drop)
    }

    /// Forwards connections until it is dropped.
    ///
    /// # Errors
    ///
    /// There is no endpoint, or the address cannot be listened on.
    pub(super) async fn run(self, logger: Logger) -> Result<(), ExitError> {
        let authorities = Some(self.trusted_ca_file.as_str()).filter(|path| !path.is_empty());
        let endpoints = self.named.find(authorities, &logger).await?;
        let targets = endpoints.iter().map(GatewayTarget::of).collect::<Result<Vec<_>, _>>()?;
        refuse_circles(&self.listen_addr, &targets).await?;
        let listener = match resolve_listener(&self.listen_addr).await {
            Ok(addr) => TcpListener::bind(in_both_families(addr)).await,
            Err(error) => Err(error),
        };
        let listener = listener.map_err(|error| unbound(&self.listen_addr, &error))?;
        let rest = if self.retry_delay.is_zero() { REST } else { self.retry_delay };
        let targets = Rc::new(GatewayTargets { all: targets, turn: Cell::default(), rest, logger });
        let places: Vec<&str> = targets.all.iter().map(|target| target.place.as_str()).collect();
        let logger = &targets.logger;
        logger.info("ready to proxy client requests", &[("endpoints", places.into())]);
        InitDaemon::named(logger).notify();
        spawn_local(Rc::clone(&targets).look_after());
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    spawn_local(Rc::clone(&targets).serve(client));
                }
                Err(error) => {
                    let error = error.to_string().into();
                    logger.warn("cannot accept a client's connection", &[("error", error)]);
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}

/// An endpoint, and whether it is reachable.
#[derive(Debug)]
struct GatewayTarget {
    /// `host:port`, or the path of a Unix socket.
    place: String,
    priority: u16,
    weight: u16,
    away: Cell<bool>,
}

impl GatewayTarget {
    fn of(endpoint: &Endpoint) -> Result<GatewayTarget, ExitError> {
        let Endpoint { url, priority, weight } = endpoint;
        let written = target(url).map_or_else(
            || url.split_once("://").map_or(url.as_str(), |(_, place)| place).into(),
            |(_, place)| place,
        );
        let (host, port) = split_host_port(&written);
        let is_port = !host.is_empty() && port.is_some_and(|port| port.parse::<u16>().is_ok());
        if !is_port && socket_path(&written).is_none() {
            return Err(ExitError::new(format!("error parsing endpoint {url:?}")));
        }
        let away = Cell::new(false);
        Ok(GatewayTarget {
            place: written.into_owned(),
            priority: *priority,
            weight: *weight,
            away,
        })
    }

    /// Never through an HTTP proxy, as in etcd's gateway.
    async fn dial(&self) -> io::Result<TcpStream> {
        tokio::time::timeout(PATIENCE, connect(&self.place)).await?
    }
}

/// The endpoints to forward to.
#[derive(Debug)]
struct GatewayTargets {
    all: Vec<GatewayTarget>,
    /// Number of picks by turns.
    turn: Cell<usize>,
    /// How long an unreachable endpoint is skipped.
    rest: Duration,
    logger: Logger,
}

impl GatewayTargets {
    /// Picks an endpoint (RFC 2782): of the reachable ones only those with the lowest priority
    /// count, in proportion to their weights. `chance` is any number. Without weights they take
    /// turns; next to weighted endpoints, all those with weight zero together get one in a hundred
    /// picks.
    fn pick(&self, chance: u64) -> Option<&GatewayTarget> {
        let there = || self.all.iter().filter(|target| !target.away.get());
        let first = there().map(|target| target.priority).min()?;
        let (light, heavy): (Vec<&GatewayTarget>, Vec<&GatewayTarget>) =
            there().filter(|target| target.priority == first).partition(|one| one.weight == 0);
        let sum: u64 = heavy.iter().map(|target| u64::from(target.weight)).sum();
        if sum == 0 || !light.is_empty() && chance.is_multiple_of(100) {
            let turn = self.turn.get();
            self.turn.set(turn.wrapping_add(1));
            return Some(light[turn % light.len()]);
        }
        let mut left = chance / 100 % sum;
        heavy.into_iter().find(|target| {
            let mine = u64::from(target.weight);
            let found = left < mine;
            left = left.saturating_sub(mine);
            found
        })
    }

    /// Forwards one connection until it ends.
    async fn serve(self: Rc<Self>, mut client: TcpStream) {
        let Some(mut server) = self.dial().await else { return };
        // This fails only if the client has left, which the first read reports.
        let _ = client.set_nodelay(true);
        // Either end may break the connection; then the other one is closed, too.
        let _ = copy_bidirectional(&mut client, &mut server).await;
    }

    /// Connects to an endpoint; `None` if none is reachable.
    async fn dial(&self) -> Option<TcpStream> {
        let chances = RandomState::new();
        for attempt in 0.. {
            let target = self.pick(chances.hash_one(attempt))?;
            match target.dial().await {
                Ok(server) => return Some(server),
                Err(error) => {
                    if !target.away.replace(true) {
                        self.log_target("deactivated endpoint", target, &error);
                    }
                }
            }
        }
        None
    }

    fn log_target(&self, text: &str, target: &GatewayTarget, error: &io::Error) {
        let fields = [
            ("address", target.place.as_str().into()),
            ("interval", go_duration(self.rest).into()),
            ("error", unreached(&target.place, error).into()),
        ];
        self.logger.warn(text, &fields);
    }

    /// Retries the unreachable endpoints periodically.
    async fn look_after(self: Rc<Self>) {
        loop {
            tokio::time::sleep(self.rest).await;
            for target in self.all.iter().filter(|target| target.away.get()) {
                match target.dial().await {
                    Ok(_) => {
                        target.away.set(false);
                        let fields = [("address", target.place.as_str().into())];
                        self.logger.info("activated", &fields);
                    }
                    Err(error) => {
                        let text =
                            "failed to activate endpoint (stay inactive for another interval)";
                        self.log_target(text, target, &error);
                    }
                }
            }
        }
    }
}

/// Rejects endpoints that are this gateway itself.
async fn refuse_circles(listen: &str, targets: &[GatewayTarget]) -> Result<(), ExitError> {
    let (host, port) = host_and_port(listen)?;
    let own = lookup_host(host).await;
    let own = own.map_err(|_| ExitError::new(format!("failed to resolve listen host: {host}")))?;
    for target in targets.iter().filter(|target| socket_path(&target.place).is_none()) {
        let (host, target_port) = split_host_port(&target.place);
        let found = lookup_host(host).await;
        let found = found
            .map_err(|_| ExitError::new(format!("failed to resolve endpoint host: {host}")))?;
        if target_port != Some(port) {
            continue;
        }
        if let Some(address) = found.iter().find(|address| own.contains(address)) {
            return Err(ExitError::new(format!(
                "SRV or endpoint ({host}:{port}->{address}:{port}) should not resolve to the gateway \
                 listen addr ({listen})"
            )));
        }
    }
    Ok(())
}

fn host_and_port(listen: &str) -> Result<(&str, &str), ExitError> {
    match split_host_port(listen) {
        (host, Some(port)) => Ok((host, port)),
        _ => Err(ExitError::new(format!("failed to validate listen address: {listen}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn targets(all: &[(&str, u16, u16)]) -> GatewayTargets {
        let endpoint = |(url, priority, weight): &(&str, u16, u16)| Endpoint {
            url: format!("{url}:1"),
            priority: *priority,
            weight: *weight,
        };
        let all =
            all.iter().map(|one| GatewayTarget::of(&endpoint(one)).expect("an endpoint")).collect();
        GatewayTargets { all, turn: Cell::default(), rest: REST, logger: Logger::silent() }
    }

    /// How often each endpoint is picked.
    fn picked(targets: &GatewayTargets) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for chance in 0..4_000 {
            let target = targets.pick(chance).expect("somebody is there");
            *counts.entry(target.place.trim_end_matches(":1")).or_default() += 1;
        }
        counts
    }

    #[test]
    fn equals_take_turns_and_who_is_away_has_none() {
        let targets = targets(&[("a", 0, 0), ("b", 0, 0), ("c", 0, 0)]);
        assert_eq!(picked(&targets), [("a", 1334), ("b", 1333), ("c", 1333)].into());
        targets.all[1].away.set(true);
        assert_eq!(picked(&targets), [("a", 2000), ("c", 2000)].into());
        targets.all.iter().for_each(|target| target.away.set(true));
        assert!(targets.pick(0).is_none());
    }

    #[test]
    fn the_lowest_priority_counts_and_in_it_the_weight() {
        let targets = targets(&[("a", 1, 30), ("b", 1, 10), ("c", 1, 0), ("d", 2, 99)]);
        // One in a hundred picks is for the endpoint without weight.
        assert_eq!(picked(&targets), [("a", 2970), ("b", 990), ("c", 40)].into());
        targets.all[..3].iter().for_each(|target| target.away.set(true));
        assert_eq!(picked(&targets), [("d", 4_000)].into());
    }

    #[test]
    fn endpoints_are_taken_with_and_without_a_scheme() {
        let place = |url| GatewayTarget::of(&Endpoint::plain(url)).map(|target| target.place);
        for url in ["a:1", "http://a:1", "https://a:1/"] {
            assert_eq!(place(url), Ok(String::from("a:1")), "{url}");
        }
        assert_eq!(place("[::1]:1"), Ok(String::from("[::1]:1")));
        assert_eq!(place("unix:///run/etcd.sock"), Ok(String::from("/run/etcd.sock")));
        for url in ["a", "http://a", "a:b", ":1"] {
            let refused = ExitError::new(format!("error parsing endpoint {url:?}"));
            assert_eq!(place(url), Err(refused), "{url}");
        }
    }
}
