//! The ports of a member, and the shards that serve their connections.

pub mod early_ports;
pub(super) mod http_server;
mod hub;
mod listener;
pub(super) mod peers;
mod read_batch;
mod remote_service;
mod shadow_port;
pub(super) mod shard;
