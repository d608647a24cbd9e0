//! etcd's protocols and the server in one crate, for programs that use keel. It has no code: each module
//! is a crate below this folder, or a part of one.
//!
//! The first three are what tools need, and compile for every system. The others are the server, which runs
//! on Linux and macOS.

pub use keel_host as runtime;
pub use keel_wire::messages::{self, bootstrap};

/// etcd's database and write-ahead log, and the disk on which a member keeps its own files.
pub mod files {
    pub use keel_host::disk;
    pub use keel_wire::files::{FileError, MemorySpill, Spill, bbolt, import, names, restore, wal};
}

cfg_select! {
    unix => {
        pub use keel_http2 as http2;
        pub use keel_server::{
            Calls, DriverCall, Handle, HubCall, HubHandle, HubRunner, MemberInfo, Metrics,
            PendingRequests, PublishedState, Services, Timing, api, identity, node, peer, telemetry,
        };

        /// A member: its configuration and its start, and what it needs from a runtime.
        pub mod server {
            pub use keel_host::{
                Failure, Fields, Host, LogSink, Logger, REPAIR_ADVICE, Spawner, Stop, TaskGuard, Time,
                TimedOut, UNAVAILABLE, WriteLine, disk, format_timestamp, go_duration, signals, yield_now,
            };
            #[allow(deprecated, reason = "programs that use it are told")]
            pub use keel_server::{load_initial_state, start};
            pub use keel_server::{
                Answer, BoxedService, Calls, ClientBudget, ClientShare, Config, DeadlineTimer, DriverCall,
                Handle, HeldBytes, HttpServer, HubCall, HubHandle, HubRunner, InitialState, InputRecorder,
                Listener, MemberInfo, Metrics, Notes, OpenRecorder, PendingRequests, PublishedState, Ready,
                RecordedNode, RunningServer, ServerParts, ServerRuntime, Services, Shard, ShardResults,
                Socket, SocketFile, StatePublisher, Timing, Traffic, api, archive, config, identity,
                lifecycle_log, links, node, peer, peers, recover, registry, serve_alone,
                start_with_handover, startup, telemetry,
            };
        }
    }
    _ => {}
}
