//! Coverage points: situations that a simulation should reach. A simulation that never reaches a
//! situation proves nothing about it, so the test suite fails if the count of a point stays zero.

use std::fmt;

/// A situation that a run may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoveragePoint {
    /// A leader was elected.
    Elected,
    /// A member learned that the process of its leader has ended.
    LeaderGone,
    /// A member truncated its log.
    LogCut,
    /// A member installed a snapshot from another member.
    StateTaken,
    /// A member's checkpoint became durable.
    Checkpoint,
    /// A compaction was completed.
    Compacted,
    /// A lease expired.
    LeaseExpired,
    /// A watch was canceled, since its start revision is compacted.
    WatchCompacted,
    /// A watcher continued its stream at another member.
    WatchMoved,
    /// A watcher asked for a future revision.
    WatchFuture,
    /// A watcher received one revision in fragments.
    WatchPieces,
    /// A watcher received a progress notification.
    WatchProgress,
    /// A watcher received a deletion at exactly the compacted revision.
    DeletedAtCompaction,
    /// The power failed during a disk operation.
    PowerLostAtWork,
    /// The power failed while a member was starting.
    PowerLostAtStart,
    /// A disk was full.
    DiskFull,
    /// A sync failed.
    DiskFailed,
    /// A member found damaged files when it started.
    DamageFound,
    /// A damaged member rejoined its cluster.
    CameBack,
    /// The message queue to a peer was full.
    QueueFull,
    /// A member was added.
    Joined,
    /// A learner was promoted.
    Promoted,
    /// A member was removed, and knows it.
    Left,
    /// A leader was removed.
    LeaderLeft,
    /// An operation without a response had happened.
    SilentSuccess,
    /// A client retried an operation that had happened, and it happened twice.
    HappenedTwice,
    /// An operation returned an error.
    Refused,
    /// A proposal that was lost with its leader was proposed again.
    Retried,
    /// The quiescent phase continued without a member.
    Abandoned,
    /// A member continued the archive that another one had written.
    ArchiveContinued,
    /// The archive began anew, since no log reached back to its end.
    ArchiveLagged,
    /// What was too old in the archive was deleted.
    ArchiveShortened,
    /// The archive's writer noticed that the store had lost something.
    ArchiveLost,
    /// A member added entries that a line of the archive lacked.
    ArchiveFilled,
    /// A member raised the NOSPACE alarm.
    NoSpace,
    /// A lease checkpoint was committed.
    LeaseCheckpoint,
    /// A member issued a token.
    TokenIssued,
    /// A member took several inputs before it was polled.
    InputsBatched,
    /// A state was sent one of the ways by which it can reach a member.
    WayChecked,
    /// The autopilot founded an empty cluster.
    Founded,
    /// It restored the archive.
    Restored,
    /// It made a new cluster of a survivor.
    Recovered,
    /// It committed another size.
    Resized,
    /// It removed a member that had lost its volume.
    Replaced,
    /// It put the files of a removed member aside.
    PutAside,
}

impl CoveragePoint {
    /// All coverage points.
    pub const ALL: [CoveragePoint; 45] = [
        CoveragePoint::Elected,
        CoveragePoint::LeaderGone,
        CoveragePoint::LogCut,
        CoveragePoint::StateTaken,
        CoveragePoint::Checkpoint,
        CoveragePoint::Compacted,
        CoveragePoint::LeaseExpired,
        CoveragePoint::WatchCompacted,
        CoveragePoint::WatchMoved,
        CoveragePoint::WatchFuture,
        CoveragePoint::WatchPieces,
        CoveragePoint::WatchProgress,
        CoveragePoint::DeletedAtCompaction,
        CoveragePoint::PowerLostAtWork,
        CoveragePoint::PowerLostAtStart,
        CoveragePoint::DiskFull,
        CoveragePoint::DiskFailed,
        CoveragePoint::DamageFound,
        CoveragePoint::CameBack,
        CoveragePoint::QueueFull,
        CoveragePoint::Joined,
        CoveragePoint::Promoted,
        CoveragePoint::Left,
        CoveragePoint::LeaderLeft,
        CoveragePoint::SilentSuccess,
        CoveragePoint::HappenedTwice,
        CoveragePoint::Refused,
        CoveragePoint::Retried,
        CoveragePoint::Abandoned,
        CoveragePoint::ArchiveContinued,
        CoveragePoint::ArchiveLagged,
        CoveragePoint::ArchiveShortened,
        CoveragePoint::ArchiveLost,
        CoveragePoint::ArchiveFilled,
        CoveragePoint::NoSpace,
        CoveragePoint::LeaseCheckpoint,
        CoveragePoint::TokenIssued,
        CoveragePoint::InputsBatched,
        CoveragePoint::WayChecked,
        CoveragePoint::Founded,
        CoveragePoint::Restored,
        CoveragePoint::Recovered,
        CoveragePoint::Resized,
        CoveragePoint::Replaced,
        CoveragePoint::PutAside,
    ];

    /// Whether only the level `autopilot` reaches it.
    #[must_use]
    pub fn needs_the_autopilot(self) -> bool {
        (CoveragePoint::Founded..=CoveragePoint::PutAside).contains(&self)
    }

    /// The coverage point with this name, as plans write it.
    #[must_use]
    pub fn named(name: &str) -> Option<CoveragePoint> {
        CoveragePoint::ALL.into_iter().find(|place| place.to_string() == name)
    }
}

impl fmt::Display for CoveragePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, letter) in format!("{self:?}").char_indices() {
            if at > 0 && letter.is_uppercase() {
                write!(f, "-")?;
            }
            write!(f, "{}", letter.to_ascii_lowercase())?;
        }
        Ok(())
    }
}
