//! Reads the continuous archive of a cluster.
//!
//! ```text
//!   Catalog (lists names) ─► Moment ─► Recovery: checkpoint, then entries ─► state
//! ```

pub mod catalog;
pub mod moment;
pub mod recover;
mod replay;

pub use replay::{AppliedEntry, MomentReader, Position};
