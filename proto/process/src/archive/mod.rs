//! The thread of a server that writes its cluster's archive.
//!
//! ```text
//!   log's segments ─► SegmentDir ─► ArchivePlanner ─► task ─► ArchiveStore ─► object store
//!   node ── snapshot of the state ─────────────────────┘
//! ```

mod age;
mod claim;
mod clear_text;
mod log;
mod mounts;
mod segments;
mod snapshot;
mod thread;

pub use mounts::check_mounted;
pub use snapshot::HeldSnapshot;
pub use thread::ObjectArchive;
