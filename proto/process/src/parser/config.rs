//! From the flags' values to the server's configuration, with etcd's checks.

mod check_files;

use super::compaction::{self, auto_compaction};
use super::discovery::{self, has_begun};
use super::flags::{FlagText, Options};
use super::log::logs;
use super::remarks::{WATCH_PROGRESS_MIN, remarks};
use super::settings::Settings;
use super::tls::PortsTls;
use super::{archive, authentication, autopilot, protection, runtime, shadow};
use keel_core::NodeId;
use keel_core::limits::{LEADER_PRIORITY_DEFAULT, LEADER_PRIORITY_MAX, QUOTA_DEFAULT};
use keel_core::members::Cluster;
use keel_core::storage::planner::FileOptions;
use keel_host::settings::SettingError;
use keel_server::api::{Access, CLUSTER_VERSION};
use keel_server::config::{
    Config, CorruptionChecks, InitialMembership, Limits, RecorderConfig, RollbackSetting,
    check_intervals,
};
use keel_server::telemetry::spans::{RATE_MAX, Tracing};
use keel_server::telemetry::timing::SlowThresholds;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use serde_json::Value;
use std::time::Duration;

/// Minimum size of a recording, in bytes.
const RECORDER_MIN: u64 = 8 * 1024 * 1024;
/// Number of requests that may wait for the driver.
const INBOX: usize = 16_384;

/// Settings that are valid, and fit each other and the data directory.
///
/// The chart runs `check-flags` without the members' secrets. So nothing up to here changes
/// anything, asks the network, or reads a file that a flag names.
pub struct CheckedConfig {
    /// The value of each flag.
    pub options: Options,
    tls: PortsTls,
    /// It lacks what `with_files` adds.
    config: Config,
}

impl CheckedConfig {
    /// Parses and checks the settings.
    pub fn of(settings: &Settings) -> Result<CheckedConfig, SettingError> {
        let options = Options::of(&autopilot::overruled(settings))?;
        protection::check(&options)?;
        CheckedConfig::of_options(options)
    }

