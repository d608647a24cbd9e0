//! The responses that wait for a client, and the body from which its connection takes them.

use crate::grpc::message::{PIECE_BYTES, end};
use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame};
use keel_transport::budget::HeldBytes;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use tokio::sync::{Notify, oneshot};
use tonic::Status;

/// The memory of a chunk. Events are counted apart, once for all clients.
const CHUNK_BYTES: usize = 96;

/// The end that responses are put into.
pub(super) struct Outbox(Arc<Mutex<OutboxState>>);

/// The connection's end.
pub(super) struct OutboxBody {
    outbox: Outbox,
    /// The source of the last piece, which counts until the connection asks for the next.
    in_flight: Vec<Bytes>,
    _is_open: oneshot::Receiver<()>,
}

#[derive(Default)]
struct OutboxState {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    low_water: usize,
    memory: HeldBytes,
    error: Option<Status>,
    reader: Option<Waker>,
    writers: Vec<Weak<Notify>>,
}

impl Outbox {
    /// Both ends. `is_open` is dropped with the body.
    pub(super) fn new(
        low_water: usize,
        memory: HeldBytes,
        is_open: oneshot::Receiver<()>,
    ) -> (Outbox, OutboxBody) {
        let state = Arc::new(Mutex::new(OutboxState { low_water, memory, ..Default::default() }));
        let outbox = Outbox(Arc::clone(&state));
        (Outbox(state), OutboxBody { outbox, in_flight: Vec::new(), _is_open: is_open })
    }

    fn lock(&self) -> MutexGuard<'_, OutboxState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bytes that wait.
    pub(super) fn backlog(&self) -> usize {
        self.lock().bytes
    }

    /// Adds whole responses.
    pub(super) fn push(&self, chunks: impl IntoIterator<Item = Bytes>) {
        let state = &mut *self.lock();
        if state.error.is_none() {
            state.chunks.extend(chunks.into_iter().inspect(|chunk| state.bytes += chunk.len()));
            state.memory.set(state.chunks.len() * CHUNK_BYTES);
            state.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Ends the stream after the responses that wait.
    pub(super) fn fail(&self, status: Status) {
        let mut state = self.lock();
        state.error.get_or_insert(status);
        state.reader.take().into_iter().for_each(Waker::wake);
    }

    /// Notifies a writer once, when a read leaves no more than the low water mark.
    pub(super) fn notify_when_drained(&self, writer: &Arc<Notify>) {
        let (writers, writer) = (&mut self.lock().writers, Arc::downgrade(writer));
        writers.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&writer));
        writers.push(writer);
    }

    /// Waits for such a read.
    pub(super) async fn drained(&self) {
        let drained = Arc::default();
        self.notify_when_drained(&drained);
        drained.notified().await;
    }
}

impl Body for OutboxBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let OutboxBody { outbox, in_flight, .. } = self.get_mut();
        *in_flight = Vec::new();
        let state = &mut *outbox.lock();
        if state.bytes == 0 {
            state.chunks.shrink_to(8);
            state.reader = Some(cx.waker().clone());
            let Some(status) = &state.error else { return Poll::Pending };
            return Poll::Ready(Some(Ok(Frame::trailers(end(status)))));
        }
        let mut piece = BytesMut::with_capacity(state.bytes.min(PIECE_BYTES));
        while let Some(chunk) = state.chunks.front_mut().filter(|_| piece.len() < PIECE_BYTES) {
            let part = chunk.split_to(chunk.len().min(PIECE_BYTES - piece.len()));
            piece.extend_from_slice(&part);
            in_flight.push(part);
            state.chunks.pop_front_if(|chunk| chunk.is_empty());
        }
        state.bytes -= piece.len();
        state.memory.set(state.chunks.len() * CHUNK_BYTES);
        if state.bytes <= state.low_water {
            state.writers.drain(..).filter_map(|it| it.upgrade()).for_each(|it| it.notify_one());
        }
        Poll::Ready(Some(Ok(Frame::data(piece.freeze()))))
    }
}
