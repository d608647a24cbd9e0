//! Turns the settings into the server's configuration, with etcd's checks.

use super::archive::archive;
use super::authentication::authentication;
use super::autopilot::{self, autopilot, overruled};
use super::discovery::{self, has_begun};
use super::gates::FeatureGates;
use super::log::logs;
use super::remarks::{WATCH_PROGRESS_MIN, remarks};
use super::settings::Settings;
use super::{shadow, tls};
use keel_core::NodeId;
use keel_core::limits::LEADER_PRIORITY_MAX;
use keel_core::members::Cluster;
use keel_core::node::AutoCompaction;
use keel_core::planner::FileOptions;
use keel_host::disk::CommitMethod;
use keel_host::tls::Credentials;
use keel_process::listen_address;
use keel_server::api::{Access, CLUSTER_VERSION};
use keel_server::config::{
    CompactionPace, Config, CorruptionChecks, DRAIN, InitialMembership, Limits, Listen,
    PEERS_RESTRICTED, QUOTA_DEFAULT, RecorderConfig, RollbackSetting, check_intervals,
};
use keel_server::telemetry::spans::{RATE_MAX, Tracing};
use keel_server::telemetry::timing::SlowThresholds;
use keel_tools::duration;
use keel_tools::exit::ExitError;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use keel_wire::messages::urls::split_host_port;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Minimum size of a recording, in bytes.
const RECORDER_MIN: u64 = 8 * 1024 * 1024;
/// Number of requests that may wait for the driver.
const INBOX: usize = 16_384;

/// Checks all settings.
pub fn config(settings: &Settings) -> Result<Config, ExitError> {
    if settings.is_explicit(flag!("listen-client-urls"))
        && !settings.is_decided(flag!("advertise-client-urls"))
    {
        return Err(ExitError::new(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ));
    }
    let settings = &overruled(settings);
    let autopilot = autopilot(settings)?;
    discovery::check(settings)?;
    let name = settings.text(flag!("name")).to_owned();
    let client_urls = advertised(settings, flag!("advertise-client-urls"))?;
    let peer_urls = advertised(settings, flag!("initial-advertise-peer-urls"))?;
    let listen_peer = listened(settings, flag!("listen-peer-urls"))?;
    let initial = initial(settings)?;
    let gates = FeatureGates::of(settings)?;
    let (cluster, id) = cluster(settings, &name, &peer_urls)?;
    let (log, audit) = logs(settings)?;
    let data_dir = settings.data_dir();
    let request_bytes = settings.parsed(flag!("max-request-bytes"))?;
    let limits = Limits {
        request_bytes,
        memory_bytes: memory_budget(settings, request_bytes)?,
        txn_ops: settings.parsed(flag!("max-txn-ops"))?,
        concurrent_streams: settings.parsed(flag!("max-concurrent-streams"))?,
        keepalive_interval: settings.duration(flag!("grpc-keepalive-interval"))?,
        keepalive_timeout: settings.duration(flag!("grpc-keepalive-timeout"))?,
        inbox: INBOX,
        slow: SlowThresholds {
            unary: settings.duration(flag!("warning-unary-request-duration"))?,
            apply: settings.duration(flag!("warning-apply-duration"))?,
        },
        extensive: settings.text(flag!("metrics")) == "extensive",
        access: access(settings)?,
        watch_progress: watch_progress(settings)?,
    };
    let config = Config {
        data_dir,
        wal_dir: Some(settings.text(flag!("wal-dir")))
            .filter(|dir| !dir.is_empty())
            .map(PathBuf::from),
        listen_client: listened(settings, flag!("listen-client-urls"))?,
        listen_client_http: listened(settings, flag!("listen-client-http-urls"))?,
        listen_metrics: listened(settings, flag!("listen-metrics-urls"))?,
        listen_peer,
        initial,
        self_repair: settings.parsed(flag!("self-repair"))?,
        repair_from: optional(
            settings,
            flag!("self-repair-from"),
            keel_wire::messages::urls::list,
        )?
        .unwrap_or_default(),
        autopilot,
        way_back: rollback(settings)?,
        stay_resident: settings.parsed(flag!("memory-mlock"))?,
        checks: CorruptionChecks {
            // It makes each voter hash its database, and would end a shadow that has something to report.
            at_start: gates.on("InitialCorruptCheck") && !shadow::is_on(settings),
            every: settings.duration(flag!("corrupt-check-time"))?,
            compactions: between_compaction_checks(settings, &gates)?,
        },
        compaction_pace: compaction_pace(settings)?,
        advertise_peer_urls: peer_urls,
        node: node(settings, &gates, id, cluster.id, name, client_urls)?,
        cluster,
        files: FileOptions {
            segments_kept: settings.parsed(flag!("max-wals"))?,
            checkpoints_kept: settings.parsed(flag!("max-snapshots"))?,
            ..FileOptions::default()
        },
        shards: NonZeroUsize::MIN,
        limits,
        authentication: authentication(settings)?,
        log,
        audit,
        archive: archive(settings)?,
        tls: Credentials::default(),
        shown: shown(settings),
        remarks: remarks(settings, gates.moot)?,
        gates: gates.all,
        drain: DRAIN,
        defragment_from: settings
            .parsed::<u64>(flag!("bootstrap-defrag-threshold-megabytes"))?
            .saturating_mul(1024 * 1024),
        backend: commit_method(settings)?,
        tracing: tracing(settings)?,
        recording: recording(settings)?,
    };
    tls::secured(settings, config.with_leader_priority(leader_priority(settings)?))
}

