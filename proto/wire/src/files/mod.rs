//! etcd's database and write-ahead log, and how they become a member's state.

pub mod bbolt;
mod error;
pub mod import;
pub mod names;
pub mod restore;
#[doc(hidden)]
pub mod restored_dir;
mod spill;
#[doc(hidden)]
pub mod v2_data;
pub mod wal;

pub use error::FileError;
pub use spill::{MemorySpill, Spill, SpilledReplay};
