//! What a server needs from its machine, as traits that a runtime and the simulator implement ([`Host`],
//! [`Time`], [`disk::Disk`]), and what builds on them: connections, signals, and errors for an operator.
//! It re-exports `keel-base` and `keel-tls`, whose types those traits name.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

mod any_host;
pub mod connect;
pub mod disk;
pub mod etcd_files;
mod failure;
pub mod fixed;
mod host;
pub mod http1;
mod peer_urls;
#[doc(hidden)]
pub mod quarantine;
#[doc(hidden)]
pub mod reader;
#[cfg(unix)]
pub mod signals;
mod stop;
#[doc(hidden)]
pub mod storage;
mod yielding;

#[doc(hidden)]
pub use any_host::{AnyHost, AnyStream};
pub use failure::{Failure, FailureKind, REPAIR_ADVICE, UNAVAILABLE};
pub use host::{BoxedTask, Host, Spawner, TaskGuard};
#[doc(hidden)]
pub use keel_base::net;
pub use keel_base::{AnyTime, Time, TimedOut, logger, text};
pub use keel_base::{format_timestamp, http_date, parse_timestamp, timestamp};
pub use keel_tls as tls;
pub use logger::{Fields, LogSink, Logger, WriteLine, go_duration};
pub use peer_urls::advertised_as_listed;
pub use peer_urls::check_same_urls;
pub use stop::Stop;
#[doc(hidden)]
pub use yielding::LoopBudget;
pub use yielding::{take_yield_to_sockets, yield_now, yield_to_sockets};
