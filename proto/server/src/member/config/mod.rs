//! The configuration of a server: plain values, validated by the code that parsed them.

mod autopilot;
mod backups;
mod rollback;
mod root_password;
pub(super) mod traffic;

pub use autopilot::AutopilotConfig;
pub use backups::Backups;
pub use rollback::{EtcdVersion, RollbackSetting};
pub use root_password::RootPassword;

use super::archive::ArchiveWriter;
use crate::api::shadow::Shadow;
use crate::api::{Access, RedirectMode};
use crate::identity::Authentication;
pub use crate::telemetry::audit::AuditLevel;
use crate::telemetry::audit::AuditWriter;
pub use crate::telemetry::metrics::FeatureGate;
use crate::telemetry::spans::Tracing;
use crate::telemetry::timing::SlowThresholds;
use keel_core::limits::{LEADER_PRIORITY_DEFAULT, QUOTA_DEFAULT};
use keel_core::members::Cluster;
use keel_core::storage::planner::FileOptions;
pub use keel_host::disk::CommitMethod;
pub use keel_host::logger::{Level, LogFormat};
use keel_host::tls::{Acceptor, Credentials, Endpoint};
use keel_host::{Failure, FailureKind};
use keel_transport::descriptors::shards_max;
pub use keel_transport::listener::{ListenAddress, SOCKET_CLIENT};
use keel_wire::messages::urls;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use traffic::Traffic;

/// What a server needs to know before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The data directory (`--data-dir`).
    pub data_dir: PathBuf,
    /// The directory of the log, if it is not in the data directory (`--wal-dir`).
    pub wal_dir: Option<PathBuf>,
    /// The addresses for clients, at least one (`--listen-client-urls`).
    pub listen_client: Vec<Listen>,
    /// The addresses for HTTP pages, if those have listeners of their own
    /// (`--listen-client-http-urls`).
    pub listen_client_http: Vec<Listen>,
    /// The addresses that serve only `/metrics` and the health pages (`--listen-metrics-urls`).
    pub listen_metrics: Vec<Listen>,
    /// The addresses for peers (`--listen-peer-urls`).
    pub listen_peer: Vec<Listen>,
    /// Whether a member without data begins a cluster or joins one (`--initial-cluster-state`).
    pub initial: InitialMembership,
    /// Whether a member whose data is damaged or lost takes the state of the other members
    /// (`--self-repair`, which etcd does not have).
    pub self_repair: bool,
    /// The peer URLs of members to ask for that, besides those of `--initial-cluster` (`--self-repair-from`).
    pub repair_from: Vec<String>,
    /// The autopilot, which then decides how a member without data starts (`--autopilot-peers`).
    pub autopilot: Option<AutopilotConfig>,
    /// Opens or closes the way back to etcd; `None` leaves it as the directory has it (`--way-back`).
    pub way_back: Option<RollbackSetting>,
    /// Whether memory stays resident once it was used (`--memory-mlock`).
    pub stay_resident: bool,
    /// When the hashes of members are compared.
    pub checks: CorruptionChecks,
    /// How fast compactions remove old versions; `None` for as fast as requests permit.
    pub compaction_pace: Option<CompactionPace>,
    /// The peer URLs that this member advertises (`--initial-advertise-peer-urls`).
    pub advertise_peer_urls: Vec<String>,
    /// The node's id, the attributes that it publishes, and its timing.
    pub node: keel_core::Config,
    /// The initial cluster of a member without data (`--initial-cluster`). A data directory that
    /// belongs to a member keeps its cluster.
    pub cluster: Cluster,
    /// The layout of the files (`--max-wals`, `--max-snapshots`). Their owner is only known at the
    /// start.
    pub files: FileOptions,
    /// The number of shards that serve connections.
    pub shards: NonZeroUsize,
    /// Limits on clients' requests and connections.
    pub limits: Limits,
    /// The TLS credentials of the listeners and of outgoing connections.
    pub tls: Credentials,
    /// How users authenticate.
    pub authentication: Authentication,
    /// The level, format and outputs of the log.
    pub log: LogConfig,
    /// The audit log, if there is one.
    pub audit: Option<AuditConfig>,
    /// The archive of the cluster, if there is one (`--archive-url`).
    pub archive: Option<Arc<dyn ArchiveWriter>>,
    /// The feature gates (`--feature-gates`).
    pub gates: Vec<FeatureGate>,
    /// More fields for the log line `starting an etcd server`: flags that only their parser knows.
    pub shown: Vec<(String, serde_json::Value)>,
    /// Remarks about the flags, to be logged at the start.
    pub remarks: Vec<StartupLine>,
    /// How long a graceful stop waits for clients' requests.
    pub drain: Duration,
    /// The free space of the store, in bytes, from which on it is defragmented at the start; zero
    /// for never (`--bootstrap-defrag-threshold-megabytes`).
    pub defragment_from: u64,
    /// How log records reach the disk.
    pub backend: CommitMethod,
    /// The collector of trace spans, if there is one (`--enable-distributed-tracing`).
    pub tracing: Option<Tracing>,
    /// The recorder of all inputs of the node, if it is enabled (`--recorder-dir`).
    pub recording: Option<RecorderConfig>,
    /// `--leader-priority`.
    pub leader_priority: u8,
    /// Whether clients are sent elsewhere while the member cannot serve (`--redirect-clients`).
    pub redirects_clients: bool,
    /// Whether the member also looks dead to them (`--disconnect-clients`).
    pub disconnects_clients: bool,
    /// Whether the oldest history goes before the quota is reached (`--compact-at-quota`).
    pub compacts_at_quota: bool,
    /// Whether writes are acknowledged before they are durable (`--unsafe-no-fsync`).
    pub skips_syncs: bool,
    /// How long a peer's stream may be silent (`--raft-read-timeout`). As in etcd, less than 5 s counts as 5 s.
    pub peer_read_timeout: Duration,
    /// Whether the peer port is known to admit those who are only clients.
    pub has_open_peer_port: bool,
    /// The link to the trial, if the member starts as a shadow (`--shadow-of`).
    pub shadow: Option<Shadow>,
    /// Whether the memory and the descriptors of the process are all the member's. Those of an embedded or a
    /// simulated member are not.
    pub owns_process: bool,
}

