//! The settings in force: those that etcd logs at its start, and those that keel's server is given.

use crate::choices::Values::{Lists, Numbers, Spans, Switch, Texts, Written};
use crate::choices::{Setting, Values, setting};
use crate::input::Input;
use crate::started::Started;
use crate::{Outcome, Verdict, judge_all, only_etcd_refuses, only_keel_refuses};
use keel_core::node::AutoCompaction;
use keel_host::logger::go_duration;
use keel_process::parser::{Invocation, Settings, check, config};
use keel_server::Config;
use keel_server::config::Listen;
use keel_sim::internal::random::Random;
use keel_testing::files::temp_dir;
use keel_testing::releases;
use keel_tools::exit::ExitError;
use keel_wire::messages::urls::unescaped;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const NAMES: Values = Texts(&[
    "a",
    "Node-1",
    "a b",
    "größe",
    "绿",
    "a\u{a0}",
    "a#b",
    "a &b *c",
    "it's",
    "--name",
    "2027-01-05",
    "1:20",
    "0x",
    "1e",
    "0o9",
    "~a",
    "=",
    "<<",
    "7",
    "010",
    "no",
    "1.10",
    ".inf",
]);
const COUNTS: Values = Numbers(&[5000, 64, 8, 0, 1_000_000, 1, 4_294_967_295, -1]);
const SIZES: Values = Numbers(&[8_589_934_592, 33_554_432, 0, 1, (1 << 63) - 1, 1 << 63, -1]);
const SPANS: Values = Spans(&[5000, 300, 7_200_000, 0, 90_000, 1, 2_592_000_001, -1000]);
const PEER_URLS: Values = Texts(&[
    "http://127.0.0.1:3380",
    "HTTP://127.0.0.2:2380",
    "http://127.0.0.2:3380, http://127.0.0.1:3380",
    "http://localhost:2380",
    "http://[::1]:3380",
]);
const CLIENT_URLS: Values = Texts(&[
    "http://127.0.0.1:2379",
    "http://0.0.0.0:3379",
    "http://localhost:3379,http://127.0.0.2:2379",
    "http://127.0.0.1:3379, Http://127.0.0.1:03378",
    "http://127.0.0.1:3379,http://127.0.0.1:3379",
    "http://127.0.0.1:3379/",
    "http://127.0.0.1:3379#note",
    "127.0.0.1:3379",
]);

