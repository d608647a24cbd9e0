//! From a directory and flags to a running server.
//!
//! ```text
//!   server ─► engine ─► actions (read | join | rejoin), as `core/src/membership/startup` decides
//!      │        └─► the driver
//!      └─► the shards
//! ```

pub(super) mod actions;
mod engine;
mod join;
pub mod registry;
mod rejoin;
pub(super) mod server;
