//! Serves the connections of clients within a memory budget, for a member and for the gRPC proxy.
//!
//! ```text
//!   Listener ─► acceptor ─► balancer ─► connection (TLS) ─┬─ http2 ────────────┬─► gate ─► Service
//!                                                         └─ hyper's HTTP/1.1 ─┘
//! ```
//!
//! It knows etcd's methods, since it admits calls by them, and nothing of how they are answered. Only what
//! `keel-server` re-exports is public API.

#[doc(hidden)]
pub mod acceptor;
#[doc(hidden)]
pub mod admission;
#[doc(hidden)]
pub mod balancer;
#[doc(hidden)]
pub mod budget;
#[doc(hidden)]
pub mod connection;
#[doc(hidden)]
pub mod control;
#[doc(hidden)]
pub mod deadline;
#[doc(hidden)]
pub mod descriptors;
#[doc(hidden)]
pub mod frequent;
#[doc(hidden)]
pub mod gate;
mod http1_pacing;
mod http2;
#[doc(hidden)]
pub mod listener;
#[doc(hidden)]
pub mod metrics;
mod page_turns;
#[doc(hidden)]
pub mod paths;
#[doc(hidden)]
pub mod request_size;
#[doc(hidden)]
pub mod rpcs;
mod seats;
#[doc(hidden)]
pub mod service;
mod shared_stream;
#[doc(hidden)]
pub mod socket_file;
#[doc(hidden)]
pub mod spare_buffers;
mod stall_guard;
#[doc(hidden)]
pub mod timing;
mod write_batch;

pub use connection::OverTls;
