//! The two endless HTTP responses through which peers send messages, split at any position.

use super::Decoder;
use super::samples::operations;
use crate::machine::member::id;
use bytes::Bytes;
use keel_core::raft::{Body, Configuration, Hint, Message};
use keel_core::{EntryKind, Index, RawEntry, Term};
use keel_server::peer::{Channel, StreamReader};
use keel_wire::messages::convert::decode_entry;
use keel_wire::messages::pb::raftpb;
use keel_wire::messages::raft::{bytes, decode, entry};
use prost::Message as _;

pub(super) const STREAMS: Decoder = Decoder {
    name: "streams",
    what: "raft messages in both formats of streams between peers",
    seeds,
    read,
};

/// The first byte of an input: the channel, and the size of the pieces that the rest is split into.
const APPENDS: u8 = 0x80;

/// One message of each kind.
pub(super) fn messages() -> Vec<Message> {
    let entries = operations().into_iter().zip(5..).filter_map(|(bytes, index)| {
        let (term, index) = (Term(3), Index(index));
        decode_entry(RawEntry { term, index, kind: EntryKind::Normal, bytes: bytes.into() }).ok()
    });
    let entries: Vec<_> = entries.collect();
    let context = Bytes::from_static(b"12345678");
    let hint = Hint { index: Index(2), term: Term(1) };
    let config = Configuration { voters: [id(0), id(1)].into(), ..Configuration::default() };
    let payloads = entries.iter().take(2).map(|entry| entry.payload.clone()).collect();
    let bodies = [
        Body::Append { prev: Index(4), prev_term: Term(2), entries, commit: Index(4) },
        Body::AppendAck { index: Index(3), reject: Some(hint) },
        Body::Vote { pre: true, last: Index(3), last_term: Term(2), transfer: true },
        Body::VoteReply { pre: false, reject: true },
        Body::Heartbeat { commit: Index(3), context: context.clone() },
        Body::HeartbeatAck { context: context.clone() },
        Body::Snapshot { index: Index(3), term: Term(2), config: config.into() },
        Body::Propose { payloads },
        Body::ReadIndex { context: context.clone() },
        Body::ReadReply { index: Index(3), context },
        Body::Transfer { to: id(2) },
        Body::TimeoutNow,
    ];
    bodies.into_iter().map(|body| Message { term: Term(3), body }).collect()
}

/// Appends a length and the bytes.
fn sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u64).to_be_bytes());
    out.extend(bytes);
}

fn seeds() -> Vec<Vec<u8>> {
    let messages = messages();
    let mut all = vec![7];
    let mut seeds = Vec::new();
    for message in &messages {
        let mut one = vec![0x7f];
        sized(&mut one, &bytes(id(1), id(0), message));
        all.extend_from_slice(&one[1..]);
        seeds.push(one);
    }
    let Body::Append { entries, .. } = &messages[0].body else { unreachable!("it is the first") };
    // An append, a heartbeat, and an append that contains only the following entries.
    let mut appends = vec![APPENDS | 9, 2];
    sized(&mut appends, &bytes(id(1), id(0), &messages[0]));
    appends.extend([0, 1]);
    appends.extend((entries.len() as u64).to_be_bytes());
    for one in entries {
        sized(&mut appends, &entry(one).encode_to_vec());
    }
    appends.extend(4_u64.to_be_bytes());
    seeds.extend([all, appends]);
    seeds
}

fn read(input: &[u8]) {
    let Some((&how, bytes)) = input.split_first() else { return };
    let channel = if how < APPENDS { Channel::Messages } else { Channel::Appends };
    let all = read_messages(channel, bytes, usize::from(how % APPENDS) + 1);
    assert_eq!(
        all,
        read_messages(channel, bytes, usize::MAX),
        "it matters how the network cuts them"
    );
    for message in &all {
        assert_message_round_trip(message);
    }
}

/// The messages before the end of the stream, or before bytes that are refused.
fn read_messages(channel: Channel, bytes: &[u8], step: usize) -> Vec<Message> {
    let mut reader = StreamReader::new(channel);
    let mut all = Vec::new();
    for piece in bytes.chunks(step) {
        reader.feed(piece);
        loop {
            match reader.take() {
                Ok(Some(message)) => all.push(message),
                Ok(None) => break,
                Err(_) => return all,
            }
        }
    }
    all
}

/// Checks that a message survives another encoding.
fn assert_message_round_trip(message: &Message) {
    let again = raftpb::Message::decode(bytes(id(1), id(0), message)).expect("it was just encoded");
    assert_eq!(decode(again).as_ref(), Ok(message), "a message does not come back");
}
