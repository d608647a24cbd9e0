//! Ends a connection whose socket takes nothing while others wait for its memory.

use crate::admission::{Account, StallTimer};
use keel_host::Time;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client's stream, whose writes fail below the least rate.
pub(super) struct StallGuard<S, T: Time> {
    stream: S,
    time: T,
    account: Account,
    stall: StallTimer<T>,
}

impl<S: Unpin, T: Time> StallGuard<S, T> {
    pub(super) fn new(stream: S, time: T, account: Account) -> StallGuard<S, T> {
        StallGuard { stream, time, account, stall: StallTimer::for_response() }
    }

    fn guard<R>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        let written = write(Pin::new(&mut self.stream), cx);
        if written.is_ready() {
            self.stall.stop();
            return written;
        }
        self.stall.poll(cx, &self.time, &self.account, 0).map(|why| Err(io::Error::other(why)))
    }
}

impl<S: AsyncRead + Unpin, T: Time> AsyncRead for StallGuard<S, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        self.account.note_activity();
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin, T: Time> AsyncWrite for StallGuard<S, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.guard(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.guard(cx, |stream, cx| stream.poll_write_vectored(cx, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.guard(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.guard(cx, AsyncWrite::poll_shutdown)
    }
}
