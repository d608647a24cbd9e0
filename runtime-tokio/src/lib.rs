//! The tokio runtime: the server with sockets, disk and clock for production.
//!
//! ```text
//!   shard 0..n  serve ─► proto Services ─► Handle ──inbox──► driver (shard 0) ─► core::Node
//!                 ▲                                            │  │  │  │
//!                 └── hub ◄── Arc<Batch> ──────────────────────┘  │  │  └─► logger (stderr)
//!                                                                 │  └─► disk (two threads),
//!                                                                 │      recorder (optional)
//!   peers ◄── links: queues, readers, posts, snapshots ◄──────────┘
//!     └─────► peers' port (shard 0) ─► proto PeerServices ── PeerInput ──► driver
//! ```
//!
//! A shard is a thread with a current-thread executor. All shards accept on the same port, and a
//! connection is served by the shard that has the fewest connections when it is accepted. Shard 0
//! also runs the driver, so a machine with one core needs no second thread. What happens there is
//! the same on each runtime and in [`keel_proto::server`]; this crate lends sockets, disk, clock
//! and threads. Only [`net::Net`], [`disk::Disk`] and a simulated clock's [`clock::ClockSpeed`] are
//! traits: the simulator calls [`start`] with its own, and everything else is the code of
//! production.
//!
//! [`embed`] is for programs that have a server inside.
//!
//! [`offline`] is for tools: it reads and writes the files of members that are stopped. A data
//! directory that etcd wrote is imported before anything else (`import`).
//!
//! The server runs on Linux, the tools also on macOS and Windows.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

pub mod archive;
pub mod clock;
mod connect;
mod data_dir;
mod entropy;
mod etcd_dir;
mod mapped;
mod new_data_dir;
pub mod object_storage;
pub mod offline;
pub mod portable;

// Imported only to enable a feature of the crate, which `keel-core` must not ask for itself.
use crc32fast as _;

pub use connect::{ClientHost, connect};
pub use data_dir::{DataDir, LOCK_FILE, WAL_STAND_IN, is_stand_in_file};
pub use etcd_dir::EtcdDir;
pub use keel_proto::runtime::logger::{Level, LogFormat};
pub use keel_proto::runtime::{Failure, Logger};

cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod discovery;
        pub mod disk;
        pub mod embed;
        mod health;
        mod import;
        mod init_daemon;
        mod listen_address;
        mod memory_lock;
        pub mod net;
        mod password_threads;
        mod proxy_port;
        mod recorder;
        mod run;
        mod setup;
        #[cfg(test)]
        mod tests;
        mod timer;

        pub use discovery::meet;
        pub use health::ask_ready;
        pub use init_daemon::InitDaemon;
        pub use keel_proto::server::config::{
            CommitMethod, CompactionPace, Config, CorruptionChecks, InitialMembership, Limits, Listen, LogConfig,
            LogOutput, RecorderConfig, Rotation,
        };
        pub use listen_address::{in_both_families, listen_address};
        pub use net::TokioHost;
        pub use password_threads::aside;
        pub use proxy_port::attend;
        pub use recorder::Recorder;
        pub use run::{Running, World, run, start};
        pub use setup::{ServerSetup, start_audit_log, use_all_descriptors};
    }
}

/// The names that [`Config`] and its parts had in commit 5aaa49b.
#[cfg(target_os = "linux")]
#[allow(missing_docs, reason = "it stands at the new names")]
mod renamed {
    #[deprecated(note = "renamed to `CommitMethod`")]
    pub type Backend = super::CommitMethod;
    #[deprecated(note = "renamed to `CorruptionChecks`")]
    pub type Checks = super::CorruptionChecks;
    #[deprecated(note = "renamed to `InitialMembership`")]
    pub type Initial = super::InitialMembership;
    #[deprecated(note = "renamed to `Logger`")]
    pub type Journal = super::Logger;
    #[deprecated(note = "renamed to `LogConfig`")]
    pub type Log = super::LogConfig;
    #[deprecated(note = "renamed to `RecorderConfig`")]
    pub type Recording = super::RecorderConfig;
    #[deprecated(note = "renamed to `ServerSetup`")]
    pub type Ground = super::ServerSetup;
}

#[cfg(target_os = "linux")]
#[allow(deprecated, reason = "programs that use them are told")]
#[doc(hidden)]
pub use renamed::*;
