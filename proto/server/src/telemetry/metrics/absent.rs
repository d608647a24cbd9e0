//! Metrics of etcd's parts that do not exist here. They stay zero, so that dashboards and rules that
//! name them find what they expect of an idle part.

use super::histogram;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// Gauges: name and help.
const GAUGES: [(&str, &str); 5] = [
    ("etcd_debugging_store_watchers", "Watches of the v2 API, which is not served."),
    ("etcd_grpc_proxy_cache_hits_total", PROXY),
    ("etcd_grpc_proxy_cache_keys_total", PROXY),
    ("etcd_grpc_proxy_cache_misses_total", PROXY),
    ("etcd_grpc_proxy_watchers_coalescing_total", PROXY),
];

const COUNTERS: [(&str, &str); 3] = [
    ("etcd_debugging_store_expires_total", "Expired keys of the v2 API, which is not served."),
    ("etcd_debugging_store_watch_requests_total", "Watches of the v2 API, which is not served."),
    ("etcd_grpc_proxy_events_coalescing_total", PROXY),
];

/// Counters of the v2 API by action.
const ACTIONS: [(&str, &str, &[&str]); 2] = [
    (
        "etcd_debugging_store_reads_total",
        "Reads of the v2 API, which is not served.",
        &["get", "getRecursive"],
    ),
    (
        "etcd_debugging_store_writes_total",
        "Writes of the v2 API, which is not served.",
        &["compareAndDelete", "compareAndSwap", "create", "delete", "set", "update"],
    ),
];

const HISTOGRAMS: [(&str, &str); 2] = [
    (
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "Always empty: the state files have no pages to rebalance.",
    ),
    (
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        "Always empty: the state files have no pages to spill.",
    ),
];

const PROXY: &str = "Always 0 here: `etcd grpc-proxy` exports this itself.";

pub(super) fn register(registry: &Registry) {
    for (name, help) in GAUGES {
        let _: IntGauge = metric!(registry, IntGauge, name, help);
    }
    for (name, help) in COUNTERS {
        let _: IntCounter = metric!(registry, IntCounter, name, help);
    }
    for (name, help, actions) in ACTIONS {
        let counters = metric!(registry, IntCounterVec, name, help, ["action"]);
        for action in actions {
            counters.with_label_values(&[action]);
        }
    }
    for (name, help) in HISTOGRAMS {
        histogram(registry, name, help, 0.001, 14);
    }
    let go = metric!(
        registry,
        IntGaugeVec,
        "etcd_server_go_version",
        "The version of Go that built the server: none, since it is written in Rust.",
        ["server_go_version"]
    );
    go.with_label_values(&["none"]).set(1);
}
