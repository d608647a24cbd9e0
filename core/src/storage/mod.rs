//! A member's own files: their formats, and the plans by which a runtime writes them.
//!
//! ```text
//!   writes ──────► wal ───┐
//!                         ├─► planner ─► operations of disk, within disk_budget
//!   checkpoints ─► state ─┘
//! ```
//!
//! Other crates reach these modules at the top of this one.

pub mod disk;
#[doc(hidden)]
pub mod disk_budget;
pub mod planner;
pub(crate) mod spill;
pub mod state;
pub mod wal;
