//! The configuration of an embedded server, and how it becomes that of a server.

use crate::health::local_url;
use keel_core::node::AutoCompaction;
use keel_host::logger::{Level, LogFormat, go_duration};
use keel_host::tls::Credentials;
use keel_host::{Failure, FailureKind, Logger};
use keel_machine::clock::Clock;
use keel_machine::listen_address::listen_address;
use keel_machine::ports::{self, bind_socket};
use keel_process::parser::{self, Options, Settings};
use keel_server::config::{InitialMembership, LISTEN_PEER, Listen, ListenAddress};
use keel_wire::messages::urls;
use std::ffi::OsString;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// The configuration of an embedded server. Each value has the default of etcd's flag, except where
/// it says otherwise, and so has every flag that is not among them.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's name (`--name`).
    pub name: String,
    /// The data directory (`--data-dir`). By default a temporary one, which is removed when the
    /// server has stopped.
    pub data_dir: Option<PathBuf>,
    /// The URLs on which clients are served (`--listen-client-urls`). Port 0, the default, is any
    /// free port of the loopback address.
    pub listen_client_urls: Vec<String>,
    /// The URLs on which the other members are served (`--listen-peer-urls`), with the same
    /// default.
    pub listen_peer_urls: Vec<String>,
    /// The URLs that clients are told (`--advertise-client-urls`). By default those on which the
    /// server listens.
    pub advertise_client_urls: Vec<String>,
    /// The URLs that the other members are told (`--initial-advertise-peer-urls`), with the same
    /// default.
    pub advertise_peer_urls: Vec<String>,
    /// The members of a new cluster, as `name=url,name=url` (`--initial-cluster`). By default this
    /// member alone.
    pub initial_cluster: String,
    /// Tells clusters with equal URLs apart (`--initial-cluster-token`).
    pub initial_cluster_token: String,
    /// Whether a member without data begins a cluster or joins one (`--initial-cluster-state`).
    pub initial: InitialMembership,
    /// The interval of a leader's heartbeats, in whole milliseconds (`--heartbeat-interval`).
    pub heartbeat: Duration,
    /// How long followers wait for a heartbeat before they hold an election (`--election-timeout`).
    pub election: Duration,
    /// The most data in bytes, before the member serves only reads and deletions
    /// (`--quota-backend-bytes`). Zero means 2 GiB, a negative number no limit.
    pub quota_bytes: i64,
    /// The number of log entries between two checkpoints (`--snapshot-count`).
    pub snapshot_count: u64,
    /// Which history is removed (`--auto-compaction-mode`, `--auto-compaction-retention`).
    pub auto_compaction: AutoCompaction,
    /// The largest request of a client, in bytes (`--max-request-bytes`).
    pub request_bytes: usize,
    /// The most operations in a transaction (`--max-txn-ops`).
    pub txn_ops: usize,
    /// The threads that serve clients, by default one. The first one also runs everything else.
    pub threads: NonZeroUsize,
    /// The credentials for `https` URLs.
    pub tls: Credentials,
    /// The log, by default without outputs. [`log_to`] makes one that writes.
    pub logger: Logger,
    /// How long [`Server::start`](super::Server::start) waits until the server serves: by default a
    /// minute.
    pub start_timeout: Duration,
}

impl Default for Config {
    fn default() -> Config {
        let flags = Options::or_defaults(&Settings::defaults());
        let any_port = vec![String::from("http://127.0.0.1:0")];
        Config {
            name: flags.name,
            data_dir: None,
            listen_client_urls: any_port.clone(),
            listen_peer_urls: any_port,
            advertise_client_urls: Vec::new(),
            advertise_peer_urls: Vec::new(),
            initial_cluster: String::new(),
            initial_cluster_token: flags.initial_cluster_token,
            initial: flags.initial_cluster_state,
            heartbeat: flags.heartbeat_interval,
            election: flags.election_timeout,
            quota_bytes: flags.quota_backend_bytes,
            snapshot_count: flags.snapshot_count,
            auto_compaction: AutoCompaction::Off,
            request_bytes: flags.max_request_bytes,
            txn_ops: flags.max_txn_ops,
            threads: NonZeroUsize::MIN,
            tls: Credentials::default(),
            logger: Logger::silent(),
            start_timeout: Duration::from_secs(60),
        }
    }
}

