//! The table of flags.

use super::Kind::{Count, Duration, Integer, Switch, Text};
use super::{Flag, Group};

const NO_DISCOVERY: &str = "v2 discovery is gone: see --discovery-token and --discovery-srv";
const NO_KEEPING: &str = "the discovery service is polled every second";
const NO_BACKEND: &str = "there is no bbolt backend";
const NO_TUNING: &str = "the timeout is always 5s";
const NO_SOCKETS: &str = "listeners set the socket options that they need";

const fn text(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Text, name, default, help)
}

const fn switch(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Switch, name, default, help)
}

const fn integer(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Integer, name, default, help)
}

const fn count(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Count, name, default, help)
}

const fn duration(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Duration, name, default, help)
}

/// All of them, in the order and the groups of etcd's help; keel's own come last.
pub const GROUPS: &[Group] = &[
    Group { name: "Member", flags: MEMBER },
    Group { name: "Clustering", flags: CLUSTERING },
    Group { name: "Security", flags: SECURITY },
    Group { name: "Auth", flags: AUTH },
    Group { name: "Profiling and Monitoring", flags: MONITORING },
    Group { name: "Logging", flags: LOGGING },
    Group { name: "Distributed tracing", flags: TRACING },
    Group { name: "Features", flags: FEATURES },
    Group { name: "Unsafe features", flags: UNSAFE },
    Group { name: "Autopilot", flags: AUTOPILOT },
    Group { name: "Shadow", flags: SHADOW },
    Group { name: "Beyond etcd", flags: OWN },
];

const MEMBER: &[Flag] = &[
    text(
        "config-file",
        "",
        "YAML or JSON file with all settings; other flags and variables are then ignored.",
    ),
    text("name", "default", "Human-readable name of this member, as used in --initial-cluster."),
    text("data-dir", "", "Directory of this member's data; by default ${name}.etcd."),
    text(
        "wal-dir",
        "",
        "Separate directory for the write-ahead log, for example on a faster disk.",
    ),
    count("snapshot-count", "10000", "Log entries between two checkpoints."),
    count("heartbeat-interval", "100", "Milliseconds between two heartbeats of a leader."),
    count(
        "election-timeout",
        "1000",
        "Milliseconds without a heartbeat after which followers hold an election.",
    ),
    switch(
        "initial-election-tick-advance",
        "true",
        "Shortens the first election timeout after a start.",
    )
    .moot("a lone member leads at once, others always wait the whole timeout"),
    text("listen-peer-urls", "http://localhost:2380", "URLs to listen on for other members."),
    text("listen-client-urls", "http://localhost:2379", "URLs to listen on for clients."),
    text(
        "listen-client-http-urls",
        "",
        "URLs for the JSON gateway and the HTTP endpoints only; --listen-client-urls then serve \
         gRPC only.",
    ),
    count("max-snapshots", "5", "Maximum checkpoints to keep; 0 limits only their size."),
    count("max-wals", "5", "Maximum older WAL files to keep; 0 keeps all while there is room."),
    switch("memory-mlock", "false", "Keeps the server's memory from being swapped out."),
    integer(
        "quota-backend-bytes",
        "0",
        "Size of the store in bytes above which puts are refused; 0 means 2 GiB.",
    ),
    text("backend-bbolt-freelist-type", "map", "How bbolt keeps its free pages.").moot(NO_BACKEND),
    duration("backend-batch-interval", "0s", "Maximum time between commits of the database.")
        .moot(NO_BACKEND),
    integer("backend-batch-limit", "0", "Maximum operations between commits of the database.")
        .moot(NO_BACKEND),
    count("max-txn-ops", "128", "Maximum number of operations in one transaction."),
    count("max-request-bytes", "1572864", "Maximum size of a client request, in bytes."),
    count(
        "max-concurrent-streams",
        "4294967295",
        "Maximum concurrent streams per client connection; 0 sets no limit.",
    ),
    duration("grpc-keepalive-min-time", "5s", "Minimum interval between client pings.")
        .moot("clients may send pings at any rate"),
    duration(
        "grpc-keepalive-interval",
        "2h",
        "Time without traffic after which the server pings a client; 0 turns pings off.",
    ),
    duration(
        "grpc-keepalive-timeout",
        "20s",
        "Timeout for the response to a ping, after which the connection is closed; 0 turns pings \
         off.",
    ),
    switch("socket-reuse-port", "false", "Sets SO_REUSEPORT on listeners.").moot(NO_SOCKETS),
    switch("socket-reuse-address", "false", "Sets SO_REUSEADDR on listeners.").moot(NO_SOCKETS),
    switch("enable-grpc-gateway", "true", "Serves the API as JSON under /v3/."),
    duration("raft-read-timeout", "5s", "Timeout for reads from a peer's connection.")
        .moot(NO_TUNING),
    duration("raft-write-timeout", "5s", "Timeout for writes to a peer's connection.")
        .moot(NO_TUNING),
    text(
        "feature-gates",
        "",
        "Features to turn on or off, as Name=true,Name=false; see the list of gates.",
    ),
];

