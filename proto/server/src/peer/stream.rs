//! The two endless responses between members, as frames.
//!
//! On the channel for appends, a single byte replaces what the reader can tell from the frame
//! before: most appends follow each other in the same term. Both sides keep the state for that per
//! connection.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use keel_core::raft::{Body, Message};
use keel_core::{Index, NodeId, Term};
use keel_wire::messages::DecodeError;
use keel_wire::messages::pb::raftpb;
use keel_wire::messages::raft::{appended, check_term_and_index, decode, encode, entry};
use prometheus::IntCounter;
use prost::Message as _;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;

/// The largest message, in bytes; a greater length is an error.
const MESSAGE_MAX: u64 = 512 * 1024 * 1024;
/// The bytes of queued messages that one write combines.
const GATHER_BYTES: usize = 256 * 1024;

/// The two channels to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// For appends (`msgapp`), and between members of keel for large forwarded proposals.
    Appends,
    /// For all other messages, and for appends while the other channel is down (`message`).
    Messages,
}

impl Channel {
    /// The channel's name in a path.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Channel::Appends => "msgapp",
            Channel::Messages => "message",
        }
    }

    /// The path at which a member asks a peer for this channel.
    pub(crate) fn path(self, reader: NodeId) -> String {
        format!("/raft/stream/{}/{reader}", self.name())
    }
}

/// An item of a channel.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    /// A message.
    Message(Message),
    /// A keep-alive, sent while there are no messages.
    KeepAlive,
}

mod mark {
    pub(super) const ALIVE: u8 = 0;
    pub(super) const FOLLOWING: u8 = 1;
    pub(super) const WHOLE: u8 = 2;
}

/// The last position in the log that the reader of appends knows.
#[derive(Clone, Copy, Debug, Default)]
struct AppendPosition {
    term: Term,
    index: Index,
}

impl AppendPosition {
    fn after(message: &Message) -> AppendPosition {
        let Body::Append { prev, entries, .. } = &message.body else {
            return AppendPosition { term: message.term, index: Index::default() };
        };
        let index = entries.last().map_or(*prev, |entry| entry.index);
        AppendPosition { term: message.term, index }
    }
}

/// The writing side of a channel.
#[derive(Debug)]
struct StreamWriter {
    channel: Channel,
    me: NodeId,
    peer: NodeId,
    position: AppendPosition,
}

impl StreamWriter {
    fn write(&mut self, out: &mut BytesMut, what: &StreamMessage) {
        match (self.channel, what) {
            (Channel::Appends, StreamMessage::KeepAlive) => out.put_u8(mark::ALIVE),
            (Channel::Appends, StreamMessage::Message(message)) => self.append(out, message),
            (Channel::Messages, StreamMessage::KeepAlive) => {
                // A heartbeat without sender and receiver, in the encoding of gogo, which includes
                // zero fields.
                let alive = raftpb::Message {
                    r#type: Some(raftpb::MessageType::MsgHeartbeat.into()),
                    to: Some(0),
                    from: Some(0),
                    ..raftpb::Message::default()
                };
                sized(out, &alive);
            }
            (Channel::Messages, StreamMessage::Message(message)) => {
                sized(out, &encode(self.me, self.peer, message));
            }
        }
    }

    fn append(&mut self, out: &mut BytesMut, message: &Message) {
        if let Body::Append { prev, prev_term, entries, commit } = &message.body
            && *prev == self.position.index
            && *prev_term == self.position.term
            && *prev_term == message.term
        {
            out.put_u8(mark::FOLLOWING);
            out.put_u64(entries.len() as u64);
            for one in entries {
                sized(out, &entry(one));
            }
            out.put_u64(commit.0);
            self.position.index = Index(self.position.index.0 + entries.len() as u64);
            return;
        }
        out.put_u8(mark::WHOLE);
        sized(out, &encode(self.me, self.peer, message));
        self.position = AppendPosition::after(message);
    }
}

fn sized(out: &mut BytesMut, message: &impl prost::Message) {
    let len = message.encoded_len();
    out.reserve(8 + len);
    out.put_u64(len as u64);
    message.encode(out).expect("a buffer that grows has room");
}

