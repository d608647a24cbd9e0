//! The tokio runtime: sockets, clock and threads for the server.
//!
//! ```text
//!   shard 0..n  serve ─► Services ───────► Handle ──inbox──► driver (shard 0) ─► core::Node
//!                 ▲                                            │  │  │  │
//!                 └── hub ◄── Arc<Batch> ──────────────────────┘  │  │  └─► logger (stderr)
//!                                                                 │  └─► disk (two threads),
//!                                                                 │      recorder (optional)
//!   peers ◄── links: queues, readers, posts, snapshots ◄──────────┘
//!     └─────► peers' port (shard 0) ─► PeerServices ──────── PeerInput ──► driver
//! ```
//!
//! A shard is a thread with a current-thread executor. All shards accept on the same port, and a
//! connection is served by the shard that has the fewest connections when it is accepted. Shard 0
//! also runs the driver, so a machine with one core needs no second thread. What happens there is
//! the same on each runtime and in [`keel_server`]. Only [`net::Net`], [`disk::Disk`] and a
//! simulated clock's [`clock::ClockSpeed`] are traits: the simulator calls [`start`] with its own,
//! and everything else is the code of production.
//!
//! [`embed`] is for programs that have a server inside.
//!
//! It also exports what a program needs of [`keel_storage`] and [`keel_process`], so that one
//! dependency is enough.
//!
//! The server runs on Linux and, for development, on macOS; the tools also on Windows.

pub mod offline;

pub use keel_host::logger::{Level, LogFormat};
pub use keel_host::{Failure, FailureKind, Logger};
pub use keel_machine::connect::{ClientHost, connect, connect_as_client};
pub use keel_storage::{
    DataDir, EtcdDir, LOCK_FILE, WAL_STAND_IN, is_stand_in_file, object_storage, portable,
};

/// The server's clock.
pub mod clock {
    pub use keel_machine::clock::{Clock, ClockSpeed};
}

/// The archive of a cluster: its objects, and the thread of a server that writes it.
pub mod archive {
    #[cfg(unix)]
    pub use keel_process::ObjectArchive;
    pub use keel_storage::ArchiveStore;
}

cfg_select! {
    unix => {
        mod discovery;
        pub mod embed;
        mod health;
        pub mod net;
        mod proxy_port;
        mod run;
        mod startup;
        #[cfg(test)]
        mod tests;
        mod timer;

        pub use discovery::meet;
        pub use health::ask_ready;
        pub use keel_process::{
            InitDaemon, Recorder, ServerSetup, aside, in_both_families, listen_address, start_audit_log,
            use_all_descriptors,
        };
        pub use keel_server::config::{
            CommitMethod, CompactionPace, Config, CorruptionChecks, InitialMembership, Limits, Listen, LogConfig,
            LogOutput, RecorderConfig, Rotation,
        };
        pub use keel_storage::disk;
        pub use net::TokioHost;
        pub use proxy_port::attend;
        pub use run::{Running, World, resume, resume_member, run, start, start_with_recorder};
        pub use startup::StartupThread;
    }
    _ => {}
}

/// The names that [`Config`] and its parts had in commit 5aaa49b.
#[cfg(unix)]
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

#[cfg(unix)]
#[allow(deprecated, reason = "programs that use them are told")]
#[doc(hidden)]
pub use renamed::{Backend, Checks, Ground, Initial, Journal, Log, Recording};

/// A program with a server inside, written against a released version, compiles and prints the same.
#[cfg(doctest)]
#[doc = concat!(
    "```standalone_crate\n",
    include_str!("../tests/released/embedded.rs"),
    r#"
// Takes the place of the standard one above.
#[macro_export]
macro_rules! println { ($($words:tt)*) => { assert_eq!(format!($($words)*), "inside 2") } }
```"#
)]
struct Released;
