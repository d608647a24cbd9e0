//! The server around the node, which is the same on every runtime: configuration, recovery, the
//! driver's loop, links to the peers, listeners, and log lines for operators.
//!
//! ```text
//!   Config ─► boot (recovery | import | join | repair) ─► engine ─► driver ─► core::Node
//!                     │                                              │  │
//!                     ▼                                              │  └─► links ─► Host
//!                    Disk ◄──────────────────────────────────────────┘
//! ```

pub mod archive;
mod autopilot;
mod boot;
mod certificate_expiry;
mod client_budget;
mod collector;
mod compat;
pub mod config;
mod corruption;
mod deferred;
mod divergence;
mod driver;
mod engine;
mod failure;
mod health_log;
mod heartbeats;
mod http_server;
mod hub;
mod join;
pub mod lifecycle_log;
pub mod links;
mod listener;
mod memory_limit;
mod notes;
mod peer_reports;
pub mod peers;
mod publisher;
mod read_batch;
mod reception;
mod recorder;
mod recovery;
pub mod registry;
mod remote_service;
mod repair;
mod runtime;
mod shard;
mod slow_log;
mod start;
pub mod startup;
mod way_back;
mod write_gate;

#[allow(deprecated, reason = "programs that use it are told")]
pub use boot::{InitialState, load_initial_state};
pub use client_budget::{ClientBudget, ClientShare, HeldBytes};
#[allow(deprecated, reason = "programs that use it are told")]
pub use compat::start;
pub use config::Config;
use corruption::Corruption;
pub use http_server::{Answer, BoxedService, HttpServer, serve_alone};
pub use keel_transport::socket_file::SocketFile;
pub use listener::Traffic;
pub use notes::Notes;
pub use publisher::StatePublisher;
pub use recorder::{InputRecorder, OpenRecorder, RecordedNode};
pub use recovery::recover;
pub use runtime::{DeadlineTimer, Listener, ServerRuntime, Socket};
pub use shard::{Ready, Shard, ShardResults};
pub use start::{RunningServer, ServerParts, start_with_handover};
