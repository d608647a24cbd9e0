//! The sizes of the files, and the places of chunks in them.

use crate::basics::NodeId;
use crate::basics::limits::{GROUP_BYTES, PIECE_BYTES, SEGMENT_BYTES, STATE_BYTES};
use crate::storage::disk::File;

/// The layout of the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOptions {
    /// The id of the cluster that owns the files. Read from the log if there is one.
    pub cluster: u64,
    /// The id of the member that owns the files.
    pub node: NodeId,
    /// The size of a log segment in bytes. A segment for a larger write is larger.
    pub segment_bytes: u64,
    /// The number of newest log segments to keep after a checkpoint has made them obsolete: etcd's
    /// `--max-wals`. Zero keeps all.
    pub segments_kept: usize,
    /// The number of newest checkpoints that stay readable: etcd's `--max-snapshots`. Zero limits
    /// only their size.
    pub checkpoints_kept: usize,
    /// The maximum size of a state file in bytes. A file for a larger chunk is larger. A new file
    /// is as long as the data of all state files together, but at least a 32nd of this.
    pub state_bytes: u64,
    /// The maximum size of one write on the bulk lane in bytes: a multiple of the sector size.
    pub piece_bytes: u64,
    /// The maximum size of a group commit in bytes, unless a single write is larger.
    pub group_bytes: u64,
}

impl Default for FileOptions {
    fn default() -> FileOptions {
        FileOptions {
            cluster: 0,
            node: NodeId::NONE,
            segment_bytes: SEGMENT_BYTES,
            segments_kept: 5,
            checkpoints_kept: 1,
            state_bytes: STATE_BYTES,
            piece_bytes: PIECE_BYTES,
            group_bytes: GROUP_BYTES,
        }
    }
}

/// The durable location of a chunk of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The chunk's number.
    pub number: u64,
    /// The chunk's version.
    pub version: u64,
    /// The file that holds it.
    pub file: File,
    /// Its offset in the file.
    pub at: u64,
    /// Its length in bytes.
    pub len: u64,
}
