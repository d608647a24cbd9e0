//! Messages, requests, responses and figures as text.

use super::model::Micros;
use crate::machine::member::{name, number};
use crate::run::MessageContent;
use crate::run::history::{Call, Outcome};
use keel_core::raft::{Body, Message};
use keel_core::{LeaseId, NodeId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The most bytes that are shown of a key or a value.
const BYTES_SHOWN: usize = 120;
/// The kinds of messages, as the page groups them.
pub(super) const KINDS: [&str; 6] = ["append", "heartbeat", "vote", "read", "snapshot", "other"];

/// The number of the kind, and the line.
pub(super) fn content(content: &MessageContent) -> (usize, String) {
    match content {
        MessageContent::Message(message) => self::message(message, |id| name(number(id))),
        MessageContent::State(term) => snapshot(*term),
    }
}

pub(super) fn snapshot(term: u64) -> (usize, String) {
    (4, format!("snapshot data, term {term}"))
}

pub(super) fn message(message: &Message, name: fn(NodeId) -> String) -> (usize, String) {
    let (kind, line) = match &message.body {
        Body::Append { prev, entries, .. } if message.is_extension() => {
            return (0, format!("relays {} committed after {}", entries.len(), prev.0));
        }
        _ if *message == Message::progress() => return (1, String::from("part of a backlog")),
        _ if message.is_extension() => return (1, String::from("health report")),
        Body::Append { prev, prev_term, entries, commit } => {
            let many = entries.len();
            let line =
                format!("append {many} after {}/{}, commit {}", prev.0, prev_term.0, commit.0);
            (0, line)
        }
        Body::AppendAck { index, reject: None } => (0, format!("acknowledges up to {}", index.0)),
        Body::AppendAck { index, reject: Some(hint) } => {
            (0, format!("rejects {}, hint {}/{}", index.0, hint.index.0, hint.term.0))
        }
        Body::Heartbeat { commit, .. } => (1, format!("heartbeat, commit {}", commit.0)),
        Body::HeartbeatAck { .. } => (1, String::from("heartbeat response")),
        Body::Vote { pre, last, last_term, .. } => {
            let pre = if *pre { "pre-" } else { "" };
            (2, format!("requests a {pre}vote, log ends at {}/{}", last.0, last_term.0))
        }
        Body::VoteReply { pre, reject } => {
            let pre = if *pre { "pre-" } else { "" };
            let gives = if *reject { "refuses the" } else { "grants the" };
            (2, format!("{gives} {pre}vote"))
        }
        Body::TimeoutNow => (2, String::from("campaign now")),
        Body::Transfer { to } => (2, format!("transfer leadership to {}", name(*to))),
        Body::ReadIndex { .. } => (3, String::from("read index request")),
        Body::ReadReply { index, .. } => (3, format!("read index {}", index.0)),
        Body::Snapshot { index, term, .. } => (4, format!("snapshot at {}/{}", index.0, term.0)),
        Body::Propose { payloads } => (5, format!("proposes {}", payloads.len())),
    };
    (kind, format!("{line} (term {})", message.term.0))
}

pub(super) fn call(call: &Call, show_values: bool) -> String {
    let value = |value: &str| self::value(value.as_bytes(), show_values);
    match call {
        Call::Put { key, value: new, lease: LeaseId::NONE } => {
            format!("put {key} = {}", value(new))
        }
        Call::Put { key, value: new, lease } => {
            format!("put {key} = {}, lease {}", value(new), lease.0)
        }
        Call::Delete { key } => format!("delete {key}"),
        Call::CompareAndSwap { key, from: Some(from), to } => {
            format!("put {key} = {}, if it is {}", value(to), value(from))
        }
        Call::CompareAndSwap { key, from: None, to } => {
            format!("put {key} = {}, if it does not exist", value(to))
        }
        Call::PutBoth { key, value: new, other, past } => {
            format!("put {key} = {}, put {other}, get {key} at {past}", value(new))
        }
        Call::Get { key } => format!("get {key}"),
        Call::SerializableGet { key } => format!("get {key}, serializable"),
        Call::Grant { lease, ttl } => format!("grant lease {} for {ttl} s", lease.0),
        Call::Renew { lease } => format!("renew lease {}", lease.0),
        Call::Compact { revision } => format!("compact at {revision}"),
    }
}

/// The first key that a call is about.
pub(super) fn key(call: &Call) -> Option<&str> {
    match call {
        Call::Put { key, .. }
        | Call::Delete { key }
        | Call::CompareAndSwap { key, .. }
        | Call::PutBoth { key, .. }
        | Call::Get { key }
        | Call::SerializableGet { key } => Some(key),
        Call::Grant { .. } | Call::Renew { .. } | Call::Compact { .. } => None,
    }
}

pub(super) fn outcome(outcome: &Outcome, show_values: bool) -> String {
    match outcome {
        Outcome::Wrote { revision, changed: true } => format!("done at revision {revision}"),
        Outcome::Wrote { revision, changed: false } => format!("no change, at revision {revision}"),
        Outcome::Read { revision, found: Some((found, modified)) } => {
            let found = value(found.as_bytes(), show_values);
            format!("found {found} of revision {modified}, at revision {revision}")
        }
        Outcome::Read { revision, found: None } => format!("not found, at revision {revision}"),
        Outcome::Lease { ttl } => format!("expires in {ttl} s"),
        Outcome::Refused { why, .. } => format!("refused: {why}"),
        Outcome::Done => String::from("done"),
    }
}

pub(super) fn value(bytes: &[u8], show_values: bool) -> String {
    if show_values { text(bytes) } else { format!("({} bytes)", bytes.len()) }
}

pub(super) fn text(bytes: &[u8]) -> String {
    let more = if bytes.len() > BYTES_SHOWN { "..." } else { "" };
    format!("{}{more}", bytes[..bytes.len().min(BYTES_SHOWN)].escape_ascii())
}

/// Empties each quotation. Checks and drivers print values with `Debug`, which quotes them.
pub(super) fn without_quotations(text: &str) -> String {
    let (mut plain, mut is_quoted, mut chars) = (String::new(), false, text.chars());
    while let Some(char) = chars.next() {
        match (is_quoted, char) {
            (false, '"') => plain.push_str("\"…\""),
            (false, _) => plain.push(char),
            (true, '\\') => drop(chars.next()),
            (true, _) => {}
        }
        is_quoted ^= char == '"';
    }
    plain
}

/// Replaces each word that is a member's id with the member's name.
pub(super) fn with_names(text: &str, names: &BTreeMap<String, &str>) -> String {
    let name = |word: &str| {
        let id = word.trim_end_matches(',');
        names.get(id).map_or_else(|| word.to_owned(), |name| word.replacen(id, name, 1))
    };
    text.split(' ').map(name).collect::<Vec<_>>().join(" ")
}

/// A number with commas between its thousands.
pub(super) fn count(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1000), number % 1000),
    }
}

pub(super) fn duration(time: Duration) -> String {
    match time.as_millis() {
        ..10 => format!("{:.1} ms", time.as_secs_f64() * 1000.0),
        10..1000 => format!("{:.0} ms", time.as_secs_f64() * 1000.0),
        1000..120_000 => format!("{:.1} s", time.as_secs_f64()),
        _ => format!("{} min", (time.as_secs() + 30) / 60),
    }
}

pub(super) fn span(time: &Range<Micros>) -> String {
    duration(Duration::from_micros(time.end.saturating_sub(time.start)))
}
