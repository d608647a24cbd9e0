//! What a server needs from its machine, as traits that a runtime and the simulator implement ([`Host`],
//! [`Time`], [`storage::Storage`]), and what builds on them: the log, DNS, connections, [`tls`], signals, and errors
//! for an operator.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

mod any_host;
pub mod connect;
mod date;
pub mod disk;
pub mod etcd_files;
mod failure;
pub mod fixed;
mod host;
pub mod http1;
mod keepalive;
pub mod logger;
pub mod net;
mod peer_urls;
pub mod quarantine;
pub mod reader;
pub mod settings;
#[cfg(unix)]
pub mod signals;
mod stop;
pub mod storage;
pub mod text;
mod time;
pub mod tls;
mod yielding;

pub use any_host::{AnyHost, AnyStream};
pub use date::{format_timestamp, http_date, parse_timestamp, timestamp};
pub use failure::{Failure, FailureKind, REPAIR_ADVICE, UNAVAILABLE};
pub use host::{BoxedTask, Host, Spawner, TaskGuard};
pub use logger::{Fields, LogSink, Logger, WriteLine, go_duration};
pub use peer_urls::advertised_as_listed;
pub use peer_urls::check_same_urls;
pub use stop::Stop;
pub use time::{AnyTime, Time, TimedOut};
pub use yielding::LoopBudget;
pub use yielding::{take_yield_to_sockets, yield_now, yield_to_sockets};