/// The default of `--initial-cluster-token`.
pub const CLUSTER_TOKEN_DEFAULT: &str = "etcd-cluster";

/// How long a graceful stop waits for clients, like etcd's request timeout.
pub const DRAIN: Duration = Duration::from_secs(7);

/// The longest election timeout.
const ELECTION_MAX: Duration = Duration::from_secs(50);

/// Checks the interval of heartbeats and the election timeout.
///
/// # Errors
///
/// What is wrong with them, in etcd's words.
pub fn check_intervals(heartbeat: Duration, election: Duration) -> Result<(), String> {
    if heartbeat.is_zero() {
        return Err(String::from("--heartbeat-interval must be >0 (set to 0ms)"));
    }
    if election.is_zero() {
        return Err(String::from("--election-timeout must be >0 (set to 0ms)"));
    }
    let (heartbeats, most) = (heartbeat.saturating_mul(5), ELECTION_MAX.as_millis());
    let (heartbeat, millis) = (heartbeat.as_millis(), election.as_millis());
    if heartbeats > election {
        return Err(format!(
            "--election-timeout[{millis}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > ELECTION_MAX {
        return Err(format!(
            "--election-timeout[{millis}ms] is too long, and should be set less than {most}ms"
        ));
    }
    Ok(())
}

/// The flag with the addresses for peers.
pub const LISTEN_PEER: &str = "--listen-peer-urls";

impl Config {
    /// A member with the settings of an etcd without flags, which listens nowhere yet.
    #[must_use]
    pub fn new(
        data_dir: PathBuf,
        node: keel_core::Config,
        cluster: Cluster,
        authentication: Authentication,
    ) -> Config {
        Config {
            data_dir,
            wal_dir: None,
            listen_client: Vec::new(),
            listen_client_http: Vec::new(),
            listen_metrics: Vec::new(),
            listen_peer: Vec::new(),
            initial: InitialMembership::New,
            self_repair: false,
            repair_from: Vec::new(),
            autopilot: None,
            way_back: None,
            stay_resident: false,
            checks: CorruptionChecks::default(),
            compaction_pace: None,
            advertise_peer_urls: Vec::new(),
            node,
            cluster,
            files: FileOptions { checkpoints_kept: 5, ..FileOptions::default() },
            shards: NonZeroUsize::MIN,
            limits: Limits::default(),
            tls: Credentials::default(),
            authentication,
            log: LogConfig::default(),
            audit: None,
            archive: None,
            gates: Vec::new(),
            shown: Vec::new(),
            remarks: Vec::new(),
            drain: DRAIN,
            defragment_from: 0,
            backend: CommitMethod::default(),
            tracing: None,
            recording: None,
            leader_priority: LEADER_PRIORITY_DEFAULT,
            redirects_clients: true,
            disconnects_clients: false,
            compacts_at_quota: false,
            skips_syncs: false,
            peer_read_timeout: Duration::from_secs(5),
            has_open_peer_port: false,
            shadow: None,
            owns_process: false,
        }
    }

    /// Every address to listen on, with the traffic that it serves.
    #[must_use = "an iterator does nothing by itself"]
    pub fn listeners(&self) -> impl Iterator<Item = (Traffic, &Listen)> {
        let apart = !self.listen_client_http.is_empty();
        let client = if apart { Traffic::Grpc } else { Traffic::Both };
        let client = self.listen_client.iter().map(move |listen| (client, listen));
        let pages = self.listen_client_http.iter().map(|listen| (Traffic::Http, listen));
        let metrics = self.listen_metrics.iter().map(|listen| (Traffic::Metrics, listen));
        let all = client.chain(pages).chain(metrics);
        // One listener serves both URLs of an address.
        all.filter(|(traffic, listen)| {
            listen.is_secure() || !self.is_tls_optional(listen, traffic.endpoint())
        })
    }

    /// Whether clients may use an address with and without TLS, since there is a URL for each.
    #[must_use]
    pub(crate) fn is_tls_optional(&self, listen: &Listen, endpoint: Endpoint) -> bool {
        let has = |urls: &[Listen], secure| {
            urls.iter().any(|other| other.addr == listen.addr && other.is_secure() == secure)
        };
        let both = |urls: &[Listen]| has(urls, true) && has(urls, false);
        endpoint == Endpoint::Client
            && (both(&self.listen_client) || both(&self.listen_client_http))
    }

    /// The address from which this member connects to its peers: the first one that it advertises,
    /// if the feature gate `SetMemberLocalAddr` is on. Peers that check the addresses in certificates
    /// need it on a machine with several.
    #[must_use]
    pub fn local_peer_address(&self) -> Option<IpAddr> {
        let on = self.gates.iter().any(|gate| gate.name == SET_MEMBER_LOCAL_ADDR && gate.on);
        on.then(|| local_address(&self.advertise_peer_urls)).flatten()
    }

    /// The TLS acceptor for an address, if its URL requires TLS.
    ///
    /// # Errors
    ///
    /// The URL requires TLS, and there is no certificate.
    pub fn acceptor(
        &self,
        listen: &Listen,
        endpoint: Endpoint,
    ) -> Result<Option<Acceptor>, Failure> {
        if !listen.is_secure() {
            return Ok(None);
        }
        let credentials = match endpoint {
            Endpoint::Client => &self.tls.clients,
            Endpoint::Metrics => &self.tls.metrics,
            Endpoint::Peer => &self.tls.peers,
        };
        let Some(credentials) = credentials.clone() else {
            return Err(Failure::new(format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                listen.addr
            ))
            .with_kind(FailureKind::InvalidConfig));
        };
        let optional = self.is_tls_optional(listen, endpoint);
        Ok(Some(Acceptor::new(credentials, endpoint).optional(optional)))
    }

    /// Lowers the number of shards to what this limit of file descriptors allows, and warns if it does.
    /// `executor` is how many of them the executor of a shard holds, if that is known.
    pub fn fit_shards_to(&mut self, descriptors: Option<u64>, executor: Option<usize>) {
        let most = shards_max(descriptors, executor, self.listeners().count());
        if self.shards > most {
            let text = "too few file descriptors to serve on all cores; raise their hard limit";
            let fields =
                vec![("wanted-threads", self.shards.get().into()), ("threads", most.get().into())];
            self.remarks.push(StartupLine { warns: true, text, fields });
            self.shards = most;
        }
    }

    pub(super) fn redirect_mode(&self) -> RedirectMode {
        match (self.redirects_clients, self.disconnects_clients) {
            (false, _) => RedirectMode::Off,
            (true, false) => RedirectMode::Redirect,
            (true, true) => RedirectMode::Disconnect,
        }
    }

    /// The flags that `/metrics` shows, each with whether it is on.
    pub(super) fn switches(&self) -> [(&'static str, bool); 4] {
        [
            ("compact-at-quota", self.compacts_at_quota),
            ("disconnect-clients", self.disconnects_clients),
            ("redirect-clients", self.redirects_clients),
            ("unsafe-no-fsync", self.skips_syncs),
        ]
    }

    /// The most bytes of the log that wait for the archive: as many as the store may have.
    pub(super) fn unarchived_bytes_max(&self) -> u64 {
        match self.node.quota_bytes {
            quota @ 1.. => quota.cast_unsigned(),
            _ => QUOTA_DEFAULT.cast_unsigned(),
        }
    }
}

/// The feature gate by which a member connects to its peers from the address that it advertises.
pub const SET_MEMBER_LOCAL_ADDR: &str = "SetMemberLocalAddr";

/// The first address in these URLs that is of use to other machines.
fn local_address(urls: &[String]) -> Option<IpAddr> {
    let addresses = urls.iter().filter_map(|url| urls::split_host_port(url).0.parse().ok());
    addresses.into_iter().find(|addr: &IpAddr| !addr.is_loopback() && !addr.is_unspecified())
}

/// A line that is logged at the start.
#[derive(Clone, Debug, PartialEq)]
pub struct StartupLine {
    /// Whether it is a warning instead of information.
    pub warns: bool,
    /// The message.
    pub text: &'static str,
    /// Its fields.
    pub fields: Vec<(&'static str, serde_json::Value)>,
}

/// When the hashes of members are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CorruptionChecks {
    /// Whether a member compares before it serves: etcd's feature gate `InitialCorruptCheck`.
    pub at_start: bool,
    /// The interval at which a leader compares; zero for never (`--corrupt-check-time`).
    pub every: Duration,
    /// The interval at which a leader compares the hashes of compactions; zero for never
    /// (`--compact-hash-check-time`, with the feature gate `CompactHashCheck`).
    pub compactions: Duration,
}

/// The pace at which compactions remove old versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionPace {
    /// The most versions to process between two pauses (`--compaction-batch-limit`).
    pub versions: u64,
    /// The length of a pause (`--compaction-sleep-interval`).
    pub pause: Duration,
}

/// The flight recorder, which stores all inputs of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecorderConfig {
    /// The directory (`--recorder-dir`).
    pub dir: PathBuf,
    /// The largest total size of its files, in bytes (`--recorder-size`). With 0 it is four times the largest
    /// state, and at least 1 GiB.
    pub bytes: u64,
}

