//! Turns a trial's findings into its report.

use super::record::{TrialRecord, unix_seconds};
use super::survey::ClusterSurvey;
use super::trial::Trial;
use keel_core::{HealthCause, NodeId};
use keel_wire::messages::shadow::{ShadowReport, ShadowVerdict};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

impl Trial {
    pub(super) fn publish(&self) {
        let (record, survey) = (self.record.borrow(), self.survey.borrow());
        let blockers = [findings(&record), self.obstacles(&survey)].concat();
        let waiting_for = self.waits(&record, &survey);
        let (status, data_dir) = (self.member.handle().status(), &self.config.data_dir);
        let wal_dir = self.config.wal_dir.as_deref().filter(|dir| !dir.starts_with(data_dir));
        self.shadow.publish(ShadowReport {
            member_id: format!("{:x}", status.id.0),
            verdict: match (&blockers[..], &waiting_for[..]) {
                ([], []) => ShadowVerdict::Ready,
                ([], _) => ShadowVerdict::Pending,
                _ => ShadowVerdict::Blocked,
            },
            blockers,
            waiting_for,
            age_seconds: unix_seconds().saturating_sub(record.joined_at),
            uptime_seconds: self.started.elapsed().as_secs(),
            entries_applied: status.applied.0.saturating_sub(record.entries_skipped),
            disk_bytes: disk_usage(data_dir) + wal_dir.map_or(0, disk_usage),
            counts: record.counts,
            first_difference: record.first_key.clone(),
            members: survey.members.clone(),
        });
    }

    /// The blockers that end with their cause.
    fn obstacles(&self, survey: &ClusterSurvey) -> Vec<String> {
        let (view, health) = (self.member.handle().latest(), self.member.handle().health());
        let when =
            |holds: bool, text: &str| (holds && survey.has_caught_up).then(|| text.to_owned());
        let quota = survey.quota.filter(|it| (1..*it).contains(&self.config.node.quota_bytes));
        let fault = health.cause.filter(|cause| {
            matches!(
                cause,
                HealthCause::DataDamaged | HealthCause::DiskFull | HealthCause::DiskStalled
            )
        });
        let all = [
            when(!view.alarms.is_empty(), "the cluster has an alarm: see `etcdctl alarm list`"),
            when(view.cluster.target().is_some(), "a downgrade is under way: finish or cancel it"),
            when(
                survey.has_other_members,
                "the shadow lists other members than the voters: if that lasts, begin a new trial with \
                 their --max-learners",
            ),
            quota.map(|it| {
                format!("the voters have a larger quota: set --quota-backend-bytes={it}")
            }),
            fault.map(|cause| format!("the shadow's disk needs attention: {cause}")),
        ];
        all.into_iter().flatten().collect()
    }

    fn waits(&self, record: &TrialRecord, survey: &ClusterSurvey) -> Vec<String> {
        let pause = self.pause.borrow().as_ref().map(|(until, why)| {
            let minutes = until.duration_since(Instant::now()).as_secs().div_ceil(60);
            format!("the end of a pause in {minutes} min, since {why}")
        });
        let leader = (self.member.handle().status().leader == NodeId::NONE).then(|| {
            String::from("a leader to connect: the voters must reach the shadow's peer URL, and trust its certificate")
        });
        let all = [
            pause.or(leader),
            (!survey.has_caught_up).then(|| String::from("the shadow to catch up with the leader")),
            (record.counts.passes == 0).then(|| String::from("the first pass over all keys")),
            self.comparison_error.borrow().as_ref().map(|why| format!("a comparison with {why}")),
        ];
        let answers = survey.errors.iter().map(|why| format!("an answer of {why}"));
        all.into_iter().flatten().chain(answers).collect()
    }
}

/// The blockers that stay, even if a later write or snapshot hides their cause. They name no key.
fn findings(record: &TrialRecord) -> Vec<String> {
    const DIFFERS: &str = "keep the shadow's directory, and compare the voters with each other";
    let key =
        record.first_key.as_ref().map(|it| format!("a key differs from {}: {DIFFERS}", it.voter));
    let hash = record.first_hash.as_ref().map(|(voter, revision)| {
        format!("the hash at revision {revision} differs from {voter}: {DIFFERS}")
    });
    let v2 = record.v2_path.as_ref().map(|_| {
        String::from(
            "the cluster has v2 data: delete it, and begin a new trial; shadow.json has its path",
        )
    });
    let entry = record.unreadable_entry.as_ref().map(|_| {
        String::from(
            "the log has a v2 write or another entry that keel cannot apply: stop its client, and begin \
             a new trial; shadow.json has the entry",
        )
    });
    [key, hash, v2, entry].into_iter().flatten().collect()
}

/// The bytes of the files below a directory.
fn disk_usage(dir: &Path) -> u64 {
    let usage = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_usage(&entry.path()),
        Ok(found) => found.blocks() * 512,
        // The member has just removed it.
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(usage).sum()
}