/// Settings that are given together.
const GROUPS: &[&[Setting]] = &[
    &[setting("name", NAMES)],
    &[setting("initial-cluster-token", NAMES)],
    &[setting("data-dir", Texts(&["data", "my data", "däten/", "./data/../b", "~"]))],
    &[setting("wal-dir", Texts(&["wal", "log\u{3000}s"]))],
    &[setting("snapshot-count", Numbers(&[0, 9, 10_000, 1_000_000, (1 << 64) - 1, 1 << 64]))],
    &[setting("snapshot-catchup-entries", COUNTS)],
    &[setting("max-wals", COUNTS), setting("max-snapshots", COUNTS)],
    &[setting("max-learners", COUNTS)],
    &[setting("max-txn-ops", COUNTS), setting("auth-token-ttl", COUNTS)],
    &[setting("max-request-bytes", Numbers(&[0, 1, 1_572_864, 33_554_432, 1 << 32, -1]))],
    &[setting("max-concurrent-streams", Numbers(&[0, 100, 4_294_967_295, 1 << 32]))],
    &[setting("quota-backend-bytes", SIZES)],
    &[setting("compaction-batch-limit", SIZES), setting("backend-batch-limit", COUNTS)],
    &[setting("heartbeat-interval", Numbers(&[50, 10, 100, 1, 200, 201, 0]))],
    &[setting("election-timeout", Numbers(&[5000, 1000, 50_000, 500, 499, 50_001, 0]))],
    &[setting("pre-vote", Switch)],
    &[setting("initial-election-tick-advance", Switch)],
    &[setting("force-new-cluster", Switch), setting("strict-reconfig-check", Switch)],
    &[setting("socket-reuse-address", Switch).at("socket-options.reuse-address")],
    &[setting("corrupt-check-time", SPANS)],
    &[setting("compact-hash-check-time", SPANS)],
    &[setting("downgrade-check-time", SPANS)],
    &[setting("grpc-keepalive-interval", SPANS), setting("grpc-keepalive-timeout", SPANS)],
    &[setting("watch-progress-notify-interval", SPANS), setting("warning-apply-duration", SPANS)],
    &[
        setting("auto-compaction-mode", Texts(&["revision", "periodic", "revision", "Periodic"])),
        setting(
            "auto-compaction-retention",
            Texts(&["0", "8", "+1", "010", "30m", "-1h", "-1", "1d"]),
        ),
    ],
    &[setting("auto-compaction-retention", Texts(&["1", "1h30m", "1.5h", "-0", "0.5", "1_0"]))],
    &[setting("listen-peer-urls", PEER_URLS)],
    &[setting("name", Texts(&["a"])), setting("initial-advertise-peer-urls", PEER_URLS)],
    &[setting("listen-client-urls", CLIENT_URLS), setting("advertise-client-urls", CLIENT_URLS)],
    &[setting("", Written(&["[{Scheme: http, host: '127.0.0.1:3381'}]", "[]"]))
        .at("ListenMetricsUrls")],
    &[setting("", Written(&["[{scheme: http, Host: '[::1]:3380'}]", "http://a:1"]))
        .at("ListenPeerUrls")],
    &[setting("listen-metrics-urls", Texts(&["http://127.0.0.1:2381", "http://[::1]:2381 "]))],
    &[
        setting("name", Texts(&["a", "ä"])),
        setting(
            "initial-cluster",
            Texts(&[
                "a=http://localhost:2380,ä=http://127.0.0.1:4380",
                "ä=HTTP://localhost:2380, b=http://127.0.0.1:4380,",
                "a=http://localhost:2380",
                "default=http://localhost:2380",
            ]),
        ),
    ],
    &[setting("initial-cluster-state", Texts(&["new", "new", "existing", "New"]))],
    &[setting(
        "cors",
        Texts(&["*", "http://a.test:80", "https://b.test:1, http://a.test:80", "a"]),
    )],
    &[setting("host-whitelist", Texts(&["*", "a.test", "a.test,B.test", "a.test, ü.test"]))],
    &[setting(
        "feature-gates",
        Texts(&[
            "InitialCorruptCheck=true",
            "CompactHashCheck=T, InitialCorruptCheck=0,",
            "LeaseCheckpoint = true",
            "LeaseCheckpoint=1,LeaseCheckpointPersist=True",
            "AllBeta=false,FastLeaseKeepAlive=true",
            "AllAlpha=true",
            "LeaseCheckpointPersist=true",
            "leaseCheckpoint=true",
            "LeaseCheckpoint=yes",
        ]),
    )],
    &[setting("cipher-suites", Lists(&[&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], &["RC4"]]))],
    &[
        setting("discovery-dial-timeout", SPANS).at("discovery-config.client.dial-timeout"),
        setting("discovery-user", NAMES).at("discovery-config.client.auth.username"),
    ],
    &[
        setting("discovery-cacert", NAMES).at("discovery-config.client.secure.cacert"),
        setting("discovery-insecure-transport", Switch)
            .at("discovery-config.client.secure.insecure-transport"),
    ],
];

#[test]
fn a_file_sets_what_it_sets_in_etcd() {
    judge_all(0..150, |seed| draw(seed, "file", Input::with_file), judge);
}

#[test]
fn flags_and_variables_set_what_they_set_in_etcd() {
    judge_all(0..100, |seed| draw(seed, "line", Input::without_file), judge);
}

fn draw(seed: u64, form: &str, write: fn(&mut Random, &[Setting]) -> Input) -> Input {
    let mut random = Random::stream(seed, form);
    let groups = (0..random.between(1, 4)).flat_map(|_| *random.pick(GROUPS));
    let settings = Vec::from_iter(groups.copied());
    write(&mut random, &settings)
}