    /// Checks options whose protections hold, as after discovery has changed them.
    pub fn of_options(options: Options) -> Result<CheckedConfig, SettingError> {
        shadow::check(&options)?;
        if options.written.is_explicit(flag!("listen-client-urls"))
            && !options.written.is_explicit(flag!("advertise-client-urls"))
        {
            return Err(SettingError::new(
                "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            ));
        }
        let autopilot = autopilot::autopilot(&options)?;
        discovery::check(&options)?;
        authentication::check(&options)?;
        archive::check(&options)?;
        runtime::check(&options)?;
        let mut config = Config { autopilot, owns_process: true, ..member_config(&options)? };
        let tls = PortsTls::of(&options, &config)?;
        config.tls = tls.credentials(&options);
        Ok(CheckedConfig { options, tls, config })
    }

    /// The configuration, with the keys and passwords that the flags name, and the archive.
    pub(super) fn with_files(&self) -> Result<Config, SettingError> {
        let (options, mut config) = (&self.options, self.config.clone());
        if let Some(autopilot) = &mut config.autopilot {
            autopilot::read_files(options, autopilot)?;
        }
        config.authentication.tokens = authentication::tokens(options)?;
        config.archive = archive::open(options)?;
        let is_restricted = super::tls::are_peers_restricted(options);
        config.has_open_peer_port = !is_restricted;
        config.shown.push((String::from("peers-restricted"), is_restricted.into()));
        Ok(config)
    }

    /// The same with its certificates. Creates those that the server makes itself.
    pub fn with_certificates(&self) -> Result<Config, SettingError> {
        let mut config = self.with_files()?;
        self.tls.prepare(&self.options, &mut config)?;
        Ok(config)
    }

    /// What a health check needs to reach the server.
    pub fn for_health_check(self) -> Config {
        let mut config = self.config;
        config.tls.to_clients = Some(self.tls.to_itself());
        config
    }
}

/// All that follows from the values of the flags alone.
pub(super) fn member_config(options: &Options) -> Result<Config, SettingError> {
    let (cluster, id) = cluster(options)?;
    let (log, audit) = logs(options)?;
    let node = node(options, id, cluster.id)?;
    Ok(Config {
        wal_dir: options.wal_dir.clone(),
        listen_client: options.listen_client_urls.clone(),
        listen_client_http: options.listen_client_http_urls.clone(),
        listen_metrics: options.listen_metrics_urls.clone(),
        listen_peer: options.listen_peer_urls.clone(),
        // As in etcd, a member without data has no others to forget, and starts as without the flag.
        initial: match options.force_new_cluster && has_begun(options)? {
            true => InitialMembership::Alone,
            false => options.initial_cluster_state,
        },
        self_repair: options.self_repair,
        repair_from: options.self_repair_from.clone(),
        way_back: rollback(options)?,
        stay_resident: options.memory_mlock,
        checks: corruption_checks(options)?,
        compaction_pace: compaction::pace(options),
        advertise_peer_urls: options.initial_advertise_peer_urls.clone(),
        files: FileOptions {
            segments_kept: options.max_wals,
            checkpoints_kept: options.max_snapshots,
            ..FileOptions::default()
        },
        limits: limits(options)?,
        log,
        audit,
        gates: options.feature_gates.all.clone(),
        shown: shown(options),
        remarks: remarks(options),
        defragment_from: options.bootstrap_defrag_threshold_megabytes.saturating_mul(1024 * 1024),
        backend: options.wal_commit,
        tracing: tracing(options)?,
        recording: recording(options)?,
        leader_priority: options.leader_priority,
        redirects_clients: options.redirect_clients,
        disconnects_clients: options.disconnect_clients,
        compacts_at_quota: options.compact_at_quota,
        skips_syncs: options.unsafe_no_fsync,
        peer_read_timeout: options.raft_read_timeout,
        ..Config::new(options.data_dir(), node, cluster, authentication::passwords(options))
    })
}

fn node(options: &Options, id: NodeId, cluster_id: u64) -> Result<keel_core::Config, SettingError> {
    check_intervals(options.heartbeat_interval, options.election_timeout)?;
    let quota = options.quota_backend_bytes;
    Ok(keel_core::Config {
        id,
        cluster_id,
        name: options.name.clone(),
        client_urls: options.advertise_client_urls.clone(),
        version: CLUSTER_VERSION.to_owned(),
        heartbeat: options.heartbeat_interval,
        election: options.election_timeout,
        pre_vote: options.pre_vote,
        snapshot_count: options.snapshot_count,
        catch_up_entries: options.snapshot_catchup_entries,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: options.feature_gates.on("LeaseCheckpoint"),
        quota_bytes: if quota == 0 { QUOTA_DEFAULT } else { quota },
        strict_reconfig: options.strict_reconfig_check,
        // The autopilot removes a member that has lost its files, and takes it back as a learner.
        learners_max: options.max_learners.max(options.autopilot_peers.is_some().into()),
        auto_compaction: auto_compaction(options)?,
    })
}

pub(super) fn millis(flag: FlagText<'_>) -> Result<Duration, SettingError> {
    flag.plain().map(Duration::from_millis)
}

pub(super) fn leader_priority(flag: FlagText<'_>) -> Result<u8, SettingError> {
    let priority = flag.text().parse().ok().filter(|priority| *priority <= LEADER_PRIORITY_MAX);
    priority.ok_or_else(|| flag.invalid(format!("must be 0 to {LEADER_PRIORITY_MAX}")))
}

/// The cluster that a member with an empty disk starts in, and the member's id. A member that has
/// started before knows both from its directory, so an outdated or missing list does no harm there,
/// as in etcd; the members on it can still be asked for a lost state.
fn cluster(options: &Options) -> Result<(Cluster, NodeId), SettingError> {
    let token = &options.initial_cluster_token;
    let written = options.initial_cluster.clone().unwrap_or_else(|| own_member_list(options));
    let initial = InitialCluster::parse(&written);
    let begins = |initial: &InitialCluster| {
        // The list drops blanks before names.
        let mine = initial.urls_of(options.name.trim_start())?;
        Ok((initial.cluster(token)?, member_id(mine, token)))
    };
    match initial.as_ref().map_err(String::clone).and_then(begins) {
        Err(_) if has_begun(options)? => {
            let named = initial.and_then(|initial| initial.cluster(token));
            Ok((named.unwrap_or_default(), member_id(&options.initial_advertise_peer_urls, token)))
        }
        found => found.map_err(SettingError::new),
    }
}

/// This member alone, in the format of `--initial-cluster`.
pub fn own_member_list(options: &Options) -> String {
    let urls = options.initial_advertise_peer_urls.iter();
    urls.map(|url| format!("{}={url}", options.name)).collect::<Vec<_>>().join(",")
}

pub(super) fn cluster_state(flag: FlagText<'_>) -> Result<InitialMembership, SettingError> {
    match flag.text() {
        "new" => Ok(InitialMembership::New),
        "existing" => Ok(InitialMembership::Existing),
        other => Err(SettingError::syntax(format!(
            "invalid value {other:?} for flag -initial-cluster-state"
        ))),
    }
}

fn limits(options: &Options) -> Result<Limits, SettingError> {
    Ok(Limits {
        request_bytes: options.max_request_bytes,
        memory_bytes: memory_budget(options)?,
        txn_ops: options.max_txn_ops,
        concurrent_streams: options.max_concurrent_streams,
        keepalive_interval: options.grpc_keepalive_interval,
        keepalive_timeout: options.grpc_keepalive_timeout,
        inbox: INBOX,
        slow: SlowThresholds {
            unary: options.warning_unary_request_duration,
            apply: options.warning_apply_duration,
        },
        extensive: options.metrics == "extensive",
        access: Access {
            hosts: options.host_whitelist.clone(),
            origins: options.cors.clone(),
            gateway: options.enable_grpc_gateway,
        },
        // As in etcd, there is a shortest interval: clients would be busy with nothing else.
        watch_progress: match options.watch_progress_notify_interval {
            Duration::ZERO => keel_core::limits::WATCH_PROGRESS_INTERVAL,
            every => every.max(WATCH_PROGRESS_MIN),
        },
    })
}

fn memory_budget(options: &Options) -> Result<usize, SettingError> {
    match (options.memory_limit_bytes, options.client_memory_bytes) {
        (0, quarter) => {
            keel_machine::memory_limit::client_memory(quarter, options.max_request_bytes)
        }
        (limit, 0) => keel_machine::memory_limit::budget_within(limit, options.max_request_bytes),
        _ => Err("--memory-limit-bytes replaces --client-memory-bytes: set only one".into()),
    }
    .map_err(SettingError::new)
}

fn corruption_checks(options: &Options) -> Result<CorruptionChecks, SettingError> {
    Ok(CorruptionChecks {
        // It makes each voter hash its database, and would end a shadow that has something to report.
        at_start: options.feature_gates.on("InitialCorruptCheck") && !shadow::is_on(options)?,
        every: options.corrupt_check_time,
        compactions: match options.feature_gates.on("CompactHashCheck") {
            true => options.compact_hash_check_time,
            false => Duration::ZERO,
        },
    })
}

pub(super) fn hash_check_time(flag: FlagText<'_>) -> Result<Duration, SettingError> {
    match flag.plain()? {
        Duration::ZERO => {
            Err(SettingError::new("--compact-hash-check-time must be >0 (set to 0s)"))
        }
        every => Ok(every),
    }
}

/// Neither of the flag's two names wins over the other, since `off` deletes etcd's files.
fn rollback(options: &Options) -> Result<Option<RollbackSetting>, SettingError> {
    match (options.etcd_rollback, options.way_back) {
        (Some(new), Some(old)) if new != old => Err(SettingError::new(
            "--etcd-rollback and its older name --way-back differ: set only one",
        )),
        (new, old) => Ok(new.or(old)),
    }
}

pub(super) fn rollback_mode(flag: FlagText<'_>) -> Result<Option<RollbackSetting>, SettingError> {
    let text = Some(flag.text().trim()).filter(|text| !text.is_empty());
    text.map(str::parse).transpose().map_err(|why| flag.invalid(why))
}

/// Where to send traces; `None` if tracing is off.
fn tracing(options: &Options) -> Result<Option<Tracing>, SettingError> {
    if !options.enable_distributed_tracing {
        return Ok(None);
    }
    if options.distributed_tracing_address.is_empty() {
        let place = options.written.place(flag!("distributed-tracing-address"));
        return Err(SettingError::new(format!("{place} is empty: name the collector")));
    }
    Ok(Some(Tracing {
        address: options.distributed_tracing_address.clone(),
        service: options.distributed_tracing_service_name.clone(),
        instance: options.distributed_tracing_instance_id.clone(),
        rate: options.distributed_tracing_sampling_rate.clone()?,
    }))
}

pub(super) fn sampling_rate(flag: FlagText<'_>) -> Result<u32, SettingError> {
    let rate: i64 = flag.plain()?;
    let why = match u32::try_from(rate) {
        Ok(rate @ ..=RATE_MAX) => return Ok(rate),
        _ if rate < 0 => String::from("tracing sampling rate must be positive"),
        _ => format!("tracing sampling rate must be less than {RATE_MAX}"),
    };
    Err(SettingError::new(format!("distributed tracing configurition is not valid: ({why})")))
}

/// The flight recorder's directory and size.
fn recording(options: &Options) -> Result<Option<RecorderConfig>, SettingError> {
    match (options.recorder_dir.clone(), options.recorder_size) {
        (None, _) if options.written.is_set(flag!("recorder-size")) => {
            Err(SettingError::new("--recorder-size requires --recorder-dir"))
        }
        (Some(_), bytes @ 1..RECORDER_MIN) => Err(SettingError::new(format!(
            "--recorder-size[{bytes}] is too small, and should be at least {RECORDER_MIN} bytes"
        ))),
        (dir, bytes) => Ok(dir.map(|dir| RecorderConfig { dir, bytes })),
    }
}

/// Further settings for the first log line.
fn shown(options: &Options) -> Vec<(String, Value)> {
    let flags = [
        flag!("initial-cluster-state"),
        flag!("initial-cluster-token"),
        flag!("auto-compaction-mode"),
    ];
    let mut shown = flags.map(|flag| (flag.to_owned(), options.written.text(flag).into())).to_vec();
    // As in etcd, another value has no effect.
    shown.push((String::from("v2-deprecation"), "write-only".into()));
    if options.leader_priority != LEADER_PRIORITY_DEFAULT {
        shown.push((String::from("leader-priority"), options.leader_priority.into()));
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::{Invocation, config};

    fn read(arg: &str) -> Config {
        let settings = Settings::of_line(&[arg]).with("data-dir", String::from("/nowhere/data"));
        config(&settings).expect("etcd takes it")
    }

    #[test]
    fn rollback_mode_has_two_names_that_must_agree() {
        let mode = |arg: &str, variable: &str| {
            let read = Settings::read([arg], [(variable.into(), "3.6".into())]);
            let Ok(Invocation::Serve(settings)) = read else { panic!("{read:?}") };
            config(&settings).map(|config| config.way_back).map_err(|error| error.line)
        };
        let enabled = Some("3.6".parse::<RollbackSetting>().expect("a version"));
        let file = tempfile::NamedTempFile::new().expect("there is room");
        let config_file = format!("--config-file={}", file.path().display());
        for (name, variable) in
            [("etcd-rollback", "ETCD_ETCD_ROLLBACK"), ("way-back", "ETCD_WAY_BACK")]
        {
            std::fs::write(&file, format!("{name}: 3.6")).expect("there is room");
            assert_eq!(read(&format!("--{name}=3.6")).way_back, enabled);
            assert_eq!(read(&config_file).way_back, enabled);
            assert_eq!(mode("--name=a", variable), Ok(enabled));
        }
        assert_eq!(mode("--etcd-rollback=v3.6", "ETCD_WAY_BACK"), Ok(enabled));
        assert!(
            mode("--etcd-rollback=off", "ETCD_WAY_BACK").is_err_and(|it| it.contains("differ"))
        );
    }

    #[test]
    fn simulated_members_have_the_defaults_of_the_flags() {
        let node = read("--name=a").node;
        let (name, urls) = (node.name.clone(), node.client_urls.clone());
        let usual = keel_core::Config {
            name,
            client_urls: urls,
            ..keel_core::Config::new(node.id, node.cluster_id)
        };
        assert_eq!(format!("{usual:?}"), format!("{node:?}"));
    }

    #[test]
    fn a_member_without_data_has_no_others_to_forget() {
        assert_eq!(read("--force-new-cluster").initial, InitialMembership::New);
    }

    #[test]
    fn progress_is_notified_of_at_etcds_pace() {
        let every = |value| {
            let config = read(&format!("--watch-progress-notify-interval={value}"));
            config.limits.watch_progress.as_millis()
        };
        assert_eq!(["0", "-1s", "1ms", "5s"].map(every), [600_000, 600_000, 100, 5000]);
    }

    #[test]
    fn keels_own_switches_reach_the_member() {
        let usual = read("--name=a");
        assert!(usual.redirects_clients && usual.has_open_peer_port);
        assert!(!usual.disconnects_clients && !usual.compacts_at_quota && !usual.skips_syncs);
        assert_eq!(read("--leader-priority=7").leader_priority, 7);
        assert!(!read("--redirect-clients=false").redirects_clients);
        assert!(read("--disconnect-clients").disconnects_clients);
        assert!(read("--compact-at-quota").compacts_at_quota);
        assert!(read("--unsafe-no-fsync").skips_syncs);
    }

    #[test]
    fn a_check_refuses_what_a_start_would() {
        for line in [
            "--auto-compaction-retention=7d",
            "--auto-compaction-mode=daily",
            "--feature-gates=Typo=true",
            "--log-level=verbose",
            "--log-format=xml",
            "--audit-log-level=some",
            "--archive-url=nope",
            "--archive-url=file:///a --archive-recipients=/keys,age1",
            "--tls-min-version=1.3",
            "--cipher-suites=FOO",
            "--peer-auto-tls --self-signed-cert-validity=0",
            "--listen-peer-urls=https://127.0.0.1:2380",
            "--runtime=foo",
            "--wal-commit=foo",
            "--runtime=glommio --wal-commit=map",
            "--etcd-rollback=3.9",
            "--auth-token=foo",
            "--auth-token=jwt,priv-key=/key,sign-method=XS256",
            "--auth-token=jwt,pub-key=/key,sign-method=HS256",
            "--initial-cluster-state=old",
            "--initial-cluster=other=http://localhost:2380",
            "--heartbeat-interval=500",
            "--autopilot-peers=http://a:1 --autopilot-restore-from=/a?revision=0",
            "--shadow-of=,",
            "--shadow-of=htps://a:1",
            "--shadow-of=a:1 --shadow-cert=/cert",
            "--discovery-token=t --discovery-endpoints=a:1,,b:1",
            "--discovery-token=t --discovery-endpoints=a:1 --initial-cluster-state=existing",
        ] {
            let args: Vec<_> = line.split(' ').chain(["--data-dir=/nowhere/data"]).collect();
            assert!(CheckedConfig::of(&Settings::of_line(&args)).is_err(), "{line}");
        }
    }
}
