//! Turns a trial's findings into its report.

use super::record::{TrialRecord, unix_seconds};
use super::survey::ClusterSurvey;
use super::trial::Trial;
use keel_core::NodeId;
use keel_core::membership::shadow::{ClientAccess, Findings, Observations};
use keel_wire::messages::shadow::{KeyDifference, ShadowReport, ShadowVerdict};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

impl Trial {
    pub(super) fn publish(&self) {
        let (record, survey) = (self.record.borrow(), self.survey.borrow());
        let (blockers, waiting_for) = self.judge(&record, &survey);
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
            first_difference: record.first_key.clone().map(|difference| KeyDifference {
                key: difference
                    .key
                    .filter(|_| may_name_keys(self.options.access, self.voters.access)),
                ..difference
            }),
            members: survey.members.clone(),
        });
    }

    fn judge(&self, record: &TrialRecord, survey: &ClusterSurvey) -> (Vec<String>, Vec<String>) {
        let (handle, comparison_error) = (self.member.handle(), self.comparison_error.borrow());
        let view = handle.latest();
        let found = Findings {
            different_key: record.first_key.as_ref().map(|it| it.voter.as_str()),
            different_hash: record.first_hash.as_ref().map(|(voter, at)| (voter.as_str(), *at)),
            has_v2_data: record.v2_path.is_some(),
            has_unreadable_entry: record.unreadable_entry.is_some(),
            has_compared_all_keys: record.counts.passes > 0,
            has_compared_own_write: record.has_compared_own_write,
        };
        let seen = Observations {
            has_leader: handle.status().leader != NodeId::NONE,
            has_caught_up: survey.has_caught_up,
            has_alarm: !view.alarms.is_empty(),
            is_downgrading: view.cluster.target().is_some(),
            has_other_members: survey.has_other_members,
            own_quota: self.config.node.quota_bytes,
            voters_quota: survey.quota,
            own_access: self.options.access,
            voters_access: self.voters.access,
            health: handle.health().cause,
            comparison_error: comparison_error.as_deref(),
            silent_voters: &survey.errors,
        };
        let rules = self.rules.borrow();
        (rules.blockers(&found, &seen), rules.waits(self.now(), &found, &seen))
    }
}

/// Whoever the voters would refuse must not learn a key here. The shadow cannot know which certificates they take.
fn may_name_keys(own: ClientAccess, voters: ClientAccess) -> bool {
    voters != ClientAccess::Certificate && own >= voters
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

#[cfg(test)]
mod tests {
    use super::*;
    use ClientAccess::{Certificate, Plain, Tls};

    #[test]
    fn a_key_is_named_only_if_the_voters_ask_no_more_of_its_reader() {
        for (own, voters, names) in [
            (Plain, Plain, true),
            (Tls, Tls, true),
            (Certificate, Tls, true),
            (Plain, Tls, false),
            (Tls, Certificate, false),
            (Certificate, Certificate, false),
        ] {
            assert_eq!(may_name_keys(own, voters), names, "{own:?} beside {voters:?}");
        }
    }
}
