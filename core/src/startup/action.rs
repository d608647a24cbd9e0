//! The inputs, outputs and transitions of the machine.

use super::{AskedPeer, Backup, BackupListing, RejoinProposal, StartStage};
use crate::autopilot::{MemberStage, QuarantineReason, Signs, Survey};
use crate::members::{Cluster, Member};
use crate::storage::wal::LogOwner;
use crate::types::{Index, NodeId, Term};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// What the driver does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartAction {
    /// List the directory, and read its stage.
    Inspect,
    /// Read the member's files.
    Read,
    /// Write the member's own files from etcd's.
    Import,
    /// Ask all peers for their reports, once.
    Ask,
    /// Take the ids of a new cluster from the flags, or those of an existing one from a peer, as etcd does.
    Enroll,
    /// List the archive, and the source to restore.
    CheckArchive,
    /// Send a membership change to a peer.
    Propose(RejoinProposal),
    /// Have peers count the member as silent, or no longer.
    Withdraw(bool),
    /// Get a state, without changing the member's files.
    Fetch(StateSource),
    /// Write that state.
    Install,
    /// Replace the stage record.
    Record(StartStage),
    /// Move all files into quarantine. Without a reason they keep the label that they have.
    Quarantine(Option<QuarantineReason>),
    /// Bring the files of a quarantined copy back, by default the last one.
    Unquarantine(Option<u32>),
    /// Delete an incomplete state.
    Discard,
    /// Report the member that was read from now on: in its own surveys, and to peers if it listens.
    AnnounceMember { listens: bool },
    /// Tell this to peers from now on; `None` closes the peer ports.
    Announce(Option<MemberStage>),
    /// Log a warning, and a field of it.
    Warn(&'static str, Option<(&'static str, String)>),
    /// Tell the operator what is missing, and pause.
    Wait(String),
    /// Run on what was read. A member that bootstraps counts as having voted up to this term.
    Run(Term),
    /// End the process.
    Refuse(StartRefusal),
}

/// Where a state comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateSource {
    /// A new, empty cluster.
    Bootstrap { id: NodeId, cluster: u64, members: BTreeMap<NodeId, Member> },
    /// A new cluster with the state of a backup.
    Restore { id: NodeId, cluster: u64, members: BTreeMap<NodeId, Member>, backup: Backup },
    /// A new cluster of this member alone, with its whole log: all of that may have been acknowledged.
    Recover { id: NodeId, cluster: u64 },
    /// None: the log is empty, and the leader of this cluster sends the rest. Its members have reached `commit`.
    Join { id: NodeId, cluster: Cluster, commit: Index },
}

/// Why a member cannot use its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDamage {
    pub cause: String,
    /// Whether a refusal tells the operator how to repair the member. Some causes name another way out.
    pub advises_repair: bool,
    /// That of files that cannot be read, if their log still names it.
    pub owner: Option<LogOwner>,
}

impl From<&str> for FileDamage {
    fn from(cause: &str) -> FileDamage {
        FileDamage { cause: cause.into(), advises_repair: false, owner: None }
    }
}

/// Why a member does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartRefusal {
    /// Its files are damaged, and it may not or cannot be repaired.
    Damaged(FileDamage),
    /// A repair was interrupted, and may not be resumed.
    RepairUnfinished,
    /// It has lost its directory, and may not be repaired.
    Wiped(NodeId),
    /// The flags name no peer for a repair.
    NoPeers,
    /// No peer lists it.
    NotListed,
    /// `--force-new-cluster` without a member.
    NothingToForce,
    /// `--force-new-cluster` on a removed member, whose id can never be added again.
    Removed,
}

/// The result of an action.
#[derive(Clone, Debug)]
pub enum StartEvent {
    /// It has succeeded, and has nothing to tell. This also begins a start.
    Done,
    /// It may succeed later.
    Failed(String),
    /// The directory, at a Unix time in seconds.
    Inspected { stage: StartStage, contents: DirContents, now: u64 },
    /// The files are intact.
    Intact(FoundMember),
    /// etcd's files count, and the member's own do not have their state.
    NeedsImport,
    /// The files do not hold what was written.
    Damaged(FileDamage),
    /// The answers to etcd's request for the member list.
    Reports(Vec<AskedPeer>),
    /// The autopilots' reports.
    Surveyed {
        survey: Survey,
        /// Whether every peer that knows this member has had time to call it.
        has_listened: bool,
        /// The time of the process, in election timeouts.
        elections: u64,
        signs: Signs,
    },
    /// The member's id, and its entry in a peer's list.
    Enrolled(NodeId, Option<Member>),
    /// What the backups hold.
    Archive(BackupListing),
}

