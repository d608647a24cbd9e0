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

// The paths that these had in released versions.
#[cfg(unix)]
#[doc(hidden)]
pub use keel_load as load;
#[doc(hidden)]
pub use keel_tools::{
    archive, command_line, connection, database_file, decryption, dns_srv, duration, exit, formats,
    go_errors, key_levels, key_usage, kubernetes, listing, live_keys, name_service, object_diff,
    progress, received, snapshot_location, status, stdout,
};
