//! What a trial has shown. It speaks for a migration only if nothing blocks it and it waits for nothing, and each
//! default here means that a check has not been made.

use super::ShadowTrial;
use crate::basics::Instant;
use crate::report::HealthCause;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// What stays, even if a later write or snapshot hides its cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings<'a> {
    /// The voter from which a key has differed.
    pub different_key: Option<&'a str>,
    /// The same for a hash, with its revision.
    pub different_hash: Option<(&'a str, i64)>,
    pub has_v2_data: bool,
    pub has_unreadable_entry: bool,
    pub has_compared_all_keys: bool,
    /// Whether it has compared a write that it applied itself, and did not get in a snapshot.
    pub has_compared_own_write: bool,
}

/// What a client needs at a port, from the least to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientAccess {
    #[default]
    Plain,
    Tls,
    Certificate,
}

/// The cluster and the shadow at this moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observations<'a> {
    pub has_leader: bool,
    /// Whether the shadow could make a linearizable read.
    pub has_caught_up: bool,
    pub has_alarm: bool,
    pub is_downgrading: bool,
    pub has_other_members: bool,
    pub own_quota: i64,
    /// The largest of theirs, if all are known.
    pub voters_quota: Option<i64>,
    pub own_access: ClientAccess,
    pub voters_access: ClientAccess,
    pub health: Option<HealthCause>,
    /// Why the last page of keys was not compared.
    pub comparison_error: Option<&'a str>,
    /// The voters that gave no answer, each with the reason.
    pub silent_voters: &'a [String],
}

impl ShadowTrial {
    /// What would stop a migration, each with what to do. None names a key.
    #[must_use]
    pub fn blockers(&self, found: &Findings<'_>, seen: &Observations<'_>) -> Vec<String> {
        const DIFFERS: &str = "keep the shadow's directory, and compare the voters with each other";
        let lasting = [
            when(
                self.is_ahead_of_voters,
                "the voters lack entries that they had committed, as after a restore of their disks, so the shadow is \
                 silent: remove it, and begin a new trial",
            ),
            found.different_key.map(|voter| format!("a key differs from {voter}: {DIFFERS}")),
            found.different_hash.map(|(voter, revision)| {
                format!("the hash at revision {revision} differs from {voter}: {DIFFERS}")
            }),
            when(
                found.has_v2_data,
                "the cluster has v2 data: delete it, and begin a new trial; shadow.json has its path",
            ),
            when(
                found.has_unreadable_entry,
                "the log has a v2 write or another entry that keel cannot apply: stop its client, and begin \
                 a new trial; shadow.json has the entry",
            ),
        ];
        lasting.into_iter().flatten().chain(seen.obstacles()).collect()
    }

    /// What keeps it from comparing, or from a verdict.
    #[must_use]
    pub fn waits(
        &self,
        now: Instant,
        found: &Findings<'_>,
        seen: &Observations<'_>,
    ) -> Vec<String> {
        let pause = self.silence(now).and(self.pause.as_ref()).map(|(until, why)| {
            let minutes = until.since(now).as_secs().div_ceil(60);
            format!("the end of a pause in {minutes} min, since {why}")
        });
        let leader = "a leader to connect: the voters must reach the shadow's peer URL, and trust its certificate";
        let all = [
            pause.or(when(!seen.has_leader, leader)),
            when(!seen.has_caught_up, "the shadow to catch up with the leader"),
            when(!found.has_compared_all_keys, "the first pass over all keys"),
            when(
                !found.has_compared_own_write,
                "a write to the cluster, which it can apply and compare",
            ),
            seen.comparison_error.map(|why| format!("a comparison with {why}")),
        ];
        let answers = seen.silent_voters.iter().map(|why| format!("an answer of {why}"));
        all.into_iter().flatten().chain(answers).collect()
    }
}

impl Observations<'_> {
    /// The blockers that end with their cause.
    fn obstacles(&self) -> impl Iterator<Item = String> {
        use HealthCause::{DataDamaged, DiskFull, DiskStalled};
        let currently = |holds: bool, text| when(holds && self.has_caught_up, text);
        let larger_quota = self.voters_quota.filter(|it| (1..*it).contains(&self.own_quota));
        let fault =
            self.health.filter(|cause| matches!(cause, DataDamaged | DiskFull | DiskStalled));
        let all = [
            currently(self.has_alarm, "the cluster has an alarm: see `etcdctl alarm list`"),
            currently(self.is_downgrading, "a downgrade is under way: finish or cancel it"),
            currently(
                self.has_other_members,
                "the shadow lists other members than the voters: if that lasts, begin a new trial with \
                 their --max-learners",
            ),
            currently(
                self.voters_quota.is_none() && self.silent_voters.is_empty(),
                "a voter does not tell its quota at its client URL: set --quota-backend-bytes to theirs",
            ),
            larger_quota.map(|it| {
                format!("the voters have a larger quota: set --quota-backend-bytes={it}")
            }),
            when(
                self.own_access < self.voters_access,
                "the shadow's client port is more open than the voters', and a promotion would serve all data there: \
                 give it https URLs, and their --trusted-ca-file and --client-cert-auth",
            ),
            fault.map(|cause| format!("the shadow's disk needs attention: {cause}")),
        ];
        all.into_iter().flatten()
    }
}

fn when(holds: bool, text: &str) -> Option<String> {
    holds.then(|| text.into())
}
