//! The dialler and the resolver of both runtimes, the tools and the proxies. They follow Go's, so that
//! a name that works for etcd works here.
//!
//! ```text
//!   proxy (HTTPS_PROXY) ─► dial (races addresses) ─► resolve ─► hosts, then dns or the system's resolver
//!                                                       └─► in_flight (one thread for each name)
//! ```
//!
//! Callers set the timeouts: each future may be dropped at any time, and leaves nothing that an exit
//! waits for.

mod address_order;
mod dial;
mod dns;
mod hosts;
mod in_flight;
mod proxy;
mod resolve;

pub use dial::{connect, dial, tune};
pub use dns::{SrvRecord, lookup_srv};
pub use proxy::{proxy_for, tunnel};
#[cfg(unix)]
pub use resolve::lookup_names;
pub use resolve::{lookup_host, resolve_blocking, resolve_first, resolve_listener, split_place};
