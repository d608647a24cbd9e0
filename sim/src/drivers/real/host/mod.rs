//! What Linux lets a user do to their own processes. Nothing here knows scenarios.

pub(super) mod freezer;
pub(super) mod network;
pub(super) mod process;
pub(super) mod scratch;
pub(super) mod sockets;
pub(super) mod syncs;
pub(super) mod volumes;
