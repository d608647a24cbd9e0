//! Keeps the buffers of an HTTP/1 connection small. hyper lets each grow to 400 KiB, which no budget counts, and
//! its one setting for that would also refuse long headers that etcd accepts.

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tonic::Status;
use tonic::body::Body;

/// hyper doubles its buffer of 8 KiB whenever a read fills it, and an idle connection keeps the result.
const READ_MAX: u64 = 8 * 1024 - 1;

/// The same for a connection that brings a snapshot.
const RAISED_READ_MAX: u64 = 128 * 1024 - 1;

/// The bytes of a response after which hyper has to write before it gets more.
const UNFLUSHED_MAX: usize = 16 * 1024;

/// How much an HTTP/1 connection reads at once. Each of its requests has this extension.
#[derive(Clone, Debug, Default)]
pub struct ReadLimit {
    is_raised: Arc<AtomicBool>,
}

impl ReadLimit {
    /// Makes a long upload cheaper. The connection keeps the larger buffer, so this is not for clients.
    pub fn raise(&self) {
        self.is_raised.store(true, Relaxed);
    }

    fn bytes(&self) -> u64 {
        if self.is_raised.load(Relaxed) { RAISED_READ_MAX } else { READ_MAX }
    }
}

/// What the stream of a connection shares with its requests and responses.
#[derive(Clone, Default)]
pub(super) struct Pacer {
    /// The bytes that hyper has taken from responses since its buffer was empty.
    unflushed: Rc<Cell<usize>>,
    read_limit: ReadLimit,
}

/// The stream of that connection, or the body of a response. One task polls them all.
pub(super) struct Paced<T> {
    inner: T,
    pacer: Pacer,
}

impl Pacer {
    pub(super) fn pace<T>(&self, inner: T) -> Paced<T> {
        Paced { inner, pacer: self.clone() }
    }

    pub(super) fn read_limit(&self) -> ReadLimit {
        self.read_limit.clone()
    }
}

impl HttpBody for Paced<Body> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.pacer.unflushed.get() >= UNFLUSHED_MAX {
            // The flush wakes the task.
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.pacer.unflushed.update(|bytes| bytes + frame.data_ref().map_or(0, Bytes::len));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let limit = self.pacer.read_limit.bytes();
        Pin::new(&mut (&mut self.inner).take(limit)).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        if self.pacer.unflushed.take() >= UNFLUSHED_MAX {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, StreamBody};
    use keel_host::fixed::now;
    use tokio::io::{AsyncWriteExt, repeat, sink};

    #[test]
    fn reads_are_small_until_a_request_raises_the_limit() {
        let pacer = Pacer::default();
        let (mut stream, mut room) = (pacer.pace(repeat(0)), vec![0; 1 << 20]);
        let mut read = || now(stream.read(&mut room)).and_then(Result::ok);
        assert_eq!(read(), Some(8191));
        pacer.read_limit().raise();
        assert_eq!(read(), Some(131_071));
    }

    #[test]
    fn the_next_piece_of_a_response_waits_for_a_flush() {
        let piece = || Ok::<_, Status>(Frame::data(Bytes::from(vec![0; UNFLUSHED_MAX])));
        let (pacer, pieces) = (Pacer::default(), futures_util::stream::repeat_with(piece));
        let mut body = pacer.pace(Body::new(StreamBody::new(pieces)));
        for _ in 0..2 {
            assert!(now(body.frame()).is_some());
            assert!(now(body.frame()).is_none());
            assert!(now(pacer.pace(sink()).flush()).is_some());
        }
    }
}
