//! The autopilot's page, which servers write and tools read, and the request for a recovery.

use serde::{Deserialize, Serialize};

/// The page with a [`StatusPage`], at the ports for clients and metrics. It answers from the first moment of a
/// process, without a quorum.
pub const STATUS_PATH: &str = "/autopilot";

/// A POST to this path of a peer port makes that member a new cluster. The body is the id of its present one, as
/// the page shows it. It responds with 202, or with 409 and the reason.
pub const RECOVER_PATH: &str = "/autopilot/recover";

/// The same request to this path lets a member that waits at a new peer URL run there.
#[doc(hidden)]
pub const CONFIRM_MOVE_PATH: &str = "/autopilot/confirm-move";

/// A POST to this path of a peer port makes a new cluster of the quarantined copy whose number is the body.
#[doc(hidden)]
pub const RESTORE_COPY_PATH: &str = "/autopilot/quarantine/restore";

/// The same deletes the copy.
#[doc(hidden)]
pub const DELETE_COPY_PATH: &str = "/autopilot/quarantine/delete";

/// All that [`STATUS_PATH`] shows.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DetailedPage {
    #[serde(flatten)]
    pub page: StatusPage,
    /// The deployment's name.
    pub deployment: String,
    /// The declared or listed peer URLs at which another deployment answers.
    pub strangers: Vec<String>,
    /// The copies of all members that answer.
    pub quarantine: Vec<CopyStatus>,
    /// The new peer URLs at which members wait, if the cluster has a quorum only with them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<String>,
}

/// A quarantined copy. What is unknown is empty or zero.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CopyStatus {
    /// The peer URL of the member that has it.
    pub url: String,
    pub number: u32,
    pub bytes: u64,
    pub reason: String,
    pub cluster: String,
    pub last_term: u64,
    pub last_index: u64,
    /// Whether it may hold acknowledged writes that the cluster lacks.
    pub may_be_unique: bool,
    /// Whether the majority is lost, and its log is newer than any survivor's.
    pub beats_survivors: bool,
}

/// A cluster as one member sees it. Ids are hexadecimal, and empty if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StatusPage {
    /// The peer URL of the member that answers.
    pub url: String,
    /// The cluster's id.
    pub cluster: String,
    /// The size that is committed in the log; without a state, the one that this member declares.
    pub size: usize,
    /// The number of voters.
    pub voters: usize,
    /// How many of them answer, follow the leader and have caught up.
    pub healthy_voters: usize,
    /// How many more may fail; `None` without a healthy quorum.
    pub failure_tolerance: Option<usize>,
    /// What the cluster is doing or waiting for; empty if it is as declared.
    pub activity: String,
    /// The peer URL of the best survivor, if the majority is lost.
    pub best_survivor: Option<String>,
    /// Every place that is declared, listed or has answered.
    pub members: Vec<MemberStatus>,
}

impl StatusPage {
    /// Whether the cluster is as declared.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        // A follower learns of the leader's activity a round later than of a failure.
        let is_whole = self.healthy_voters == self.voters && self.voters == self.size;
        is_whole && self.failure_tolerance.is_some() && self.activity.is_empty()
    }
}

/// One place of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberStatus {
    /// Its peer URL.
    pub url: String,
    /// The id that the cluster lists there.
    pub id: String,
    /// The name of that member.
    pub name: String,
    /// `leader`, `voter`, `learner` or `none`.
    pub role: String,
    /// `healthy`, `behind`, `running` (without a leader), `silent`, `empty`, `fetching`, `damaged`, `recovering`,
    /// `misplaced` (with the volume of another place), `foreign`, or the cause for which it cannot help to commit,
    /// such as `disk_stalled`.
    pub state: String,
    /// The size that its flags declare; 0 if it is silent or has no autopilot.
    pub declares: usize,
    /// The term of its last entry, while it runs without a leader.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// Its applied index.
    pub applied: u64,
    /// The revision of its store.
    pub revision: i64,
    /// What it is doing or waiting for.
    pub activity: String,
}
