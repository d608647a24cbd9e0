//! Runs a keel server inside your program: for tests that need a real etcd, and for programs that bring their own
//! store.
//!
//! ```
//! use keel_proto::messages::pb::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient};
//! use keel_runtime_tokio::embed::{Config, Server};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // On free ports, with its data in a temporary directory. The call returns when the server serves.
//! let server = Server::start(Config::default())?;
//!
//! // Any client of etcd will do. This one is from the crate `keel-proto`.
//! let endpoint = tonic::transport::Endpoint::new(server.client_urls()[0].clone())?;
//! let mut kv = KvClient::new(endpoint.connect().await?);
//! kv.put(PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() }).await?;
//! let found = kv.range(RangeRequest { key: "greeting".into(), ..Default::default() }).await?;
//! assert_eq!(found.into_inner().kvs[0].value, "hello");
//!
//! server.stop_async().await?;
//! # Ok(())
//! # }
//! ```
//!
//! It is the server of the program `etcd`, on tokio threads of its own. So your program may be asynchronous or not, and
//! may run several servers. It runs on Linux and, for development, on macOS.
//!
//! | to | use |
//! |---|---|
//! | start and stop a server, or a whole cluster | [`embed::Server`] |
//! | choose its directory, URLs, timing and limits | [`embed::Config`] |
//! | serve with TLS | [`embed::Config::tls`], with credentials from the module `tls` of the crate `keel-host` |
//! | see its log | [`embed::log_to`] |
//! | tell why it has failed | [`Failure::kind`] |
//!
//! `runtime-tokio/examples/embedded.rs` is a whole program, with TLS and with advice for each kind of failure.

#![cfg(unix)]

mod discovery;
pub mod embed;
mod health;
mod net;
mod run;
mod startup;
#[cfg(test)]
mod tests;
mod timer;

pub use keel_core::node::AutoCompaction;
pub use keel_host::logger::{Level, LogFormat};
pub use keel_host::{Failure, FailureKind, Logger};
pub use keel_server::config::InitialMembership;

/// What keel's own programs need of the runtime. It may change with any release.
///
/// ```text
///   shard 0..n  serve ─► Services ───────► Handle ──inbox──► driver (shard 0) ─► core::Node
///                 ▲                                            │  │  │  │
///                 └── hub ◄── Arc<Batch> ──────────────────────┘  │  │  └─► logger (stderr)
///                                                                 │  └─► disk (two threads),
///                                                                 │      recorder (optional)
///   peers ◄── links: queues, readers, posts, snapshots ◄──────────┘
///     └─────► peers' port (shard 0) ─► PeerServices ──────── PeerInput ──► driver
/// ```
///
/// A shard is a thread with a current-thread executor. Shard 0 also runs the driver, so a machine with one core needs
/// no second thread. What happens there is the same on each runtime, and in `keel-server`. The program `etcd` calls
/// `serve`. The simulator calls `start` with a network, a disk and a clock of its own.
#[doc(hidden)]
pub mod internal {
    pub use crate::discovery::meet;
    pub use crate::health::ask_ready;
    pub use crate::net::TokioHost;
    pub use crate::run::{Running, World, serve, start};
    pub use crate::startup::StartupThread;
}
