//! The bytes of a connection.

use keel_http2::ErrorCode;
use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that are read at once, and in one turn: then the thread's other tasks run.
pub(super) const INPUT_BYTES: usize = 64 * 1024;

/// Buffer size that an idle connection may keep.
const IDLE_BYTES: usize = 4 * 1024;

/// A buffer for what is read from the connections of a thread.
#[derive(Clone, Debug)]
pub(crate) struct InputBuffer(Rc<RefCell<Vec<u8>>>);

impl InputBuffer {
    pub(crate) fn new() -> InputBuffer {
        InputBuffer(Rc::new(RefCell::new(vec![0; INPUT_BYTES])))
    }
}

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the client has broken the rules of HTTP/2: {0:?}")]
    Protocol(ErrorCode),
    #[error("the client has not answered a ping")]
    Silent,
}

impl From<ErrorCode> for ConnectionError {
    fn from(code: ErrorCode) -> ConnectionError {
        ConnectionError::Protocol(code)
    }
}

/// The bytes of a connection.
pub(crate) struct ConnectionIo<S> {
    pub(crate) stream: S,
    buffer: InputBuffer,
    /// The beginning of a frame.
    partial: Vec<u8>,
    /// Whether something was read since that was last asked.
    has_received: bool,
    /// Whether everything that was written has left the layers of the stream.
    is_flushed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ConnectionIo<S> {
    pub(crate) fn new(stream: S, buffer: InputBuffer) -> ConnectionIo<S> {
        ConnectionIo { stream, buffer, partial: Vec::new(), has_received: false, is_flushed: true }
    }

    /// Whether something was read since the last call.
    pub(crate) fn take_received(&mut self) -> bool {
        std::mem::take(&mut self.has_received)
    }

    /// Reads what is there, and passes it on together with what was left of the last input. Returns
    /// the number of bytes; zero is the end.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        receive: impl FnOnce(&mut &[u8]) -> Result<(), ErrorCode>,
    ) -> Poll<Result<usize, ConnectionError>> {
        let mut buffer = self.buffer.0.borrow_mut();
        let held = self.partial.len();
        buffer[..held].copy_from_slice(&self.partial);
        let mut free = ReadBuf::new(&mut buffer[held..]);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut free))?;
        let came = free.filled().len();
        let mut rest = &buffer[..held + came];
        if came > 0 {
            self.has_received = true;
            receive(&mut rest)?;
        }
        self.partial.clear();
        self.partial.extend_from_slice(rest);
        self.partial.shrink_to(IDLE_BYTES);
        Poll::Ready(Ok(came))
    }

    /// Writes all output.
    pub(super) fn write(
        &mut self,
        cx: &mut Context<'_>,
        output: &mut Vec<u8>,
    ) -> Poll<io::Result<()>> {
        let mut written = 0;
        while let Some(rest) = output.get(written..).filter(|rest| !rest.is_empty()) {
            self.is_flushed = false;
            match Pin::new(&mut self.stream).poll_write(cx, rest) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(more)) => written += more,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => {
                    output.drain(..written);
                    return Poll::Pending;
                }
            }
        }
        output.clear();
        if !self.is_flushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}
