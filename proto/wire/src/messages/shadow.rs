//! The report of a shadow, as JSON at its client URL.

use serde::{Deserialize, Serialize};

/// The path of the report.
pub const REPORT_PATH: &str = "/keel/shadow";

/// What a shadow has seen since it joined.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ShadowReport {
    /// Its member id, in hexadecimal.
    pub member_id: String,
    /// Whether the trial speaks for a migration.
    pub verdict: ShadowVerdict,
    /// What would stop a migration, each with what to do.
    pub blockers: Vec<String>,
    /// What keeps it from comparing, or from a verdict.
    pub waiting_for: Vec<String>,
    /// The time since it joined.
    pub age_seconds: u64,
    /// The time since this process started.
    pub uptime_seconds: u64,
    /// The log entries that it has applied, without those that snapshots covered.
    pub entries_applied: u64,
    /// The space that all its files take.
    pub disk_bytes: u64,
    /// What it has counted over all its starts.
    pub counts: ShadowCounts,
    /// Of the keys that differed, the one that was written first.
    pub first_difference: Option<KeyDifference>,
    /// The shadow, and then the voters that answer.
    pub members: Vec<MemberFigures>,
}

/// The result of a trial so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ShadowVerdict {
    /// Nothing speaks against a migration, but the shadow waits for something.
    #[default]
    Pending,
    /// It is up to date, has compared every key, and has found no blocker.
    Ready,
    /// There is a blocker.
    Blocked,
}

/// The counters of a trial.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ShadowCounts {
    /// Starts of the process.
    pub starts: u64,
    /// Snapshots that it has let the leader begin.
    pub snapshots: u64,
    /// Comparisons of one compaction's hash with one voter's.
    pub hashes_compared: u64,
    /// Those that failed.
    pub hashes_different: u64,
    /// Comparisons of one key with one voter's.
    pub keys_compared: u64,
    /// Those that failed.
    pub keys_different: u64,
    /// Complete passes over all keys.
    pub passes: u64,
}

/// A key that a voter and the shadow hold differently.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct KeyDifference {
    /// The key, with Go's escapes. The report needs no login, so it has none while authentication is enabled.
    pub key: Option<String>,
    /// The later of its two modification revisions.
    pub revision: i64,
    /// How it differs.
    pub how: String,
    /// The voter's client URL.
    pub voter: String,
}

/// What a member uses.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct MemberFigures {
    /// A voter's client URL, or the shadow's name.
    pub member: String,
    /// `shadow`, `leader` or `follower`.
    pub role: String,
    /// The version of its program.
    pub version: String,
    /// Its resident memory, if its client URL serves metrics.
    pub memory_bytes: Option<u64>,
    /// The size of its database, which the quota limits.
    pub database_bytes: u64,
    /// The committed entries that it has not applied.
    pub lag_entries: u64,
}