const CLUSTERING: &[Flag] = &[
    text(
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "URLs at which the other members reach this one.",
    ),
    text(
        "initial-cluster",
        "",
        "Initial members, as name=url,name=url; only used by a new member.",
    ),
    text(
        "initial-cluster-state",
        "new",
        "new to bootstrap a cluster, existing to join one; only used by a new member.",
    ),
    text(
        "initial-cluster-token",
        "etcd-cluster",
        "Token that tells clusters with equal URLs apart; only used by a new member.",
    ),
    text(
        "advertise-client-urls",
        "http://localhost:2379",
        "URLs at which clients reach this member, as the member list shows them.",
    ),
    text("discovery", "", "URL of a v2 discovery service.").gone(NO_DISCOVERY),
    text("discovery-token", "", "Token of the cluster to bootstrap, at a discovery service.")
        .at(&["discovery-config", "token"]),
    text("discovery-endpoints", "", "Endpoints of the etcd cluster that is the discovery service.")
        .at(&["discovery-config", "client", "endpoints"]),
    duration("discovery-dial-timeout", "2s", "Timeout for connecting to the discovery service.")
        .at(&["discovery-config", "client", "dial-timeout"]),
    duration("discovery-request-timeout", "5s", "Timeout for a request to the discovery service.")
        .at(&["discovery-config", "client", "request-timeout"]),
    duration("discovery-keepalive-time", "2s", "Time between two pings of the discovery service.")
        .at(&["discovery-config", "client", "keepalive-time"])
        .moot(NO_KEEPING),
    duration(
        "discovery-keepalive-timeout",
        "6s",
        "Timeout for the discovery service's response to a ping.",
    )
    .at(&["discovery-config", "client", "keepalive-timeout"])
    .moot(NO_KEEPING),
    switch(
        "discovery-insecure-transport",
        "true",
        "Connects to the discovery service without TLS.",
    )
    .at(&["discovery-config", "client", "secure", "insecure-transport"]),
    switch(
        "discovery-insecure-skip-tls-verify",
        "false",
        "Accepts any certificate of the discovery service; for tests only.",
    )
    .at(&["discovery-config", "client", "secure", "insecure-skip-tls-verify"]),
    text("discovery-cert", "", "Client certificate file for the discovery service.").at(&[
        "discovery-config",
        "client",
        "secure",
        "cert",
    ]),
    text("discovery-key", "", "Key file for --discovery-cert.").at(&[
        "discovery-config",
        "client",
        "secure",
        "key",
    ]),
    text("discovery-cacert", "", "File of CAs that sign the discovery service's certificate.")
        .at(&["discovery-config", "client", "secure", "cacert"]),
    text("discovery-user", "", "User at the discovery service, as name or name:password.").at(&[
        "discovery-config",
        "client",
        "auth",
        "username",
    ]),
    text("discovery-password", "", "Password of --discovery-user.").at(&[
        "discovery-config",
        "client",
        "auth",
        "password",
    ]),
    text("discovery-fallback", "exit", "What to do if v2 discovery fails.").gone(NO_DISCOVERY),
    text("discovery-proxy", "", "HTTP proxy for a v2 discovery service.").gone(NO_DISCOVERY),
    text("discovery-srv", "", "DNS domain whose SRV records name the initial members."),
    text("discovery-srv-name", "", "Suffix of the SRV records' service name."),
    switch(
        "strict-reconfig-check",
        "true",
        "Refuses membership changes that would leave the cluster without a quorum.",
    ),
    switch(
        "pre-vote",
        "true",
        "Lets a member ask whether it could win before it starts an election.",
    ),
    text(
        "auto-compaction-retention",
        "0",
        "History to keep, as a time or a number of revisions; 0 turns auto-compaction off.",
    ),
    text(
        "auto-compaction-mode",
        "periodic",
        "Whether the retention is a time (periodic; a bare number counts hours) or revisions \
         (revision).",
    ),
    text("v2-deprecation", "write-only", "Phase of the v2 store's deprecation.")
        .moot("there is no v2 store"),
];

