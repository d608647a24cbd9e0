//! The body of a request whose data arrives while the call runs.

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use http_body::{Body, Frame, SizeHint};
use std::io::{self, Read};
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tonic::Status;

/// Data that is copied: a larger buffer is passed on as it is.
const COPY_BYTES_MAX: usize = 4096;

/// Bytes read elsewhere after which the connection is woken: a part of the smallest window.
const REPORT_BYTES: u32 = super::calls::WINDOW_MIN / 4;

/// About the largest value that a reader accepts, with the default limit for requests.
const COLLECTED_MAX: usize = 4 * 1024 * 1024;

/// A request's body, for the service that reads it.
#[derive(Debug)]
pub(super) struct ReceivedBody(Arc<Mutex<BodyState>>);

/// The connection's end of the body. Dropped before the end, it tells the reader that the client has
/// gone.
#[derive(Debug)]
pub(super) struct BodySender(Arc<Mutex<BodyState>>);

#[derive(Debug)]
struct BodyState {
    /// What has arrived and was not read: no more than a stream's window.
    data: Vec<u8>,
    /// The announced bytes that were not read.
    length: Option<u64>,
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
    /// Bytes that were read, and that the client does not know of.
    read: u32,
    /// What its reader may have collected.
    collected: Collected,
    /// Wakes the call on the connection when the client should be told.
    call: Waker,
}

/// The most bytes that a reader collects before it uses them.
#[derive(Debug, Default)]
struct Collected {
    /// Whether the body consists of gRPC messages. Any other may be one value.
    has_messages: bool,
    /// What has arrived of the last message, and the beginning of that.
    last: usize,
    prefix: [u8; 5],
    /// The rest of it, if it is compressed. Only inflating it tells its size: a trailer can lie.
    compressed: Vec<u8>,
    most: usize,
}

impl Collected {
    fn add(&mut self, mut data: &[u8]) {
        if !self.has_messages {
            self.most = COLLECTED_MAX.min(self.most + data.len());
            return;
        }
        while !data.is_empty() && self.most < COLLECTED_MAX {
            let taken = if self.last < self.prefix.len() {
                self.prefix[self.last] = data[0];
                1
            } else {
                let part = &data[..data.len().min(self.framed_len() - self.last)];
                if self.prefix[0] != 0 {
                    self.compressed.extend_from_slice(part);
                }
                part.len()
            };
            data = &data[taken..];
            self.last += taken;
            let mut bytes = self.last;
            if self.last == self.framed_len() {
                // The reader keeps that buffer, too.
                bytes += inflated_len(&mem::take(&mut self.compressed));
                self.last = 0;
            }
            self.most = bytes.clamp(self.most, COLLECTED_MAX);
        }
    }

    fn framed_len(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        self.prefix.len() + u32::from_be_bytes(length) as usize
    }

    /// The gateway counts what it collects itself.
    fn memory(&self) -> usize {
        if self.has_messages { self.most + self.compressed.capacity() } else { 0 }
    }
}

fn inflated_len(compressed: &[u8]) -> usize {
    if compressed.is_empty() {
        return 0;
    }
    let mut inflated = GzDecoder::new(compressed).take(COLLECTED_MAX as u64);
    // The reader gets as far, and tells the client what is wrong.
    let _ = io::copy(&mut inflated, &mut io::sink());
    COLLECTED_MAX - inflated.limit() as usize
}

/// Both ends of a body. The call that `waker` wakes asks for what was read.
pub(super) fn request_body(
    length: Option<u64>,
    has_messages: bool,
    waker: &Waker,
) -> (BodySender, ReceivedBody) {
    let call = waker.clone();
    let data = Vec::new();
    let collected = Collected { has_messages, ..Collected::default() };
    let state = BodyState { data, length, end: None, reader: None, read: 0, collected, call };
    let state = Arc::new(Mutex::new(state));
    (BodySender(Arc::clone(&state)), ReceivedBody(state))
}

fn lock(state: &Mutex<BodyState>) -> MutexGuard<'_, BodyState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BodySender {
    /// Adds data, and the end of the body.
    pub(super) fn send(&self, data: &[u8], ends: bool) {
        let mut state = lock(&self.0);
        if Arc::strong_count(&self.0) == 1 {
            // Nobody will read it.
            state.read += data.len() as u32;
        } else {
            state.data.extend_from_slice(data);
            state.collected.add(data);
        }
        if ends {
            state.end = Some(Ok(()));
        }
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// How many bytes were read since the last call.
    pub(super) fn take_read(&self) -> u32 {
        mem::take(&mut lock(&self.0).read)
    }

    /// The memory that the body may take, here and in its reader.
    pub(super) fn memory(&self) -> usize {
        let state = lock(&self.0);
        state.data.len() + state.collected.memory()
    }

    /// The length of its longest message or value so far.
    pub(super) fn longest(&self) -> usize {
        lock(&self.0).collected.most
    }
}

impl Drop for BodySender {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        if state.end.is_some() {
            return;
        }
        state.end = Some(Err(Status::cancelled("the client has cancelled the call")));
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut state = lock(&self.0);
        if !state.data.is_empty() {
            let data = if state.data.len() <= COPY_BYTES_MAX {
                let data = Bytes::copy_from_slice(&state.data);
                state.data.clear();
                data
            } else {
                Bytes::from(mem::take(&mut state.data))
            };
            state.read += data.len() as u32;
            state.length = state.length.map(|length| length.saturating_sub(data.len() as u64));
            if state.read >= REPORT_BYTES {
                state.call.wake_by_ref();
            }
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        match &state.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(gone)) => {
                let gone = gone.clone();
                state.end = Some(Ok(()));
                Poll::Ready(Some(Err(gone)))
            }
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let state = lock(&self.0);
        state.data.is_empty() && matches!(state.end, Some(Ok(())))
    }

    fn size_hint(&self) -> SizeHint {
        lock(&self.0).length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzEncoder;

    #[test]
    fn a_compressed_message_counts_as_inflated_whatever_its_last_bytes_say() {
        let mut honest = Vec::new();
        let mut encoder = GzEncoder::new(io::repeat(7).take(500_000), Default::default());
        encoder.read_to_end(&mut honest).expect("it is in memory");
        let ending_in_zero = |len| [&honest[..len], &[0; 4]].concat();
        for message in [&honest, &ending_in_zero(honest.len()), &ending_in_zero(honest.len() - 4)] {
            let framed = [&[1], &(message.len() as u32).to_be_bytes()[..], message].concat();
            let stream = [&[0; 5], &framed[..], &[0, 0, 0, 0, 1, 9]].concat();
            for piece in [1, 7, stream.len()] {
                let mut collected = Collected { has_messages: true, ..Collected::default() };
                stream.chunks(piece).for_each(|data| collected.add(data));
                assert_eq!(collected.memory(), framed.len() + 500_000);
            }
        }
    }
}
