//! How a service sends the client of one connection elsewhere.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a connection shares with its [supervisor](crate::service::Service::supervise). The connection is polled
/// right after that, so a change needs no wake-up.
#[derive(Debug, Default)]
pub struct ConnectionControl {
    is_draining: AtomicBool,
    withholds_handshake: AtomicBool,
    /// Whether anything has followed the 24 bytes with which HTTP/2 begins.
    has_frames: AtomicBool,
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

    /// Whether to send nothing before the first request, not even HTTP/2's settings.
    pub fn withhold_handshake(&self, withholds: bool) {
        self.withholds_handshake.store(withholds, Ordering::Relaxed);
    }

    pub(crate) fn is_handshake_withheld(&self) -> bool {
        self.withholds_handshake.load(Ordering::Relaxed) && !self.has_request()
    }

    /// Whether the client has sent its part of a handshake that is withheld, and no request.
    pub fn awaits_handshake(&self) -> bool {
        self.is_handshake_withheld() && self.has_frames.load(Ordering::Relaxed)
    }

    pub fn has_request(&self) -> bool {
        self.has_awaited_handshake.get().is_some()
    }

    /// Whether the client acknowledged HTTP/2's settings before its first request. gRPC's channels do, since
    /// they choose among the addresses that have answered. nginx, curl and hyper do not wait.
    pub fn has_awaited_handshake(&self) -> bool {
        self.has_awaited_handshake.get() == Some(&true)
    }

    pub(crate) fn on_frames(&self) {
        self.has_frames.store(true, Ordering::Relaxed);
    }

    pub(crate) fn on_request(&self, is_after_handshake: bool) {
        self.has_awaited_handshake.get_or_init(|| is_after_handshake);
    }
}

/// The extension of a response to a request that has had no effect. HTTP/2 sends `REFUSED_STREAM` in its place,
/// after which gRPC repeats the call once.
#[derive(Clone, Copy, Debug)]
pub struct Unprocessed {
    /// Whether GOAWAY comes first, so that the second attempt takes another connection for certain.
    pub drains_connection: bool,
}
