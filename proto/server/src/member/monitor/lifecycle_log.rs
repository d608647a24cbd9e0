//! The log lines of a server's start and stop, with etcd's texts, for which scripts wait.

use crate::api::VERSION;
use crate::identity::TokenKind;
use crate::member::config::traffic::Traffic;
use crate::member::config::{Config, Listen, SET_MEMBER_LOCAL_ADDR, StartupLine};
use keel_core::View;
use keel_host::logger::{Logger, go_duration};
use serde_json::Value;

/// Before the directory is read and the ports are bound.
pub fn beginning(logger: &Logger, config: &Config) {
    let initialized = config.data_dir.join("member").exists();
    let data_dir = Value::from(config.data_dir.display().to_string());
    let (msg, kind) = match initialized {
        true => ("server has already been initialized", "member"),
        false => ("Initialize and start etcd server", "empty"),
    };
    logger.info(msg, &[("data-dir", data_dir.clone()), ("dir-type", kind.into())]);
    let clients = ("listen-client-urls", urls(&config.listen_client));
    logger.info("configuring client listeners", &[clients]);

    let node = &config.node;
    let peers = config.cluster.members.values();
    let initial: Vec<String> = peers
        .flat_map(|member| member.peer_urls.iter().map(|url| format!("{}={url}", member.name)))
        .collect();
    let mut fields = vec![
        ("etcd-version", VERSION.into()),
        ("keel-version", env!("CARGO_PKG_VERSION").into()),
        ("member-initialized", initialized.into()),
        ("name", config.node.name.as_str().into()),
        ("data-dir", data_dir),
        ("member-dir", config.data_dir.join("member").display().to_string().into()),
        ("heartbeat-interval", go_duration(node.heartbeat).into()),
        ("election-timeout", go_duration(node.election).into()),
        ("snapshot-count", node.snapshot_count.into()),
        ("snapshot-catchup-entries", node.catch_up_entries.into()),
        ("initial-advertise-peer-urls", config.advertise_peer_urls.clone().into()),
        ("advertise-client-urls", config.node.client_urls.clone().into()),
        ("listen-client-urls", urls(&config.listen_client)),
        ("listen-metrics-urls", urls(&config.listen_metrics)),
        ("cors", config.limits.access.origins.clone().into()),
        ("host-whitelist", config.limits.access.hosts.clone().into()),
        ("initial-cluster", initial.join(",").into()),
        ("quota-backend-bytes", node.quota_bytes.into()),
        ("max-request-bytes", config.limits.request_bytes.into()),
        ("max-concurrent-streams", config.limits.concurrent_streams.into()),
        ("pre-vote", node.pre_vote.into()),
    ];
    fields.extend(config.shown.iter().map(|(key, value)| (key.as_str(), value.clone())));
    logger.info("starting an etcd server", &fields);
    if config.gates.iter().any(|gate| gate.name == SET_MEMBER_LOCAL_ADDR && gate.on) {
        let urls = [("advertise-peer-urls", config.advertise_peer_urls.clone().into())];
        match config.local_peer_address() {
            Some(addr) => logger
                .info("setting member local address", &[("LocalAddr", addr.to_string().into())]),
            None => logger.warn(
                "unable to set a member local address due to lack of suitable local addresses",
                &urls,
            ),
        }
    }
    remarks(logger, config);
}

/// The remarks about the settings.
pub fn remarks(logger: &Logger, config: &Config) {
    for StartupLine { warns, text, fields } in &config.remarks {
        if *warns {
            logger.warn(text, fields);
        } else {
            logger.info(text, fields);
        }
    }
}

/// After the state is recovered: the member's ids and the state's revision.
pub fn recovered(logger: &Logger, tokens: &TokenKind, node: &keel_core::Config, view: &View) {
    if matches!(tokens, TokenKind::Simple) {
        logger.warn("simple token is not cryptographically signed", &[]);
    }
    logger.info("kvstore restored", &[("current-rev", view.kv.revision().into())]);
    let version = match view.cluster.version.as_str() {
        "" => "to_be_decided",
        decided => decided,
    };
    let fields = [
        ("local-member-id", node.id.to_string().into()),
        ("local-server-version", VERSION.into()),
        ("cluster-id", format!("{:x}", node.cluster_id).into()),
        ("cluster-version", version.into()),
    ];
    logger.info("starting etcd server", &fields);
}

/// Authentication guards only the clients' port, which an operator who has enabled it may not expect.
pub(in crate::member) fn warn_of_open_peer_port(logger: &Logger, config: &Config, view: &View) {
    if config.has_open_peer_port && view.auth.is_enabled() {
        logger.warn(
            "authentication is enabled, but any user who reaches the peer port can read and change the store; \
             set --peer-client-cert-auth with --peer-cert-allowed-cn, or with a CA that signs only peers",
            &[],
        );
    }
}

/// In rollback mode: etcd would start on more history than its own quota admits.
pub(in crate::member) fn warn_of_history_for_etcd(logger: &Logger, config: &Config) {
    if config.compacts_at_quota {
        let text = "--compact-at-quota keeps more history than fits etcd's quota: compact before a rollback, or give etcd a larger one";
        logger.warn(text, &[]);
    }
}

/// When a listener is served.
pub fn serving(logger: &Logger, config: &Config, traffic: Traffic, listen: &Listen) {
    if traffic == Traffic::Metrics {
        let address = Value::from(listen.url.as_str());
        return logger.info("serving metrics", &[("address", address)]);
    }
    logger.info("ready to serve client requests", &[]);
    let fields = [("traffic", traffic.name().into()), ("address", listen.addr.to_string().into())];
    if !listen.is_secure() || config.is_tls_optional(listen, traffic.endpoint()) {
        logger.info("serving client traffic insecurely; this is strongly discouraged!", &fields);
    }
    if listen.is_secure() {
        logger.info("serving client traffic securely", &fields);
    }
}

/// When the server begins to stop.
pub fn closing(logger: &Logger, config: &Config) {
    logger.info("closing etcd server", &member_fields(config));
}

/// When the server has stopped.
pub fn closed(logger: &Logger, config: &Config) {
    logger.info("closed etcd server", &member_fields(config));
}

fn member_fields(config: &Config) -> [(&'static str, Value); 4] {
    [
        ("name", config.node.name.as_str().into()),
        ("data-dir", config.data_dir.display().to_string().into()),
        ("advertise-peer-urls", config.advertise_peer_urls.clone().into()),
        ("advertise-client-urls", config.node.client_urls.clone().into()),
    ]
}

fn urls(listens: &[Listen]) -> Value {
    listens.iter().map(|listen| Value::from(listen.url.as_str())).collect()
}
