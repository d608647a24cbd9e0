//! What a server needs from its runtime, and what builds on that alone: TLS, deadlines, the logger,
//! signals, and errors for an operator.

pub(crate) mod connect;
mod date;
#[cfg(target_os = "linux")]
pub(crate) mod deadline;
mod failure;
pub(crate) mod host;
pub mod http1;
pub mod logger;
mod peer_urls;
#[cfg(unix)]
pub mod signals;
mod stop;
pub mod tls;
mod yielding;

pub(crate) use date::http_date;
pub use date::{format_timestamp, timestamp};
pub use failure::{Failure, REPAIR_ADVICE, UNAVAILABLE};
pub use host::{BoxedTask, Host, Spawner, TaskGuard, Time, TimedOut};
pub use logger::{Fields, LogSink, Logger, WriteLine, go_duration};
pub use peer_urls::advertised_as_listed;
pub(crate) use peer_urls::check_same_urls;
pub use stop::Stop;
pub use yielding::{yield_now, yield_to_sockets};
