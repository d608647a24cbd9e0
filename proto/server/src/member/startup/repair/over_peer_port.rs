//! Takes the state from a member of ours at its peer port, where the member's own credentials count.

use super::REPAIR_REQUEST_TIMEOUT;
use crate::member::driver::reception::receive_state;
use crate::peer::headers::PeerIdentity;
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use keel_core::NodeId;
use keel_core::node::Restored;
use keel_core::state::ReceivedChunk;
use keel_host::http1::{Connection, read_response_body};
use keel_host::storage::Disk;
use keel_host::{Host, Time};
use std::error::Error;
use std::future::ready;
use tonic::body::Body;

/// The longest reason for a refusal.
const REASON_MAX: usize = 4096;

/// Why a member has not given its state.
pub(super) struct FetchError {
    pub(super) text: String,
    /// Whether it knows the request. Then it would refuse a client, too.
    pub(super) has_answered: bool,
}

/// The state at a path of a peer; `None` from an etcd or an earlier release.
pub(super) async fn fetch<H: Host>(
    host: &H,
    disk: &mut dyn Disk,
    me: &PeerIdentity,
    peer: NodeId,
    (url, path): (&str, &str),
) -> Result<Option<Restored>, FetchError> {
    let ask = async {
        let mut connection = Connection::open(host, url).await?;
        connection.send(Method::POST, path, me.request_headers(peer), Body::empty()).await
    };
    let response =
        host.time().within(REPAIR_REQUEST_TIMEOUT, ask).await.map_err(Into::into).flatten();
    let response =
        response.map_err(|error| FetchError { text: error.to_string(), has_answered: false })?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let state = receive(host.time(), disk, response).await;
    state.map(Some).map_err(|error| FetchError { text: error.to_string(), has_answered: true })
}

async fn receive(
    time: &impl Time,
    disk: &mut dyn Disk,
    response: Response<Incoming>,
) -> Result<Restored, Box<dyn Error>> {
    const SILENT: &str = "it stopped sending";
    if !response.status().is_success() {
        let reason = time.within(REPAIR_REQUEST_TIMEOUT, read_response_body(response, REASON_MAX));
        return Err(String::from_utf8_lossy(&reason.await.map_err(|_| SILENT)??).trim().into());
    }
    let (mut body, mut spill) = (response.into_body(), disk.spill()?);
    let next = async || {
        let frame = time.within(REPAIR_REQUEST_TIMEOUT, body.frame()).await.map_err(|_| SILENT)?;
        let frame = frame.transpose().map_err(|error| error.to_string())?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    };
    let store = |batch: Vec<ReceivedChunk>| {
        let chunks: Vec<_> = batch.into_iter().map(ReceivedChunk::into_chunk).collect();
        let appended = chunks.iter().try_for_each(|chunk| spill.append_chunk(chunk));
        ready(appended.and_then(|()| spill.share_chunks(chunks)).map_err(|error| error.to_string()))
    };
    let (decoder, stored) = receive_state(next, store).await?;
    Ok(Restored::of(decoder.finish(stored)?)?)
}
