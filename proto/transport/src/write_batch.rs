//! A connection's stream that batches the writes of one turn of its task.
//!
//! hyper's HTTP/2 flushes after every message of a kilobyte, and writes every message of 256 bytes
//! separately if the writer is vectored. So here a flush does nothing: the connection's task sends
//! the batch when its turn ends. The messages of a hundred streams on one connection then take a
//! few system calls instead of a hundred, which halves the CPU time of reads and watches.

use crate::spare_buffers;
use prometheus::IntCounter;
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are batched until the end of a turn.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// Larger writes are sent at once after the pending bytes, without a copy. HTTP/2's usual frames
/// are smaller: copying one is cheaper than a system call for it.
const COPY_BYTES_MAX: usize = 32 * 1024;

/// hyper's side of the stream.
#[derive(Debug)]
pub(crate) struct BatchedStream<S>(Rc<RefCell<BatchState<S>>>);

/// Sends the batch at the end of a turn.
#[derive(Debug)]
pub(crate) struct BatchSender<S>(Rc<RefCell<BatchState<S>>>);

#[derive(Debug)]
struct BatchState<S> {
    stream: S,
    pending: Vec<u8>,
    /// How many bytes of `pending` were sent already.
    sent: usize,
    /// An error at the end of the last turn, which the next write returns.
    failure: Option<io::Error>,
    /// Counters of received and sent bytes.
    traffic: (IntCounter, IntCounter),
}

/// Wraps a stream, and returns the sender for its batches. `traffic` counts received and sent
/// bytes.
pub(crate) fn batch_writes<S>(
    stream: S,
    traffic: (IntCounter, IntCounter),
) -> (BatchedStream<S>, BatchSender<S>) {
    let inner = BatchState { stream, pending: Vec::new(), sent: 0, failure: None, traffic };
    let inner = Rc::new(RefCell::new(inner));
    (BatchedStream(Rc::clone(&inner)), BatchSender(inner))
}

impl<S: AsyncWrite + Unpin> BatchSender<S> {
    /// Sends the batch. If the socket is full, the task is woken when there is room.
    pub(crate) fn send(&self, cx: &mut Context<'_>) {
        let mut inner = self.0.borrow_mut();
        if inner.pending.is_empty() || inner.failure.is_some() {
            return;
        }
        if let Poll::Ready(Err(error)) = inner.write_pending_and(cx, &[]) {
            inner.failure = Some(error);
            cx.waker().wake_by_ref();
        }
        spare_buffers::reclaim(&mut inner.pending);
    }
}