impl Config {
    /// Its values as flags, except for the directory, whose path may not be text.
    fn flags(&self) -> Vec<String> {
        let mut flags = vec![
            format!("--name={}", self.name),
            format!("--listen-client-urls={}", self.listen_client_urls.join(",")),
            format!("--listen-peer-urls={}", self.listen_peer_urls.join(",")),
            format!("--advertise-client-urls={}", self.advertise_client_urls.join(",")),
            format!("--initial-advertise-peer-urls={}", self.advertise_peer_urls.join(",")),
            format!("--initial-cluster-token={}", self.initial_cluster_token),
            format!("--heartbeat-interval={}", self.heartbeat.as_millis()),
            format!("--election-timeout={}", self.election.as_millis()),
            format!("--quota-backend-bytes={}", self.quota_bytes),
            format!("--snapshot-count={}", self.snapshot_count),
            format!("--max-request-bytes={}", self.request_bytes),
            format!("--max-txn-ops={}", self.txn_ops),
            // A mapped log raises SIGBUS if its disk fails, and the signals are the program's.
            String::from("--wal-commit=write"),
        ];
        if !self.initial_cluster.is_empty() {
            flags.push(format!("--initial-cluster={}", self.initial_cluster));
        }
        flags.push(String::from(match self.initial {
            InitialMembership::New => "--initial-cluster-state=new",
            InitialMembership::Existing => "--initial-cluster-state=existing",
            InitialMembership::Alone => "--force-new-cluster",
        }));
        match self.auto_compaction {
            AutoCompaction::Off => {}
            AutoCompaction::Periodic(period) => {
                flags.push(format!("--auto-compaction-retention={}", go_duration(period)));
            }
            AutoCompaction::Revision(kept) => {
                flags.push(String::from("--auto-compaction-mode=revision"));
                flags.push(format!("--auto-compaction-retention={kept}"));
            }
        }
        flags
    }
}

/// A log with lines of this level and above, each written with one call.
#[must_use]
pub fn log_to(level: Level, output: impl Write + Send + 'static) -> Logger {
    Logger::new(level, LogFormat::Json, Clock::machine(), vec![Box::new(output)])
}

/// A configuration whose ports and directory are chosen.
pub(super) struct ChosenConfig {
    pub(super) config: Config,
    pub(super) home: Option<TempDir>,
    /// Keep the ports until the server listens on them.
    _ports: Vec<socket2::Socket>,
}

impl ChosenConfig {
    pub(super) fn new(mut config: Config) -> Result<ChosenConfig, Failure> {
        let mut ports = Vec::new();
        choose_urls(
            ["--listen-client-urls", "--advertise-client-urls"],
            &mut config.listen_client_urls,
            &mut config.advertise_client_urls,
            &mut ports,
        )?;
        choose_urls(
            [LISTEN_PEER, "--initial-advertise-peer-urls"],
            &mut config.listen_peer_urls,
            &mut config.advertise_peer_urls,
            &mut ports,
        )?;
        let home = match config.data_dir {
            Some(_) => None,
            None => Some(temporary_dir()?),
        };
        Ok(ChosenConfig { config, home, _ports: ports })
    }

    /// This member in the form of `--initial-cluster`.
    fn as_initial_member(&self) -> String {
        let Config { name, advertise_peer_urls, .. } = &self.config;
        let pairs = advertise_peer_urls.iter().map(|url| format!("{name}={url}"));
        pairs.collect::<Vec<_>>().join(",")
    }

    /// The configuration of the server, as the flags of the same values give it.
    pub(super) fn server_config(&self) -> Result<keel_server::Config, Failure> {
        let home = self.home.as_ref().map(|home| home.path().join("data"));
        let mut data_dir = OsString::from("--data-dir=");
        data_dir.push(self.config.data_dir.clone().or(home).unwrap_or_default());
        let flags = self.config.flags().into_iter().map(OsString::from).chain([data_dir]);
        let parsed = parser::embedded(flags.collect())?;
        Ok(keel_server::Config {
            shards: self.config.threads,
            tls: self.config.tls.clone(),
            ..parsed
        })
    }
}

/// The members of a cluster that are started together. Those that name no cluster are one.
pub(super) fn with_initial_cluster(mut members: Vec<ChosenConfig>) -> Vec<ChosenConfig> {
    let all: Vec<String> = members.iter().map(ChosenConfig::as_initial_member).collect();
    for member in members.iter_mut().filter(|member| member.config.initial_cluster.is_empty()) {
        member.config.initial_cluster = all.join(",");
    }
    members
}

