//! A line of the audit log, and its JSON.

use super::ClientInfo;
use super::keys::{KeyDetail, KeyList};
use super::text::{DateText, fraction, number, quote, quote_bytes};
use crate::rpcs::Rpc;
use crate::telemetry::metrics::code_name;
use keel_core::{Instant, LeaseId};
use serde_json::Value;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// A call that has ended, or a lease that has expired, without its keys. It is small, since the thread
/// that serves writes it to memory which is not in its cache.
#[derive(Debug)]
pub(super) struct AuditLine {
    /// When that was.
    pub(super) time: Instant,
    /// `None` for an expired lease.
    pub(super) call: Option<AuditedCall>,
    pub(super) code: Code,
    /// The revision of the response's header; zero if it has none.
    pub(super) revision: i64,
    /// Whether the compares of a transaction held.
    pub(super) succeeded: Option<bool>,
    pub(super) rare: Option<Box<RareFields>>,
}

/// What is known of a call when it begins.
#[derive(Clone, Debug)]
pub(super) struct AuditedCall {
    pub(super) rpc: &'static Rpc,
    pub(super) client: Arc<ClientInfo>,
    pub(super) begun: Instant,
}

/// What most lines lack.
#[derive(Debug, Default)]
pub(super) struct RareFields {
    pub(super) user: Option<Box<str>>,
    /// The keys that found no room.
    pub(super) more: u32,
    /// What the call is about besides keys.
    pub(super) details: Vec<(&'static str, Value)>,
    /// That of the call's status.
    pub(super) message: String,
}

/// The fields of a line that has none of them.
static NONE: RareFields =
    RareFields { user: None, more: 0, details: Vec::new(), message: String::new() };

impl RareFields {
    /// These fields, unless all are empty.
    pub(super) fn boxed(self) -> Option<Box<RareFields>> {
        let RareFields { user, more, details, message } = &self;
        let are_empty = user.is_none() && *more == 0 && details.is_empty() && message.is_empty();
        (!are_empty).then(|| Box::new(self))
    }

    fn memory_bytes(&self) -> usize {
        let texts = self.details.iter().filter_map(|(_, value)| value.as_str());
        let texts = texts.chain(self.user.as_deref()).chain([self.message.as_str()]);
        size_of::<RareFields>()
            + self.details.capacity() * size_of::<(&str, Value)>()
            + texts.map(str::len).sum::<usize>()
    }
}

impl AuditLine {
    pub(super) fn of_expiry(time: Instant, lease: LeaseId) -> AuditLine {
        let details = vec![("lease", lease_text(lease).into())];
        let rare = RareFields { details, ..RareFields::default() }.boxed();
        AuditLine { time, call: None, code: Code::Ok, revision: 0, succeeded: None, rare }
    }

    /// About how much memory it takes. Clients choose the length of all its texts.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<AuditLine>() + self.rare.as_deref().map_or(0, RareFields::memory_bytes)
    }

    /// Appends its text. `date` is its time, since 1970.
    pub(super) fn write(
        &self,
        line: &mut String,
        keys: KeyList<'_>,
        date: Duration,
        dates: &mut DateText,
    ) {
        let RareFields { user, more, details, message } = self.rare.as_deref().unwrap_or(&NONE);
        line.push_str(r#"{"time":""#);
        dates.write(line, date);
        line.push('"');
        if let Some(user) = user {
            line.push_str(r#","user":"#);
            quote(line, user);
        }
        match &self.call {
            Some(AuditedCall { rpc, client, .. }) => {
                line.push_str(&client.fields);
                line.push_str(r#","method":"/"#);
                line.push_str(rpc.service);
                line.push('/');
                line.push_str(rpc.name);
                line.push('"');
            }
            None => line.push_str(r#","method":"lease expired""#),
        }
        write_keys(line, keys);
        if *more > 0 {
            line.push_str(r#","more":"#);
            number(line, *more);
        }
        // Writing into a string cannot fail.
        for (name, value) in details {
            let _ = write!(line, r#","{name}":"#);
            match value {
                Value::String(text) => quote(line, text),
                other => drop(write!(line, "{other}")),
            }
        }
        if let Some(succeeded) = self.succeeded {
            line.push_str(if succeeded { r#","succeeded":true"# } else { r#","succeeded":false"# });
        }
        if self.revision != 0 {
            line.push_str(r#","revision":"#);
            number(line, self.revision);
        }
        if let Some(call) = &self.call {
            write_result(line, self.code, message, self.time.since(call.begun));
        }
        line.push_str("}\n");
    }
}

fn write_keys(line: &mut String, keys: KeyList<'_>) {
    let mut begin = r#","keys":["#;
    for key in keys.iter() {
        let Some(done) = key.done else { continue };
        line.push_str(begin);
        line.push_str("{\"");
        line.push_str(done.name());
        line.push_str("\":");
        quote_bytes(line, key.key);
        if !key.end.is_empty() {
            line.push_str(r#","end":"#);
            quote_bytes(line, key.end);
        }
        if key.cut {
            line.push_str(r#","cut":true"#);
        }
        let _ = match key.about {
            KeyDetail::Nothing => Ok(()),
            KeyDetail::Lease(lease) => write!(line, r#","lease":"{}""#, lease_text(lease)),
            KeyDetail::Deleted(count) => write!(line, r#","deleted":{count}"#),
        };
        line.push('}');
        begin = ",";
    }
    if begin == "," {
        line.push(']');
    }
}

fn write_result(line: &mut String, code: Code, message: &str, took: Duration) {
    line.push_str(r#","code":""#);
    line.push_str(code_name(code));
    line.push('"');
    if !message.is_empty() {
        line.push_str(r#","message":"#);
        quote(line, message);
    }
    line.push_str(r#","seconds":"#);
    number(line, took.as_secs());
    line.push('.');
    fraction(line, took);
}

/// A lease's id as `etcdctl` shows it.
pub(super) fn lease_text(lease: LeaseId) -> String {
    format!("{:016x}", lease.0)
}