pub(crate) fn judge(input: &Input) -> Verdict {
    let dir = temp_dir();
    let mut etcd = Started::new(&releases::newest().etcd, input, dir.path());
    let wrong = match (read(input, dir.path()), etcd.line("starting an etcd server")) {
        (Err(_), Err(_)) => return Ok(Outcome::BothRefuse),
        (Ok(_), Err(why)) => return only_etcd_refuses(input, &why),
        (Err(refusal), Ok(_)) => Err(refusal.line),
        (Ok((settings, config)), Ok(theirs)) => {
            let mut wrong = differences(&in_force(&settings, &config), &theirs);
            wrong.extend(missing_warnings(input, &config, &etcd.log));
            if wrong.is_empty() {
                return Ok(Outcome::SameEffect);
            }
            Ok(wrong.join("; "))
        }
    };
    // etcd checks some settings only after it has logged them. The rest of its start is costly, and mostly not needed.
    match (wrong, etcd.line("now serving")) {
        (Ok(differences), Ok(_)) => Err(differences),
        (Ok(_), Err(why)) => only_etcd_refuses(input, &why),
        (Err(why), Ok(_)) => only_keel_refuses(&why),
        (Err(_), Err(_)) => Ok(Outcome::BothRefuse),
    }
}

/// What keel's server would start with.
fn read(input: &Input, dir: &Path) -> Result<(Settings, Config), ExitError> {
    let (args, variables) = input.in_dir(dir);
    let Invocation::Serve(settings) = Settings::read(args, variables)? else {
        panic!("this asks for no server: {input}")
    };
    check(&settings)?;
    let config = config(&settings)?;
    Ok((*settings, config))
}

/// keel's settings, under the names in etcd's log.
fn in_force(settings: &Settings, config: &Config) -> Vec<(&'static str, Value)> {
    let (node, limits) = (&config.node, &config.limits);
    let urls = |all: &[Listen]| Value::from_iter(all.iter().map(|listen| listen.url.as_str()));
    let switch = |flag| json!(settings.parsed::<bool>(flag).expect("it was checked"));
    let span = |flag| json!(go_duration(settings.duration(flag).expect("it was checked")));
    let members = config.cluster.members.values();
    let members =
        members.flat_map(|it| it.peer_urls.iter().map(|url| format!("{}={url}", it.name)));
    let gates = config.gates.iter().filter(|gate| gate.on).map(|gate| gate.name);
    let retention = match node.auto_compaction {
        AutoCompaction::Off => Duration::ZERO,
        AutoCompaction::Periodic(period) => period,
        AutoCompaction::Revision(kept) => Duration::from_nanos(kept.unsigned_abs()),
    };
    let ticks = (node.election.as_millis() / node.heartbeat.as_millis()) as u32;
    vec![
        ("name", json!(node.name)),
        ("data-dir", json!(config.data_dir)),
        ("wal-dir", json!(config.wal_dir.clone().unwrap_or_default())),
        ("force-new-cluster", switch("force-new-cluster")),
        ("heartbeat-interval", json!(go_duration(node.heartbeat))),
        ("election-timeout", json!(go_duration(node.heartbeat * ticks))),
        ("initial-election-tick-advance", switch("initial-election-tick-advance")),
        ("snapshot-count", json!(node.snapshot_count)),
        ("snapshot-catchup-entries", json!(node.catch_up_entries)),
        ("max-wals", json!(config.files.segments_kept)),
        ("max-snapshots", json!(config.files.checkpoints_kept)),
        ("max-learners", json!(node.learners_max)),
        ("initial-advertise-peer-urls", json!(config.advertise_peer_urls)),
        ("advertise-client-urls", json!(node.client_urls)),
        ("listen-peer-urls", urls(&config.listen_peer)),
        ("listen-client-urls", urls(&config.listen_client)),
        ("listen-metrics-urls", urls(&config.listen_metrics)),
        // Unless the flag is given, etcd lets every web page in, and keel none.
        ("cors", if settings.is_set("cors") { json!(limits.access.origins) } else { json!(["*"]) }),
        ("host-whitelist", json!(limits.access.hosts)),
        ("initial-cluster", Value::from_iter(members)),
        ("initial-cluster-state", json!(settings.text("initial-cluster-state"))),
        ("initial-cluster-token", json!(settings.text("initial-cluster-token"))),
        ("quota-backend-bytes", json!(node.quota_bytes)),
        ("max-request-bytes", json!(limits.request_bytes)),
        ("max-concurrent-streams", json!(limits.concurrent_streams)),
        ("pre-vote", json!(node.pre_vote)),
        ("feature-gates", Value::from_iter(gates)),
        ("corrupt-check-time-interval", json!(go_duration(config.checks.every))),
        ("compact-check-time-interval", span("compact-hash-check-time")),
        ("downgrade-check-interval", span("downgrade-check-time")),
        ("auto-compaction-mode", json!(settings.text("auto-compaction-mode"))),
        ("auto-compaction-interval", json!(go_duration(retention))),
        ("discovery-dial-timeout", span("discovery-dial-timeout")),
        ("discovery-insecure-transport", switch("discovery-insecure-transport")),
        ("discovery-cacert", json!(settings.text("discovery-cacert"))),
        ("discovery-user", json!(settings.text("discovery-user"))),
    ]
}

