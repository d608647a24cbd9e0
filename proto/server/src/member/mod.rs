//! The server around the node, which is the same on every runtime. Each module imports only those above it.
//!
//! | module | content |
//! |---|---|
//! | `archive` | what the server shares with the archive's thread |
//! | `config` | the settings |
//! | `runtime`, `service` | what a runtime lends, and what answers at a port |
//! | `storage` | the member's own files, before and after the driver runs |
//! | `links` | connections to the peers |
//! | `rollback` | etcd's files |
//! | `autopilot` | reports of the members, and changes of the membership |
//! | `monitor` | log lines, and periodic checks |
//! | `listen` | shards and their ports |
//! | `driver` | the loop around `keel_core::Node` |
//! | `startup` | from a directory to a running server |

pub mod archive;
mod autopilot;
pub mod config;
mod driver;
pub mod links;
mod listen;
mod monitor;
mod rollback;
mod runtime;
mod service;
mod startup;
mod storage;

pub use config::Config;
pub use config::traffic::Traffic;
pub use driver::publisher::StatePublisher;
pub use driver::recorder::{InputRecorder, OpenRecorder, RecordedNode};
pub use listen::early_ports;
pub use listen::http_server::{Answer, HttpServer, serve_alone};
pub use listen::shard::{Ready, Shard, ShardResults};
pub use monitor::lifecycle_log;
pub use runtime::{DeadlineTimer, Listener, ServerRuntime};
pub use startup::registry;
pub use startup::server::{RunningServer, ServerParts, start};
pub use storage::{read_files, write_log};
