//! What every room needs: numbers with a meaning, limits, encodings, and work in bounded steps.

#[macro_use]
pub(crate) mod code;
pub mod limits;
mod paged;
mod rng;
pub mod steps;
mod types;
pub(crate) mod varint;

pub(crate) use paged::PagedMap;
pub use rng::Rng;
pub use types::{Index, Instant, LeaseId, Mark, NodeId, Revision, Term, Ticket};
