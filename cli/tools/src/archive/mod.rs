//! Reads the continuous archive of a cluster.
//!
//! ```text
//!   Catalog (lists names) ─► Moment, TimelineChoice ─► Recovery: checkpoint, then entries ─► state
//! ```

pub mod catalog;
pub mod moment;
pub mod recover;
mod replay;
mod runs;
pub mod timelines;

pub use replay::{AppliedEntry, MomentReader, Position};
