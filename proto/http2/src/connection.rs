//! The state of a connection and of its streams.

mod receive;

use super::frame::{self, ErrorCode, flag, kind};
use super::head::{self, FIELDS_MAX};
use super::hpack::Decoder;
use super::sender::{End, Outbox, Output, Sent, WINDOW, WINDOW_MAX};
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use slab::Slab;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The flow-control window of a stream, in bytes: what a call may send before the server has agreed to more.
pub const STREAM_WINDOW: u32 = 128 * 1024;

/// The flow-control window of a connection, in bytes. It opens again as data arrives, read or not, so that
/// no stream holds up another (RFC 9113, 5.2.2).
const CONNECTION_WINDOW: u32 = 64 * 1024 * 1024;

/// The streams that were ended here before the client's end, whose late frames are ignored: a client
/// goes on sending until it learns of the end.
const ENDED_EARLY_MAX: usize = 256;

/// The streams that may stay open after their responses until the client ends them.
const ANSWERED_MAX: usize = 16;

/// The output, and the streams with more, at which a client has to read before the server reads on.
const CONGESTED_BYTES: usize = 1024 * 1024;
const CONGESTED_STREAMS: usize = 1024;

/// The heads that are kept, since clients repeat them.
const HEADS_MAX: usize = 4;
/// The largest header block that is kept, in bytes: one with a signed token.
const KNOWN_BYTES: usize = 4 * 1024;

/// The payload of the ping that shows that a client knows of the shutdown.
const FAREWELL: [u8; 8] = *b"farewell";
/// The payload of the pings that show that a client is there.
const KEEP_ALIVE: [u8; 8] = *b"are you?";

/// Names an open stream. A later stream may get the same key.
pub type StreamKey = usize;

/// What a client has sent. `ends` says that the request is complete.
#[derive(Debug)]
pub enum Event<'a, H> {
    /// A request has begun.
    Head {
        /// Its stream.
        key: StreamKey,
        /// What the server has made of its head.
        head: Rc<H>,
        /// Whether it has no body.
        ends: bool,
    },
    /// The next bytes of its body. [`Http2Connection::release`] lets the client send as many more.
    Data {
        /// Its stream.
        key: StreamKey,
        /// The bytes.
        data: &'a [u8],
        /// Whether they are the last.
        ends: bool,
    },
    /// The stream is gone.
    Reset {
        /// Its key, which a later stream may get.
        key: StreamKey,
    },
}

/// A server's side of a connection. `H` is what the server makes of the head of a request.
pub struct Http2Connection<H> {
    prepare: Box<dyn Fn(Request<()>) -> H>,
    streams_max: usize,
    /// The window of new streams that the client is told.
    stream_window: u32,
    decoder: Decoder,
    /// The newest heads, whose blocks did not change the decoder's table.
    heads: VecDeque<KnownHead<H>>,
    /// A header block that continues in the next frame.
    block: Option<OpenBlock>,
    streams: Slab<Http2Stream>,
    /// The keys of open streams.
    keys: BTreeMap<u32, StreamKey>,
    /// The highest number of a stream so far.
    highest: u32,
    ended_early: VecDeque<u32>,
    /// Streams whose response was complete before the request.
    answered: VecDeque<u32>,
    has_settings: bool,
    is_acknowledged: bool,
    /// How many bytes of data the client may send.
    window: i64,
    /// Bytes that have arrived since the last update of that window.
    released: u32,
    output: Output,
    /// The window of new streams for the server's data.
    initial_window: i64,
    /// Streams that have sent all they had.
    idle: Vec<StreamKey>,
    closing: Closing,
}

struct KnownHead<H> {
    block: Vec<u8>,
    /// The decoder's changes when the block was decoded.
    changes: u64,
    head: Rc<H>,
    length: Option<u64>,
}

#[derive(Debug)]
struct OpenBlock {
    stream: u32,
    ends: bool,
    bytes: Vec<u8>,
    frames: usize,
}

