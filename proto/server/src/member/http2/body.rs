//! The body of a request whose data arrives while the call runs.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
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
    /// The last four bytes. In gzip they are the inflated length.
    tail: u32,
    most: usize,
}

impl Collected {
    fn add(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let [_, length @ ..] = self.prefix;
            let mut taken = data.len();
            if self.has_messages && self.last < self.prefix.len() {
                (self.prefix[self.last], taken) = (data[0], 1);
            } else if self.has_messages {
                taken =
                    taken.min(self.prefix.len() + u32::from_be_bytes(length) as usize - self.last);
            }
            let tail = data[taken.saturating_sub(4)..taken].iter();
            self.tail = tail.fold(self.tail, |tail, byte| tail >> 8 | u32::from(*byte) << 24);
            data = &data[taken..];
            self.last = if taken == 0 { 0 } else { self.last + taken };
            self.most = self.most.max(self.last + self.inflated()).min(COLLECTED_MAX);
        }
    }

    /// What the last message inflates to, if it is compressed and complete. The reader keeps that buffer, too.
    fn inflated(&self) -> usize {
        let [is_compressed, length @ ..] = self.prefix;
        let is_complete = self.last == self.prefix.len() + u32::from_be_bytes(length) as usize;
        if is_compressed != 0 && is_complete { self.tail as usize } else { 0 }
    }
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

    /// The memory that the body may take, here and in its reader. The gateway counts what it collects itself.
    pub(super) fn memory(&self) -> usize {
        let state = lock(&self.0);
        state.data.len() + if state.collected.has_messages { state.collected.most } else { 0 }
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
