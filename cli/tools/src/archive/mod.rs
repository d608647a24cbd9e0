//! Reads the continuous archive of a cluster.
//!
//! ```text
//!   Catalog (lists names) ─► Moment, LineChoice ─► Recovery: checkpoint, then entries ─► state
//! ```

pub mod catalog;
pub mod lines;
pub mod moment;
pub mod recover;
mod replay;
mod runs;

pub use replay::{AppliedEntry, MomentReader, Position};