/// The body of an endless response: writes the queue's messages as frames.
#[derive(Debug)]
pub struct StreamBody {
    queue: mpsc::Receiver<StreamMessage>,
    writer: StreamWriter,
    sent: IntCounter,
    lost: IntCounter,
}

impl StreamBody {
    /// The messages from `me` to `peer` on a channel, with counters of sent bytes and of lost
    /// messages.
    #[must_use]
    pub fn new(
        channel: Channel,
        me: NodeId,
        peer: NodeId,
        queue: mpsc::Receiver<StreamMessage>,
        (sent, lost): (IntCounter, IntCounter),
    ) -> StreamBody {
        StreamBody {
            queue,
            writer: StreamWriter { channel, me, peer, position: AppendPosition::default() },
            sent,
            lost,
        }
    }
}

impl Drop for StreamBody {
    /// The connection is gone, and what is still queued with it.
    fn drop(&mut self) {
        self.queue.close();
        while let Ok(message) = self.queue.try_recv() {
            if matches!(message, StreamMessage::Message(_)) {
                self.lost.inc();
            }
        }
    }
}

impl HttpBody for StreamBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = &mut *self;
        let mut out = BytesMut::new();
        while out.len() < GATHER_BYTES {
            match this.queue.poll_recv(cx) {
                Poll::Ready(Some(what)) => this.writer.write(&mut out, &what),
                Poll::Ready(None) if out.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        if out.is_empty() {
            return Poll::Pending;
        }
        this.sent.inc_by(out.len() as u64);
        Poll::Ready(Some(Ok(Frame::data(out.freeze()))))
    }
}

/// The reading side of a channel: turns bytes into messages.
#[derive(Debug)]
pub struct StreamReader {
    channel: Channel,
    position: AppendPosition,
    rest: BytesMut,
    /// The number of bytes without which the next frame cannot be complete.
    needed_bytes: usize,
}

