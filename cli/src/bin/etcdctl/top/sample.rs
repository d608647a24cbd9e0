//! Asks members for their counts, all at the same time.

use super::metrics::MetricsPage;
use crate::client::CtlClient;
use crate::endpoint::DENIED;
use crate::login::Identity;
use crate::member_health::MemberHealth;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::{etcdserverpb as pb, keelpb};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;
use tonic::Code;

/// Timeout for an answer of a member: the others are shown meanwhile.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// What is said of a member that runs, and cannot let a user in.
const NO_LOGIN: &str = "it has no leader, which a login needs";

/// The calls that a sample makes.
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const TOP: &str = "/keelpb.Load/Top";
const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";

/// The members that are shown.
pub(super) struct Members {
    each: Vec<SampledMember>,
    /// Why these are only the given endpoints, although all of the cluster were wanted.
    unlisted: Option<ExitError>,
}

struct SampledMember {
    client: CtlClient,
    /// The calls of this program, which the member's metrics count like any others.
    own_calls: BTreeMap<&'static str, u64>,
}

/// What the members have counted up to a moment.
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) members: Vec<MemberSample>,
    /// The number of leases, if the user may know it.
    pub(super) leases: Option<usize>,
    /// Why other members of the cluster may be missing.
    pub(super) unlisted: Option<String>,
}

/// What one member has counted.
pub(super) struct MemberSample {
    pub(super) endpoint: String,
    pub(super) status: Result<pb::StatusResponse, String>,
    /// The line that names it, if it is sick.
    pub(super) sickness: Option<String>,
    /// `None` if the member does not tell what its clients do.
    pub(super) counts: Option<keelpb::TopResponse>,
    /// Why it does not tell it to this user.
    pub(super) refused: Option<String>,
    pub(super) metrics: MetricsPage,
}

impl Members {
    /// Those at the client's endpoints, or all of their cluster.
    pub(super) async fn of(client: &CtlClient, cluster: bool) -> Result<Members, ExitError> {
        let listed = if cluster { Some(cluster_endpoints(client).await) } else { None };
        let (endpoints, unlisted) = match listed {
            Some(Ok(endpoints)) => (endpoints, None),
            failed => (client.endpoints.clone(), failed.and_then(Result::err)),
        };
        let member = |endpoint: &String| {
            Ok(SampledMember { client: client.only(endpoint)?, own_calls: BTreeMap::new() })
        };
        Ok(Members {
            each: endpoints.iter().map(member).collect::<Result<_, ExitError>>()?,
            unlisted,
        })
    }

    /// What all members have counted.
    pub(super) async fn sample(&mut self) -> Sample {
        let tasks = LocalSet::new();
        let mut asked = JoinSet::new();
        for (at, member) in self.each.iter().enumerate() {
            let client = member.client.clone();
            asked.spawn_local_on(async move { (at, MemberSample::of(&client).await) }, &tasks);
        }
        let answers: BTreeMap<_, _> = tasks.run_until(asked.join_all()).await.into_iter().collect();
        let mut members: Vec<MemberSample> = answers.into_values().collect();
        let at = Instant::now();
        for (member, sample) in self.each.iter_mut().zip(&mut members) {
            member.leave_out_own_calls(sample);
        }
        let leases = match members.iter().position(|member| member.has_leader() == Some(true)) {
            Some(there) => self.each[there].leases().await,
            None => None,
        };
        // A member with several URLs counts once.
        let mut ids = BTreeSet::new();
        members.retain(|member| {
            let header = member.status.as_ref().ok().and_then(|status| status.header);
            header.is_none_or(|header| ids.insert(header.member_id))
        });
        let unlisted = self.unlisted.as_ref().map(|failed| failed.line.clone());
        Sample { at, members, leases, unlisted }
    }

    /// Fails if no member has told how it is.
    pub(super) fn reached(&self, sample: &Sample) -> Result<(), ExitError> {
        if sample.members.iter().any(|member| member.has_leader().is_some()) {
            return Ok(());
        }
        let why = sample.members.iter().find_map(|member| member.status.clone().err());
        Err(self.unlisted.clone().unwrap_or_else(|| ExitError::new(why.unwrap_or_default())))
    }
}

/// The client URLs of all members, as one of them knows them: that needs no quorum.
async fn cluster_endpoints(client: &CtlClient) -> Result<Vec<String>, ExitError> {
    let mut cluster = client.cluster().await.map_err(|failed| failed.with_code(1))?;
    let list =
        client.short(cluster.member_list(pb::MemberListRequest { linearizable: false })).await;
    let list = list.map_err(|failed| {
        failed.behind("failed to fetch endpoints from etcd cluster member list")
    })?;
    Ok(list.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

impl SampledMember {
    fn leave_out_own_calls(&mut self, sample: &mut MemberSample) {
        for method in [STATUS, TOP] {
            *self.own_calls.entry(method).or_default() += u64::from(sample.status.is_ok());
        }
        for (method, own) in &self.own_calls {
            if let Some(calls) = sample.metrics.calls.get_mut(*method) {
                *calls = calls.saturating_sub(*own);
            }
        }
    }

    async fn leases(&mut self) -> Option<usize> {
        let mut lease = self.client.lease().await.ok()?;
        *self.own_calls.entry(LEASES).or_default() += 1;
        let asked = timeout(ANSWER_TIMEOUT, lease.lease_leases(pb::LeaseLeasesRequest {})).await;
        Some(asked.ok()?.ok()?.into_inner().leases.len())
    }
}

impl Sample {
    /// Whether every member that answers counts what its clients do.
    pub(super) fn has_counts(&self) -> bool {
        self.members.iter().all(|member| member.status.is_err() || member.counts.is_some())
    }
}

impl MemberSample {
    async fn of(member: &CtlClient) -> MemberSample {
        let endpoint = member.endpoints.first().cloned().unwrap_or_default();
        let status = timeout(ANSWER_TIMEOUT, MemberHealth::ask(member)).await;
        let status = status.unwrap_or_else(|_| Err(ExitError::new("context deadline exceeded")));
        if let Err(failed) = status {
            // A login needs a quorum, and the metrics need no login.
            let metrics = match member.identity() {
                Identity::User(_) => MetricsPage::of(member).await,
                _ => MetricsPage::default(),
            };
            let why = if metrics.lacks_leader() { NO_LOGIN.to_owned() } else { failed.line };
            return MemberSample {
                endpoint,
                status: Err(why),
                sickness: None,
                counts: None,
                refused: None,
                metrics,
            };
        }
        let sickness = status.as_ref().ok().and_then(|health| health.warning(&endpoint));
        let status = status.map(|health| health.status).map_err(|failed| failed.line);
        let (counts, refused) = match counts(member).await {
            Ok(counts) => (counts, None),
            Err(failed) => (None, Some(failed.line)),
        };
        MemberSample {
            endpoint,
            status,
            sickness,
            counts,
            refused,
            metrics: MetricsPage::of(member).await,
        }
    }

    /// `None` if the member does not tell it.
    pub(super) fn has_leader(&self) -> Option<bool> {
        match &self.status {
            Ok(status) => Some(status.leader != 0),
            Err(_) => self.metrics.lacks_leader().then_some(false),
        }
    }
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

/// Whether the member is known to be a keel: an etcd lacks the call that tells the counts.
pub(crate) async fn is_keel(member: &CtlClient) -> bool {
    counts(member).await.map_or_else(|failed| failed.line == DENIED, |counts| counts.is_some())
}
