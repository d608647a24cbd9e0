//! The protocol between members: etcd's rafthttp, byte for byte.
//!
//! ```text
//!   core ── raft::Message ──► raftpb::Message ──► stream (frames) ──► the peer's reader
//!   core ◄── raft::Message ── raftpb::Message ◄── stream (frames) ◄── this member's reader
//! ```
//!
//! The reader dials: a member requests two endless responses from each peer, one for appends and
//! one for all other messages, and the peer writes its messages into them. [`server`] answers these
//! requests.

pub mod corruption;
pub mod headers;
mod input;
pub(crate) mod leases;
mod progress;
pub mod server;
pub mod snapshot;
pub mod stream;

pub use input::{DatabasePart, PeerInput};
pub use progress::ProgressMeter;
pub use server::PeerServer;
pub use stream::{Channel, StreamMessage, StreamReader};