impl<S: AsyncWrite + Unpin> BatchState<S> {
    /// Writes the pending bytes and after them a part of `more`. Returns how many bytes of `more`
    /// were written; zero means that only pending bytes were.
    fn write_pending_and(&mut self, cx: &mut Context<'_>, more: &[u8]) -> Poll<io::Result<usize>> {
        while self.sent < self.pending.len() {
            let rest = self.pending.len() - self.sent;
            let both = [IoSlice::new(&self.pending[self.sent..]), IoSlice::new(more)];
            let wrote = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &both))?;
            if wrote == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.traffic.1.inc_by(wrote as u64);
            self.sent += wrote.min(rest);
            if wrote > rest {
                self.clear_pending();
                return Poll::Ready(Ok(wrote - rest));
            }
        }
        self.clear_pending();
        Poll::Ready(Ok(0))
    }

    fn clear_pending(&mut self) {
        self.sent = 0;
        self.pending.clear();
        spare_buffers::reclaim(&mut self.pending);
    }

    fn take_failure(&mut self) -> io::Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BatchedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.borrow_mut();
        inner.take_failure()?;
        let is_copied = bytes.len() <= COPY_BYTES_MAX;
        if !is_copied || inner.pending.len() + bytes.len() > BATCH_BYTES_MAX {
            let wrote = ready!(inner.write_pending_and(cx, bytes))?;
            if wrote > 0 {
                return Poll::Ready(Ok(wrote));
            }
        }
        // The pending bytes have gone alone: io_uring's sockets write one buffer at a time.
        if is_copied {
            spare_buffers::lend(&mut inner.pending);
            inner.pending.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        let wrote = ready!(Pin::new(&mut inner.stream).poll_write(cx, bytes))?;
        inner.traffic.1.inc_by(wrote as u64);
        Poll::Ready(Ok(wrote))
    }

    /// Takes all pieces, if there is room: when a handshake fails, the TLS library writes only once more,
    /// and the alert is the last piece.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut taken = 0;
        for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
            match self.as_mut().poll_write(cx, piece) {
                Poll::Ready(Ok(wrote)) if wrote == piece.len() => taken += wrote,
                Poll::Ready(Ok(wrote)) => return Poll::Ready(Ok(taken + wrote)),
                // The next write meets it again.
                _ if taken > 0 => break,
                other => return other,
            }
        }
        Poll::Ready(Ok(taken))
    }

    /// Does nothing but report an earlier error: the batch is sent at the end of the turn.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.borrow_mut().take_failure())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        inner.take_failure()?;
        ready!(inner.write_pending_and(cx, &[]))?;
        Pin::new(&mut inner.stream).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        false
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BatchedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        let before = buf.filled().len();
        ready!(Pin::new(&mut inner.stream).poll_read(cx, buf))?;
        inner.traffic.0.inc_by((buf.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Writes of all sizes through a pipe with little room arrive complete and in order.
    #[tokio::test]
    async fn nothing_is_lost_reordered_or_doubled() {
        for room in [1, 7, 512, COPY_BYTES_MAX, 2 * BATCH_BYTES_MAX] {
            let (near, mut far) = tokio::io::duplex(room);
            let traffic = counters();
            let (mut near, sender) = batch_writes(near, traffic.clone());
            let sizes = [
                1,
                9,
                1000,
                COPY_BYTES_MAX - 1,
                COPY_BYTES_MAX,
                COPY_BYTES_MAX + 1,
                3,
                200_000,
                9,
                16_384,
                0,
                5,
            ];
            let write = async move {
                let mut sent = Vec::new();
                for (nth, size) in sizes.into_iter().cycle().take(40).enumerate() {
                    let bytes: Vec<u8> = (0..size).map(|at| (at * 31 + nth) as u8).collect();
                    near.write_all(&bytes).await.expect("the far end reads");
                    sent.extend(bytes);
                    if nth % 3 == 2 {
                        end_turn(&sender).await;
                    }
                }
                near.shutdown().await.expect("the far end reads");
                sent
            };
            let mut got = Vec::new();
            let (sent, read) = tokio::join!(write, far.read_to_end(&mut got));
            read.expect("a pipe in memory");
            assert!(sent == got, "with {room} bytes of room");
            assert_eq!(traffic.1.get(), got.len() as u64);
        }
    }

    #[tokio::test]
    async fn small_writes_wait_for_the_end_of_the_turn() {
        let (near, mut far) = tokio::io::duplex(1024);
        let (mut near, sender) = batch_writes(near, counters());
        let mut buf = [0; 16];
        near.write_all(b"one").await.expect("room");
        near.flush().await.expect("room");
        assert!(now(far.read(&mut buf)).is_none(), "nothing leaves before it");
        near.write_all(b"two").await.expect("room");
        end_turn(&sender).await;
        let read = far.read(&mut buf).await.expect("a pipe in memory");
        assert_eq!(&buf[..read], b"onetwo");
    }

    #[tokio::test]
    async fn one_write_takes_all_pieces() {
        let (near, mut far) = tokio::io::duplex(1024);
        let (mut near, sender) = batch_writes(near, counters());
        let pieces = [&b"one"[..], b"", b"two"].map(IoSlice::new);
        assert_eq!(near.write_vectored(&pieces).await.expect("room"), 6);
        end_turn(&sender).await;
        let mut buf = [0; 16];
        let read = far.read(&mut buf).await.expect("a pipe in memory");
        assert_eq!(&buf[..read], b"onetwo");
    }

    #[tokio::test]
    async fn a_closed_socket_is_reported_by_the_next_write() {
        let (near, far) = tokio::io::duplex(1024);
        let (mut near, sender) = batch_writes(near, counters());
        near.write_all(b"one").await.expect("gathered only");
        drop(far);
        end_turn(&sender).await;
        near.flush().await.expect_err("nobody reads any more");
    }

    fn counters() -> (IntCounter, IntCounter) {
        let counter = || IntCounter::new("bytes", "Bytes.").expect("a valid name");
        (counter(), counter())
    }

    async fn end_turn<S: AsyncWrite + Unpin>(sender: &BatchSender<S>) {
        poll_fn(|cx| {
            sender.send(cx);
            Poll::Ready(())
        })
        .await;
    }

    /// The output of a future that is ready at once.
    fn now<F: Future>(future: F) -> Option<F::Output> {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        match std::pin::pin!(future).poll(&mut cx) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }
}
