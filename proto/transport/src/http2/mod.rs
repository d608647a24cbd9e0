//! Serves an HTTP/2 connection: moves its bytes, and runs its calls in one task.
//!
//! ```text
//!   socket ─► io ─► Http2Connection ─► calls ─► services
//!      ▲                     ▲                             │
//!      └───── io ◄───────────┴──── respond ◄───────────────┘
//! ```

mod body;
mod calls;
mod collect;
mod head;
mod io;
mod keep_alive;
mod respond;
#[cfg(test)]
mod tests;
mod wakers;

use crate::admission::Account;
use crate::connection::Transport;
use crate::control::ConnectionControl;
use crate::service::Service;
use calls::Http2Calls;
use http::Extensions;
pub(super) use io::InputBuffer;
use io::{ConnectionError, ConnectionIo};
use keel_host::{Stop, Time};
use keep_alive::KeepAlive;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use tokio::io::{AsyncRead, AsyncWrite};

/// Serves a connection whose preface was read, until one side ends it. After `stop` it completes the
/// calls that have begun.
pub(super) async fn serve(
    transport: &Transport,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    (service, account, control): (Rc<impl Service>, Account, Arc<ConnectionControl>),
    mark: impl Fn(&mut Extensions) + 'static,
    time: impl Time,
    stop: &Stop,
    mut turned: impl FnMut(&mut Context<'_>),
) -> Result<(), ConnectionError> {
    let mut io = ConnectionIo::new(stream, transport.input.clone());
    let mut keep_alive = transport.keep_alive.map(|spans| KeepAlive::new(time.clone(), spans));
    let mut calls = Http2Calls::new(service, account, Arc::clone(&control), time, transport, mark);
    let mut asked = pin!(stop.triggered());
    let mut is_closing = false;
    let result = poll_fn(|cx| {
        if !is_closing && (control.is_draining() || asked.as_mut().poll(cx).is_ready()) {
            is_closing = true;
            calls.shut_down();
        }
        let mut end = calls.poll(cx, &mut io);
        if let Some(keep_alive) = keep_alive.as_mut().filter(|_| end.is_pending()) {
            end = keep_alive.poll(cx, io.take_received(), || calls.ping_client());
        }
        turned(cx);
        end
    })
    .await;
    // Those that the client has left.
    drop(calls);
    // A client that has gone reads no farewell.
    if is_closing || matches!(result, Err(ConnectionError::Protocol(_))) {
        poll_fn(|cx| {
            let end = Pin::new(&mut io.stream).poll_shutdown(cx);
            turned(cx);
            end
        })
        .await?;
    }
    result
}