const CLIENTS: &str = "client-transport-security";
const PEERS: &str = "peer-transport-security";

const SECURITY: &[Flag] = &[
    text("cert-file", "", "Certificate file of the client port.").at(&[CLIENTS, "cert-file"]),
    text("key-file", "", "Key file of the client port.").at(&[CLIENTS, "key-file"]),
    switch("client-cert-auth", "false", "Requires a certificate of each client.")
        .at(&[CLIENTS, "client-cert-auth"]),
    text(
        "client-cert-file",
        "",
        "Client certificate file for this member's own requests to client URLs.",
    )
    .at(&[CLIENTS, "client-cert-file"]),
    text("client-key-file", "", "Key file for --client-cert-file.")
        .at(&[CLIENTS, "client-key-file"]),
    text("client-crl-file", "", "File of revoked client certificates."),
    text(
        "client-cert-allowed-hostname",
        "",
        "Host names, one of which a client's certificate must have.",
    )
    .at(&[CLIENTS, "allowed-hostname"]),
    text("trusted-ca-file", "", "File of CAs that sign clients' certificates.")
        .at(&[CLIENTS, "trusted-ca-file"]),
    switch("auto-tls", "false", "Serves clients with a certificate that the server generates.")
        .at(&[CLIENTS, "auto-tls"]),
    text("peer-cert-file", "", "Certificate file of the peer port.").at(&[PEERS, "cert-file"]),
    text("peer-key-file", "", "Key file of the peer port.").at(&[PEERS, "key-file"]),
    switch("peer-client-cert-auth", "false", "Requires a certificate of each peer.")
        .at(&[PEERS, "client-cert-auth"]),
    text(
        "peer-client-cert-file",
        "",
        "Client certificate file for requests to peers; --peer-cert-file if unset.",
    )
    .at(&[PEERS, "client-cert-file"]),
    text("peer-client-key-file", "", "Key file for --peer-client-cert-file.")
        .at(&[PEERS, "client-key-file"]),
    text("peer-trusted-ca-file", "", "File of CAs that sign peers' certificates.")
        .at(&[PEERS, "trusted-ca-file"]),
    text("peer-cert-allowed-cn", "", "Common names, one of which a peer's certificate must have.")
        .at(&[PEERS, "allowed-cn"]),
    text(
        "peer-cert-allowed-hostname",
        "",
        "Host names, one of which a peer's certificate must have.",
    )
    .at(&[PEERS, "allowed-hostname"]),
    switch("peer-auto-tls", "false", "Uses a certificate that the server generates for peers.")
        .at(&[PEERS, "auto-tls"]),
    switch(
        "peer-skip-client-san-verification",
        "false",
        "Accepts peers from hosts that their certificate does not name.",
    )
    .at(&[PEERS, "skip-client-san-verification"]),
    count(
        "self-signed-cert-validity",
        "1",
        "Years for which certificates of --auto-tls and --peer-auto-tls are valid.",
    ),
    text("peer-crl-file", "", "File of revoked peer certificates."),
    text("cipher-suites", "", "TLS 1.2 cipher suites to accept; all secure ones if empty."),
    text("tls-min-version", "TLS1.2", "Oldest TLS version to accept: TLS1.2 or TLS1.3."),
    text("tls-max-version", "", "Newest TLS version to accept: TLS1.2 or TLS1.3."),
    text("cors", "*", "Origins whose web pages may call the JSON gateway; * allows all."),
    text(
        "host-whitelist",
        "*",
        "Host names under which clients may call a port without TLS; * allows all.",
    ),
];

const AUTH: &[Flag] = &[
    text(
        "auth-token",
        "simple",
        "Kind of tokens: simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=METHOD,ttl=TIME.",
    ),
    count("bcrypt-cost", "10", "Cost of hashing a password, from 4 to 31; each step doubles it."),
    count("auth-token-ttl", "300", "Seconds after which an unused simple token expires."),
];

