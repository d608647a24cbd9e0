//! Posts messages while a peer has no stream: one request for each, on one connection.

use super::{LinkContext, SILENCE_TIMEOUT};
use http::{HeaderValue, Method, StatusCode, header};
use keel_core::raft::Message;
use keel_host::http1::{Connection, full};
use keel_host::{Host, Time};
use keel_wire::messages::raft::{bytes, path};
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use tokio::sync::mpsc;

/// Posts messages in order until the link is dropped, and sets `has_lost` if one fails. Only the readers of
/// streams say whether a peer is up: a post may fail long after they have connected.
pub(super) async fn post<H: Host>(
    mut way: LinkContext<H>,
    mut messages: mpsc::Receiver<Message>,
    has_lost: Rc<Cell<bool>>,
) {
    let mut kept = None;
    while let Some(message) = messages.recv().await {
        let posted = way.time().within(SILENCE_TIMEOUT, one(&way, &mut kept, &message)).await;
        if !matches!(posted, Ok(Ok(()))) {
            kept = None;
            way.metrics.lost(way.peer);
            way.failed();
            has_lost.set(true);
        }
    }
}

async fn one<H: Host>(
    way: &LinkContext<H>,
    kept: &mut Option<Connection>,
    message: &Message,
) -> io::Result<()> {
    let mut connection = match kept.take().filter(Connection::is_open) {
        Some(connection) => connection,
        None => way.time().within(way.dial_timeout, way.dial(Connection::open)).await??,
    };
    let mut headers = way.me.request_headers(way.peer);
    let kind = HeaderValue::from_static("application/protobuf");
    headers.insert(header::CONTENT_TYPE, kind);
    let body = bytes(way.me.member, way.peer, message);
    let response = connection.send(Method::POST, path(message), headers, full(body)).await?;
    match response.status() {
        StatusCode::NO_CONTENT => {
            *kept = Some(connection);
            Ok(())
        }
        other => Err(io::Error::other(other.to_string())),
    }
}
