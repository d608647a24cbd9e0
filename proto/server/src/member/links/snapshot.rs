//! Sends snapshots to a peer, and receives those of a peer.

use super::{LinkContext, SILENCE_TIMEOUT};
use crate::Metrics;
use crate::peer::snapshot::{PATH, SnapshotAnnouncement, SnapshotBody, restored};
use crate::peer::{DatabasePart, PeerInput, headers};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use keel_core::raft::Message;
use keel_core::state::Checkpoint;
use keel_host::http1::{Connection, read_response_body};
use keel_host::{Host, Time};
use keel_wire::files::Spill;
use keel_wire::files::bbolt::check_names;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;

/// The largest page of versions, in bytes.
const VERSION_PAGE_MAX: usize = 64 * 1024;

/// Sends a snapshot to a peer, and reports whether it has arrived.
pub(super) async fn send<H: Host>(way: LinkContext<H>, message: Message, state: Arc<Checkpoint>) {
    let (transfer, begun) = (way.metrics.sends_state(way.peer), way.time().now());
    let arrived = post(&way, &message, &state).await.is_ok();
    if arrived {
        transfer.arrived(way.time().now().since(begun).as_secs_f64());
    } else {
        way.metrics.lost(way.peer);
    }
    way.report_input(PeerInput::SnapshotSent { peer: way.peer, arrived }).await;
}

async fn post<H: Host>(
    way: &LinkContext<H>,
    message: &Message,
    state: &Checkpoint,
) -> io::Result<()> {
    let url = way.url().ok_or(io::ErrorKind::NotFound)?;
    let mut connection =
        way.time().within(way.dial_timeout, Connection::open(&way.host, &url)).await??;
    let is_native = way.time().within(SILENCE_TIMEOUT, takes_native(&mut connection)).await??;
    let sending = if is_native {
        SnapshotBody::native(&way.me, way.peer, message, state)
    } else {
        check_names(&state.auth).map_err(io::Error::other)?;
        SnapshotBody::prepare(&way.me, way.peer, message, state).await
    };
    let mut headers = way.me.request_headers(way.peer);
    let kind = HeaderValue::from_static("application/octet-stream");
    headers.insert(header::CONTENT_TYPE, kind);
    let response = connection.send(Method::POST, PATH, headers, Body::new(sending)).await?;
    match response.status() {
        StatusCode::NO_CONTENT => Ok(()),
        other => Err(io::Error::other(other.to_string())),
    }
}

/// Asks on the snapshot's own connection: at the same URL another process may be of another release.
async fn takes_native(connection: &mut Connection) -> io::Result<bool> {
    let response =
        connection.send(Method::GET, "/version", HeaderMap::new(), Body::empty()).await?;
    let is_offered = headers::offers_native_transfer(response.headers());
    read_response_body(response, VERSION_PAGE_MAX).await.map(|_| is_offered)
}

/// Receives a snapshot in the form of etcd's database, and passes it to the driver once it is complete.
pub async fn take(
    time: impl Time,
    cluster: u64,
    announced: SnapshotAnnouncement,
    mut pieces: mpsc::Receiver<DatabasePart>,
    spill: io::Result<Box<dyn Spill>>,
    (inputs, metrics): (mpsc::Sender<PeerInput>, Metrics),
    answer: oneshot::Sender<Result<(), String>>,
) {
    let (transfer, begun) = (metrics.receives_state(announced.from), time.now());
    let taken = async {
        let mut spill = spill.map_err(|error| error.to_string())?;
        while let Some(bytes) = next_piece(&time, &mut pieces).await? {
            spill.append(&bytes).map_err(|error| error.to_string())?;
        }
        let database = spill.share().map_err(|error| error.to_string())?;
        metrics.snapshot_stored(time.now().since(begun));
        let _applying = metrics.applies_snapshot();
        let state = restored(cluster, &announced, &database, &mut *spill).await;
        state.map_err(|error| error.to_string())
    };
    match taken.await {
        Ok(state) => {
            transfer.arrived(time.now().since(begun).as_secs_f64());
            let SnapshotAnnouncement { from, term, .. } = announced;
            // If the receiver is gone, the server is about to end.
            let _ = inputs
                .send(PeerInput::SnapshotReceived { from, term, state: Box::new(state), answer })
                .await;
        }
        Err(why) => {
            let refused = PeerInput::BadMessage { peer: announced.from, why: why.clone() };
            // The sender may be gone, which explains the failure, and the server may be about to
            // end.
            let _ = answer.send(Err(why));
            let _ = inputs.send(refused).await;
        }
    }
}

/// The next bytes of a snapshot; `None` once it is complete.
pub(in crate::member) async fn next_piece(
    time: &impl Time,
    pieces: &mut mpsc::Receiver<DatabasePart>,
) -> Result<Option<Bytes>, String> {
    let piece = time.within(SILENCE_TIMEOUT + Duration::from_secs(25), pieces.recv()).await;
    match piece.map_err(|_| String::from("the sender stopped sending"))? {
        Some(DatabasePart::Bytes(bytes)) => Ok(Some(bytes)),
        Some(DatabasePart::End) => Ok(None),
        None => Err(String::from("the sender ended the transfer")),
    }
}
