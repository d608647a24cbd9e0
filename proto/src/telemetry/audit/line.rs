//! A line of the audit log, and its JSON.

use super::entry::{AuditEntry, AuditedCall, lease_text};
use super::keys::KeyDetail;
use super::text::{DateText, fraction, number, quote, quote_bytes};
use crate::telemetry::metrics::code_name;
use keel_core::Instant;
use serde_json::Value;
use std::fmt::Write;
use std::time::Duration;
use tonic::Code;

/// A call that has ended, or a lease that has expired.
#[derive(Debug)]
pub(super) struct AuditLine {
    /// When that was.
    pub(super) time: Instant,
    pub(super) entry: AuditEntry,
    /// `None` for an expired lease.
    pub(super) result: Option<CallResult>,
}

/// How a call has ended.
#[derive(Debug)]
pub(super) struct CallResult {
    pub(super) code: Code,
    pub(super) message: Box<str>,
    pub(super) took: Duration,
}

impl AuditLine {
    /// About how much memory it takes. Clients choose the length of all its texts.
    pub(super) fn memory_bytes(&self) -> usize {
        let AuditEntry { user, keys, details, .. } = &self.entry;
        let details = details
            .iter()
            .map(|(_, value)| size_of_val(value) + value.as_str().map_or(0, str::len));
        size_of::<AuditLine>()
            + user.as_deref().map_or(0, str::len)
            + keys.heap_bytes()
            + details.sum::<usize>()
            + self.result.as_ref().map_or(0, |result| result.message.len())
    }

    /// Appends its text. `date` is its time, since 1970.
    pub(super) fn write(&self, line: &mut String, date: Duration, dates: &mut DateText) {
        let entry = &self.entry;
        line.push_str(r#"{"time":""#);
        dates.write(line, date);
        line.push('"');
        if let Some(user) = &entry.user {
            line.push_str(r#","user":"#);
            quote(line, user);
        }
        match &entry.call {
            Some(AuditedCall { rpc, client }) => {
                line.push_str(&client.fields);
                line.push_str(r#","method":"/"#);
                line.push_str(rpc.service);
                line.push('/');
                line.push_str(rpc.name);
                line.push('"');
            }
            None => line.push_str(r#","method":"lease expired""#),
        }
        self.write_keys(line);
        // Writing into a string cannot fail.
        for (name, value) in &entry.details {
            let _ = write!(line, r#","{name}":"#);
            match value {
                Value::String(text) => quote(line, text),
                other => drop(write!(line, "{other}")),
            }
        }
        if let Some(succeeded) = entry.succeeded {
            line.push_str(if succeeded { r#","succeeded":true"# } else { r#","succeeded":false"# });
        }
        if entry.revision != 0 {
            line.push_str(r#","revision":"#);
            number(line, entry.revision);
        }
        if let Some(CallResult { code, message, took }) = &self.result {
            line.push_str(r#","code":""#);
            line.push_str(code_name(*code));
            line.push('"');
            if !message.is_empty() {
                line.push_str(r#","message":"#);
                quote(line, message);
            }
            line.push_str(r#","seconds":"#);
            number(line, took.as_secs());
            line.push('.');
            fraction(line, *took);
        }
        line.push_str("}\n");
    }

    fn write_keys(&self, line: &mut String) {
        let mut begin = r#","keys":["#;
        for key in self.entry.keys.iter() {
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
        if self.entry.keys.more > 0 {
            let _ = write!(line, r#","more":{}"#, self.entry.keys.more);
        }
    }
}