impl StreamReader {
    /// A reader for a new connection.
    #[must_use]
    pub fn new(channel: Channel) -> StreamReader {
        StreamReader {
            channel,
            position: AppendPosition::default(),
            rest: BytesMut::new(),
            needed_bytes: 0,
        }
    }

    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
    }

    /// Whether a part of a message waits for the rest.
    pub(crate) fn is_within_message(&self) -> bool {
        !self.rest.is_empty()
    }

    /// The next complete message; keep-alives are skipped.
    ///
    /// # Errors
    ///
    /// The bytes are no valid frame, or an entry is unknown to this version. After an invalid
    /// message reading may continue, except on the channel for appends, where each frame depends on
    /// the one before.
    pub fn take(&mut self) -> Result<Option<Message>, DecodeError> {
        while self.rest.len() >= self.needed_bytes.max(1) {
            let frame = self.frame().map_err(|error| DecodeError::Stream(error.to_string()));
            let Some(len) = frame? else { break };
            let frame = self.rest.split_to(len).freeze();
            self.needed_bytes = 0;
            if let Some(message) = self.read(frame)? {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// The length of the next frame, once it is complete.
    fn frame(&mut self) -> Result<Option<usize>, DecodeError> {
        let mut scan = FrameScan { bytes: &self.rest, at: 0 };
        let whole = match self.channel {
            Channel::Messages => scan.sized(),
            Channel::Appends => match scan.u8() {
                None => Ok(false),
                Some(mark::ALIVE) => Ok(true),
                Some(mark::WHOLE) => scan.sized(),
                Some(mark::FOLLOWING) => scan.following(),
                Some(other) => Err(DecodeError::Message(format!("unknown frame type {other}"))),
            },
        }?;
        if whole && scan.at <= self.rest.len() {
            return Ok(Some(scan.at));
        }
        self.needed_bytes = scan.at.max(self.rest.len() + 1);
        Ok(None)
    }

    fn read(&mut self, mut frame: Bytes) -> Result<Option<Message>, DecodeError> {
        if self.channel == Channel::Appends {
            match frame.get_u8() {
                mark::ALIVE => return Ok(None),
                mark::FOLLOWING => return self.read_following(frame).map(Some),
                _ => {}
            }
        }
        frame.advance(8);
        let raw = raftpb::Message::decode(frame)?;
        let alive = raw.r#type() == raftpb::MessageType::MsgHeartbeat;
        if alive && raw.from() == 0 && raw.to() == 0 {
            return Ok(None);
        }
        let message = decode(raw)?;
        self.position = AppendPosition::after(&message);
        Ok(Some(message))
    }

    fn read_following(&mut self, mut frame: Bytes) -> Result<Message, DecodeError> {
        let AppendPosition { term, index: prev } = self.position;
        let count = frame.get_u64();
        let mut entries = Vec::new();
        for _ in 0..count {
            let len = usize::try_from(frame.get_u64()).expect("the frame is here whole");
            let raw = raftpb::Entry::decode(frame.split_to(len))?;
            entries.push(appended(raw)?);
        }
        let commit = Index(frame.get_u64());
        self.position.index = Index(prev.0 + count);
        check_term_and_index([self.position.index.0, commit.0])?;
        Ok(Message { term, body: Body::Append { prev, prev_term: term, entries, commit } })
    }
}

/// Scans a frame that may be incomplete; `at` is the end of its known part.
struct FrameScan<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl FrameScan<'_> {
    fn u8(&mut self) -> Option<u8> {
        let byte = self.bytes.get(self.at).copied();
        self.at += 1;
        byte
    }

    fn u64(&mut self) -> Option<u64> {
        let bytes = self.bytes.get(self.at..self.at + 8);
        self.at += 8;
        bytes.map(|bytes| u64::from_be_bytes(bytes.try_into().expect("eight bytes")))
    }

    /// Skips a length and the bytes that it counts; `false` if they are not complete yet.
    fn sized(&mut self) -> Result<bool, DecodeError> {
        let Some(len) = self.u64() else { return Ok(false) };
        if len > MESSAGE_MAX {
            return Err(DecodeError::Message(format!("a message of {len} bytes")));
        }
        self.at += usize::try_from(len).expect("the length was checked");
        Ok(self.at <= self.bytes.len())
    }

    fn following(&mut self) -> Result<bool, DecodeError> {
        let Some(count) = self.u64() else { return Ok(false) };
        for _ in 0..count {
            if !self.sized()? {
                return Ok(false);
            }
            if self.at as u64 > MESSAGE_MAX {
                return Err(DecodeError::Message(String::from("an incomplete append")));
            }
        }
        Ok(self.u64().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Entry, Payload};

    fn append(term: u64, prev: (u64, u64), entries: &[u64], commit: u64) -> Message {
        let entry =
            |index: &u64| Entry { term: Term(term), index: Index(*index), payload: Payload::Empty };
        Message {
            term: Term(term),
            body: Body::Append {
                prev: Index(prev.0),
                prev_term: Term(prev.1),
                entries: entries.iter().map(entry).collect(),
                commit: Index(commit),
            },
        }
    }

    fn written(channel: Channel, all: &[StreamMessage]) -> BytesMut {
        let place = AppendPosition::default();
        let mut writer = StreamWriter { channel, me: NodeId(1), peer: NodeId(2), position: place };
        let mut bytes = BytesMut::new();
        for one in all {
            writer.write(&mut bytes, one);
        }
        bytes
    }

    fn read(channel: Channel, bytes: &[u8], step: usize) -> Vec<Message> {
        let mut reader = StreamReader::new(channel);
        let mut messages = Vec::new();
        for piece in bytes.chunks(step) {
            reader.feed(piece);
            while let Some(message) = reader.take().expect("valid frames") {
                messages.push(message);
            }
        }
        messages
    }

    #[test]
    fn appends_come_back_however_they_are_cut() {
        let appends = [
            append(5, (3, 4), &[4, 5], 3),
            append(5, (5, 5), &[6], 4),
            append(5, (6, 5), &[], 6),
            append(5, (6, 5), &[7, 8], 6),
            append(6, (8, 5), &[9], 6),
            append(6, (9, 6), &[10], 6),
        ];
        let mut all: Vec<StreamMessage> =
            appends.iter().cloned().map(StreamMessage::Message).collect();
        all.insert(2, StreamMessage::KeepAlive);
        let bytes = written(Channel::Appends, &all);
        for step in 1..=bytes.len() {
            assert_eq!(read(Channel::Appends, &bytes, step), appends, "in pieces of {step}");
        }
    }

    #[test]
    fn an_append_behind_the_last_one_is_only_its_entries() {
        let all = [append(5, (3, 5), &[4], 3), append(5, (4, 5), &[5], 4)];
        let first = written(Channel::Appends, &[StreamMessage::Message(all[0].clone())]).len();
        let both = written(Channel::Appends, &all.clone().map(StreamMessage::Message));
        assert_eq!((both[0], both[first]), (mark::WHOLE, mark::FOLLOWING));
        assert_eq!(both[first + 1..first + 9], 1_u64.to_be_bytes(), "one entry");
        assert_eq!(both[both.len() - 8..], 4_u64.to_be_bytes(), "the commit index");
    }

    #[test]
    fn a_sign_of_life_is_no_message() {
        let heartbeat = Message {
            term: Term(5),
            body: Body::Heartbeat { commit: Index(3), context: Bytes::new() },
        };
        let all = [
            StreamMessage::KeepAlive,
            StreamMessage::Message(heartbeat.clone()),
            StreamMessage::KeepAlive,
        ];
        let bytes = written(Channel::Messages, &all);
        for step in [1, 7, bytes.len()] {
            assert_eq!(read(Channel::Messages, &bytes, step), std::slice::from_ref(&heartbeat));
        }
    }

    #[test]
    fn an_entry_that_cannot_be_read_is_named_and_a_proposal_is_refused_alone() {
        let (term, index, data) = (Some(5), Some(4), Some(Bytes::from_static(&[0xff])));
        let entry = raftpb::Entry { term, index, data, ..Default::default() };
        let message = |kind: raftpb::MessageType| {
            let (r#type, entries) = (Some(kind.into()), vec![entry.clone()]);
            raftpb::Message { r#type, entries, ..Default::default() }
        };
        let mut appends = BytesMut::from(&[mark::WHOLE][..]);
        sized(&mut appends, &message(raftpb::MessageType::MsgApp));
        let mut reader = StreamReader::new(Channel::Appends);
        reader.feed(&appends);
        let named = |why: &DecodeError| {
            matches!(why, DecodeError::Entry { index: Index(4), term: Term(5), .. })
        };
        assert!(reader.take().is_err_and(|why| named(&why)));

        let mut messages = BytesMut::new();
        sized(&mut messages, &message(raftpb::MessageType::MsgProp));
        let next = Message { term: Term(5), body: Body::TimeoutNow };
        sized(&mut messages, &encode(NodeId(1), NodeId(2), &next));
        let mut reader = StreamReader::new(Channel::Messages);
        reader.feed(&messages);
        assert!(matches!(reader.take(), Err(DecodeError::Message(_))));
        assert_eq!(reader.take(), Ok(Some(next)));
    }

    #[test]
    fn an_append_that_only_says_what_follows_cannot_commit_without_end() {
        let frame = |commit: u64| [&[mark::FOLLOWING][..], &[0; 8], &commit.to_be_bytes()].concat();
        assert_eq!(read(Channel::Appends, &frame(7), 5).len(), 1);
        let mut reader = StreamReader::new(Channel::Appends);
        reader.feed(&frame(u64::MAX));
        assert!(reader.take().is_err());
    }

    #[test]
    fn a_length_beyond_all_sense_is_refused_before_it_is_waited_for() {
        let mut reader = StreamReader::new(Channel::Messages);
        reader.feed(&u64::MAX.to_be_bytes());
        assert!(reader.take().is_err());
        let mut reader = StreamReader::new(Channel::Appends);
        reader.feed(&[9]);
        assert!(reader.take().is_err());
        let mut reader = StreamReader::new(Channel::Appends);
        reader.feed(&[mark::FOLLOWING]);
        reader.feed(&u64::MAX.to_be_bytes());
        assert_eq!(reader.take(), Ok(None), "the entries may come");
    }
}
