//! What a server needs from its machine, as traits that a runtime and the simulator implement ([`Host`],
//! [`Time`], [`disk::Disk`]), and what builds on them: TLS, the logger, signals, and errors for an operator.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

pub mod connect;
mod date;
pub mod disk;
pub mod etcd_files;
mod failure;
pub mod fixed;
mod host;
pub mod http1;
pub mod logger;
#[doc(hidden)]
pub mod net;
mod peer_urls;
#[doc(hidden)]
pub mod quarantine;
#[doc(hidden)]
pub mod reader;
#[cfg(unix)]
pub mod signals;
mod stop;
pub mod text;
pub mod tls;
mod yielding;

pub use date::http_date;
pub use date::{format_timestamp, parse_timestamp, timestamp};
pub use failure::{Failure, FailureKind, REPAIR_ADVICE, UNAVAILABLE};
pub use host::{AnyTime, BoxedTask, Host, Spawner, TaskGuard, Time, TimedOut};
pub use logger::{Fields, LogSink, Logger, WriteLine, go_duration};
pub use peer_urls::advertised_as_listed;
pub use peer_urls::check_same_urls;
pub use stop::Stop;
pub use yielding::{yield_now, yield_to_sockets};
