//! etcd's services and the member around the core, for any runtime.
//!
//! ```text
//!   request ──► api ──► messages::convert ──► node::Handle ──► member::driver ──► core::Node
//!                                                 ▲                                   │
//!   response ◄─ api ◄─────────────────────────────┴── node::PendingRequests ◄─────────┘
//! ```
//!
//! Each module imports only those before it.
//!
//! - [`telemetry`]: metrics, trace spans, slow requests
//! - [`node`]: the way to the node and back: requests, replies, watch events, calls to the leader
//! - [`identity`]: passwords and tokens
//! - [`api`]: etcd's gRPC services, their JSON gateway and the HTTP pages
//! - [`peer`]: etcd's protocol between members
//! - `member`, whose items stand at the top: configuration, recovery, the driver, links to peers, listeners
//!
//! Nothing here opens a socket or a file, reads the clock or starts a thread: a runtime provides that as a
//! [`ServerRuntime`] and a [`Storage`](keel_host::storage::Storage), and calls [`start`].

pub mod api;
pub mod identity;
mod member;
pub mod node;
pub mod peer;
pub mod telemetry;

use keel_transport::{admission, deadline, rpcs};

pub use api::{MemberInfo, Services};
pub use member::{
    Answer, Config, DeadlineTimer, HttpServer, InputRecorder, Listener, OpenRecorder, Ready,
    RecordedNode, RunningServer, ServerParts, ServerRuntime, Shard, ShardResults, StatePublisher,
    Traffic, archive, config, early_ports, lifecycle_log, links, read_files, registry, serve_alone,
    start, write_log,
};
pub use node::{
    DriverCall, Handle, HubCall, HubHandle, HubRunner, PendingRequests, PublishedState,
};
pub use telemetry::{Metrics, Timing};
