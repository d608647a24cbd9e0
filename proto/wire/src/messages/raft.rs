//! Conversion between the core's raft messages and `raftpb.Message`.

use crate::messages::DecodeError;
use crate::messages::convert::decode_entry;
use crate::messages::pb::raftpb;
use bytes::Bytes;
use keel_core::raft::{Body, Configuration, Hint, Message};
use keel_core::{Entry, EntryKind, Index, NodeId, Payload, RawEntry, Term};
use raftpb::MessageType as Kind;

/// The context of a vote request from a candidate that its leader told to campaign.
const TRANSFER: &[u8] = b"CampaignTransfer";

/// The path to which a single message is posted.
const PATH: &str = "/raft";
/// The path for proposals that are valid in one term only: peers that do not check the term do not
/// serve it.
pub const ONE_TERM_PATH: &str = "/keel/raft";

/// The highest term or index that is accepted: half of the range, so that counting on from it
/// cannot overflow.
const TERM_OR_INDEX_MAX: u64 = u64::MAX / 2;

/// Encodes a message from one member to another.
#[must_use]
pub fn encode(from: NodeId, to: NodeId, message: &Message) -> raftpb::Message {
    let mut out = raftpb::Message {
        to: Some(to.0),
        from: Some(from.0),
        term: Some(message.term.0),
        ..raftpb::Message::default()
    };
    let kind = match &message.body {
        Body::Append { prev, prev_term, entries, commit } => {
            position(&mut out, *prev, *prev_term);
            out.entries = entries.iter().map(entry).collect();
            out.commit = Some(commit.0);
            Kind::MsgApp
        }
        Body::AppendAck { index, reject } => {
            position(&mut out, *index, Term::default());
            if let Some(hint) = reject {
                out.reject = Some(true);
                out.reject_hint = Some(hint.index.0);
                out.log_term = Some(hint.term.0);
            }
            Kind::MsgAppResp
        }
        Body::Vote { pre, last, last_term, transfer } => {
            position(&mut out, *last, *last_term);
            out.context = transfer.then(|| Bytes::from_static(TRANSFER));
            if *pre { Kind::MsgPreVote } else { Kind::MsgVote }
        }
        Body::VoteReply { pre, reject } => {
            out.reject = Some(*reject);
            if *pre { Kind::MsgPreVoteResp } else { Kind::MsgVoteResp }
        }
        Body::Heartbeat { commit, context } => {
            out.commit = Some(commit.0);
            out.context = Some(context.clone());
            Kind::MsgHeartbeat
        }
        Body::HeartbeatAck { context } => {
            out.context = Some(context.clone());
            Kind::MsgHeartbeatResp
        }
        Body::Snapshot { index, term, config } => {
            out.snapshot = Some(snapshot(*index, *term, config));
            Kind::MsgSnap
        }
        Body::Propose { payloads } => {
            out.entries = payloads.iter().map(payload).collect();
            Kind::MsgProp
        }
        Body::ReadIndex { context } => {
            out.entries = vec![context_entry(context)];
            Kind::MsgReadIndex
        }
        Body::ReadReply { index, context } => {
            position(&mut out, *index, Term::default());
            out.entries = vec![context_entry(context)];
            Kind::MsgReadIndexResp
        }
        Body::Transfer { to } => {
            // etcd puts the transferee into the sender's field.
            out.from = Some(to.0);
            Kind::MsgTransferLeader
        }
        Body::TimeoutNow => Kind::MsgTimeoutNow,
    };
    out.r#type = Some(kind.into());
    out
}

/// The encoded bytes of a message that is posted by itself.
#[must_use]
pub fn bytes(from: NodeId, to: NodeId, message: &Message) -> Bytes {
    prost::Message::encode_to_vec(&encode(from, to, message)).into()
}

/// The path to which the message is posted.
#[must_use]
pub fn path(message: &Message) -> &'static str {
    if message.is_for_one_term() { ONE_TERM_PATH } else { PATH }
}

fn position(out: &mut raftpb::Message, index: Index, term: Term) {
    out.index = Some(index.0);
    out.log_term = Some(term.0);
}

/// An entry as part of an append.
#[must_use]
pub fn entry(entry: &Entry) -> raftpb::Entry {
    raftpb::Entry {
        term: Some(entry.term.0),
        index: Some(entry.index.0),
        ..payload(&entry.payload)
    }
}