#[derive(Debug)]
struct Http2Stream {
    id: u32,
    /// How many bytes of data the client may send.
    window: i64,
    /// Bytes that were processed since the last update of that window.
    released: u32,
    /// The bytes that are still to come, if the request has said so.
    length: Option<u64>,
    /// Whether the client has sent all.
    is_ended: bool,
    /// Whether the response is complete.
    is_answered: bool,
    outbox: Outbox,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    No,
    /// The client has been told, and may have begun streams before it knew.
    Announced,
    /// No later stream is served.
    Final,
}

impl<H> Http2Connection<H> {
    /// A new connection, whose preface was read. `prepare` is called once for equal heads that follow
    /// each other.
    pub fn new(
        streams_max: Option<u32>,
        prepare: impl Fn(Request<()>) -> H + 'static,
    ) -> Http2Connection<H> {
        Http2Connection::with_stream_window(streams_max, STREAM_WINDOW, prepare)
    }

    /// The same with a smaller window for new streams. [`STREAM_WINDOW`] is still tolerated: a client may send
    /// before it has read the settings.
    pub fn with_stream_window(
        streams_max: Option<u32>,
        stream_window: u32,
        prepare: impl Fn(Request<()>) -> H + 'static,
    ) -> Http2Connection<H> {
        assert!(stream_window <= STREAM_WINDOW, "more would not be tolerated");
        let mut output = Output::new();
        let mut settings = vec![(INITIAL_WINDOW_SIZE, stream_window)];
        settings.extend(streams_max.map(|most| (MAX_CONCURRENT_STREAMS, most)));
        settings.push((MAX_HEADER_LIST_SIZE, FIELDS_MAX as u32));
        frame::begin(&mut output.bytes, kind::SETTINGS, 0, 0, 6 * settings.len());
        for (name, value) in settings {
            output.bytes.extend_from_slice(&u16::to_be_bytes(name));
            output.bytes.extend_from_slice(&u32::to_be_bytes(value));
        }
        let more = CONNECTION_WINDOW - WINDOW as u32;
        frame::number(&mut output.bytes, kind::WINDOW_UPDATE, 0, more);
        Http2Connection {
            prepare: Box::new(prepare),
            streams_max: streams_max.map_or(usize::MAX, |most| most as usize),
            stream_window,
            decoder: Decoder::new(),
            heads: VecDeque::new(),
            block: None,
            streams: Slab::new(),
            keys: BTreeMap::new(),
            highest: 0,
            ended_early: VecDeque::new(),
            answered: VecDeque::new(),
            has_settings: false,
            is_acknowledged: false,
            window: i64::from(CONNECTION_WINDOW),
            released: 0,
            output,
            initial_window: WINDOW,
            idle: Vec::new(),
            closing: Closing::No,
        }
    }

    fn reset_frame(&mut self, id: u32, why: ErrorCode) {
        frame::number(&mut self.output.bytes, kind::RST_STREAM, id, why as u32);
    }

    /// Ends a stream before the client has sent all.
    fn refuse_early(&mut self, id: u32, why: ErrorCode) {
        self.reset_frame(id, why);
        self.forget(id);
    }

    /// Ignores what still arrives for a stream.
    fn forget(&mut self, id: u32) {
        self.ended_early.truncate(ENDED_EARLY_MAX - 1);
        self.ended_early.push_front(id);
    }

    fn refuse<'a>(&mut self, key: StreamKey, why: ErrorCode) -> Event<'a, H> {
        self.reset(key, why);
        Event::Reset { key }
    }

    fn remove(&mut self, key: StreamKey) -> Http2Stream {
        let mut stream = self.streams.remove(key);
        stream.outbox.discard(&mut self.output);
        self.keys.remove(&stream.id);
        stream
    }

    /// Ends a stream with an error.
    pub fn reset(&mut self, key: StreamKey, why: ErrorCode) {
        let stream = self.remove(key);
        self.refuse_early(stream.id, why);
    }

