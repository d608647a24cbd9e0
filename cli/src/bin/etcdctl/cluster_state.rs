//! How the members of a cluster are at one moment. `top` and the console both show this, so they agree.

pub(super) mod alarms;
pub(super) mod metrics;

use crate::client::CtlClient;
use crate::login::Identity;
use crate::member_health::MemberHealth;
use alarms::{AlarmKind, RaisedAlarms};
use futures_util::future::join_all;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use metrics::{MetricsPage, Safeguards};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Timeout for an answer of a member: the others are shown meanwhile.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// What is said of a member that runs, and cannot let a user in.
const NO_LOGIN: &str = "it has no leader, which a login needs";

/// What some endpoints have told, when all were asked at once.
#[derive(Default)]
pub(super) struct ClusterState {
    /// One for each endpoint, in their order.
    pub(super) endpoints: Vec<MemberState>,
}

/// What one endpoint has told.
pub(super) struct MemberState {
    pub(super) endpoint: String,
    /// The error says why it has not answered.
    pub(super) health: Result<MemberHealth, String>,
    /// How long the answer took.
    pub(super) took: Duration,
    pub(super) metrics: MetricsPage,
}

impl ClusterState {
    /// Asks the endpoint of each client. Figures that are taken one after the other would look like lag.
    pub(super) async fn ask(members: impl IntoIterator<Item = &CtlClient>) -> ClusterState {
        ClusterState { endpoints: join_all(members.into_iter().map(MemberState::ask)).await }
    }

    /// The endpoints, of which a member with several counts once.
    pub(super) fn members(&self) -> impl Iterator<Item = &MemberState> {
        let mut seen = BTreeSet::new();
        self.endpoints.iter().filter(move |member| member.id().is_none_or(|id| seen.insert(id)))
    }

    /// The member that has applied most, and so knows the newest members and alarms.
    pub(super) fn foremost(&self) -> Option<&MemberState> {
        let applied = |member: &&MemberState| member.status().map(|it| it.raft_applied_index);
        self.endpoints.iter().filter(|member| member.id().is_some()).rev().max_by_key(applied)
    }

    /// The last entry that any member knows to be committed. A member that is cut off knows an older one itself.
    pub(super) fn committed(&self) -> u64 {
        let statuses = self.endpoints.iter().filter_map(MemberState::status);
        statuses.map(|status| status.raft_index).max().unwrap_or_default()
    }

    /// The committed entries that a member has not applied.
    pub(super) fn lag(&self, member: &pb::StatusResponse) -> u64 {
        self.committed().saturating_sub(member.raft_applied_index)
    }

    pub(super) fn alarms(&self) -> RaisedAlarms {
        self.foremost().and_then(MemberState::status).map(AlarmKind::raised).unwrap_or_default()
    }

    pub(super) fn safeguards(&self) -> Safeguards {
        Safeguards::of(self.endpoints.iter().map(|member| &member.metrics))
    }

    /// Sentences that say that there is no leader, or else which members are sick.
    pub(super) fn warnings(&self) -> Vec<String> {
        let leaders: Vec<bool> = self.members().filter_map(MemberState::has_leader).collect();
        if !leaders.contains(&true) {
            let (answering, all) = (leaders.len(), self.members().count());
            return vec![format!(
                "No leader is known. Endpoints that answer: {answering} of {all}."
            )];
        }
        self.members().filter_map(|it| it.health.as_ref().ok()?.warning(&it.endpoint)).collect()
    }
}

impl MemberState {
    async fn ask(member: &CtlClient) -> MemberState {
        let begun = Instant::now();
        let health = timeout(ANSWER_TIMEOUT, MemberHealth::ask(member)).await;
        let health = health.unwrap_or_else(|_| Err(ExitError::new("context deadline exceeded")));
        let took = begun.elapsed();
        let metrics = match (&health, member.identity()) {
            (Ok(_), _) => MetricsPage::of(member, ANSWER_TIMEOUT).await,
            // A login needs a quorum, and the metrics need no login. The member may just as well hang.
            (Err(_), Identity::User(_)) => MetricsPage::of(member, ANSWER_TIMEOUT / 2).await,
            (Err(_), _) => MetricsPage::default(),
        };
        let why = |failed: ExitError| match metrics.lacks_leader() {
            true => NO_LOGIN.to_owned(),
            false => failed.line,
        };
        let endpoint = member.endpoints.first().cloned().unwrap_or_default();
        MemberState { endpoint, health: health.map_err(why), took, metrics }
    }

    pub(super) fn status(&self) -> Option<&pb::StatusResponse> {
        self.health.as_ref().ok().map(|health| &health.status)
    }

    pub(super) fn id(&self) -> Option<u64> {
        Some(self.status()?.header?.member_id)
    }

    pub(super) fn role(&self) -> &'static str {
        match self.status() {
            None => "unknown",
            Some(status) if Some(status.leader) == self.id() => "leader",
            Some(status) if status.is_learner => "learner",
            Some(_) => "follower",
        }
    }

    /// `None` if the member does not tell it.
    pub(super) fn has_leader(&self) -> Option<bool> {
        match self.status() {
            Some(status) => Some(status.leader != 0),
            None => self.metrics.lacks_leader().then_some(false),
        }
    }

    /// What the member reports as wrong, or why it does not answer.
    pub(super) fn errors(&self) -> Vec<String> {
        match &self.health {
            Ok(health) => health.status.errors.clone(),
            Err(why) => vec![why.clone()],
        }
    }
}

#[cfg(test)]
impl MemberState {
    pub(super) fn answering(endpoint: &str, id: u64, status: pb::StatusResponse) -> MemberState {
        let header = Some(pb::ResponseHeader { member_id: id, ..Default::default() });
        let health = Ok(tonic::Response::new(pb::StatusResponse { header, ..status }).into());
        let (took, metrics) = Default::default();
        MemberState { endpoint: endpoint.to_owned(), health, took, metrics }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_cut_off_lags_and_its_old_alarm_does_not_count() {
        let member = |endpoint, id, leader, applied, errors: &[&str]| {
            let status = pb::StatusResponse {
                leader,
                raft_index: applied,
                raft_applied_index: applied,
                errors: errors.iter().map(|error| (*error).to_owned()).collect(),
                ..Default::default()
            };
            MemberState::answering(endpoint, id, status)
        };
        let cut_off = member("a", 1, 0, 9, &["etcdserver: no leader", "alarm:NOSPACE"]);
        let endpoints = vec![cut_off, member("b", 2, 2, 300, &[]), member("b2", 2, 2, 300, &[])];
        let mut state = ClusterState { endpoints };
        let shown = state.members().map(|it| (it.role(), it.status().map(|it| state.lag(it))));
        assert_eq!(Vec::from_iter(shown), [("follower", Some(291)), ("leader", Some(0))]);
        assert!(state.alarms().is_empty() && state.warnings().is_empty());
        state.endpoints.truncate(1);
        assert_eq!(state.warnings(), ["No leader is known. Endpoints that answer: 1 of 1."]);
    }
}