fn payload(payload: &Payload) -> raftpb::Entry {
    let (kind, data) = match payload {
        Payload::Empty => (raftpb::EntryType::EntryNormal, None),
        Payload::Command(proposal) => {
            (raftpb::EntryType::EntryNormal, Some(proposal.bytes.clone()))
        }
        Payload::Change { bytes, .. } => {
            let kind = match payload.kind() {
                EntryKind::ChangeV2 => raftpb::EntryType::EntryConfChangeV2,
                _ => raftpb::EntryType::EntryConfChange,
            };
            (kind, Some(bytes.clone()))
        }
    };
    raftpb::Entry { r#type: Some(kind.into()), data, ..raftpb::Entry::default() }
}

fn context_entry(context: &Bytes) -> raftpb::Entry {
    raftpb::Entry { data: Some(context.clone()), ..raftpb::Entry::default() }
}

/// The metadata of a snapshot that is sent to a peer.
#[must_use]
pub fn snapshot(index: Index, term: Term, config: &Configuration) -> raftpb::Snapshot {
    let metadata = raftpb::SnapshotMetadata {
        conf_state: Some(conf_state(config)),
        index: Some(index.0),
        term: Some(term.0),
    };
    raftpb::Snapshot { data: None, metadata: Some(metadata) }
}

/// A configuration as etcd's `ConfState`.
pub(crate) fn conf_state(config: &Configuration) -> raftpb::ConfState {
    let ids = |set: &std::collections::BTreeSet<NodeId>| set.iter().map(|id| id.0).collect();
    raftpb::ConfState {
        voters: ids(&config.voters),
        learners: ids(&config.learners),
        voters_outgoing: ids(&config.outgoing),
        learners_next: ids(&config.learners_next),
        auto_leave: Some(config.auto_leave),
    }
}

/// Parses a `ConfState`.
pub(crate) fn config(state: &raftpb::ConfState) -> Configuration {
    let ids = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect();
    Configuration {
        voters: ids(&state.voters),
        outgoing: ids(&state.voters_outgoing),
        learners: ids(&state.learners),
        learners_next: ids(&state.learners_next),
        auto_leave: state.auto_leave(),
    }
}

/// Parses a received message.
///
/// # Errors
///
/// The bytes are no message of an etcd member, or its kind is never sent to peers.
pub fn decode(raw: raftpb::Message) -> Result<Message, DecodeError> {
    let state = raw.snapshot.as_ref().and_then(|snapshot| snapshot.metadata.as_ref());
    let state = state.map_or([0; 2], |state| [state.term(), state.index()]);
    check_term_and_index([
        raw.term(),
        raw.log_term(),
        raw.index(),
        raw.reject_hint(),
        raw.commit(),
    ])?;
    check_term_and_index(state)?;
    let term = Term(raw.term());
    let (index, log_term) = (Index(raw.index()), Term(raw.log_term()));
    let body = match raw.r#type() {
        Kind::MsgApp => Body::Append {
            prev: index,
            prev_term: log_term,
            commit: Index(raw.commit()),
            entries: raw.entries.into_iter().map(appended).collect::<Result<_, _>>()?,
        },
        Kind::MsgAppResp => {
            let hint = Hint { index: Index(raw.reject_hint()), term: log_term };
            Body::AppendAck { index, reject: raw.reject().then_some(hint) }
        }
        kind @ (Kind::MsgVote | Kind::MsgPreVote) => Body::Vote {
            pre: kind == Kind::MsgPreVote,
            last: index,
            last_term: log_term,
            transfer: raw.context() == TRANSFER,
        },
        kind @ (Kind::MsgVoteResp | Kind::MsgPreVoteResp) => {
            Body::VoteReply { pre: kind == Kind::MsgPreVoteResp, reject: raw.reject() }
        }
        Kind::MsgHeartbeat => Body::Heartbeat {
            commit: Index(raw.commit()),
            context: raw.context.unwrap_or_default(),
        },
        Kind::MsgHeartbeatResp => Body::HeartbeatAck { context: raw.context.unwrap_or_default() },
        Kind::MsgSnap => {
            let metadata = raw.snapshot.and_then(|snapshot| snapshot.metadata).unwrap_or_default();
            Body::Snapshot {
                index: Index(metadata.index()),
                term: Term(metadata.term()),
                config: metadata.conf_state.as_ref().map(config).unwrap_or_default().into(),
            }
        }
        Kind::MsgProp => {
            let payloads = raw.entries.into_iter().map(read_entry).map(|entry| Ok(entry?.payload));
            Body::Propose { payloads: payloads.collect::<Result<_, DecodeError>>()? }
        }
        Kind::MsgReadIndex => Body::ReadIndex { context: first_data(raw.entries) },
        Kind::MsgReadIndexResp => Body::ReadReply { index, context: first_data(raw.entries) },
        Kind::MsgTransferLeader => Body::Transfer { to: NodeId(raw.from()) },
        Kind::MsgTimeoutNow => Body::TimeoutNow,
        kind => {
            let why = format!("{} is never sent to other members", kind.as_str_name());
            return Err(DecodeError::Message(why));
        }
    };
    Ok(Message { term, body })
}

