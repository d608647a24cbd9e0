//! The audit log: one line of JSON for each call, without values and passwords.
//!
//! ```text
//!   call ─► CallRecord ─► AuditEntry ─► AuditLine ─► PackedLines ─► AuditWriter ─► outputs
//!                                                                   (a thread of the process)
//! ```
//!
//! The threads that serve clients queue lines, and neither format them nor wait for an output. What finds
//! no room in the queue is lost, and counted.

mod batch;
mod entry;
mod keys;
mod line;
mod record;
mod text;
mod writer;

pub use writer::AuditWriter;

pub(crate) use keys::KeyAction;
pub(crate) use record::{CallRecord, CallRecorder};

use crate::telemetry::Metrics;
use keel_core::{Instant, LeaseId};
use keel_host::{Logger, Time};
use keys::KeyList;
use line::AuditLine;
use std::fmt;
use std::sync::Arc;
use text::quote;
use writer::AuditQueue;

/// Which calls have a line (`--audit-log-level`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditLevel {
    /// Calls that change something, or try to.
    Writes,
    /// All calls.
    All,
}

/// The other end of a connection.
#[derive(Debug, Default)]
pub struct ClientInfo {
    /// Its address without the port, or `unix`.
    pub(super) host: String,
    /// The common name in its certificate, if that identifies users.
    pub(super) certificate: Option<String>,
    /// What each line says of it.
    fields: String,
}

impl ClientInfo {
    /// Its IP address, if it has one.
    pub(crate) fn ip(&self) -> Option<std::net::IpAddr> {
        let ip: std::net::IpAddr = self.host.trim_matches(['[', ']']).parse().ok()?;
        Some(ip.to_canonical())
    }

    /// The client at an address, with the name in its certificate if that identifies users.
    #[must_use]
    pub fn new(address: &str, certificate: Option<&str>) -> ClientInfo {
        // No client has port 0: it stands for a Unix socket.
        let address = if address.ends_with(":0") { "unix" } else { address };
        let mut fields = String::new();
        if let Some(certificate) = certificate {
            fields.push_str(r#","certificate":"#);
            quote(&mut fields, certificate);
        }
        fields.push_str(r#","client":"#);
        quote(&mut fields, address);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned();
        let certificate = certificate.map(String::from);
        ClientInfo { host, certificate, fields }
    }
}

/// The audit log; clones share it. The default one records nothing.
#[derive(Clone, Default)]
pub struct AuditLog(Option<Arc<AuditState>>);

struct AuditState {
    level: AuditLevel,
    now: Box<dyn Fn() -> Instant + Send + Sync>,
    queue: AuditQueue,
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = self.0.as_ref().map(|log| log.level);
        f.debug_struct("AuditLog").field("level", &level).finish_non_exhaustive()
    }
}

impl AuditLog {
    /// A log, and the writer of its lines, which needs a thread.
    pub(crate) fn new(
        level: AuditLevel,
        time: impl Time,
        logger: &Logger,
        metrics: &Metrics,
    ) -> (AuditLog, AuditWriter) {
        let (queue, writer) = AuditQueue::new(time.clone(), logger, metrics);
        let now = Box::new(move || time.now());
        (AuditLog(Some(Arc::new(AuditState { level, now, queue }))), writer)
    }

    /// Records that a lease has expired, with which its keys go.
    pub(crate) fn lease_expired(&self, lease: LeaseId) {
        if let Some(log) = &self.0 {
            log.queue.push(AuditLine::of_expiry((log.now)(), lease), KeyList::default());
        }
    }

    /// Ends the log, and waits a short time until its last lines are written.
    pub(crate) async fn finish(&self, time: &impl Time) {
        if let Some(log) = &self.0 {
            log.queue.finish(time).await;
        }
    }
}
