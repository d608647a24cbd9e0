//! Waits on the ring until a descriptor is readable.
//!
//! The fault: glommio 0.9 offers that only for its sockets. But a new stream polls whatever descriptor it
//! gets before its first read, and that read takes nothing from one that is no socket.

use futures_io::AsyncRead;
use glommio::net::TcpStream;
use std::future::poll_fn;
use std::io;
use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;

/// Waits for a descriptor that is no socket. Fails if the process has none left for a duplicate.
pub(crate) async fn readable(descriptor: &OwnedFd) -> io::Result<()> {
    // SAFETY: the duplicate is open, and `into_raw_fd` gave up its only owner. The stream closes it.
    let mut stream = unsafe { TcpStream::from_raw_fd(descriptor.try_clone()?.into_raw_fd()) };
    let _not_a_socket = poll_fn(|cx| Pin::new(&mut stream).poll_read(cx, &mut [0])).await;
    Ok(())
}
