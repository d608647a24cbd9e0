//! The replicated state: keys with their history, leases, users and members.
//!
//! A [`View`] is that state for readers, a [`Checkpoint`] for files and peers, and a [`Batch`] for watches.

pub mod auth;
mod batch;
mod checkpoint;
pub mod lease;
mod members;
pub mod mvcc;
mod reply;
mod view;

pub use batch::Batch;
pub use checkpoint::{Checkpoint, Restored};
pub use members::{Cluster, DesiredMembership, Peers, minor};
pub use reply::Reply;
pub use view::View;
