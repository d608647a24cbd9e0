//! What every room needs: numbers with a meaning, limits, encodings, and work in bounded steps.

#[macro_use]
pub(crate) mod code;
pub mod limits;
mod paged;
mod rng;
mod sparse;
pub mod steps;
mod types;
pub(crate) mod varint;

pub(crate) use paged::PagedMap;
pub use rng::Rng;
pub(crate) use sparse::{SparseMap, set_bits};
pub use types::{Index, Instant, LeaseId, Mark, NodeId, Revision, Term, Ticket};