const MONITORING: &[Flag] = &[
    switch("enable-pprof", "false", "Serves profiles of Go's runtime under /debug/pprof/.")
        .moot("there is no Go runtime to profile"),
    text(
        "metrics",
        "basic",
        "extensive adds histograms of each method's duration to the metrics; basic does not.",
    ),
    text("listen-metrics-urls", "", "Additional URLs for /metrics and the health endpoints."),
];

const LOGGING: &[Flag] = &[
    text("logger", "zap", "Library that writes the log.").missing("zap's format is the only one"),
    text(
        "log-outputs",
        "default",
        "Where the log goes: stderr (default), stdout and files, separated by commas, or \
         systemd/journal alone.",
    ),
    text("log-level", "info", "Minimum log level: debug, info, warn, error, panic or fatal."),
    text("log-format", "json", "Log format: json or console."),
    switch("enable-log-rotation", "false", "Rotates log files by size."),
    text(
        "log-rotation-config-json",
        "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}",
        "Size at which a log file is rotated (maxsize, MB); how long (maxage, days) and how many \
         rotated files are kept; whether their names have the local time, and whether they are \
         compressed.",
    ),
    duration(
        "warning-unary-request-duration",
        "300ms",
        "Duration above which a request is logged as slow.",
    ),
];

const TRACING: &[Flag] = &[
    switch("enable-distributed-tracing", "false", "Sends spans to an OpenTelemetry collector."),
    text("distributed-tracing-address", "localhost:4317", "Address of the collector."),
    text(
        "distributed-tracing-service-name",
        "etcd",
        "Service name in spans, equal on all members.",
    ),
    text("distributed-tracing-instance-id", "", "Instance id in spans, different on each member."),
    integer("distributed-tracing-sampling-rate", "0", "Traces to sample per million."),
];

const FEATURES: &[Flag] = &[
    duration("corrupt-check-time", "0s", "Interval between corruption checks; 0 turns them off."),
    duration(
        "compact-hash-check-time",
        "1m",
        "Interval between compaction hash checks, with the gate CompactHashCheck.",
    ),
    integer("compaction-batch-limit", "1000", "Maximum key versions per compaction batch."),
    duration(
        "compaction-sleep-interval",
        "0s",
        "Pause between compaction batches; 0 for none, since a compaction yields to requests anyway.",
    ),
    duration(
        "watch-progress-notify-interval",
        "10m",
        "Time between two progress notifications of a watch that asked for them.",
    ),
    duration(
        "warning-apply-duration",
        "100ms",
        "Duration above which applying a request is logged as slow.",
    ),
    count(
        "bootstrap-defrag-threshold-megabytes",
        "0",
        "Free space above which the store is defragmented at startup; 0 for never.",
    ),
    integer("max-learners", "1", "Maximum number of learners."),
    duration("downgrade-check-time", "5s", "Time between two checks of a downgrade's progress.")
        .moot("the leader checks whenever a member reports another version"),
    count(
        "snapshot-catchup-entries",
        "5000",
        "Log entries before a checkpoint that are kept for slow followers.",
    ),
];

const UNSAFE: &[Flag] = &[
    switch(
        "force-new-cluster",
        "false",
        "Forces a new single-member cluster from this member's data, if the others are permanently lost.",
    ),
    switch(
        "unsafe-no-fsync",
        "false",
        "Acknowledges writes before they are synced to disk. A crash of the machine can then lose or corrupt data.",
    ),
];

const AUTOPILOT: &[Flag] = &[
    text(
        "autopilot-peers",
        "",
        "Turns the autopilot on: the peer URLs of all members, one URL with {n} for 0 to size-1, or \
         srv+http://NAME or srv+https://NAME for the SRV records of a DNS name.",
    ),
    text(
        "autopilot-name",
        "",
        "Name of this deployment, the same on all its members and on no others; by default the first entry of \
         --autopilot-peers.",
    ),
    count(
        "autopilot-size",
        "0",
        "Number of members, at most 9. Required with {n} or a DNS name; with a list, how many of \
         its first entries to use, or 0 for all.",
    ),
    text(
        "autopilot-root-password-file",
        "",
        "Enables authentication before any client is served. If the user root is missing, it gets the password in this file.",
    ),
    switch(
        "autopilot-found-alone",
        "false",
        "Allows bootstrapping a single-member cluster. Remove it after the first start, or a lost \
         volume starts an empty cluster.",
    ),
    switch(
        "autopilot-restore",
        "false",
        "If all members are empty, restores their deployment's latest state from --archive-url.",
    ),
    text(
        "autopilot-restore-from",
        "",
        "Snapshot or archive that members restore once, when all are empty: a path or URL, then options such as ?deployment=NAME&at=TIME.",
    ),
    text(
        "archive-identity",
        "",
        "Identity files (age) with which the autopilot decrypts an archive or a snapshot, \
         separated by commas.",
    ),
];

