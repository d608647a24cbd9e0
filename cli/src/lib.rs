//! The command lines of the server and of etcdutl. The other programs are in `bin`, and share [`keel_tools`].
//!
//! ```text
//!   bin/etcd        server      flags and environment ─► the runtime
//!                   keel-proxy  `etcd gateway`, `etcd grpc-proxy`
//!   bin/etcdctl     commands ─► gRPC ─► etcd's output formats
//!   bin/etcdutl     utl         files of stopped members ─► reports, copies, data directories
//!   bin/keel-bench  the same load for several servers, compared
//! ```
//!
//! etcdctl and etcdutl also run on macOS and Windows, and the server, for development, on macOS.

#[cfg(unix)]
pub mod server;
#[doc(hidden)]
pub mod utl;