fn leader_priority(settings: &Settings) -> Result<u8, ExitError> {
    let name = flag!("leader-priority");
    let priority = settings.parsed(name).ok().filter(|priority| *priority <= LEADER_PRIORITY_MAX);
    priority.ok_or_else(|| settings.invalid(name, &format!("must be 0 to {LEADER_PRIORITY_MAX}")))
}

fn commit_method(settings: &Settings) -> Result<CommitMethod, ExitError> {
    match settings.text(flag!("wal-commit")).to_ascii_lowercase().as_str() {
        "auto" | "" => Ok(CommitMethod::Auto),
        "map" => Ok(CommitMethod::Map),
        "write" => Ok(CommitMethod::Pwrite),
        other => Err(ExitError::new(format!(
            "unknown --wal-commit {other:?}, supported values map, write, auto"
        ))),
    }
}

/// Further settings for the first log line.
fn shown(settings: &Settings) -> Vec<(String, serde_json::Value)> {
    let flags = [
        flag!("initial-cluster-state"),
        flag!("initial-cluster-token"),
        flag!("auto-compaction-mode"),
    ];
    let mut shown = flags.map(|flag| (flag.to_owned(), settings.text(flag).into())).to_vec();
    // As in etcd, another value has no effect.
    shown.push((String::from("v2-deprecation"), "write-only".into()));
    shown.push((PEERS_RESTRICTED.to_owned(), are_peers_restricted(settings).into()));
    shown
}

/// Whether a peer needs a certificate that a client does not have.
fn are_peers_restricted(settings: &Settings) -> bool {
    let names = [flag!("peer-cert-allowed-cn"), flag!("peer-cert-allowed-hostname")];
    let has_names = names.iter().any(|flag| !settings.text(flag).is_empty());
    let [peers, clients] = [flag!("peer-trusted-ca-file"), flag!("trusted-ca-file")]
        .map(|flag| pem_blocks(settings.text(flag)));
    let is_plain = settings.text(flag!("listen-peer-urls")).contains("http://");
    !is_plain && (has_names || !peers.is_empty() && !peers.iter().any(|it| clients.contains(it)))
}

/// The blocks of a PEM file, without white space. TLS reports a file that cannot be read.
fn pem_blocks(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let blocks = text.split("-----BEGIN").skip(1).filter_map(|rest| rest.split("-----END").next());
    blocks.map(|block| block.split_whitespace().collect()).collect()
}

/// The interval of progress notifications. As in etcd, zero means the default, and there is a
/// shortest one: clients would be busy with nothing else.
fn watch_progress(settings: &Settings) -> Result<Duration, ExitError> {
    Ok(match settings.duration(flag!("watch-progress-notify-interval"))? {
        Duration::ZERO => keel_core::limits::WATCH_PROGRESS_INTERVAL,
        every => every.max(WATCH_PROGRESS_MIN),
    })
}