/// Chooses the ports of URLs to listen on, and the URLs to advertise if there are none. Errors name
/// the flags of both.
fn choose_urls(
    flags: [&str; 2],
    urls: &mut Vec<String>,
    advertised: &mut Vec<String>,
    ports: &mut Vec<socket2::Socket>,
) -> Result<(), Failure> {
    let listens = urls.iter().map(|url| choose_port(flags[0], url, ports));
    let listens = listens.collect::<Result<Vec<_>, _>>()?;
    if listens.is_empty() {
        return Err(invalid(format!("{}: there is no URL", flags[0])));
    }
    *urls = listens.iter().map(|listen| listen.url.clone()).collect();
    if advertised.is_empty() {
        *advertised = listens.iter().map(local_url).collect();
    }
    *advertised =
        urls::list(&advertised.join(",")).map_err(|why| invalid(format!("{}: {why}", flags[1])))?;
    Ok(())
}

/// The address of a URL. A port is kept for the server, and chosen if it is 0.
fn choose_port(flag: &str, url: &str, ports: &mut Vec<socket2::Socket>) -> Result<Listen, Failure> {
    let refused = |why: String| invalid(format!("{flag}: {why}"));
    let mut url = urls::normalize_url(url).map_err(refused)?;
    let addr = listen_address(&url).map_err(refused)?;
    let mut listen = Listen { url: url.clone(), addr };
    let chosen = ports::probe(&listen.addr).and_then(|()| match listen.addr {
        ListenAddress::Tcp(addr) => bind_socket(addr, true).map(Some),
        ListenAddress::Unix(_) => Ok(None),
    });
    let Some(socket) = chosen.map_err(|error| listen.refused(flag, &error))? else {
        return Ok(listen);
    };
    let addr = socket.local_addr().map_err(|error| listen.refused(flag, &error))?;
    if let (Some(addr), Some(host)) = (addr.as_socket(), url.rfind(':')) {
        url.replace_range(host + 1.., &addr.port().to_string());
        listen = Listen { url, addr: addr.into() };
    }
    ports.push(socket);
    Ok(listen)
}

fn invalid(line: String) -> Failure {
    Failure::new(line).with_kind(FailureKind::InvalidConfig)
}

fn temporary_dir() -> Result<TempDir, Failure> {
    let dir = tempfile::Builder::new().prefix("etcd-").tempdir();
    dir.map_err(|error: io::Error| {
        Failure::new(format!("cannot make a temporary directory: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_host::disk::CommitMethod;

    fn parsed(config: Config) -> keel_server::Config {
        ChosenConfig::new(config).and_then(|chosen| chosen.server_config()).expect("it is valid")
    }

    #[test]
    fn each_value_reaches_the_member() {
        let member = parsed(Config {
            name: String::from("a"),
            data_dir: Some(PathBuf::from("/nowhere/data")),
            advertise_client_urls: vec![String::from("http://a.invalid:1")],
            initial: InitialMembership::Existing,
            heartbeat: Duration::from_millis(7),
            election: Duration::from_millis(70),
            quota_bytes: -1,
            snapshot_count: 11,
            request_bytes: 12,
            txn_ops: 13,
            ..Config::default()
        });
        let node = &member.node;
        assert_eq!((&*node.name, &*node.client_urls[0]), ("a", "http://a.invalid:1"));
        assert_eq!(
            (member.data_dir.to_str(), member.initial),
            (Some("/nowhere/data"), InitialMembership::Existing)
        );
        assert_eq!((node.heartbeat.as_millis(), node.election.as_millis()), (7, 70));
        assert_eq!((node.quota_bytes, node.snapshot_count), (-1, 11));
        assert_eq!((member.limits.request_bytes, member.limits.txn_ops), (12, 13));
        for auto_compaction in [
            AutoCompaction::Off,
            AutoCompaction::Periodic(Duration::from_secs(90)),
            AutoCompaction::Revision(5),
        ] {
            assert_eq!(
                parsed(Config { auto_compaction, ..Config::default() }).node.auto_compaction,
                auto_compaction
            );
        }
    }

    #[test]
    fn the_process_stays_the_programs() {
        let member = parsed(Config::default());
        assert_eq!((member.backend, member.owns_process), (CommitMethod::Pwrite, false));
    }
}
