//! Sends snapshots to a peer, and receives those of a peer.

use super::{LinkContext, SILENCE_TIMEOUT};
use crate::Metrics;
use crate::admission::Admission;
use crate::peer::snapshot::{KeptSnapshot, PATH, SnapshotAnnouncement, SnapshotBody, restored};
use crate::peer::{DatabasePart, PeerInput, headers};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use keel_core::raft::Message;
use keel_core::{Checkpoint, Restored};
use keel_host::http1::{Connection, read_response_body};
use keel_host::storage::SpillJob;
use keel_host::{BoxedTask, Host, Time};
use keel_wire::files::Spill;
use keel_wire::files::bbolt::check_names;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;

/// The largest page of versions or of an error, in bytes.
const PAGE_MAX: usize = 64 * 1024;

/// The pieces of a snapshot that may wait for the disk. etcd's have 32 KiB. On a busy host each change of
/// threads means a wait for a core, so both need work for a whole time slice.
const QUEUED_PIECES: usize = 64;

/// Sends a snapshot to a peer, and reports whether it has arrived.
pub(super) async fn send<H: Host>(
    way: LinkContext<H>,
    message: Message,
    state: Arc<Checkpoint>,
    admission: Admission,
) {
    let (transfer, begun) = (way.metrics.sends_state(way.peer), way.time().now());
    let result = post(&way, &message, state, &admission).await;
    if let Err(error) = &result {
        way.metrics.lost(way.peer);
        let fields =
            [("remote-peer-id", way.peer.to_string().into()), ("error", error.to_string().into())];
        way.logger.warn("failed to send database snapshot", &fields);
    } else {
        transfer.arrived(way.time().now().since(begun).as_secs_f64());
    }
    let arrived = result.is_ok();
    way.report_input(PeerInput::SnapshotSent { peer: way.peer, arrived }).await;
}

async fn post<H: Host>(
    way: &LinkContext<H>,
    message: &Message,
    state: Arc<Checkpoint>,
    admission: &Admission,
) -> io::Result<()> {
    let url = way.url().ok_or(io::ErrorKind::NotFound)?;
    let mut connection =
        way.time().within(way.dial_timeout, Connection::open(&way.host, &url)).await??;
    let is_native = way.time().within(SILENCE_TIMEOUT, takes_native(&mut connection)).await??;
    let body = if is_native {
        SnapshotBody::native(&way.me, way.peer, message, &state)
    } else {
        check_names(&state.auth).map_err(io::Error::other)?;
        SnapshotBody::prepare(&way.me, way.peer, message, &state).await
    };
    let sending = KeptSnapshot::new(body, state, admission);
    let mut headers = way.me.request_headers(way.peer);
    let kind = HeaderValue::from_static("application/octet-stream");
    headers.insert(header::CONTENT_TYPE, kind);
    let response = connection.send(Method::POST, PATH, headers, Body::new(sending)).await?;
    match response.status() {
        StatusCode::NO_CONTENT => Ok(()),
        other => {
            let page =
                way.time().within(SILENCE_TIMEOUT, read_response_body(response, PAGE_MAX)).await;
            let why = page.ok().and_then(Result::ok).unwrap_or_default();
            Err(io::Error::other(format!("{other}: {}", String::from_utf8_lossy(&why).trim())))
        }
    }
}

/// Asks on the snapshot's own connection: at the same URL another process may be of another release.
async fn takes_native(connection: &mut Connection) -> io::Result<bool> {
    let response =
        connection.send(Method::GET, "/version", HeaderMap::new(), Body::empty()).await?;
    let is_offered = headers::offers_native_transfer(response.headers());
    read_response_body(response, PAGE_MAX).await.map(|_| is_offered)
}

/// Receives a snapshot in the form of etcd's database, and passes it to the driver once it is complete.
pub async fn take(
    time: impl Time,
    cluster: u64,
    announced: SnapshotAnnouncement,
    pieces: mpsc::Receiver<DatabasePart>,
    spill: io::Result<Box<dyn Spill>>,
    reports: (mpsc::Sender<PeerInput>, Metrics),
    answer: oneshot::Sender<Result<(), String>>,
) {
    let import = DatabaseImport::start(cluster, announced, Bytes::new(), |job| job(spill));
    receive_database(time, import, pieces, reports, answer).await;
}

/// The job that stores a database and restores its state. It waits for the disk, so it may have its own thread.
pub(in crate::member) struct DatabaseImport {
    announced: SnapshotAnnouncement,
    task: BoxedTask,
    pieces: mpsc::Sender<DatabasePart>,
    state: oneshot::Receiver<Result<Restored, String>>,
}

impl DatabaseImport {
    pub(in crate::member) fn start(
        cluster: u64,
        announced: SnapshotAnnouncement,
        first: Bytes,
        run: impl FnOnce(SpillJob) -> BoxedTask,
    ) -> DatabaseImport {
        let ((pieces, queued), (done, state)) = (mpsc::channel(QUEUED_PIECES), oneshot::channel());
        let expected = announced.clone();
        let import = async move |spill: io::Result<Box<dyn Spill>>| {
            let mut spill = spill.map_err(|error| error.to_string())?;
            let database = store(&mut *spill, first, queued).await;
            let database = database.map_err(|error| error.to_string())?;
            let state = restored(cluster, &expected, &database, &mut *spill).await;
            state.map_err(|error| error.to_string())
        };
        let task = run(Box::new(|spill| Box::pin(async { drop(done.send(import(spill).await)) })));
        DatabaseImport { announced, task, pieces, state }
    }
}

async fn store(
    spill: &mut dyn Spill,
    first: Bytes,
    mut rest: mpsc::Receiver<DatabasePart>,
) -> io::Result<Bytes> {
    spill.append(&first)?;
    while let DatabasePart::Bytes(bytes) = rest.recv().await.ok_or(io::ErrorKind::UnexpectedEof)? {
        spill.append(&bytes)?;
    }
    spill.share()
}

/// Feeds an import with the pieces that arrive, and passes its state to the driver.
pub(in crate::member) async fn receive_database(
    time: impl Time,
    DatabaseImport { announced, task, pieces: queue, state }: DatabaseImport,
    mut pieces: mpsc::Receiver<DatabasePart>,
    (inputs, metrics): (mpsc::Sender<PeerInput>, Metrics),
    answer: oneshot::Sender<Result<(), String>>,
) {
    let (transfer, begun) = (metrics.receives_state(announced.from), time.now());
    let feed = async |queue: mpsc::Sender<DatabasePart>| {
        // An import that has failed closes the queue.
        while let Ok(room) = queue.reserve().await {
            let Some(bytes) = next_piece(&time, &mut pieces).await? else {
                room.send(DatabasePart::End);
                metrics.snapshot_stored(time.now().since(begun));
                break;
            };
            room.send(DatabasePart::Bytes(bytes));
        }
        let _applying = metrics.applies_snapshot();
        state.await.map_err(|_| String::from("cannot start a thread for the snapshot"))?
    };
    let (state, ()) = futures_util::future::join(feed(queue), task).await;
    match state {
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