fn differences(ours: &[(&str, Value)], logged: &Value) -> Vec<String> {
    let set = |list: &Value| {
        list.as_array().map(|all| BTreeSet::from_iter(all.iter().map(Value::to_string)))
    };
    let difference = |(name, ours): &(&str, Value)| {
        let theirs = meaning(name, &logged[name]);
        let is_same = *ours == theirs || set(ours).is_some_and(|ours| Some(ours) == set(&theirs));
        (!is_same).then(|| format!("{name} is {ours}, and in etcd {theirs}"))
    };
    ours.iter().filter_map(difference).collect()
}

/// What a value in etcd's log comes to.
fn meaning(name: &str, logged: &Value) -> Value {
    let text = logged.as_str().unwrap_or_default();
    match name {
        // Each member replaces its name in that list with its own.
        "initial-cluster" => text.split(',').map(|member| unescaped(member.trim())).collect(),
        _ if name.ends_with("-urls") || name == "cors" => {
            let urls = logged.as_array().into_iter().flatten().filter_map(Value::as_str);
            // Without a scheme, which only a URL in parts can lack, etcd serves plain HTTP.
            let whole =
                |url: &str| if url.starts_with("//") { format!("http:{url}") } else { url.into() };
            // A fragment means nothing to a server.
            let urls = urls.map(|url| url.split_once('#').map_or(url, |(url, _)| url));
            urls.map(|url| unescaped(&whole(url))).collect()
        }
        "feature-gates" => {
            let on = text.split(',').filter_map(|gate| gate.strip_suffix("=true"));
            let by_default = ["FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer"].into_iter();
            on.chain(by_default.filter(|gate| !text.contains(gate))).collect()
        }
        // A span below zero is over at once, or turns its feature off, as zero does.
        _ if text.starts_with('-')
            && (name.ends_with("-interval") || name.ends_with("-timeout")) =>
        {
            json!("0s")
        }
        _ => logged.clone(),
    }
}

/// The keys and variables that etcd ignores, and of which keel says nothing.
fn missing_warnings(input: &Input, config: &Config, log: &[Value]) -> Vec<String> {
    let warnings = config.remarks.iter().filter(|line| line.warns);
    let named =
        Vec::from_iter(warnings.flat_map(|line| &line.fields).filter_map(|it| it.1.as_str()));
    let variables =
        log.iter().filter_map(|line| line["environment-variable"].as_str()?.split_once('='));
    // etcd also calls a variable unrecognized that is only empty.
    let variables = variables.filter(|(_, value)| !value.is_empty()).map(|(name, _)| name);
    let ignored = input.unknown_keys().iter().map(String::as_str).chain(variables);
    let unnamed = ignored.filter(|ignored| !named.iter().any(|name| name.ends_with(ignored)));
    unnamed.map(|ignored| format!("no warning names {ignored:?}")).collect()
}
