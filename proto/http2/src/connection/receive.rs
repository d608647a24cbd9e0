//! What a client sends: frames, which change the connection and its streams, or have an event.

use super::{
    Closing, Event, FAREWELL, HEADS_MAX, Http2Connection, Http2Stream, INITIAL_WINDOW_SIZE,
    KNOWN_BYTES, KnownHead, OpenBlock, StreamKey,
};
use crate::connection::STREAM_WINDOW;
use crate::frame::{self, ErrorCode, Frame, flag, kind};
use crate::head::{self, BadHead, FIELDS_MAX, RequestFields};
use crate::sender::{Outbox, WINDOW_MAX};
use http::{HeaderMap, StatusCode};
use std::rc::Rc;

/// Names of settings that a client sends.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const MAX_FRAME_SIZE: u16 = 5;

/// The size of a client's table of headers before its settings.
const TABLE_BYTES: u32 = 4096;

/// A request's head and the length of its body, if it has said that.
type PreparedHead<H> = (Rc<H>, Option<u64>);

impl<H> Http2Connection<H> {
    /// Reads frames until one has an event. An incomplete frame stays in `input`. After an error, whose
    /// GOAWAY is in the output, the connection is over.
    pub fn receive<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let received = self.frames(input);
        if let Err(error) = received {
            self.go_away(self.highest, error);
        }
        received
    }

    fn frames<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Event<'a, H>>, ErrorCode> {
        while let Some(frame) = Frame::take(input)? {
            if !self.has_settings && frame.kind != kind::SETTINGS {
                return Err(ErrorCode::Protocol);
            }
            let event = match (&self.block, frame.kind) {
                (Some(block), kind::CONTINUATION) if block.stream == frame.stream => {
                    self.continuation(frame)?
                }
                (Some(_), _) => return Err(ErrorCode::Protocol),
                (None, kind::DATA) => self.data(frame)?,
                (None, kind::HEADERS) => self.headers(frame)?,
                (None, _) => self.control(frame)?,
            };
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    fn data<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let size = frame.payload.len() as u32;
        let data = frame.unpadded()?;
        self.window -= i64::from(size);
        if self.window < 0 {
            return Err(ErrorCode::FlowControl);
        }
        self.reopen_window(size);
        let Some(key) = self.find(frame.stream)? else {
            self.late(frame.stream);
            return Ok(None);
        };
        let stream = &mut self.streams[key];
        stream.window -= i64::from(size);
        let ends = frame.has(flag::END_STREAM);
        let wrong = if stream.is_ended {
            Some(ErrorCode::StreamClosed)
        } else if stream.window < 0 {
            Some(ErrorCode::FlowControl)
        } else if !stream.takes(data.len(), ends) {
            Some(ErrorCode::Protocol)
        } else {
            None
        };
        if let Some(wrong) = wrong {
            return Ok(Some(self.refuse(key, wrong)));
        }
        stream.is_ended = ends;
        if stream.is_answered {
            stream.released += size;
            // It gets no other window, but is told to stop.
            let is_enough = stream.released >= self.stream_window / 2;
            if ends {
                self.remove(key);
            } else if is_enough {
                self.reset(key, ErrorCode::No);
            }
            return Ok(None);
        }
        self.release(key, size - data.len() as u32);
        // Some clients send empty frames between messages.
        let is_event = ends || !data.is_empty();
        Ok(is_event.then_some(Event::Data { key, data, ends }))
    }

    fn headers<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let mut block = frame.unpadded()?;
        if frame.has(flag::PRIORITY) {
            let (priority, rest) = block.split_first_chunk::<5>().ok_or(ErrorCode::FrameSize)?;
            check_priority(frame.stream, priority)?;
            block = rest;
        }
        if frame.stream == 0 {
            return Err(ErrorCode::Protocol);
        }
        let ends = frame.has(flag::END_STREAM);
        if frame.has(flag::END_HEADERS) {
            return self.block(frame.stream, ends, block);
        }
        let bytes = block.to_vec();
        self.block = Some(OpenBlock { stream: frame.stream, ends, bytes, frames: 1 });
        Ok(None)
    }

    fn continuation<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let Some(mut open) = self.block.take() else { return Err(ErrorCode::Protocol) };
        open.bytes.extend_from_slice(frame.payload);
        open.frames += 1;
        // Nobody needs that many frames, so empty ones count, too.
        if open.bytes.len() > FIELDS_MAX || open.frames > FIELDS_MAX / frame::PAYLOAD_MAX + 16 {
            return Err(ErrorCode::EnhanceYourCalm);
        }
        if frame.has(flag::END_HEADERS) {
            return self.block(open.stream, open.ends, &open.bytes);
        }
        self.block = Some(open);
        Ok(None)
    }

    /// A complete header block: a request's, or its trailers'.
    fn block<'a>(
        &mut self,
        id: u32,
        ends: bool,
        block: &[u8],
    ) -> Result<Option<Event<'a, H>>, ErrorCode> {
        if id > self.highest {
            return self.request(id, ends, block);
        }
        let mut fields = RequestFields::default();
        let decoded = self.decoder.decode(block, |field| fields.add(field));
        decoded.map_err(|_| ErrorCode::Compression)?;
        let Some(key) = self.keys.get(&id).copied() else {
            return match self.ended_early.contains(&id) {
                true => Ok(None),
                false if id == self.highest => Err(ErrorCode::StreamClosed),
                false => Err(ErrorCode::Protocol),
            };
        };
        let stream = &mut self.streams[key];
        if stream.is_ended {
            return Ok(Some(self.refuse(key, ErrorCode::StreamClosed)));
        }
        if !ends || !fields.are_trailers() || !stream.takes(0, true) {
            return Ok(Some(self.refuse(key, ErrorCode::Protocol)));
        }
        stream.is_ended = true;
        if stream.is_answered {
            self.remove(key);
            return Ok(None);
        }
        Ok(Some(Event::Data { key, data: &[], ends: true }))
    }

    fn request<'a>(
        &mut self,
        id: u32,
        ends: bool,
        block: &[u8],
    ) -> Result<Option<Event<'a, H>>, ErrorCode> {
        if id.is_multiple_of(2) {
            return Err(ErrorCode::Protocol);
        }
        let head = self.head(block)?;
        self.highest = id;
        if self.closing == Closing::Final {
            self.forget(id);
            return Ok(None);
        }
        let (head, length) = match head {
            Ok(head) if self.streams.len() < self.streams_max => head,
            Ok(_) => {
                self.refuse_early(id, ErrorCode::RefusedStream);
                return Ok(None);
            }
            Err(BadHead::Malformed) => {
                self.refuse_early(id, ErrorCode::Protocol);
                return Ok(None);
            }
            Err(BadHead::TooLarge) => {
                let block =
                    head::response(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, &HeaderMap::new());
                self.output.headers(flag::END_STREAM, id, &block);
                self.refuse_early(id, ErrorCode::No);
                return Ok(None);
            }
        };
        if ends && length.is_some_and(|length| length > 0) {
            self.refuse_early(id, ErrorCode::Protocol);
            return Ok(None);
        }
        let key = self.streams.insert(Http2Stream {
            id,
            window: i64::from(STREAM_WINDOW),
            released: 0,
            length,
            is_ended: ends,
            is_answered: false,
            outbox: Outbox::new(self.initial_window),
        });
        self.keys.insert(id, key);
        Ok(Some(Event::Head { key, head, ends }))
    }

    /// What the server has made of a request's head, and the length of its body.
    fn head(&mut self, block: &[u8]) -> Result<Result<PreparedHead<H>, BadHead>, ErrorCode> {
        let changes = self.decoder.changes();
        let known = |known: &&KnownHead<H>| known.changes == changes && known.block == block;
        if let Some(known) = self.heads.iter().find(known) {
            return Ok(Ok((Rc::clone(&known.head), known.length)));
        }
        let mut fields = RequestFields::default();
        let decoded = self.decoder.decode(block, |field| fields.add(field));
        decoded.map_err(|_| ErrorCode::Compression)?;
        let read = fields.request().and_then(|request| {
            let length = head::announced_length(request.headers())?;
            Ok((Rc::new((self.prepare)(request)), length))
        });
        if let Ok((head, length)) = &read
            && self.decoder.changes() == changes
            && block.len() <= KNOWN_BYTES
        {
            self.heads.truncate(HEADS_MAX - 1);
            let (block, head, length) = (block.to_vec(), Rc::clone(head), *length);
            self.heads.push_front(KnownHead { block, changes, head, length });
        }
        Ok(read)
    }

    /// A frame that belongs to the connection, or changes a stream without data for it.
    fn control<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let of_connection = match frame.kind {
            kind::SETTINGS | kind::PING | kind::GOAWAY => Some(true),
            kind::PRIORITY | kind::RST_STREAM => Some(false),
            kind::PUSH_PROMISE | kind::CONTINUATION => return Err(ErrorCode::Protocol),
            _ => None,
        };
        if of_connection.is_some_and(|of_connection| of_connection != (frame.stream == 0)) {
            return Err(ErrorCode::Protocol);
        }
        match frame.kind {
            kind::SETTINGS => self.settings(frame)?,
            kind::PING => self.ping(frame)?,
            kind::GOAWAY if frame.payload.len() < 8 => return Err(ErrorCode::FrameSize),
            kind::PRIORITY => check_priority(frame.stream, &frame.fixed()?)?,
            kind::RST_STREAM => {
                frame.fixed::<4>()?;
                if let Some(key) = self.find(frame.stream)? {
                    self.remove(key);
                    return Ok(Some(Event::Reset { key }));
                }
            }
            kind::WINDOW_UPDATE => return self.window_update(frame),
            // Others are extensions, and ignored.
            _ => {}
        }
        Ok(None)
    }

    fn settings(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        let (settings, []) = frame.payload.as_chunks::<6>() else {
            return Err(ErrorCode::FrameSize);
        };
        if frame.has(flag::ACK) {
            self.is_acknowledged = true;
            return if settings.is_empty() { Ok(()) } else { Err(ErrorCode::FrameSize) };
        }
        for [high, low, value @ ..] in settings {
            let value = u32::from_be_bytes(*value);
            match u16::from_be_bytes([*high, *low]) {
                HEADER_TABLE_SIZE if value < TABLE_BYTES => self.output.owes_table_size = true,
                ENABLE_PUSH if value > 1 => return Err(ErrorCode::Protocol),
                MAX_FRAME_SIZE if !(16_384..=16_777_215).contains(&value) => {
                    return Err(ErrorCode::Protocol);
                }
                INITIAL_WINDOW_SIZE => self.set_initial_window(i64::from(value))?,
                // No frame is longer than any client takes.
                _ => {}
            }
        }
        self.has_settings = true;
        frame::begin(&mut self.output.bytes, kind::SETTINGS, flag::ACK, 0, 0);
        Ok(())
    }

    /// Applies the client's window for streams, also to those that are open.
    fn set_initial_window(&mut self, window: i64) -> Result<(), ErrorCode> {
        if window > WINDOW_MAX {
            return Err(ErrorCode::FlowControl);
        }
        let more = window - self.initial_window;
        self.initial_window = window;
        for (key, stream) in &mut self.streams {
            stream.outbox.window += more;
            if stream.outbox.window > WINDOW_MAX {
                return Err(ErrorCode::FlowControl);
            }
            stream.outbox.queue(key, &mut self.output);
        }
        Ok(())
    }

    fn ping(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        let payload = frame.fixed::<8>()?;
        if !frame.has(flag::ACK) {
            frame::begin(&mut self.output.bytes, kind::PING, flag::ACK, 0, payload.len());
            self.output.bytes.extend_from_slice(&payload);
        } else if payload == FAREWELL && self.closing == Closing::Announced {
            self.closing = Closing::Final;
            self.go_away(self.highest, ErrorCode::No);
        }
        Ok(())
    }

    fn window_update<'a>(&mut self, frame: Frame<'a>) -> Result<Option<Event<'a, H>>, ErrorCode> {
        let more = i64::from(u32::from_be_bytes(frame.fixed()?) & 0x7fff_ffff);
        if frame.stream == 0 {
            self.output.window += more;
            return match more {
                0 => Err(ErrorCode::Protocol),
                _ if self.output.window > WINDOW_MAX => Err(ErrorCode::FlowControl),
                _ => Ok(None),
            };
        }
        let Some(key) = self.find(frame.stream)? else { return Ok(None) };
        let outbox = &mut self.streams[key].outbox;
        outbox.window += more;
        let wrong = match more {
            0 => ErrorCode::Protocol,
            _ if outbox.window > WINDOW_MAX => ErrorCode::FlowControl,
            _ => {
                outbox.queue(key, &mut self.output);
                return Ok(None);
            }
        };
        Ok(Some(self.refuse(key, wrong)))
    }

    /// An open stream; `None` if it has ended. A frame for a stream that has not begun is an error.
    fn find(&self, id: u32) -> Result<Option<StreamKey>, ErrorCode> {
        if id == 0 || id > self.highest || id.is_multiple_of(2) {
            return Err(ErrorCode::Protocol);
        }
        Ok(self.keys.get(&id).copied())
    }

    /// Answers data for a stream that has ended.
    fn late(&mut self, id: u32) {
        if !self.ended_early.contains(&id) {
            self.reset_frame(id, ErrorCode::StreamClosed);
        }
    }
}

impl Http2Stream {
    /// Counts data that arrives, and returns whether the request has announced as much.
    fn takes(&mut self, data: usize, ends: bool) -> bool {
        let Some(length) = &mut self.length else { return true };
        match length.checked_sub(data as u64) {
            Some(rest) => {
                *length = rest;
                rest == 0 || !ends
            }
            None => false,
        }
    }
}

/// Priorities are ignored. But no stream may depend on itself.
fn check_priority(stream: u32, priority: &[u8; 5]) -> Result<(), ErrorCode> {
    let [a, b, c, d, _] = *priority;
    let depends = u32::from_be_bytes([a, b, c, d]) & 0x7fff_ffff;
    if depends == stream { Err(ErrorCode::Protocol) } else { Ok(()) }
}