/// Where to send traces; `None` if tracing is off.
fn tracing(settings: &Settings) -> Result<Option<Tracing>, ExitError> {
    if !settings.parsed::<bool>(flag!("enable-distributed-tracing"))? {
        return Ok(None);
    }
    let refused = |why: &str| {
        ExitError::new(format!("distributed tracing configurition is not valid: ({why})"))
    };
    let rate = match settings.parsed::<i64>(flag!("distributed-tracing-sampling-rate"))? {
        ..0 => return Err(refused("tracing sampling rate must be positive")),
        rate => u32::try_from(rate).ok().filter(|rate| *rate <= RATE_MAX),
    };
    let bound = || refused(&format!("tracing sampling rate must be less than {RATE_MAX}"));
    Ok(Some(Tracing {
        address: settings.text(flag!("distributed-tracing-address")).to_owned(),
        service: settings.text(flag!("distributed-tracing-service-name")).to_owned(),
        instance: settings.text(flag!("distributed-tracing-instance-id")).to_owned(),
        rate: rate.ok_or_else(bound)?,
    }))
}

/// How often a leader compares the hashes of compactions; zero for never.
fn between_compaction_checks(
    settings: &Settings,
    gates: &FeatureGates,
) -> Result<Duration, ExitError> {
    let every = settings.duration(flag!("compact-hash-check-time"))?;
    if every.is_zero() {
        return Err(ExitError::new("--compact-hash-check-time must be >0 (set to 0s)"));
    }
    Ok(if gates.on("CompactHashCheck") { every } else { Duration::ZERO })
}

fn memory_budget(settings: &Settings, request_bytes: usize) -> Result<usize, ExitError> {
    let limit = settings.parsed(flag!("memory-limit-bytes"))?;
    match (limit, settings.parsed(flag!("client-memory-bytes"))?) {
        (0, quarter) => keel_process::client_memory(quarter, request_bytes),
        (limit, 0) => keel_process::budget_within(limit, request_bytes),
        _ => Err("--memory-limit-bytes replaces --client-memory-bytes: set only one".into()),
    }
    .map_err(ExitError::new)
}

/// The pauses of compactions, if there are any.
fn compaction_pace(settings: &Settings) -> Result<Option<CompactionPace>, ExitError> {
    let pause = settings.duration(flag!("compaction-sleep-interval"))?;
    let versions: i64 = settings.parsed(flag!("compaction-batch-limit"))?;
    // As in etcd, zero means the default.
    let versions = u64::try_from(versions).ok().filter(|versions| *versions > 0).unwrap_or(1000);
    Ok((!pause.is_zero()).then_some(CompactionPace { versions, pause }))
}

/// The access rules for HTTP requests.
fn access(settings: &Settings) -> Result<Access, ExitError> {
    let origins = match settings.text(flag!("cors")) {
        "*" => Ok(vec![String::from("*")]),
        origins => origins.split(',').map(keel_wire::messages::urls::normalize_url).collect(),
    };
    let hosts = settings.text(flag!("host-whitelist")).split(',').map(String::from).collect();
    let origins = origins.map_err(|why: String| settings.invalid(flag!("cors"), &why))?;
    Ok(Access { hosts, origins, gateway: settings.parsed(flag!("enable-grpc-gateway"))? })
}

/// The flight recorder's directory and size.
fn recording(settings: &Settings) -> Result<Option<RecorderConfig>, ExitError> {
    let dir = settings.text(flag!("recorder-dir"));
    if dir.is_empty() {
        if settings.is_set(flag!("recorder-size")) {
            return Err(ExitError::new("--recorder-size requires --recorder-dir"));
        }
        return Ok(None);
    }
    let bytes: u64 = settings.parsed(flag!("recorder-size"))?;
    if (1..RECORDER_MIN).contains(&bytes) {
        return Err(ExitError::new(format!(
            "--recorder-size[{bytes}] is too small, and should be at least {RECORDER_MIN} bytes"
        )));
    }
    Ok(Some(RecorderConfig { dir: PathBuf::from(dir), bytes }))
}

