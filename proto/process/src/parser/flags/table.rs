//! The table of flags, in the order and the groups of etcd's help; keel's own come last.
//!
//! A row is the flag's help, and then `kind(name, default) => field: Type = parser;`. It gives [`Options`] that
//! field. A type that is [`Plain`](super::row::Plain) needs no parser. A flag that has no effect has no field.

use super::Empty::{Refused, Required, Unset, UnsetInFile, Value};
use super::row::{IfUsed, RowReader, if_used};
use super::{Flag, Group, Kind};
use crate::parser::authentication::{self, TokenOptions};
use crate::parser::autopilot::{self, RestoreSource};
use crate::parser::compaction::{self, CompactionMode};
use crate::parser::gates::FeatureGates;
use crate::parser::runtime::{self, RuntimeChoice};
use crate::parser::settings::Settings;
use crate::parser::{archive, config, log, shadow, tls, urls};
use keel_server::config::{
    AuditLevel, CommitMethod, InitialMembership, Level, Listen, LogFormat, LogOutput,
    RollbackSetting, Rotation,
};
use secrecy::SecretString;
use std::path::PathBuf;
use std::time::Duration;

const NO_DISCOVERY: &str = "v2 discovery is gone: see --discovery-token and --discovery-srv";
const NO_KEEPING: &str = "the discovery service is polled every second";
const NO_BACKEND: &str = "there is no bbolt backend";
const NO_SOCKETS: &str = "listeners set the socket options that they need";

pub(in crate::parser) const CLIENTS: &str = "client-transport-security";
pub(in crate::parser) const PEERS: &str = "peer-transport-security";
pub(in crate::parser) const CLIENT_NAMES: &str = "client-transport-security.allowed-cn";

const fn text(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Text, name, default)
}

const fn list(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::List, name, default)
}

const fn path(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Path, name, default)
}

const fn switch(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Switch, name, default)
}

const fn integer(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Integer, name, default)
}

const fn count(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Count, name, default)
}

const fn duration(name: &'static str, default: &'static str) -> Flag {
    Flag::new(Kind::Duration, name, default)
}

/// All flags, in their groups.
pub const GROUPS: &[Group] = ALL.split_last().expect("there are groups").1;
/// The last group: settings that only a file has.
pub(in crate::parser) const FILE_ONLY: &[Flag] = ALL.last().expect("there are groups").flags;

