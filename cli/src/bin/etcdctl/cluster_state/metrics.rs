//! What `top` and the console take from a member's `/metrics`.

use crate::client::CtlClient;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Metrics without labels that a report needs.
const METRICS: [&str; 7] = [WATCHES, SYNCS, SYNC_SECONDS, RECEIVED, SENT, HAS_LEADER, ARCHIVE_AGE];
pub(crate) const WATCHES: &str = "etcd_debugging_mvcc_watcher_total";
pub(crate) const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";
pub(crate) const SYNC_SECONDS: &str = "etcd_disk_wal_fsync_duration_seconds_sum";
pub(crate) const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
pub(crate) const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
const HAS_LEADER: &str = "etcd_server_has_leader";
const ARCHIVE_AGE: &str = "keel_archive_restorable_age_seconds";
/// By etcd's version: whether the cluster can go back to it.
const ROLLBACK: &str = "keel_way_back_open{";
/// Calls by method and result.
const HANDLED: &str = "grpc_server_handled_total{";

/// The metrics of a member; empty if they cannot be read.
#[derive(Default)]
pub(crate) struct MetricsPage {
    pub(crate) values: BTreeMap<&'static str, f64>,
    /// Calls by the path of their method.
    pub(crate) calls: BTreeMap<String, u64>,
    /// Whether the way back to a version of etcd is open.
    ways_back: BTreeMap<String, bool>,
}

impl MetricsPage {
    /// Those of the client's first endpoint.
    pub(crate) async fn of(member: &CtlClient, timeout: Duration) -> MetricsPage {
        let page = member.page("/metrics", timeout).await.unwrap_or_default();
        MetricsPage::parse(&String::from_utf8_lossy(&page))
    }

    fn parse(page: &str) -> MetricsPage {
        let mut metrics = MetricsPage::default();
        for line in page.lines() {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            if let Some(labels) = name.strip_prefix(HANDLED) {
                let method = label(labels, "grpc_service").zip(label(labels, "grpc_method"));
                if let Some((service, method)) = method.filter(|_| value > 0.0) {
                    *metrics.calls.entry(format!("/{service}/{method}")).or_default() +=
                        value as u64;
                }
            } else if let Some(labels) = name.strip_prefix(ROLLBACK) {
                let version = label(labels, "etcd_version");
                metrics.ways_back.extend(version.map(|version| (version.to_owned(), value == 1.0)));
            } else if let Some(known) = METRICS.iter().find(|known| **known == name) {
                metrics.values.insert(known, value);
            }
        }
        metrics
    }

    /// Whether the member says that it has no leader.
    pub(crate) fn lacks_leader(&self) -> bool {
        self.values.get(HAS_LEADER) == Some(&0.0)
    }
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = labels.split_once(name)?;
    rest.strip_prefix("=\"")?.split('"').next()
}

/// What a cluster can fall back on.
#[derive(Debug, Default)]
pub(crate) struct Safeguards {
    /// The age of the archive's newest restorable moment in seconds, if there is an archive. It is not finite
    /// if no moment is known.
    archive_age: Option<f64>,
    /// The versions of etcd to which the way back is open.
    ways_back: Vec<String>,
}

impl Safeguards {
    /// What the members say together. One that is cut off knows an older moment than the others, and one
    /// that cannot go back closes the way.
    pub(crate) fn of<'a>(members: impl IntoIterator<Item = &'a MetricsPage>) -> Safeguards {
        let (mut ages, mut ways) = (Vec::new(), BTreeMap::new());
        for member in members {
            ages.extend(member.values.get(ARCHIVE_AGE).copied());
            for (version, is_open) in &member.ways_back {
                *ways.entry(version).or_insert(true) &= is_open;
            }
        }
        let open = ways.into_iter().filter(|(_, is_open)| *is_open);
        Safeguards {
            archive_age: ages.into_iter().reduce(f64::min),
            ways_back: open.map(|(version, _)| version.clone()).collect(),
        }
    }

    /// A phrase for each.
    pub(crate) fn phrases(&self) -> Vec<String> {
        let archive = self.archive_age.map(|seconds| match seconds.is_finite() {
            true => format!("archive restorable up to {} ago", age(seconds as u64)),
            false => String::from("archive has no recovery point"),
        });
        let versions = crate::fields::plain(self.ways_back.join(", ").as_bytes());
        let rollback =
            (!versions.is_empty()).then(|| format!("rollback to etcd {versions} is enabled"));
        archive.into_iter().chain(rollback).collect()
    }

    /// Adds those that there are to an object. An age that is not finite becomes null.
    pub(crate) fn add_to(&self, object: &mut Value) {
        if let Some(seconds) = self.archive_age {
            object["archiveRestorableAgeSeconds"] = seconds.into();
        }
        if !self.ways_back.is_empty() {
            object["wayBackToEtcd"] = self.ways_back.clone().into();
        }
    }
}

/// A duration in its two largest units.
fn age(seconds: u64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m{}s", seconds % 60),
        3600..86_400 => format!("{hours}h{}m", minutes % 60),
        _ => format!("{}d{}h", hours / 24, hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_added_up_by_method() {
        let page = MetricsPage::parse(
            "# HELP a b 7\n\
             etcd_debugging_mvcc_watcher_total 3\n\
             etcd_disk_wal_fsync_duration_seconds_sum 1.5e-05\n\
             grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 5\n\
             grpc_server_handled_total{grpc_code=\"Unknown\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 2\n\
             grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Txn\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 0\n",
        );
        assert_eq!(page.calls, BTreeMap::from([(String::from("/etcdserverpb.KV/Put"), 7)]));
        assert_eq!(page.values, BTreeMap::from([(WATCHES, 3.0), (SYNC_SECONDS, 0.000_015)]));
    }

    #[test]
    fn safeguards_are_what_all_members_say() {
        let member = |age: &str, open: u8| {
            MetricsPage::parse(&format!(
                "{ARCHIVE_AGE} {age}\n{ROLLBACK}etcd_version=\"3.6\"}} {open}\n"
            ))
        };
        for (members, expected) in [
            (vec![MetricsPage::default()], ""),
            (
                vec![member("4000", 1), member("75.5", 1), MetricsPage::default()],
                "archive restorable up to 1m15s ago; rollback to etcd 3.6 is enabled",
            ),
            (vec![member("90000", 1), member("NaN", 0)], "archive restorable up to 1d1h ago"),
            (vec![member("+Inf", 0)], "archive has no recovery point"),
        ] {
            assert_eq!(Safeguards::of(&members).phrases().join("; "), expected);
        }
    }
}
