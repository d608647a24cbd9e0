//! From a directory and flags to a running server.
//!
//! ```text
//!   server ─► engine ─► actions (recovery | import | join | rejoin), as `core/src/startup` decides
//!      │        └─► the driver
//!      └─► the shards
//! ```

pub(super) mod actions;
mod engine;
mod failure;
mod join;
mod peer_reports;
mod recovery;
pub mod registry;
mod rejoin;
pub(super) mod server;
