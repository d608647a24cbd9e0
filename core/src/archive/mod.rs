//! The continuous archive of a cluster in an object store: names, formats, and the plan of what is
//! written next.
//!
//! ```text
//!   <cluster>/<timeline>/<checkpoint>/state-00000000 …   a snapshot, in pieces
//!                                     manifest           written after them: the snapshot is whole
//!                                     size-<…>           empty: what a listing shows while it is whole
//!                        log/<first>-<last>-…            log objects, each with a run of entries
//!                        heartbeat/<number>-<time>-…     empty: the timeline was seen to be restorable
//!                        heartbeat/0-fork-<entry>        empty: from there on a copy has written, too
//!                        follows/<timeline>              empty: an earlier timeline of the same cluster
//!   <cluster>/labels/<label>                             empty: whose cluster it is
//! ```
//!
//! A **timeline** is a history without a gap. It begins with a checkpoint. A cluster that was restored
//! begins a timeline of its own, and so does a member whose log no longer holds what the archive lacks.
//! Objects are created and never changed, and only committed entries are written. So two members
//! that both write can do no harm: their log objects overlap, and are equal where they do. A copy of
//! the cluster also continues its timeline. Whichever finds a log object there that is not of its log
//! marks the fork, and both begin new timelines.
//!
//! [`ArchivePlanner`] decides what to do next, one [`ArchiveTask`] at a time. A runtime carries the
//! tasks out.
//!
//! A store may list anything. Names are checked as they are parsed, and sums of sizes saturate. Assertions are
//! only about what this code has decided.

mod format;
mod heartbeat;
mod labels;
mod log_object;
mod manifest;
mod names;
mod planner;
mod requests;
mod sweep;
#[cfg(test)]
mod tests;
mod timeline;
mod verifier;

pub use format::{ArchiveFormat, Compress, DECOMPRESSED_BYTES_MAX};
pub use heartbeat::{Heartbeat, RunTally, StoredCheckpoint};
pub(crate) use labels::digest;
pub use labels::{ArchiveLabel, ArchiveOwner};
pub use log_object::COMPRESSED_RUN_HEADER;
pub use log_object::login::{is_same_command, without_token};
pub use log_object::merge::RunMerge;
pub use log_object::{decode_run, encode_run, run_before, run_with};
pub use manifest::ArchiveManifest;
pub use names::{
    CheckpointFolder, CheckpointObject, CheckpointSize, RunMark, RunName, Timeline, cluster_folder,
};
pub use planner::{ArchiveEvent, ArchiveNote, ArchiveOptions, ArchivePlanner};
pub use sweep::ArchiveSweep;
pub use timeline::fork::TimelineFork;
pub use timeline::survey::{EntryGap, TimelineSurvey, entry_gaps};

use crate::basics::{Index, Term};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// What a runtime does next for an archive. Names are relative to the archive's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveTask {
    /// List the names of the folders in a folder: [`TaskResult::Names`].
    Folders {
        /// The folder, ending with `/`.
        folder: String,
    },
    /// List the objects in a folder: [`TaskResult::Objects`], or [`ArchivePlanner::listed_page`].
    Objects {
        /// The folder, ending with `/`.
        folder: String,
        /// Only names after this text; after all if it is empty.
        after: String,
        /// Only names before this text; all if it is empty.
        before: String,
    },
    /// Confirm with a linearizable read what was committed before now: [`TaskResult::Confirmed`].
    /// See also [`ArchivePlanner::confirms_through_log`].
    Confirm,
    /// Call [`ArchivePlanner::read_log`], which ends the task.
    ReadLog,
    /// Take a snapshot of the applied state: [`TaskResult::Snapshot`].
    TakeSnapshot,
    /// Read the next bytes of the snapshot: [`TaskResult::Piece`].
    ReadPiece {
        /// The number of bytes; fewer are left only at the end.
        bytes: usize,
    },
    /// Create an object. It is no failure if there is one of this name: [`TaskResult::Done`], or
    /// [`ArchivePlanner::created`].
    Put {
        /// Its name.
        name: String,
        /// Its content.
        bytes: Bytes,
    },
    /// Delete objects in this order, as far as they exist: [`TaskResult::Done`].
    Delete {
        /// Their names.
        names: Vec<String>,
    },
}

/// The result of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskResult {
    /// Names, in any order.
    Names(Vec<String>),
    /// Names and their sizes in bytes, in any order.
    Objects(Vec<(String, u64)>),
    /// Every entry that was committed before the task began has this index or a lower one, and is
    /// applied here.
    Confirmed(Index),
    /// A snapshot was taken.
    Snapshot(SnapshotInfo),
    /// Bytes of the snapshot.
    Piece(Bytes),
    /// It is done.
    Done,
    /// It failed, and is repeated later.
    Failed,
}

/// A snapshot of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The store's revision.
    pub revision: i64,
    /// The compacted revision of `hash`.
    pub compacted: i64,
    /// etcd's HashKV at `revision`.
    pub hash: u32,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
}
