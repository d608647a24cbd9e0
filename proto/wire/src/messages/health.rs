//! What members and keel's own clients tell each other about a member's health.

/// Metadata of a response of `Maintenance.Status`, if the member is sick: its state, the cause, and what to do.
pub const HEALTH_HEADER: &str = "keel-health";
/// Metadata of every such response: keel's own version. The response itself names that of etcd's API.
#[doc(hidden)]
pub const VERSION_HEADER: &str = "keel-version";
/// The start of the entry in that response's `errors` for a member that has failed. The cause follows.
pub const UNHEALTHY: &str = "etcdserver: member is unhealthy";

/// Metadata of a call that its client repeats at another endpoint after [`NEVER_SENT`] or [`CANNOT_SERVE`].
pub const FAILOVER_HEADER: &str = "keel-failover";
/// The message with which a sick member refuses a call: gRPC's own for one that was never sent.
pub const NEVER_SENT: &str = "there is no connection available";
/// The start of the message with which it ends a stream.
pub const CANNOT_SERVE: &str = "etcdserver: member cannot serve";