fn node(
    settings: &Settings,
    gates: &FeatureGates,
    id: NodeId,
    cluster_id: u64,
    name: String,
    client_urls: Vec<String>,
) -> Result<keel_core::Config, ExitError> {
    let heartbeat = Duration::from_millis(settings.parsed(flag!("heartbeat-interval"))?);
    let election = Duration::from_millis(settings.parsed(flag!("election-timeout"))?);
    check_intervals(heartbeat, election)?;
    let quota: i64 = settings.parsed(flag!("quota-backend-bytes"))?;
    Ok(keel_core::Config {
        id,
        cluster_id,
        name,
        client_urls,
        version: CLUSTER_VERSION.to_owned(),
        heartbeat,
        election,
        pre_vote: settings.parsed(flag!("pre-vote"))?,
        snapshot_count: settings.parsed(flag!("snapshot-count"))?,
        catch_up_entries: settings.parsed(flag!("snapshot-catchup-entries"))?,
        append_bytes: keel_core::limits::APPEND_BYTES_MAX,
        lease_checkpoint: gates.on("LeaseCheckpoint"),
        quota_bytes: if quota == 0 { QUOTA_DEFAULT } else { quota },
        strict_reconfig: settings.parsed(flag!("strict-reconfig-check"))?,
        // The autopilot removes a member that has lost its files, and takes it back as a learner.
        learners_max: usize::from(autopilot::is_on(settings))
            .max(settings.parsed(flag!("max-learners"))?),
        auto_compaction: auto_compaction(settings)?,
    })
}

fn auto_compaction(settings: &Settings) -> Result<AutoCompaction, ExitError> {
    let retention = settings.text(flag!("auto-compaction-retention"));
    let bad = |why: &str| ExitError::new(format!("error parsing CompactionRetention: {why}"));
    match settings.text(flag!("auto-compaction-mode")) {
        "revision" => match retention.parse::<i64>() {
            Ok(0) => Ok(AutoCompaction::Off),
            Ok(kept) if kept > 0 => Ok(AutoCompaction::Revision(kept)),
            Err(_) if duration::parse(retention) == Some(Duration::ZERO) => Ok(AutoCompaction::Off),
            Err(_) if retention.strip_prefix('-').and_then(duration::parse).is_some() => {
                Ok(AutoCompaction::Off)
            }
            // etcd takes a time, too, and its nanoseconds for a number of revisions.
            Err(_) => duration::parse(retention)
                .and_then(|time| i64::try_from(time.as_nanos()).ok())
                .map(AutoCompaction::Revision)
                .ok_or_else(|| bad(retention)),
            _ => Err(bad(retention)),
        },
        "periodic" => {
            // A plain number means hours. A negative time turns compaction off.
            let period = match retention.parse::<i64>() {
                Ok(hours) => u64::try_from(hours).ok().map(|hours| hours.saturating_mul(3600)),
                Err(_) => None,
            };
            let period = match (period, retention.strip_prefix('-')) {
                (Some(seconds), _) => Some(Duration::from_secs(seconds)),
                (None, Some(time)) => duration::parse(time).map(|_| Duration::ZERO),
                (None, None) => duration::parse(retention),
            };
            match period {
                Some(Duration::ZERO) => Ok(AutoCompaction::Off),
                Some(period) => Ok(AutoCompaction::Periodic(period)),
                None => Err(bad(retention)),
            }
        }
        other => Err(ExitError::new(format!("unknown auto-compaction-mode {other:?}"))),
    }
}

/// The cluster that a member with an empty disk starts in, and the member's id. A member that has
/// started before knows both from its directory, so an outdated or missing list does no harm there,
/// as in etcd; the members on it can still be asked for a lost state.
fn cluster(
    settings: &Settings,
    name: &str,
    peer_urls: &[String],
) -> Result<(Cluster, NodeId), ExitError> {
    let written = match settings.text(flag!("initial-cluster")) {
        "" => peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(","),
        written => written.to_owned(),
    };
    let token = settings.text(flag!("initial-cluster-token"));
    let initial = InitialCluster::parse(&written);
    let begins = |initial: &InitialCluster| {
        // The list drops blanks before names.
        let mine = initial.urls_of(name.trim_start())?;
        Ok((initial.cluster(token)?, member_id(mine, token)))
    };
    match initial.as_ref().map_err(String::clone).and_then(begins) {
        Err(_) if has_begun(settings) => {
            let named = initial.and_then(|initial| initial.cluster(token));
            Ok((named.unwrap_or_default(), member_id(peer_urls, token)))
        }
        found => found.map_err(ExitError::new),
    }
}

