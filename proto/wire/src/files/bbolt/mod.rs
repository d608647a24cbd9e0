//! etcd's database file: bbolt's pages, and etcd's buckets in them.
//!
//! ```text
//!   Contents ─► Survey (sizes) ─► Export (pages, a piece at a time)      Trailer (sha256)
//!   file bytes ─► Db (pages, checked) ─► Backend (etcd's meaning)
//! ```
//!
//! This format is for exchange with etcd: `Maintenance.Snapshot`, the snapshot that a leader sends
//! to a lagging follower, the offline tool, and the import of an etcd data directory. The server's
//! own state files have another one.

mod backend;
mod contents;
mod copy;
mod export;
mod hash;
mod leaves;
mod load;
mod page;
mod read;
mod summary;
mod trailer;
mod values;

pub use backend::{Backend, Records};
pub use contents::{Bucket, Contents, Items, check_names, stated_version, storage_version};
pub use copy::{at_version, copy};
pub use export::{Export, Survey, export, survey};
pub use hash::WholeHash;
pub use page::PAGE;
pub use read::{Db, Item, ItemIter, Tree};
pub use summary::{Summary, SummaryBuilder};
pub use trailer::{Trailer, has_trailer, strip};
pub use values::{ConfState, Downgrade};

use thiserror::Error;

/// Damage in a database file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("bad database at offset {at}: {why}")]
pub struct Damage {
    /// The offset of the damaged page or value, in bytes from the start of the file.
    pub at: u64,
    /// What is wrong with it.
    pub why: &'static str,
}
