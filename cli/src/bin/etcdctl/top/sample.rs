//! Asks members for their counts, all at the same time.

use crate::client::CtlClient;
use crate::cluster_state::{ANSWER_TIMEOUT, ClusterState, MemberState};
use crate::endpoint::DENIED;
use futures_util::future::join_all;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::{etcdserverpb as pb, keelpb};
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::time::timeout;
use tonic::Code;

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
    pub(super) state: ClusterState,
    /// What the clients do, by endpoint, or why a member does not tell it to this user. An etcd is missing.
    pub(super) counts: BTreeMap<String, Result<keelpb::TopResponse, String>>,
    /// The number of leases, if the user may know it.
    pub(super) leases: Option<usize>,
    /// Why other members of the cluster may be missing.
    pub(super) unlisted: Option<String>,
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
        let mut state = ClusterState::ask(self.each.iter().map(|member| &member.client)).await;
        let asked = self.each.iter().zip(&state.endpoints).filter(|(_, it)| it.health.is_ok());
        let asked = asked.map(async |(member, state)| {
            let counts = counts(&member.client).await.map_err(|failed| failed.line);
            Some((state.endpoint.clone(), counts.transpose()?))
        });
        let counts = join_all(asked).await.into_iter().flatten().collect();
        let at = Instant::now();
        for (member, state) in self.each.iter_mut().zip(&mut state.endpoints) {
            member.leave_out_own_calls(state);
        }
        let leases = match state.endpoints.iter().position(|it| it.has_leader() == Some(true)) {
            Some(there) => self.each[there].leases().await,
            None => None,
        };
        let unlisted = self.unlisted.as_ref().map(|failed| failed.line.clone());
        Sample { at, state, counts, leases, unlisted }
    }

    /// Fails if no member has told how it is.
    pub(super) fn reached(&self, sample: &Sample) -> Result<(), ExitError> {
        if sample.state.members().any(|member| member.has_leader().is_some()) {
            return Ok(());
        }
        let why = sample.state.members().find_map(|member| member.health.as_ref().err().cloned());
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
    /// The metrics were read after this sample's call of `Status`, and before that of `Top`.
    fn leave_out_own_calls(&mut self, state: &mut MemberState) {
        let answers = u64::from(state.health.is_ok());
        *self.own_calls.entry(STATUS).or_default() += answers;
        for (method, own) in &self.own_calls {
            if let Some(calls) = state.metrics.calls.get_mut(*method) {
                *calls = calls.saturating_sub(*own);
            }
        }
        *self.own_calls.entry(TOP).or_default() += answers;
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
        self.state.members().all(|it| it.health.is_err() || self.counts_of(it).is_some())
    }

    /// `None` if the member does not tell what its clients do.
    pub(super) fn counts_of(&self, member: &MemberState) -> Option<&keelpb::TopResponse> {
        self.counts.get(&member.endpoint)?.as_ref().ok()
    }

    /// This sample's state of the endpoint of another one.
    pub(super) fn same_as(&self, member: &MemberState) -> Option<&MemberState> {
        self.state.endpoints.iter().find(|other| other.endpoint == member.endpoint)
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