/// Whether a member with an empty disk starts a new cluster or joins one.
fn initial(settings: &Settings) -> Result<InitialMembership, ExitError> {
    // As in etcd, a member without data has no others to forget, and starts as without the flag.
    if settings.parsed(flag!("force-new-cluster"))? && has_begun(settings) {
        return Ok(InitialMembership::Alone);
    }
    match settings.text(flag!("initial-cluster-state")) {
        "new" => Ok(InitialMembership::New),
        "existing" => Ok(InitialMembership::Existing),
        other => Err(ExitError::syntax(format!(
            "invalid value {other:?} for flag -initial-cluster-state"
        ))),
    }
}

fn advertised(settings: &Settings, flag: &'static str) -> Result<Vec<String>, ExitError> {
    let urls = keel_wire::messages::urls::list(settings.text(flag));
    let urls = urls.map_err(|why| ExitError::new(format!("--{flag}: {why}")))?;
    match urls.iter().find(|url| split_host_port(url).0.is_empty()) {
        Some(url) => Err(ExitError::new(format!("--{flag}: unexpected empty host ({url})"))),
        None => Ok(urls),
    }
}

fn listened(settings: &Settings, flag: &'static str) -> Result<Vec<Listen>, ExitError> {
    let mut all = Vec::new();
    for text in settings.text(flag).split(',').filter(|text| !text.trim().is_empty()) {
        let refused = |why: String| ExitError::new(format!("--{flag}: {why}"));
        let url = keel_wire::messages::urls::normalize_url(text).map_err(refused)?;
        let addr = listen_address(&url).map_err(refused)?;
        if all.iter().all(|one: &Listen| one.url != url) {
            all.push(Listen { url, addr });
        }
    }
    Ok(all)
}

/// The value of a flag that may be empty.
fn optional<T>(
    settings: &Settings,
    name: &'static str,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, ExitError> {
    let text = Some(settings.text(name).trim()).filter(|text| !text.is_empty());
    text.map(read).transpose().map_err(|why| settings.invalid(name, &why))
}

/// Neither of the flag's two names wins over the other, since `off` deletes etcd's files.
fn rollback(settings: &Settings) -> Result<Option<RollbackSetting>, ExitError> {
    let read = |name| optional(settings, name, |text| Ok(text.parse::<RollbackSetting>()?));
    match (read(flag!("etcd-rollback"))?, read(flag!("way-back"))?) {
        (Some(new), Some(old)) if new != old => Err(ExitError::new(
            "--etcd-rollback and its older name --way-back differ: set only one",
        )),
        (new, old) => Ok(new.or(old)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::settings::Invocation;

    fn read(arg: &str) -> Config {
        let args = [arg, "--data-dir=/nowhere/data"].map(String::from);
        let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else { panic!("flags") };
        config(&settings).expect("etcd takes it")
    }

    #[test]
    fn rollback_mode_has_two_names_that_must_agree() {
        let mode = |arg: &str, variable: &str| {
            let read = Settings::read([arg.into()], [(variable.into(), "3.6".into())]);
            let Ok(Invocation::Serve(settings)) = read else { panic!("{read:?}") };
            rollback(&settings).map_err(|error| error.line)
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
    fn history_is_kept_for_hours_times_or_revisions() {
        let kept = |mode: &str, retention: &str| {
            let args = [
                format!("--auto-compaction-mode={mode}"),
                format!("--auto-compaction-retention={retention}"),
            ];
            let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else { panic!("flags") };
            auto_compaction(&settings).ok()
        };
        let periodic = |seconds| Some(AutoCompaction::Periodic(Duration::from_secs(seconds)));
        for (mode, retention, expected) in [
            ("periodic", "8", periodic(8 * 3600)),
            ("periodic", "30m", periodic(1800)),
            ("periodic", "-1h", Some(AutoCompaction::Off)),
            ("periodic", "-1", None),
            ("revision", "1000", Some(AutoCompaction::Revision(1000))),
            ("revision", "1us", Some(AutoCompaction::Revision(1000))),
            ("revision", "0s", Some(AutoCompaction::Off)),
            ("revision", "-1", None),
        ] {
            assert_eq!(kept(mode, retention), expected, "{mode} {retention}");
        }
    }
}
