//! What TLS and all crates above it build on: the clock, the logger, the resolver and the dialler. Programs use
//! them through `keel-host`.

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

mod date;
mod keepalive;
pub mod logger;
#[doc(hidden)]
pub mod net;
pub mod text;
mod time;

pub use date::{format_timestamp, http_date, parse_timestamp, timestamp};
pub use keepalive::keepalive;
pub use logger::Logger;
pub use time::{AnyTime, Time, TimedOut};
