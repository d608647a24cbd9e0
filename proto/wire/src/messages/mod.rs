//! etcd's messages: the schema, its conversion to and from the core's types, and the API's errors.

pub mod autopilot;
pub mod codec;
pub mod convert;
mod decode_error;
pub mod grpc_call;
#[doc(hidden)]
pub mod health;
pub mod ids;
pub mod initial_cluster;
pub mod members;
pub mod pb;
pub mod raft;
pub mod refusal;
#[doc(hidden)]
pub mod shadow;
pub mod txn;
pub mod urls;
pub mod v2_store;
#[doc(hidden)]
pub mod watch_created;
pub mod wire;

pub use convert::bootstrap;
pub use decode_error::DecodeError;

/// The etcd release whose API this is.
pub const VERSION: &str = "3.7.5";
/// The version of that API, which clients name in each call.
pub const API_VERSION: &str = "3.7";
/// Metadata of the calls of `etcdctl top` and the console, whose reads a member leaves out of what they show.
pub const OBSERVER_HEADER: &str = "keel-observer";
/// The highest cluster version that its members support.
pub const CLUSTER_VERSION: &str = keel_core::limits::CLUSTER_VERSION;