/// What the names in a directory tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DirContents {
    #[default]
    Empty,
    /// Traces of a member, but no log.
    Remnants,
    /// A log, or etcd's files amid a move into or out of the quarantine.
    Member,
    /// Only etcd's files.
    EtcdFiles,
}

impl DirContents {
    pub(super) fn has_member(self) -> bool {
        matches!(self, DirContents::Member | DirContents::EtcdFiles)
    }
}

/// What intact files say about their member.
#[derive(Clone, Copy, Debug, Default)]
pub struct FoundMember {
    pub id: NodeId,
    /// Whether the cluster has raised the alarm `CORRUPT` for it.
    pub is_corrupt: bool,
    /// Whether its own log removes it.
    pub is_removed: bool,
    /// Whether it is the only voter at the end of its log.
    pub is_sole_voter: bool,
    /// Whether it has joined, and was sent nothing yet.
    pub has_empty_log: bool,
}

/// The states of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartPhase {
    /// It looks at the directory.
    Opening,
    /// It uses up a record, or undoes an interrupted recovery.
    Resuming,
    /// It asks whether an empty member is new or wiped.
    Probing,
    /// It waits for a cluster that can replace its files, which may be the best that are left.
    Repairing,
    /// It asks whether its files are still wanted, so that it never runs beside its cluster's successor.
    Vetting,
    /// It has an id and no files, and waits for a cluster.
    Vacant,
    /// It makes a new cluster of its own state.
    Recovering,
    /// It has decided.
    Ending,
}

/// A state, and the name of an action in it.
pub type Transition = (StartPhase, &'static str);

/// The actions of each state, except warnings. The simulator kills a member at each.
#[rustfmt::skip]
pub const TRANSITIONS: [(StartPhase, &[&str]); 8] = [
    (StartPhase::Opening, &["inspect", "read", "import"]),
    (StartPhase::Resuming, &["discard", "record", "unquarantine", "settle", "inspect"]),
    (StartPhase::Probing, &["announce", "ask", "wait", "enroll", "read"]),
    (StartPhase::Repairing, &["announce", "ask", "wait"]),
    (StartPhase::Vetting, &["ask", "announce", "wait", "record"]),
    (StartPhase::Vacant, &[
        "record", "quarantine", "announce", "ask", "wait", "check-archive", "bootstrap", "restore", "join",
        "propose", "install", "settle", "read",
    ]),
    (StartPhase::Recovering, &["announce", "recover", "record", "quarantine", "install", "settle", "read"]),
    (StartPhase::Ending, &["settle", "run", "refuse"]),
];

impl StartAction {
    /// Its name in [`TRANSITIONS`].
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            StartAction::Inspect => "inspect",
            StartAction::Read => "read",
            StartAction::Import => "import",
            StartAction::Ask => "ask",
            StartAction::Enroll => "enroll",
            StartAction::CheckArchive => "check-archive",
            StartAction::Fetch(StateSource::Bootstrap { .. }) => "bootstrap",
            StartAction::Fetch(StateSource::Restore { .. }) => "restore",
            StartAction::Fetch(StateSource::Recover { .. }) => "recover",
            StartAction::Fetch(StateSource::Join { .. }) => "join",
            StartAction::Install => "install",
            StartAction::Record(StartStage::Settled) => "settle",
            StartAction::Record(_) => "record",
            StartAction::Quarantine(_) => "quarantine",
            StartAction::Unquarantine(_) => "unquarantine",
            StartAction::Discard => "discard",
            StartAction::Propose(_) => "propose",
            StartAction::AnnounceMember { .. }
            | StartAction::Announce(_)
            | StartAction::Withdraw(_) => "announce",
            StartAction::Warn(..) => "warn",
            StartAction::Wait(_) => "wait",
            StartAction::Run(_) => "run",
            StartAction::Refuse(_) => "refuse",
        }
    }
}
