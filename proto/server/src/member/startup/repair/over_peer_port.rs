//! Takes the state from a member of ours at its peer port, where the member's own credentials count.

use super::REPAIR_REQUEST_TIMEOUT;
use super::error::FetchError;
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
use std::future::ready;
use tonic::body::Body;

/// The longest reason for a refusal.
const REASON_MAX: usize = 4096;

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
    let response = response.map_err(FetchError::Unreachable)?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    receive(host.time(), disk, response).await.map(Some)
}

async fn receive(
    time: &impl Time,
    disk: &mut dyn Disk,
    response: Response<Incoming>,
) -> Result<Restored, FetchError> {
    if !response.status().is_success() {
        let reason = time.within(REPAIR_REQUEST_TIMEOUT, read_response_body(response, REASON_MAX));
        let reason = reason.await.map_err(|_| FetchError::Stalled)??;
        return Err(FetchError::Refused(String::from_utf8_lossy(&reason).trim().into()));
    }
    let (mut body, mut spill) = (response.into_body(), disk.spill()?);
    let next = async || {
        let frame = time
            .within(REPAIR_REQUEST_TIMEOUT, body.frame())
            .await
            .map_err(|_| FetchError::Stalled)?;
        Ok(frame.transpose()?.map(|frame| frame.into_data().unwrap_or_default()))
    };
    let store = |batch: Vec<ReceivedChunk>| {
        let chunks: Vec<_> = batch.into_iter().map(ReceivedChunk::into_chunk).collect();
        let appended = chunks.iter().try_for_each(|chunk| spill.append_chunk(chunk));
        ready(appended.and_then(|()| spill.share_chunks(chunks)).map_err(FetchError::Io))
    };
    let (decoder, stored) = receive_state(next, store).await?;
    Ok(Restored::of(decoder.finish(stored)?)?)
}
