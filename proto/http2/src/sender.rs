//! The server's bytes: what streams send, as far as the client's windows allow.

use super::frame::{self, PAYLOAD_MAX, flag, kind};
use bytes::Bytes;
use std::collections::VecDeque;

/// The flow-control window before a client's settings, and that of the connection before updates.
pub(super) const WINDOW: i64 = 65_535;

/// The largest window.
pub(super) const WINDOW_MAX: i64 = 0x7fff_ffff;

/// Bytes that may wait to be written before streams with more data have to wait.
const OUTPUT_BYTES: usize = 64 * 1024;

/// Sets the size of the client's table of headers to zero (RFC 7541, 6.3): the server uses none.
const EMPTY_TABLE: u8 = 0x20;

/// The bytes for the client.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    /// How many bytes of data the client takes from all streams together.
    pub(super) window: i64,
    /// Streams with data, whose own windows are open, in the order of their turns.
    pub(super) waiting: VecDeque<usize>,
    /// The data of all streams that is not in `bytes` yet. What is partly there counts whole: its memory is one.
    pub(super) unsent: usize,
    /// The data that has left the outboxes of all streams.
    sent: u64,
    /// Whether the client has made its table of headers smaller, which the next block must confirm.
    pub(super) owes_table_size: bool,
}

/// What one stream has to send.
#[derive(Debug)]
pub(super) struct Outbox {
    /// How many bytes of data the client takes. It may be negative after a change of settings.
    pub(super) window: i64,
    data: Bytes,
    /// The length that `data` had at first.
    counted: usize,
    /// The data that has left it.
    sent: u64,
    end: Option<End>,
    /// Whether the stream is among those that wait for their turn.
    is_waiting: bool,
}

/// How a response ends.
#[derive(Debug)]
pub(super) enum End {
    Data,
    /// With a header block.
    Trailers(Vec<u8>),
}

/// What a stream's turn has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// There is more to send.
    Partly,
    /// The stream has nothing more to send for now.
    All,
    /// The response is complete.
    Finished,
}

impl Output {
    pub(super) fn new() -> Output {
        Output {
            bytes: Vec::new(),
            window: WINDOW,
            waiting: VecDeque::new(),
            unsent: 0,
            sent: 0,
            owes_table_size: false,
        }
    }

    /// Appends a header block.
    pub(super) fn headers(&mut self, flags: u8, id: u32, block: &[u8]) {
        if std::mem::take(&mut self.owes_table_size) {
            return frame::headers(&mut self.bytes, flags, id, &[&[EMPTY_TABLE], block].concat());
        }
        frame::headers(&mut self.bytes, flags, id, block);
    }

    /// Whether a stream may send now: there is room, and none that came first waits.
    pub(super) fn is_free(&self) -> bool {
        self.waiting.is_empty() && self.window > 0 && self.bytes.len() < OUTPUT_BYTES
    }

    /// The next stream whose turn it is.
    pub(super) fn next_turn(&mut self) -> Option<usize> {
        let free = self.window > 0 && self.bytes.len() < OUTPUT_BYTES;
        if free { self.waiting.pop_front() } else { None }
    }
}

impl Outbox {
    pub(super) fn new(window: i64) -> Outbox {
        Outbox { window, data: Bytes::new(), counted: 0, sent: 0, end: None, is_waiting: false }
    }

    /// Whether everything was sent, so that there may be more.
    pub(super) fn is_empty(&self) -> bool {
        self.data.is_empty() && self.end.is_none()
    }

    /// Adds data. The earlier data has been sent.
    pub(super) fn put(&mut self, data: Bytes, output: &mut Output) {
        assert!(self.data.is_empty(), "the caller waits until it is sent");
        output.unsent += data.len();
        (self.counted, self.data) = (data.len(), data);
    }

    /// Drops what was not sent.
    pub(super) fn discard(&mut self, output: &mut Output) {
        output.unsent -= std::mem::take(&mut self.counted);
        self.data = Bytes::new();
    }

    pub(super) fn finish(&mut self, end: End) {
        self.end = Some(end);
    }

    /// How many bytes may go into a frame right away.
    pub(super) fn room(&self, output: &Output) -> usize {
        let window = self.window.min(output.window).clamp(0, PAYLOAD_MAX as i64) as usize;
        if output.is_free() && self.is_empty() { window } else { 0 }
    }

    /// Whether both windows have room for so many bytes, and nothing has to leave before them.
    pub(super) fn can_send(&self, bytes: usize, output: &Output) -> bool {
        self.room(output) > 0 && self.window.min(output.window) >= bytes as i64
    }

    pub(super) fn progress(&self, output: &Output) -> u64 {
        if self.window > 0 { output.sent } else { self.sent }
    }

    /// Enters the queue of streams that wait for their turn, if the stream could use one.
    pub(super) fn queue(&mut self, key: usize, output: &mut Output) {
        if !self.is_waiting && !self.is_empty() && (self.window > 0 || self.data.is_empty()) {
            self.is_waiting = true;
            output.waiting.push_back(key);
        }
    }

    /// Sends one frame of data, and the end if that was the last.
    pub(super) fn turn(&mut self, id: u32, output: &mut Output) -> Sent {
        self.is_waiting = false;
        let window = self.window.min(output.window).clamp(0, PAYLOAD_MAX as i64) as usize;
        let now = self.data.split_to(window.min(self.data.len()));
        let ends = self.data.is_empty() && matches!(self.end, Some(End::Data));
        if !now.is_empty() || ends {
            let flags = if ends { flag::END_STREAM } else { 0 };
            frame::begin(&mut output.bytes, kind::DATA, flags, id, now.len());
            output.bytes.extend_from_slice(&now);
            self.window -= now.len() as i64;
            output.window -= now.len() as i64;
            self.sent += now.len() as u64;
            output.sent += now.len() as u64;
        }
        if !self.data.is_empty() {
            return Sent::Partly;
        }
        // An empty slice would keep the whole buffer.
        self.discard(output);
        match self.end.take() {
            None => Sent::All,
            Some(End::Data) => Sent::Finished,
            Some(End::Trailers(block)) => {
                output.headers(flag::END_STREAM, id, &block);
                Sent::Finished
            }
        }
    }
}
