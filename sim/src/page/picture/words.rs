//! Descriptions of messages, requests and responses: a kind, and a line of text.

use crate::machine::member::{name, number};
use crate::run::MessageContent;
use crate::run::history::{Call, Outcome};
use keel_core::raft::{Body, Message};
use keel_core::{LeaseId, NodeId};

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

pub(super) fn call(call: &Call) -> String {
    match call {
        Call::Put { key, value, lease: LeaseId::NONE } => format!("put {key} = {value}"),
        Call::Put { key, value, lease } => format!("put {key} = {value}, lease {}", lease.0),
        Call::Delete { key } => format!("delete {key}"),
        Call::CompareAndSwap { key, from, to } => {
            format!("put {key} = {to}, if the value is {}", from.as_deref().unwrap_or("not there"))
        }
        Call::PutBoth { key, value, other, past } => {
            format!("put {key} = {value}, put {other}, get {key} at {past}")
        }
        Call::Get { key } => format!("get {key}"),
        Call::SerializableGet { key } => format!("get {key}, serializable"),
        Call::Grant { lease, ttl } => format!("grant lease {} for {ttl} s", lease.0),
        Call::Renew { lease } => format!("renew lease {}", lease.0),
        Call::Compact { revision } => format!("compact at {revision}"),
    }
}

pub(super) fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Wrote { revision, changed: true } => format!("done at revision {revision}"),
        Outcome::Wrote { revision, changed: false } => format!("no change, at revision {revision}"),
        Outcome::Read { revision, found: Some((value, modified)) } => {
            format!("{value}, modified at {modified}, read at {revision}")
        }
        Outcome::Read { revision, found: None } => format!("not found, read at {revision}"),
        Outcome::Lease { ttl } => format!("expires in {ttl} s"),
        Outcome::Refused { why, .. } => format!("refused: {why}"),
        Outcome::Done => String::from("done"),
    }
}