/// How a member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialMembership {
    /// It begins a new cluster together with the other initial members.
    New,
    /// It joins an existing cluster, to which it was added before.
    Existing,
    /// It continues with its data as a cluster of itself alone (`--force-new-cluster`).
    Alone,
}

/// An address to listen on, with its URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The URL as the operator wrote it, for errors and log lines.
    pub url: String,
    /// What the socket is bound to.
    pub addr: ListenAddress,
}

impl Listen {
    /// Whether it uses TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        urls::target(&self.url).is_some_and(|(secure, _)| secure)
    }

    /// Whether the system chooses the port.
    #[must_use]
    pub fn has_any_port(&self) -> bool {
        matches!(self.addr, ListenAddress::Tcp(addr) if addr.port() == 0)
    }

    /// Whether this shard accepts connections. The shards share a port, but a file belongs to one
    /// listener.
    #[must_use]
    pub(crate) fn is_accepted_on(&self, shard: usize) -> bool {
        shard == 0 || matches!(self.addr, ListenAddress::Tcp(_))
    }
}

/// Limits on clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest request in its encoded form, in bytes (`--max-request-bytes`). A gRPC message
    /// may have 512 KiB more.
    pub request_bytes: usize,
    /// The most operations in a transaction (`--max-txn-ops`).
    pub txn_ops: usize,
    /// The most concurrent streams per connection (`--max-concurrent-streams`).
    pub concurrent_streams: u32,
    /// How long a connection may be idle before the server sends a ping; zero for no pings
    /// (`--grpc-keepalive-interval`).
    pub keepalive_interval: Duration,
    /// How long the server waits for the response to a ping; zero for no pings
    /// (`--grpc-keepalive-timeout`).
    pub keepalive_timeout: Duration,
    /// The interval of progress notifications for watches (`--watch-progress-notify-interval`).
    pub watch_progress: Duration,
    /// The most requests that wait for the driver; more are refused as in etcd.
    pub inbox: usize,
    /// A quarter of `--memory-limit-bytes`. It bounds the clients' requests, responses and events, and again log
    /// entries and unwritten changes. The caps on watches, calls and connections follow from it.
    pub memory_bytes: usize,
    /// The durations from which on requests are logged as slow.
    pub slow: SlowThresholds,
    /// Whether the duration of calls is recorded by method (`--metrics=extensive`).
    pub extensive: bool,
    /// Who may access the HTTP pages.
    pub access: Access,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            request_bytes: keel_core::limits::REQUEST_BYTES_MAX,
            txn_ops: keel_core::limits::TXN_OPS_MAX,
            concurrent_streams: u32::MAX,
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            watch_progress: keel_core::limits::WATCH_PROGRESS_INTERVAL,
            inbox: 8192,
            memory_bytes: 1 << 30,
            slow: SlowThresholds {
                unary: Duration::from_millis(300),
                apply: Duration::from_millis(100),
            },
            extensive: false,
            access: Access::default(),
        }
    }
}