    /// Lets the client send as many bytes more as were processed.
    pub fn release(&mut self, key: StreamKey, bytes: u32) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        stream.released += bytes;
        if stream.released >= self.stream_window / 2 {
            let more = std::mem::take(&mut stream.released);
            self.widen(key, more);
        }
    }

    /// Lets the client send more bytes on a stream, at once.
    pub fn widen(&mut self, key: StreamKey, bytes: u32) {
        let Some(stream) = self.streams.get_mut(key).filter(|stream| !stream.is_ended) else {
            return;
        };
        let more = i64::from(bytes).min(WINDOW_MAX - stream.window);
        if more > 0 {
            stream.window += more;
            frame::number(&mut self.output.bytes, kind::WINDOW_UPDATE, stream.id, more as u32);
        }
    }

    /// Returns bytes that have arrived to the connection's window.
    fn reopen_window(&mut self, bytes: u32) {
        self.released += bytes;
        if self.released >= CONNECTION_WINDOW / 2 {
            self.window += i64::from(self.released);
            let more = std::mem::take(&mut self.released);
            frame::number(&mut self.output.bytes, kind::WINDOW_UPDATE, 0, more);
        }
    }

    /// Sends a whole response whose headers and trailers are encoded already. `write` appends `length`
    /// bytes.
    pub fn respond_whole(
        &mut self,
        key: StreamKey,
        head: &[u8],
        length: usize,
        write: impl FnOnce(&mut Vec<u8>),
        trailers: &[u8],
    ) {
        let Http2Stream { id, outbox, .. } = &mut self.streams[key];
        let out = &mut self.output;
        out.headers(0, *id, head);
        if outbox.room(out) < length {
            let mut data = Vec::with_capacity(length);
            write(&mut data);
            outbox.put(data.into(), out);
            outbox.finish(End::Trailers(trailers.to_vec()));
            return self.advance(key);
        }
        frame::begin(&mut out.bytes, kind::DATA, 0, *id, length);
        write(&mut out.bytes);
        out.window -= length as i64;
        out.headers(flag::END_STREAM, *id, trailers);
        self.complete(key);
    }

    /// Begins a response.
    pub fn respond(&mut self, key: StreamKey, status: StatusCode, headers: &HeaderMap, ends: bool) {
        let block = head::response(status, headers);
        let flags = if ends { flag::END_STREAM } else { 0 };
        self.output.headers(flags, self.streams[key].id, &block);
        if ends {
            self.complete(key);
        }
    }

    /// Whether a stream has sent all data that it was given.
    pub fn has_sent_all(&self, key: StreamKey) -> bool {
        self.streams[key].outbox.is_empty()
    }

    /// Whether a stream could send so many bytes without waiting for the client.
    #[must_use]
    pub fn can_send(&self, key: StreamKey, bytes: usize) -> bool {
        self.streams[key].outbox.can_send(bytes, &self.output)
    }

    /// Sends data of a response, when the earlier data is sent. It may be the last.
    pub fn send(&mut self, key: StreamKey, data: Bytes, ends: bool) {
        let outbox = &mut self.streams[key].outbox;
        outbox.put(data, &mut self.output);
        if ends {
            outbox.finish(End::Data);
        }
        self.advance(key);
    }

    /// The same for data that is not the last, and of which `write` appends `length` bytes.
    pub fn send_with(&mut self, key: StreamKey, length: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let Http2Stream { id, outbox, .. } = &mut self.streams[key];
        let out = &mut self.output;
        if outbox.room(out) < length {
            let mut data = Vec::with_capacity(length);
            write(&mut data);
            return self.send(key, data.into(), false);
        }
        frame::begin(&mut out.bytes, kind::DATA, 0, *id, length);
        write(&mut out.bytes);
        outbox.window -= length as i64;
        out.window -= length as i64;
    }

    /// Ends a response, with trailers if there are any.
    pub fn finish(&mut self, key: StreamKey, trailers: Option<&HeaderMap>) {
        let end = trailers.map_or(End::Data, |trailers| End::Trailers(head::trailers(trailers)));
        self.streams[key].outbox.finish(end);
        self.advance(key);
    }

    /// Sends what a stream has, if it need not wait for others.
    fn advance(&mut self, key: StreamKey) {
        let stream = &mut self.streams[key];
        if !self.output.is_free() {
            return stream.outbox.queue(key, &mut self.output);
        }
        match stream.outbox.turn(stream.id, &mut self.output) {
            Sent::Partly => stream.outbox.queue(key, &mut self.output),
            Sent::All => {}
            Sent::Finished => self.complete(key),
        }
    }

    /// Puts data that has waited into the output, as far as there is room. Returns the streams that have
    /// sent all, and may send more.
    pub fn fill(&mut self) -> Vec<StreamKey> {
        while let Some(key) = self.output.next_turn() {
            // It may have ended meanwhile.
            let Some(stream) = self.streams.get_mut(key) else { continue };
            match stream.outbox.turn(stream.id, &mut self.output) {
                Sent::Partly => stream.outbox.queue(key, &mut self.output),
                Sent::All => self.idle.push(key),
                Sent::Finished => self.complete(key),
            }
        }
        std::mem::take(&mut self.idle)
    }

    /// Forgets a stream whose response was sent, unless the client has not ended it. Most clients then do;
    /// one that goes on sending is told to stop.
    fn complete(&mut self, key: StreamKey) {
        let stream = &mut self.streams[key];
        if stream.is_ended {
            self.remove(key);
            return;
        }
        stream.is_answered = true;
        self.answered.push_back(stream.id);
        if self.answered.len() > ANSWERED_MAX
            && let Some(oldest) = self.answered.pop_front()
            && let Some(key) = self.keys.get(&oldest)
        {
            self.reset(*key, ErrorCode::No);
        }
    }

    /// Whether the client has left more output unread than one that is blocked in writing does.
    pub fn is_congested(&self) -> bool {
        self.output.bytes.len() > CONGESTED_BYTES || self.output.waiting.len() > CONGESTED_STREAMS
    }

    /// The bytes of responses that wait for the client's windows, or for their turn.
    pub fn unsent(&self) -> usize {
        self.output.unsent
    }

    /// A count of bytes that stands still while the client holds a stream up: the stream's own if its window is
    /// closed, and otherwise that of all streams, with which it takes turns.
    pub fn progress(&self, key: StreamKey) -> u64 {
        self.streams[key].outbox.progress(&self.output)
    }

    /// The memory of the open streams, without their data.
    pub fn stream_bytes(&self) -> usize {
        // The slab and the map are about half full.
        2 * self.streams.len() * size_of::<Http2Stream>()
    }

    /// The bytes to write. The caller removes what it has written.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output.bytes
    }

    /// Asks the client to begin no more streams. Those that are open are served.
    pub fn shut_down(&mut self) {
        if self.closing == Closing::No {
            self.closing = Closing::Announced;
            self.go_away(WINDOW_MAX as u32, ErrorCode::No);
            self.ping_frame(FAREWELL);
        }
    }

    /// Whether the client has acknowledged the server's settings.
    pub fn is_acknowledged(&self) -> bool {
        self.is_acknowledged
    }

    /// Whether nothing more will come of the connection.
    pub fn is_finished(&self) -> bool {
        self.closing == Closing::Final && self.streams.iter().all(|(_, stream)| stream.is_answered)
    }

    /// Asks whether the client is still there.
    pub fn ping_client(&mut self) {
        self.ping_frame(KEEP_ALIVE);
    }

    fn ping_frame(&mut self, payload: [u8; 8]) {
        frame::begin(&mut self.output.bytes, kind::PING, 0, 0, payload.len());
        self.output.bytes.extend_from_slice(&payload);
    }

    fn go_away(&mut self, last: u32, why: ErrorCode) {
        frame::begin(&mut self.output.bytes, kind::GOAWAY, 0, 0, 8);
        self.output.bytes.extend_from_slice(&last.to_be_bytes());
        self.output.bytes.extend_from_slice(&(why as u32).to_be_bytes());
    }
}

/// Names of settings.
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_HEADER_LIST_SIZE: u16 = 6;
