//! Asks each voter for its figures, members and hashes, once in every interval.

use super::trial::Trial;
use super::voters::{Voter, leads, metric, quota};
use futures_util::future::join_all;
use keel_core::View;
use keel_core::membership::shadow::TrialEvent;
use keel_core::store::minor;
use keel_host::settings::endpoint::Address;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::shadow::MemberFigures;
use tonic::Status;

const MEMORY: &str = "process_resident_memory_bytes";
pub(super) const FOLLOWER: &str = "follower";

/// The cluster at one moment.
#[derive(Default)]
pub(super) struct ClusterSurvey {
    pub(super) members: Vec<MemberFigures>,
    /// The voters that gave no answer, each with the reason.
    pub(super) errors: Vec<String>,
    /// Whether the shadow could make a linearizable read.
    pub(super) has_caught_up: bool,
    pub(super) has_other_members: bool,
    /// The largest of the voters' quotas, if all that answer tell theirs.
    pub(super) quota: Option<i64>,
}

struct VoterAnswer {
    url: String,
    status: pb::StatusResponse,
    members: Vec<pb::Member>,
    metrics: String,
}

impl Trial {
    pub(super) async fn survey_periodically(&self) {
        // For each voter, the last compaction whose hash it was asked for.
        let mut hashed = vec![0; self.voters.addresses.len()];
        // Gives the shadow a moment to catch up. The survey reports if it has not.
        drop(self.member.handle().read().await);
        loop {
            let asked =
                self.voters.addresses.iter().zip(&mut hashed).map(async |(voter, hashed)| {
                    let answer = self.ask(voter, hashed).await;
                    answer.map_err(|status| format!("{}: {}", voter.url(), status.message()))
                });
            let answers = join_all(asked).await;
            let survey = self.sum_up(&answers).await;
            let versions = answers.iter().flatten().map(|it| &it.status.version);
            let lowest = versions.filter(|it| minor(it).is_some()).min_by_key(|it| minor(it));
            self.shadow.set_voters_version(lowest.filter(|_| !survey.has_caught_up).cloned());
            self.survey.replace(survey);
            self.save();
            tokio::time::sleep(self.options.interval).await;
        }
    }

    async fn ask(&self, address: &Address, hashed: &mut i64) -> Result<VoterAnswer, Status> {
        let voter = self.voters.connect(address).await?;
        let status = self.checked_status(&voter).await?;
        self.compare_hashes(&voter, hashed).await?;
        let metrics = voter.metrics().await;
        let members = voter.member_list(pb::MemberListRequest::default()).await?.members;
        Ok(VoterAnswer { url: voter.url, status, members, metrics })
    }

    /// A voter may lag behind the shadow, but no longer after a linearizable call.
    async fn checked_status(&self, voter: &Voter<'_>) -> Result<pb::StatusResponse, Status> {
        let own = self.member.handle().status();
        let is_behind =
            |it: &pb::StatusResponse| it.raft_index < own.commit.0 || it.raft_term < own.term.0;
        let status = voter.status_in(self.cluster_id()).await?;
        if is_behind(&status)
            && voter.member_list(pb::MemberListRequest { linearizable: true }).await.is_ok()
            && is_behind(&voter.status_in(self.cluster_id()).await?)
        {
            self.fall_silent();
        }
        Ok(status)
    }

    async fn sum_up(&self, answers: &[Result<VoterAnswer, String>]) -> ClusterSurvey {
        let (handle, voters) = (self.member.handle(), || answers.iter().flatten());
        let own = handle.status();
        let commit = voters().map(|it| it.status.raft_index).fold(0, u64::max);
        let shadow = MemberFigures {
            member: self.config.node.name.clone(),
            role: String::from("shadow"),
            version: format!("keel {}", env!("CARGO_PKG_VERSION")),
            memory_bytes: metric(&self.member.metrics(), MEMORY),
            database_bytes: handle.latest().kv.database_usage().total.cast_unsigned(),
            lag_entries: commit.max(own.commit.0).saturating_sub(own.applied.0),
        };
        let view = handle.read().await;
        let lists_shadow_as_voter =
            voters().flat_map(|it| &it.members).any(|it| it.id == own.id.0 && !it.is_learner);
        self.step(TrialEvent::Surveyed { lists_shadow_as_voter });
        let stated_quota = self.options.is_quota_stated.then_some(self.config.node.quota_bytes);
        // One voter that disagrees may only lag.
        let is_outvoted =
            |view| voters().count() > 0 && !voters().any(|it| it.has_members_of(view));
        ClusterSurvey {
            members: [shadow].into_iter().chain(voters().map(|it| it.figures(commit))).collect(),
            errors: answers.iter().filter_map(|it| it.as_ref().err().cloned()).collect(),
            has_caught_up: view.is_ok(),
            has_other_members: view.as_ref().is_ok_and(is_outvoted),
            quota: voters().try_fold(0, |most, it| {
                Some(quota(&it.status, &it.metrics).or(stated_quota)?.max(most))
            }),
        }
    }

    pub(super) fn cluster_id(&self) -> u64 {
        self.member.handle().latest().cluster.id
    }
}

impl VoterAnswer {
    fn figures(&self, commit: u64) -> MemberFigures {
        MemberFigures {
            member: self.url.clone(),
            role: String::from(if leads(&self.status) { "leader" } else { FOLLOWER }),
            version: self.status.version.clone(),
            memory_bytes: metric(&self.metrics, MEMORY),
            database_bytes: self.status.db_size.cast_unsigned(),
            lag_entries: commit.saturating_sub(self.status.raft_applied_index),
        }
    }

    fn has_members_of(&self, view: &View) -> bool {
        let mut theirs: Vec<_> = self.members.iter().map(|it| (it.id, it.is_learner)).collect();
        theirs.sort_unstable();
        view.cluster.members.iter().map(|(id, it)| (id.0, it.learner)).eq(theirs)
    }
}
