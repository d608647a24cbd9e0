//! Asks members for their counts, all at the same time.

use crate::client::CtlClient;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::{etcdserverpb as pb, keelpb};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, LocalSet};
use tonic::Code;

/// Timeout for an answer of a member: the others are shown meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Metrics without labels that a report needs.
const METRICS: [&str; 5] = [WATCHES, SYNCS, SYNC_SECONDS, RECEIVED, SENT];
pub(super) const WATCHES: &str = "etcd_debugging_mvcc_watcher_total";
pub(super) const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";
pub(super) const SYNC_SECONDS: &str = "etcd_disk_wal_fsync_duration_seconds_sum";
pub(super) const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
pub(super) const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
/// Calls by method and result.
const HANDLED: &str = "grpc_server_handled_total{";

/// A client for each endpoint.
pub(super) struct Members(Vec<CtlClient>);

/// What the members have counted up to a moment.
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) members: Vec<MemberSample>,
    /// The number of leases, if the user may know it.
    pub(super) leases: Option<usize>,
}

/// What one member has counted.
pub(super) struct MemberSample {
    pub(super) endpoint: String,
    pub(super) status: Result<pb::StatusResponse, String>,
    /// `None` if the member does not tell what its clients do.
    pub(super) counts: Option<keelpb::TopResponse>,
    /// Why it does not tell it to this user.
    pub(super) refused: Option<String>,
    pub(super) metrics: MetricsPage,
}

/// The metrics of a member; empty if they cannot be read.
#[derive(Default)]
pub(super) struct MetricsPage {
    pub(super) values: BTreeMap<&'static str, f64>,
    /// Calls by the path of their method.
    pub(super) calls: BTreeMap<String, u64>,
}

impl Members {
    pub(super) fn of(client: &CtlClient) -> Result<Members, ExitError> {
        let each = client.endpoints.iter().map(|endpoint| client.only(endpoint));
        Ok(Members(each.collect::<Result<_, _>>()?))
    }

    /// What all members have counted.
    pub(super) async fn sample(&self) -> Sample {
        let tasks = LocalSet::new();
        let mut asked = JoinSet::new();
        for (at, member) in self.0.iter().enumerate() {
            let member = member.clone();
            asked.spawn_local_on(async move { (at, MemberSample::of(&member).await) }, &tasks);
        }
        let mut answers = BTreeMap::new();
        tasks
            .run_until(async {
                while let Some(Ok((at, sample))) = asked.join_next().await {
                    answers.insert(at, sample);
                }
            })
            .await;
        let members: Vec<MemberSample> = answers.into_values().collect();
        let at = Instant::now();
        let leases = match members.iter().position(|member| member.status.is_ok()) {
            Some(there) => leases(&self.0[there]).await,
            None => None,
        };
        Sample { at, members, leases }
    }
}

impl Sample {
    /// Fails if no member has answered.
    pub(super) fn reached(&self) -> Result<(), ExitError> {
        let mut errors = Vec::new();
        for member in &self.members {
            match &member.status {
                Ok(_) => return Ok(()),
                Err(why) => errors.push(why.as_str()),
            }
        }
        Err(ExitError::new(errors.first().copied().unwrap_or_default()))
    }

    /// Whether every member that answers counts what its clients do.
    pub(super) fn has_counts(&self) -> bool {
        self.members.iter().all(|member| member.status.is_err() || member.counts.is_some())
    }
}

impl MemberSample {
    async fn of(member: &CtlClient) -> MemberSample {
        let endpoint = member.endpoints.first().cloned().unwrap_or_default();
        let status = tokio::time::timeout(ANSWER_TIMEOUT, status(member)).await;
        let status = status.unwrap_or_else(|_| Err(ExitError::new("context deadline exceeded")));
        let status = status.map_err(|failed| failed.line);
        if status.is_err() {
            let (counts, refused, metrics) = (None, None, MetricsPage::default());
            return MemberSample { endpoint, status, counts, refused, metrics };
        }
        let (counts, refused) = match counts(member).await {
            Ok(counts) => (counts, None),
            Err(failed) => (None, Some(failed.line)),
        };
        let page = member.page("/metrics", ANSWER_TIMEOUT).await.unwrap_or_default();
        let metrics = MetricsPage::parse(&String::from_utf8_lossy(&page));
        MemberSample { endpoint, status, counts, refused, metrics }
    }
}

async fn status(member: &CtlClient) -> Result<pb::StatusResponse, ExitError> {
    member.short(member.maintenance().await?.status(pb::StatusRequest::default())).await
}

/// What the member's clients do; `None` if it does not know this call.
pub(crate) async fn counts(member: &CtlClient) -> Result<Option<keelpb::TopResponse>, ExitError> {
    let mut load = member.load().await?;
    let asked = async {
        match load.top(keelpb::TopRequest {}).await {
            Ok(counts) => Ok(Some(counts.into_inner())),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(status.into()),
        }
    };
    member.in_time(asked).await
}

async fn leases(member: &CtlClient) -> Option<usize> {
    let mut client = member.lease().await.ok()?;
    let leases = member.short(client.lease_leases(pb::LeaseLeasesRequest {})).await;
    leases.ok().map(|leases| leases.leases.len())
}

impl MetricsPage {
    fn parse(page: &str) -> MetricsPage {
        let mut metrics = MetricsPage::default();
        for line in page.lines() {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            if let Some(labels) = name.strip_prefix(HANDLED) {
                let label = |label: &str| {
                    let (_, rest) = labels.split_once(label)?;
                    rest.split('"').next()
                };
                let method = label("grpc_service=\"").zip(label("grpc_method=\""));
                if let Some((service, method)) = method.filter(|_| value > 0.0) {
                    *metrics.calls.entry(format!("/{service}/{method}")).or_default() +=
                        value as u64;
                }
            } else if let Some(known) = METRICS.iter().find(|known| **known == name) {
                metrics.values.insert(known, value);
            }
        }
        metrics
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
}