const SHADOW: &[Flag] = &[
    text(
        "shadow-of",
        "",
        "Client URLs of a cluster's voters. This member joins them as a shadow, which compares its data \
         with theirs and serves nobody. It takes a learner slot, by default the only one.",
    ),
    switch("shadow-dry-run", "false", "Checks whether a shadow can join, and exits."),
    text("shadow-cacert", "", "File of CAs that sign the certificates at --shadow-of."),
    text("shadow-cert", "", "Client certificate for --shadow-of."),
    text("shadow-key", "", "Key of --shadow-cert."),
    text("shadow-user", "root", "User at --shadow-of, with the role root."),
    text("shadow-password-file", "", "File with the password of --shadow-user."),
    duration(
        "shadow-interval",
        "30s",
        "How often a shadow asks the voters for figures and hashes. Ten intervals lie between two \
         passes over all keys.",
    ),
];

const OWN: &[Flag] = &[
    switch(
        "compact-at-quota",
        "false",
        "Compacts the oldest history when the store has reached 90% of its quota, so that only \
         live data can stop writes.",
    ),
    integer(
        "leader-priority",
        "50",
        "Priority of this member as the leader, from 0 to 100. The healthy member with the \
         highest one leads.",
    ),
    switch(
        "redirect-clients",
        "true",
        "Redirects clients to their other endpoints while this member cannot serve. With false \
         they wait, as with etcd.",
    ),
    switch(
        "disconnect-clients",
        "false",
        "Refuses the calls of all clients while this member cannot serve, so that more libraries fail \
         over. Leave it off if a client can reach only this member. It does nothing with \
         --redirect-clients=false.",
    ),
    switch(
        "self-repair",
        "false",
        "Lets a member whose files are damaged or lost restore its state from the others.",
    ),
    text(
        "self-repair-from",
        "",
        "Peer URLs of members that --self-repair asks, besides those of --initial-cluster. One is enough.",
    ),
    text(
        "etcd-rollback",
        "",
        "Version of etcd that must be able to start on the data directory: 3.5, 3.6, 3.7 or \
         off. The directory remembers this rollback mode, and a migration from etcd turns it \
         on.",
    ),
    text("way-back", "", "The older name of --etcd-rollback."),
    text(
        "archive-url",
        "",
        "Where the cluster is archived continuously: file:///PATH, s3://BUCKET/PATH, gs:// or az://.",
    ),
    duration(
        "archive-interval",
        "10s",
        "Target for the archive's lag (RPO). The lag grows while the archive is slow or unreachable.",
    ),
    duration(
        "archive-retention",
        "720h",
        "Window for point-in-time restores; older data is deleted.",
    ),
    switch("archive-compression", "true", "Compresses the archive once all members can read that."),
    text(
        "archive-recipients",
        "",
        "Public keys (age) to which the archive is encrypted, or files with such keys, separated \
         by commas.",
    ),
    text(
        "audit-log-level",
        "none",
        "Calls to audit: none, writes (all that change something) or all.",
    ),
    text(
        "audit-log-outputs",
        "stderr",
        "Where the audit log goes: stderr, stdout and files, separated by commas. Log rotation \
         applies to its files, too.",
    ),
    count(
        "client-memory-bytes",
        "0",
        "Memory for requests, responses and events in transit. Prefer --memory-limit-bytes, \
         which gives them a quarter of its value, and do not set both.",
    ),
    count(
        "memory-limit-bytes",
        "0",
        "Memory that the member sizes itself for; 0 follows the limit of its cgroup, or the machine.",
    ),
    text("recorder-dir", "", "Directory in which the flight recorder keeps this member's inputs."),
    count(
        "recorder-size",
        "0",
        "Maximum size of the recording; 0 is four times the state, and at least 1 GiB.",
    ),
    text("runtime", "tokio", "Runtime of the server: tokio, glommio (io_uring) or auto."),
    text(
        "wal-commit",
        "auto",
        "How tokio's commits reach the write-ahead log: map, write or auto.",
    ),
];