/// Refuses terms and indexes so high that counting on from them could overflow.
pub fn check_term_and_index<const N: usize>(numbers: [u64; N]) -> Result<(), DecodeError> {
    if numbers.iter().any(|number| *number > TERM_OR_INDEX_MAX) {
        return Err(DecodeError::Message(String::from("a term or an index is out of range")));
    }
    Ok(())
}

fn first_data(entries: Vec<raftpb::Entry>) -> Bytes {
    entries.into_iter().next().and_then(|entry| entry.data).unwrap_or_default()
}

/// Parses an entry of a leader's append.
pub fn appended(raw: raftpb::Entry) -> Result<Entry, DecodeError> {
    let (index, term) = (Index(raw.index()), Term(raw.term()));
    read_entry(raw).map_err(|error| DecodeError::Entry { index, term, why: error.to_string() })
}

/// Parses a received entry.
///
/// # Errors
///
/// The bytes are no entry of an etcd member.
pub fn read_entry(raw: raftpb::Entry) -> Result<Entry, DecodeError> {
    decode_entry(RawEntry {
        term: Term(raw.term()),
        index: Index(raw.index()),
        kind: match raw.r#type() {
            raftpb::EntryType::EntryNormal => EntryKind::Normal,
            raftpb::EntryType::EntryConfChange => EntryKind::Change,
            raftpb::EntryType::EntryConfChangeV2 => EntryKind::ChangeV2,
        },
        bytes: raw.data.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    fn there_and_back(body: Body) {
        let message = Message { term: Term(7), body };
        let bytes = encode(NodeId(1), NodeId(2), &message).encode_to_vec();
        let raw = raftpb::Message::decode(&bytes[..]).expect("what was encoded");
        assert_eq!(decode(raw).expect("a message"), message);
    }

    #[test]
    fn every_kind_of_message_comes_back_as_it_went() {
        let empty = Entry { term: Term(7), index: Index(4), payload: Payload::Empty };
        let context = Bytes::from_static(b"12345678");
        let config =
            Configuration { voters: [NodeId(1), NodeId(2)].into(), ..Configuration::default() };
        for body in [
            Body::Append {
                prev: Index(3),
                prev_term: Term(6),
                entries: vec![empty],
                commit: Index(2),
            },
            Body::AppendAck { index: Index(3), reject: None },
            Body::AppendAck {
                index: Index(3),
                reject: Some(Hint { index: Index(2), term: Term(5) }),
            },
            Body::Vote { pre: true, last: Index(3), last_term: Term(6), transfer: false },
            Body::Vote { pre: false, last: Index(3), last_term: Term(6), transfer: true },
            Body::VoteReply { pre: true, reject: true },
            Body::VoteReply { pre: false, reject: false },
            Body::Heartbeat { commit: Index(3), context: context.clone() },
            Body::HeartbeatAck { context: context.clone() },
            Body::Snapshot { index: Index(3), term: Term(6), config: config.into() },
            Body::Propose { payloads: vec![Payload::Empty] },
            Body::ReadIndex { context: context.clone() },
            Body::ReadReply { index: Index(3), context },
            Body::Transfer { to: NodeId(9) },
            Body::TimeoutNow,
        ] {
            there_and_back(body);
        }
    }

    #[test]
    fn a_number_that_nothing_can_follow_is_refused() {
        let whole = |number| raftpb::Message {
            r#type: Some(Kind::MsgApp.into()),
            index: Some(number),
            ..Default::default()
        };
        assert!(decode(whole(TERM_OR_INDEX_MAX)).is_ok());
        assert!(decode(whole(u64::MAX)).is_err());
        let metadata = raftpb::SnapshotMetadata { term: Some(u64::MAX), ..Default::default() };
        let snapshot = raftpb::Snapshot { metadata: Some(metadata), ..Default::default() };
        let raw = raftpb::Message { snapshot: Some(snapshot), ..whole(7) };
        assert!(decode(raw).is_err());
    }

    #[test]
    fn what_never_leaves_a_member_is_refused() {
        let raw = raftpb::Message { r#type: Some(Kind::MsgHup.into()), ..Default::default() };
        let why = decode(raw).expect_err("a local message");
        assert_eq!(why, DecodeError::Message("MsgHup is never sent to other members".into()));
    }
}
