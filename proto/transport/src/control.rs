//! How a service sends the client of one connection elsewhere.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a connection shares with its [supervisor](crate::service::Service::supervise). The connection is polled
/// right after that, so a change needs no wake-up.
#[derive(Debug, Default)]
pub struct ConnectionControl {
    is_draining: AtomicBool,
    withholds_handshake: AtomicBool,
    /// Set by the first request.
    has_awaited_handshake: OnceLock<bool>,
}

impl ConnectionControl {
    /// Asks the client to send further requests over a new connection. Those that have begun are served.
    pub fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// Sends nothing before the first request, not even HTTP/2's settings.
    pub fn withhold_handshake(&self) {
        self.withholds_handshake.store(true, Ordering::Relaxed);
    }

    pub fn is_handshake_withheld(&self) -> bool {
        self.withholds_handshake.load(Ordering::Relaxed)
            && self.has_awaited_handshake.get().is_none()
    }

    /// Whether the client acknowledged HTTP/2's settings before its first request. gRPC's channels do, since
    /// they choose among the addresses that have answered. nginx, curl and hyper do not wait.
    pub fn has_awaited_handshake(&self) -> bool {
        self.has_awaited_handshake.get() == Some(&true)
    }

    pub(crate) fn on_request(&self, is_after_handshake: bool) {
        self.has_awaited_handshake.get_or_init(|| is_after_handshake);
    }
}

/// The extension of a response to a request that has had no effect. HTTP/2 sends GOAWAY and REFUSED_STREAM in its
/// place, after which gRPC repeats the call once, over another connection.
#[derive(Clone, Copy, Debug)]
pub struct Unprocessed;
