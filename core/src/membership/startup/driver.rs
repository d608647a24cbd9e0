//! What a start asks of the server, and what it is told.

use super::{AskedPeer, Backup, BackupListing, RejoinProposal, RestoreWait, StartStage};
use crate::basics::{Index, NodeId, Term};
use crate::command::Member;
use crate::membership::autopilot::{MemberStage, QuarantineReason, Signs, Survey};
use crate::storage::wal::LogOwner;
use crate::store::Cluster;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// A failure of the driver ends the start.
pub type StartResult<D, T = ()> = Result<T, <D as StartDriver>::Failure>;

/// The name of a call before which the simulator may kill a member.
pub type Transition = &'static str;

/// The directory, the peers and the operator of a member that starts. A change of the directory is durable when its
/// call returns.
#[allow(async_fn_in_trait, reason = "a start stays on its thread")]
pub trait StartDriver: Sized {
    type Failure;
    /// A member's first files, before they are written.
    type Files;
    /// A member that is ready to run.
    type Member;

    /// The directory's record and files, and the Unix time in seconds.
    async fn inspect(&mut self) -> StartResult<Self, (StartStage, DirContents, u64)>;
    /// Reads the member's files. If etcd's files count, it first writes its own from those.
    async fn read(&mut self) -> StartResult<Self, Result<FoundMember, FileDamage>>;
    /// Replaces the stage record.
    fn record(&mut self, stage: StartStage) -> StartResult<Self>;
    /// Moves all files into quarantine. Without a reason they keep the label that they have.
    async fn quarantine(&mut self, reason: Option<QuarantineReason>) -> StartResult<Self>;
    /// Brings the files of a quarantined copy back, by default the last one.
    fn unquarantine(&mut self, copy: Option<u32>) -> StartResult<Self>;
    /// Deletes an incomplete state.
    fn discard(&mut self) -> StartResult<Self>;
    /// If the disk is short, deletes copies whose repair all these member lists know.
    async fn make_room(&mut self, lists: &[&Cluster]);
    /// Prepares files, without changing the member's. It may succeed later.
    async fn fetch(&mut self, source: StateSource) -> Result<Self::Files, String>;
    /// Prepares a new cluster of the member that was read, with its whole log: all of that may have been acknowledged.
    async fn recover(&mut self, id: NodeId, cluster: u64) -> StartResult<Self, Self::Files>;
    async fn install(&mut self, files: Self::Files) -> StartResult<Self>;

    /// Takes the ids of a new cluster from the flags, or those of an existing one from a peer, as etcd does. Returns the
    /// member's id, and its entry in a peer's list.
    async fn enroll(&mut self) -> StartResult<Self, (NodeId, Option<Member>)>;
    /// Asks all peers for their member lists, once. A repair also asks at the member's own URL.
    async fn ask_members(&mut self, is_repair: bool) -> StartResult<Self, Vec<AskedPeer>>;
    /// Asks all peers for the autopilot's reports, once, and adds what an operator has asked for since.
    async fn survey(&mut self, requests: &mut OperatorRequests) -> StartResult<Self, Surveyed>;
    /// Lists the archive, and the source to restore.
    async fn list_backups(&mut self) -> Result<BackupListing, RestoreWait>;
    /// Sends a membership change to a peer.
    async fn propose(&mut self, proposal: RejoinProposal) -> Result<(), String>;
    /// Tells this to peers from now on; `None` closes the peer ports.
    async fn announce(&mut self, stage: Option<MemberStage>);
    /// Reports the member that was read from now on: in its own surveys, and to peers if it listens.
    async fn announce_member(&mut self, listens: bool);
    /// Has peers count the member as silent, or no longer.
    fn withdraw(&mut self, is_withdrawn: bool);

    /// Logs a warning, and a field of it.
    fn warn(&mut self, text: &'static str, field: Option<(&'static str, &str)>);
    /// Tells the operator what is missing, and pauses.
    async fn wait(&mut self, reason: String);
    /// Does so for a member that needs these peers to tell whether it is new.
    async fn wait_for_all(&mut self, missing: String);
    /// Runs on what was read. A member that bootstraps counts as having voted up to this term.
    fn run(self, voted_until: Term) -> StartResult<Self, Self::Member>;
    fn refuse(self, why: StartRefusal) -> Self::Failure;
}

/// Where the state of a vacant directory comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateSource {
    /// A new cluster, which is empty or has the state of a backup.
    Bootstrap {
        id: NodeId,
        cluster: u64,
        members: BTreeMap<NodeId, Member>,
        backup: Option<Backup>,
    },
    /// None: the log is empty, and the leader of this cluster sends the rest. If the cluster continues the history of
    /// damaged files, `heir_of` has their owner, and the commit index that its members have reached.
    Join { id: NodeId, cluster: Cluster, heir_of: Option<(LogOwner, Index)> },
}

/// A round of the autopilots' reports.
#[derive(Clone, Debug)]
pub struct Surveyed {
    pub survey: Survey,
    /// Whether every peer that knows this member has had time to call it.
    pub has_listened: bool,
    /// The time of the process, in election timeouts.
    pub elections: u64,
    pub signs: Signs,
}

/// What an operator has asked of a member that waits. The next survey decides.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperatorRequests {
    /// A new cluster of the files with which it waits.
    pub recovery: bool,
    /// To run here, since it has moved and is no copy.
    pub move_here: bool,
    /// A new cluster of the quarantined copy with this number.
    pub copy: Option<u32>,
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
    pub cluster: u64,
    pub id: NodeId,
    /// Whether the cluster has raised the alarm `CORRUPT` for it.
    pub is_corrupt: bool,
    /// Whether its own log removes it.
    pub is_removed: bool,
    /// Whether it is the only voter at the end of its log.
    pub is_sole_voter: bool,
    /// Whether it has joined, and was sent nothing yet.
    pub has_empty_log: bool,
    /// Whether the files have last run under another deployment's name.
    pub has_foreign_files: bool,
}
