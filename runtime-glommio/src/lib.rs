//! The glommio runtime: the server on io_uring, with one executor per core.
//!
//! ```text
//!   shard 0..n  serve ─► Services ───────► Handle ──inbox──► driver (shard 0) ─► core::Node
//!                 ▲                                            │  │
//!                 └── hub ◄── Arc<Batch> ──────────────────────┘  └─► disk ─► the ring's fdatasync
//! ```
//!
//! A shard is a thread with an executor. All shards accept on the same port,
//! and a connection is served by the shard that has the fewest connections when it is accepted.
//! Shard 0 also runs the driver, the links to peers and the commits, so only its executor is
//! glommio's and has rings. What does not depend on the
//! runtime (services, driver, links, recovery) is in `keel-server`, and is the same as with tokio.
//! The disk is that of `keel-storage`, with [`ring_lane`] for
//! its log.
//!
//! Two things differ from tokio. Nothing interrupts a loop that always finds work, so each yields by itself.
//! And a machine may forbid io_uring, which [`probe`] checks before an executor is created.
//!
//! The ring can do one thing that a thread cannot (`direct_log.rs`): write a batch of the log and
//! make it durable in one operation that no thread waits for, so that commits can overlap. Its other
//! features do not pay here:
//!
//! - Busy polling makes a put slower and takes more CPU: the kernel thread that carries out the
//!   sync needs the core that polls.
//! - Registered buffers: there is only one write per commit. A write that is linked to its sync
//!   costs as much as the copy and the sync that it replaces.
//! - Multishot accepts and receives: glommio 0.9 has neither.
//! - Direct I/O for state files: with as many requests in flight, the page cache is as fast.

#![cfg(target_os = "linux")]

mod clock;
mod direct_log;
mod disk;
mod executor;
mod net;
mod probe;
mod reactor;
mod run;
#[cfg(test)]
mod tests;

pub use disk::ring_lane;
pub use executor::{executor_descriptors, reserve_rings};
pub use probe::probe;
pub use run::serve;
