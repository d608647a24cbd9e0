//! A member's own files: their formats, and the plans by which a runtime writes them.
//!
//! ```text
//!   writes ──────► wal ───┐
//!                         ├─► planner ─► operations of disk, within disk_budget
//!   checkpoints ─► state ─┘
//! ```

pub mod disk;
pub mod disk_budget;
pub mod planner;
pub mod state;
pub mod wal;