table! {
    "Member" {
        /// YAML or JSON file with all settings; other flags and variables are then ignored.
        path("config-file", "");
        /// Human-readable name of this member, as used in --initial-cluster.
        text("name", "default") => name: String;
        /// Directory of this member's data; by default ${name}.etcd.
        path("data-dir", "") => data_dir: Option<PathBuf>;
        /// Separate directory for the write-ahead log, for example on a faster disk.
        path("wal-dir", "") => wal_dir: Option<PathBuf>;
        /// Log entries between two checkpoints.
        count("snapshot-count", "10000") => snapshot_count: u64;
        /// Milliseconds between two heartbeats of a leader.
        count("heartbeat-interval", "100") => heartbeat_interval: Duration = config::millis;
        /// Milliseconds without a heartbeat after which followers hold an election.
        count("election-timeout", "1000") => election_timeout: Duration = config::millis;
        /// Shortens the first election timeout after a start.
        switch("initial-election-tick-advance", "true")
            .moot("a lone member leads at once, others always wait the whole timeout");
        /// URLs to listen on for other members.
        list("listen-peer-urls", "http://localhost:2380").empty(Unset)
            => listen_peer_urls: Vec<Listen> = urls::listened;
        /// URLs to listen on for clients.
        list("listen-client-urls", "http://localhost:2379").empty(Unset)
            => listen_client_urls: Vec<Listen> = urls::listened;
        /// URLs for the JSON gateway and the HTTP endpoints only; --listen-client-urls then serve gRPC only.
        list("listen-client-http-urls", "") => listen_client_http_urls: Vec<Listen> = urls::listened;
        /// Maximum checkpoints to keep; 0 limits only their size.
        count("max-snapshots", "5") => max_snapshots: usize;
        /// Maximum older WAL files to keep; 0 keeps all while there is room.
        count("max-wals", "5") => max_wals: usize;
        /// Keeps the server's memory from being swapped out.
        switch("memory-mlock", "false") => memory_mlock: bool;
        /// Size of the store in bytes above which puts are refused; 0 means 2 GiB.
        integer("quota-backend-bytes", "0") => quota_backend_bytes: i64;
        /// How bbolt keeps its free pages.
        text("backend-bbolt-freelist-type", "map").moot(NO_BACKEND);
        /// Maximum time between commits of the database.
        duration("backend-batch-interval", "0s").moot(NO_BACKEND);
        /// Maximum operations between commits of the database.
        integer("backend-batch-limit", "0").moot(NO_BACKEND);
        /// Maximum number of operations in one transaction.
        count("max-txn-ops", "128") => max_txn_ops: usize;
        /// Maximum size of a client request, in bytes.
        count("max-request-bytes", "1572864") => max_request_bytes: usize;
        /// Maximum concurrent streams per client connection; 0 sets no limit.
        count("max-concurrent-streams", "4294967295") => max_concurrent_streams: u32;
        /// Minimum interval between client pings.
        duration("grpc-keepalive-min-time", "5s").moot("clients may send pings at any rate");
        /// Time without traffic after which the server pings a client; 0 turns pings off.
        duration("grpc-keepalive-interval", "2h") => grpc_keepalive_interval: Duration;
        /// Timeout for the response to a ping, after which the connection is closed; 0 turns pings off.
        duration("grpc-keepalive-timeout", "20s") => grpc_keepalive_timeout: Duration;
        /// Sets SO_REUSEPORT on listeners.
        switch("socket-reuse-port", "false").moot(NO_SOCKETS);
        /// Sets SO_REUSEADDR on listeners.
        switch("socket-reuse-address", "false").moot(NO_SOCKETS);
        /// Serves the API as JSON under /v3/.
        switch("enable-grpc-gateway", "true") => enable_grpc_gateway: bool;
        /// How long a peer's stream may be silent, at least 5s. Give it the value that the cluster's members of etcd have.
        duration("raft-read-timeout", "5s") => raft_read_timeout: Duration;
        /// Timeout for writes to a peer's connection.
        duration("raft-write-timeout", "5s").moot("the timeout is always 5s");
        /// Features to turn on or off, as Name=true,Name=false; see the list of gates.
        list("feature-gates", "") => feature_gates: FeatureGates = FeatureGates::of;
    }

    "Clustering" {
        /// URLs at which the other members reach this one.
        list("initial-advertise-peer-urls", "http://localhost:2380").empty(Unset)
            => initial_advertise_peer_urls: Vec<String> = urls::advertised;
        /// Initial members, as name=url,name=url; only used by a new member.
        list("initial-cluster", "").empty(Refused) => initial_cluster: Option<String> = urls::members;
        /// new to bootstrap a cluster, existing to join one; only used by a new member.
        text("initial-cluster-state", "new").empty(UnsetInFile)
            => initial_cluster_state: InitialMembership = config::cluster_state;
        /// Token that tells clusters with equal URLs apart; only used by a new member.
        text("initial-cluster-token", "etcd-cluster").empty(Value) => initial_cluster_token: String;
        /// URLs at which clients reach this member, as the member list shows them.
        list("advertise-client-urls", "http://localhost:2379").empty(Unset)
            => advertise_client_urls: Vec<String> = urls::advertised;
        /// URL of a v2 discovery service.
        text("discovery", "").gone(NO_DISCOVERY);
        /// Token of the cluster to bootstrap, at a discovery service.
        text("discovery-token", "").at(&["discovery-config", "token"]) => discovery_token: Option<String>;
        /// Endpoints of the etcd cluster that is the discovery service.
        list("discovery-endpoints", "").empty(Refused).at(&["discovery-config", "client", "endpoints"])
            => discovery_endpoints: Option<String>;
        /// Timeout for connecting to the discovery service.
        duration("discovery-dial-timeout", "2s").at(&["discovery-config", "client", "dial-timeout"])
            => discovery_dial_timeout: Duration;
        /// Timeout for a request to the discovery service.
        duration("discovery-request-timeout", "5s").at(&["discovery-config", "client", "request-timeout"])
            => discovery_request_timeout: Duration;
        /// Time between two pings of the discovery service.
        duration("discovery-keepalive-time", "2s")
            .at(&["discovery-config", "client", "keepalive-time"]).moot(NO_KEEPING);
        /// Timeout for the discovery service's response to a ping.
        duration("discovery-keepalive-timeout", "6s")
            .at(&["discovery-config", "client", "keepalive-timeout"]).moot(NO_KEEPING);
        /// Connects to the discovery service without TLS.
        switch("discovery-insecure-transport", "true")
            .at(&["discovery-config", "client", "secure", "insecure-transport"]) => discovery_insecure_transport: bool;
        /// Accepts any certificate of the discovery service; for tests only.
        switch("discovery-insecure-skip-tls-verify", "false")
            .at(&["discovery-config", "client", "secure", "insecure-skip-tls-verify"])
            => discovery_insecure_skip_tls_verify: bool;
        /// Client certificate file for the discovery service.
        text("discovery-cert", "").at(&["discovery-config", "client", "secure", "cert"])
            => discovery_cert: Option<String>;
        /// Key file for --discovery-cert.
        text("discovery-key", "").at(&["discovery-config", "client", "secure", "key"]) => discovery_key: Option<String>;
        /// File of CAs that sign the discovery service's certificate.
        text("discovery-cacert", "").at(&["discovery-config", "client", "secure", "cacert"])
            => discovery_cacert: Option<String>;
        /// User at the discovery service, as name or name:password.
        text("discovery-user", "").at(&["discovery-config", "client", "auth", "username"])
            => discovery_user: Option<String>;
        /// Password of --discovery-user.
        text("discovery-password", "").at(&["discovery-config", "client", "auth", "password"])
            => discovery_password: SecretString;
        /// What to do if v2 discovery fails.
        text("discovery-fallback", "exit").gone(NO_DISCOVERY);
        /// HTTP proxy for a v2 discovery service.
        text("discovery-proxy", "").gone(NO_DISCOVERY);
        /// DNS domain whose SRV records name the initial members.
        text("discovery-srv", "") => discovery_srv: Option<String>;
        /// Suffix of the SRV records' service name.
        text("discovery-srv-name", "") => discovery_srv_name: Option<String>;
        /// Refuses membership changes that would leave the cluster without a quorum.
        switch("strict-reconfig-check", "true") => strict_reconfig_check: bool;
        /// Lets a member ask whether it could win before it starts an election.
        switch("pre-vote", "true") => pre_vote: bool;
        /// History to keep, as a time or a number of revisions; 0 turns auto-compaction off.
        text("auto-compaction-retention", "0").empty(Unset) => auto_compaction_retention: String;
        /// Whether the retention is a time (periodic; a bare number counts hours) or revisions (revision).
        text("auto-compaction-mode", "periodic") => auto_compaction_mode: CompactionMode = compaction::mode;
        /// Phase of the v2 store's deprecation.
        text("v2-deprecation", "write-only").moot("there is no v2 store");
    }

    "Security" {
        /// Certificate file of the client port.
        path("cert-file", "").at(&[CLIENTS, "cert-file"]) => cert_file: Option<PathBuf>;
        /// Key file of the client port.
        path("key-file", "").at(&[CLIENTS, "key-file"]) => key_file: Option<PathBuf>;
        /// Requires a certificate of each client.
        switch("client-cert-auth", "false").at(&[CLIENTS, "client-cert-auth"]) => client_cert_auth: bool;
        /// Client certificate file for this member's own requests to client URLs.
        path("client-cert-file", "").at(&[CLIENTS, "client-cert-file"]) => client_cert_file: Option<PathBuf>;
        /// Key file for --client-cert-file.
        path("client-key-file", "").at(&[CLIENTS, "client-key-file"]) => client_key_file: Option<PathBuf>;
        /// File of revoked client certificates.
        path("client-crl-file", "") => client_crl_file: Option<PathBuf>;
        /// Host names, one of which a client's certificate must have.
        list("client-cert-allowed-hostname", "").empty(Refused).at(&[CLIENTS, "allowed-hostname"])
            => client_cert_allowed_hostname: Vec<String>;
        /// File of CAs that sign clients' certificates.
        path("trusted-ca-file", "").at(&[CLIENTS, "trusted-ca-file"]) => trusted_ca_file: Option<PathBuf>;
        /// Serves clients with a certificate that the server generates.
        switch("auto-tls", "false").at(&[CLIENTS, "auto-tls"]) => auto_tls: bool;
        /// Certificate file of the peer port.
        path("peer-cert-file", "").at(&[PEERS, "cert-file"]) => peer_cert_file: Option<PathBuf>;
        /// Key file of the peer port.
        path("peer-key-file", "").at(&[PEERS, "key-file"]) => peer_key_file: Option<PathBuf>;
        /// Requires a certificate of each peer.
        switch("peer-client-cert-auth", "false").at(&[PEERS, "client-cert-auth"]) => peer_client_cert_auth: bool;
        /// Client certificate file for requests to peers; --peer-cert-file if unset.
        path("peer-client-cert-file", "").at(&[PEERS, "client-cert-file"]) => peer_client_cert_file: Option<PathBuf>;
        /// Key file for --peer-client-cert-file.
        path("peer-client-key-file", "").at(&[PEERS, "client-key-file"]) => peer_client_key_file: Option<PathBuf>;
        /// File of CAs that sign peers' certificates.
        path("peer-trusted-ca-file", "").at(&[PEERS, "trusted-ca-file"]) => peer_trusted_ca_file: Option<PathBuf>;
        /// Common names, one of which a peer's certificate must have.
        list("peer-cert-allowed-cn", "").empty(Refused).at(&[PEERS, "allowed-cn"]) => peer_cert_allowed_cn: Vec<String>;
        /// Host names, one of which a peer's certificate must have.
        list("peer-cert-allowed-hostname", "").empty(Refused).at(&[PEERS, "allowed-hostname"])
            => peer_cert_allowed_hostname: Vec<String>;
        /// Uses a certificate that the server generates for peers.
        switch("peer-auto-tls", "false").at(&[PEERS, "auto-tls"]) => peer_auto_tls: bool;
        /// Accepts peers from hosts that their certificate does not name.
        switch("peer-skip-client-san-verification", "false").at(&[PEERS, "skip-client-san-verification"])
            => peer_skip_client_san_verification: bool;
        /// Years for which certificates of --auto-tls and --peer-auto-tls are valid.
        count("self-signed-cert-validity", "1") => self_signed_cert_validity: IfUsed<u32> = if_used(tls::years);
        /// File of revoked peer certificates.
        path("peer-crl-file", "") => peer_crl_file: Option<PathBuf>;
        /// TLS 1.2 cipher suites to accept; all secure ones if empty.
        list("cipher-suites", "").empty(Refused) => cipher_suites: String;
        /// Oldest TLS version to accept: TLS1.2 or TLS1.3.
        text("tls-min-version", "TLS1.2").empty(Unset) => tls_min_version: String;
        /// Newest TLS version to accept: TLS1.2 or TLS1.3.
        text("tls-max-version", "") => tls_max_version: String;
        /// Origins of the web pages that may call the JSON gateway; * allows all. Without it, every page is refused.
        list("cors", "").empty(UnsetInFile) => cors: Vec<String> = urls::origins;
        /// Host names under which clients may call a port without TLS; * allows all.
        list("host-whitelist", "*").empty(UnsetInFile) => host_whitelist: Vec<String> = urls::hosts;
    }

    "Auth" {
        /// Kind of tokens: simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=METHOD,ttl=TIME.
        text("auth-token", "simple").empty(Value) => auth_token: TokenOptions = TokenOptions::of;
        /// Cost of hashing a password, from 4 to 31; each step doubles it.
        count("bcrypt-cost", "10") => bcrypt_cost: u32 = authentication::cost;
        /// Seconds after which an unused simple token expires.
        count("auth-token-ttl", "300") => auth_token_ttl: Option<Duration> = authentication::ttl;
    }

    "Profiling and Monitoring" {
        /// Serves profiles of Go's runtime under /debug/pprof/.
        switch("enable-pprof", "false").moot("there is no Go runtime to profile");
        /// extensive adds histograms of each method's duration to the metrics; basic does not.
        text("metrics", "basic").empty(Unset) => metrics: String;
        /// Additional URLs for /metrics and the health endpoints.
        list("listen-metrics-urls", "") => listen_metrics_urls: Vec<Listen> = urls::listened;
    }

    "Logging" {
        /// Library that writes the log.
        text("logger", "zap").missing("zap's format is the only one");
        /// Where the log goes: stderr (default), stdout and files, separated by commas, or systemd/journal alone.
        list("log-outputs", "default") => log_outputs: Vec<LogOutput> = log::outputs;
        /// Minimum log level: debug, info, warn, error, panic or fatal.
        text("log-level", "info").empty(Unset) => log_level: Level = log::level;
        /// Log format: json or console.
        text("log-format", "json").empty(Unset) => log_format: LogFormat = log::format;
        /// Rotates log files by size.
        switch("enable-log-rotation", "false") => enable_log_rotation: bool;
        /// Size at which a log file is rotated (maxsize, MB); how long (maxage, days) and how many rotated files are
        /// kept; whether their names have the local time, and whether they are compressed.
        text("log-rotation-config-json", "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}").empty(Value)
            => log_rotation_config_json: IfUsed<Rotation> = if_used(|it| log::rotation(it.text()));
        /// Duration above which a request is logged as slow.
        duration("warning-unary-request-duration", "300ms") => warning_unary_request_duration: Duration;
    }

    "Distributed tracing" {
        /// Sends spans to an OpenTelemetry collector.
        switch("enable-distributed-tracing", "false") => enable_distributed_tracing: bool;
        /// Address of the collector.
        text("distributed-tracing-address", "localhost:4317").empty(Value) => distributed_tracing_address: String;
        /// Service name in spans, equal on all members.
        text("distributed-tracing-service-name", "etcd").empty(Value) => distributed_tracing_service_name: String;
        /// Instance id in spans, different on each member.
        text("distributed-tracing-instance-id", "") => distributed_tracing_instance_id: String;
        /// Traces to sample per million.
        integer("distributed-tracing-sampling-rate", "0")
            => distributed_tracing_sampling_rate: IfUsed<u32> = if_used(config::sampling_rate);
    }

    "Features" {
        /// Interval between corruption checks; 0 turns them off.
        duration("corrupt-check-time", "0s") => corrupt_check_time: Duration;
        /// Interval between compaction hash checks, with the gate CompactHashCheck.
        duration("compact-hash-check-time", "1m") => compact_hash_check_time: Duration = config::hash_check_time;
        /// Maximum key versions per compaction batch.
        integer("compaction-batch-limit", "1000") => compaction_batch_limit: u64 = compaction::batch_limit;
        /// Pause between compaction batches; 0 for none, since a compaction yields to requests anyway.
        duration("compaction-sleep-interval", "0s") => compaction_sleep_interval: Duration;
        /// Time between two progress notifications of a watch that asked for them.
        duration("watch-progress-notify-interval", "10m") => watch_progress_notify_interval: Duration;
        /// Duration above which applying a request is logged as slow.
        duration("warning-apply-duration", "100ms") => warning_apply_duration: Duration;
        /// Free space above which the store is defragmented at startup; 0 for never.
        count("bootstrap-defrag-threshold-megabytes", "0") => bootstrap_defrag_threshold_megabytes: u64;
        /// Maximum number of learners.
        integer("max-learners", "1") => max_learners: usize;
        /// Time between two checks of a downgrade's progress.
        duration("downgrade-check-time", "5s").moot("the leader checks whenever a member reports another version");
        /// Log entries before a checkpoint that are kept for slow followers.
        count("snapshot-catchup-entries", "5000") => snapshot_catchup_entries: u64;
    }

    "Unsafe features" {
        /// Forces a new single-member cluster from this member's data, if the others are permanently lost.
        switch("force-new-cluster", "false") => force_new_cluster: bool;
        /// Acknowledges writes before they are synced to disk. A crash of the machine can then lose or corrupt data.
        switch("unsafe-no-fsync", "false") => unsafe_no_fsync: bool;
    }

    "Autopilot" {
        /// Turns the autopilot on: the peer URLs of all members, one URL with {n} for 0 to size-1, or srv+http://NAME
        /// or srv+https://NAME for the SRV records of a DNS name.
        list("autopilot-peers", "").empty(Required) => autopilot_peers: Option<String> = autopilot::trimmed;
        /// Name of this deployment, the same on all its members and on no others; by default the first entry of
        /// --autopilot-peers.
        text("autopilot-name", "").empty(Required) => autopilot_name: Option<String> = autopilot::trimmed;
        /// Number of members, at most 9. Required with {n} or a DNS name; with a list, how many of its first entries to
        /// use, or 0 for all.
        count("autopilot-size", "0") => autopilot_size: Option<usize> = autopilot::size;
        /// Enables authentication before any client is served. If the user root is missing, it gets the password in
        /// this file.
        path("autopilot-root-password-file", "").empty(Required) => autopilot_root_password_file: Option<PathBuf>;
        /// Allows bootstrapping a single-member cluster. Remove it after the first start, or a lost volume starts an
        /// empty cluster.
        switch("autopilot-found-alone", "false") => autopilot_found_alone: bool;
        /// If all members are empty, restores their deployment's latest state from --archive-url.
        switch("autopilot-restore", "false") => autopilot_restore: bool;
        /// Snapshot or archive that members restore once, when all are empty: a path or URL, then options such as
        /// ?deployment=NAME&at=TIME.
        text("autopilot-restore-from", "").empty(Required)
            => autopilot_restore_from: Option<RestoreSource> = RestoreSource::of;
        /// Identity files (age) with which the autopilot decrypts an archive or a snapshot, separated by commas.
        list("archive-identity", "").empty(Required) => archive_identity: Vec<PathBuf> = autopilot::identity_files;
    }

    "Shadow" {
        /// Client URLs of a cluster's voters. This member joins them as a shadow, which compares its data with theirs
        /// and serves nobody. It takes a learner slot, by default the only one.
        list("shadow-of", "").empty(Required) => shadow_of: Option<Vec<String>> = shadow::endpoints;
        /// Checks whether a shadow can join, and exits.
        switch("shadow-dry-run", "false") => shadow_dry_run: bool;
        /// File of CAs that sign the certificates at --shadow-of.
        text("shadow-cacert", "").empty(Required) => shadow_cacert: Option<String>;
        /// Client certificate for --shadow-of.
        text("shadow-cert", "").empty(Required) => shadow_cert: Option<String>;
        /// Key of --shadow-cert.
        text("shadow-key", "").empty(Required) => shadow_key: Option<String>;
        /// User at --shadow-of, with the role root.
        text("shadow-user", "root") => shadow_user: String;
        /// File with the password of --shadow-user.
        path("shadow-password-file", "").empty(Required) => shadow_password_file: Option<PathBuf>;
        /// How often a shadow asks the voters for figures and hashes. Ten intervals lie between two passes over all
        /// keys.
        duration("shadow-interval", "30s") => shadow_interval: Duration;
    }

    "Beyond etcd" {
        /// Compacts the oldest history when the store has reached 90% of its quota, so that only live data can stop
        /// writes.
        switch("compact-at-quota", "false") => compact_at_quota: bool;
        /// Priority of this member as the leader, from 0 to 100. The healthy member with the highest one leads.
        integer("leader-priority", "50") => leader_priority: u8 = config::leader_priority;
        /// Redirects clients to their other endpoints while this member cannot serve. With false they wait, as with
        /// etcd.
        switch("redirect-clients", "true") => redirect_clients: bool;
        /// Refuses the calls of all clients while this member cannot serve, so that more libraries fail over. Leave it
        /// off if a client can reach only this member. It does nothing with --redirect-clients=false.
        switch("disconnect-clients", "false") => disconnect_clients: bool;
        /// Lets a member whose files are damaged or lost restore its state from the others.
        switch("self-repair", "false") => self_repair: bool;
        /// Peer URLs of members that --self-repair asks, besides those of --initial-cluster. One is enough.
        list("self-repair-from", "") => self_repair_from: Vec<String> = urls::optional;
        /// Version of etcd that must be able to start on the data directory: 3.5, 3.6, 3.7 or off. The directory
        /// remembers this rollback mode, and a migration from etcd turns it on.
        text("etcd-rollback", "") => etcd_rollback: Option<RollbackSetting> = config::rollback_mode;
        /// The older name of --etcd-rollback.
        text("way-back", "") => way_back: Option<RollbackSetting> = config::rollback_mode;
        /// Where the cluster is archived continuously: file:///PATH, s3://BUCKET/PATH, gs:// or az://.
        text("archive-url", "") => archive_url: Option<String> = archive::url;
        /// Target for the archive's lag (RPO). The lag grows while the archive is slow or unreachable.
        duration("archive-interval", "10s") => archive_interval: Duration;
        /// Window for point-in-time restores; older data is deleted.
        duration("archive-retention", "720h") => archive_retention: Duration;
        /// Compresses what this member writes to the archive.
        switch("archive-compression", "true") => archive_compression: bool;
        /// Public keys (age) to which the archive is encrypted, or files with such keys, separated by commas.
        list("archive-recipients", "").empty(Required)
            => archive_recipients: IfUsed<Option<String>> = if_used(archive::recipients);
        /// Calls to audit: none, writes (all that change something) or all.
        text("audit-log-level", "none") => audit_log_level: Option<AuditLevel> = log::audit_level;
        /// Where the audit log goes: stderr, stdout and files, separated by commas. Log rotation applies to its files,
        /// too.
        list("audit-log-outputs", "stderr") => audit_log_outputs: Vec<LogOutput> = log::audit_outputs;
        /// Memory for requests, responses and events in transit. Prefer --memory-limit-bytes, which gives them a
        /// quarter of its value, and do not set both.
        count("client-memory-bytes", "0") => client_memory_bytes: usize;
        /// Memory that the member sizes itself for; 0 follows the limit of its cgroup, or the machine.
        count("memory-limit-bytes", "0") => memory_limit_bytes: usize;
        /// Directory in which the flight recorder keeps this member's inputs.
        path("recorder-dir", "") => recorder_dir: Option<PathBuf>;
        /// Maximum size of the recording; 0 is four times the state, and at least 1 GiB.
        count("recorder-size", "0") => recorder_size: u64;
        /// Runtime of the server: tokio, glommio (io_uring) or auto.
        text("runtime", "tokio") => runtime: RuntimeChoice = RuntimeChoice::of;
        /// How tokio's commits reach the write-ahead log: map, write or auto.
        text("wal-commit", "auto") => wal_commit: CommitMethod = runtime::commit_method;
    }

    // etcd has no flags for these.
    "Only in a file" {
        /// Common names, one of which a client's certificate must have.
        list(CLIENT_NAMES, "").empty(Refused).at(&[CLIENTS, "allowed-cn"]) => client_cert_allowed_cn: Vec<String>;
        /// Serves metrics to hosts that their certificate does not name.
        switch("client-transport-security.skip-client-san-verification", "false")
            .at(&[CLIENTS, "skip-client-san-verification"]) => skip_client_san_verification: bool;
        /// Name that the certificate of each peer must have when this member connects to it.
        text("PeerTLSInfo.ServerName", "").at(&["PeerTLSInfo", "ServerName"]) => peer_server_name: Option<String>;
        /// Name that the certificate of the discovery service must have.
        text("discovery-config.client.secure.server-name", "")
            .at(&["discovery-config", "client", "secure", "server-name"]) => discovery_server_name: Option<String>;
    }
}
