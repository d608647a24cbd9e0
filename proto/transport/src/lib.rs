//! Serves the connections of clients within a memory budget, for a member and for the gRPC proxy.
//!
//! ```text
//!   Listener ─► acceptor ─► balancer ─► connection (TLS) ─┬─ http2 ────────────┬─► gate ─► Service
//!                                                         └─ hyper's HTTP/1.1 ─┘
//! ```
//!
//! It knows etcd's methods, since it admits calls by them, and nothing of how they are answered.

#![allow(missing_docs, reason = "only the server and the proxy use it, and many names say enough")]

pub mod acceptor;
pub mod admission;
pub mod balancer;
pub mod budget;
pub mod connection;
pub mod control;
pub mod deadline;
pub mod descriptors;
pub mod frequent;
pub mod gate;
mod http1_pacing;
mod http2;
pub mod listener;
pub mod metrics;
mod page_turns;
pub mod paths;
pub mod request_size;
pub mod rpcs;
mod seats;
pub mod service;
mod shared_stream;
pub mod socket_file;
pub mod spare_buffers;
mod stall_guard;
pub mod timing;
mod write_batch;

pub use connection::OverTls;