/// The configuration of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The lowest level that is written (`--log-level`).
    pub level: Level,
    /// The format of lines (`--log-format`).
    pub format: LogFormat,
    /// The outputs, each of which gets every line (`--log-outputs`).
    pub outputs: Vec<LogOutput>,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig { level: Level::Info, format: LogFormat::Json, outputs: vec![LogOutput::Stderr] }
    }
}

/// The configuration of the audit log.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// Which calls have a line (`--audit-log-level`).
    pub level: AuditLevel,
    /// The outputs, each of which gets every line (`--audit-log-outputs`).
    pub outputs: Vec<LogOutput>,
    /// Opens the outputs, and starts a thread for the writer.
    pub start: fn(&[LogOutput], AuditWriter) -> Result<(), Failure>,
}

/// An output of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// The standard error stream.
    Stderr,
    /// The standard output stream.
    Stdout,
    /// systemd's journald.
    Journal,
    /// A file, to which lines are appended.
    File(PathBuf),
    /// A file that is rotated when it is full (`--enable-log-rotation`).
    Rotated(PathBuf, Rotation),
}

/// When a log file is rotated, and which old files are kept (`--log-rotation-config-json`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The size at which a file is full, in bytes.
    pub bytes_max: u64,
    /// The age at which a rotated file is deleted; `None` for no limit.
    pub age_max: Option<Duration>,
    /// The most rotated files that are kept; zero for no limit.
    pub backups_max: usize,
    /// Whether the names of rotated files have the time of the machine's zone instead of UTC.
    pub local_time: bool,
    /// Whether rotated files are compressed with gzip.
    pub compress: bool,
}

#[cfg(test)]
mod tests {
    use super::local_address;

    #[test]
    fn a_member_is_at_its_first_address_for_others() {
        let urls = ["http://a:1", "http://127.0.0.1:1", "http://[::]:1", "https://10.0.0.7:1"];
        let urls = urls.map(String::from);
        assert_eq!(local_address(&urls), "10.0.0.7".parse().ok());
        assert_eq!(local_address(&urls[..3]), None);
    }
}
