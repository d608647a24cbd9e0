//! A client's stream of lease keep-alives. It outlives the member that serves it: the renewals
//! continue at another one, or at the same one after its restart.

use super::connection::Pool;
use super::message::{FramedMessages, begun, end, enframed, framed, read, streaming_body};
use super::upstream::Upstream;
use bytes::Bytes;
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::{Code, Status};

const PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// Number of renewals of a client that may wait for the cluster. Further ones wait in the client's
/// connection.
const PENDING_MAX: usize = 1024;

/// Number of responses that may wait for the client. Further ones wait at the member.
const UNREAD_MAX: usize = 32;

/// Pause before the renewals continue at another member.
const PAUSE: Duration = Duration::from_millis(250);

struct KeepAliveStream<B> {
    upstream: Rc<Upstream>,
    headers: HeaderMap,
    requests: FramedMessages<B>,
    /// Whether the client may send further requests.
    open: bool,
    /// Leases whose renewal has no response yet, in the order of the requests.
    pending: VecDeque<i64>,
    responses: mpsc::Sender<Frame<Bytes>>,
}

/// Serves a keep-alive stream in a task of its own, until the client leaves.
pub(super) fn keep_alive<B>(
    upstream: &Rc<Upstream>,
    request: Request<B>,
    request_max: usize,
) -> Response<Body>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin + 'static,
{
    let (head, body) = request.into_parts();
    let (responses, frames) = mpsc::channel(UNREAD_MAX);
    let stream = KeepAliveStream {
        upstream: Rc::clone(upstream),
        headers: head.headers,
        requests: FramedMessages::of(body, request_max),
        open: true,
        pending: VecDeque::new(),
        responses,
    };
    spawn_local(stream.serve());
    begun(Body::new(StreamBody::new(ReceiverStream::new(frames).map(Ok::<_, Infallible>))))
}

impl<B: HttpBody<Data = Bytes, Error: Display> + Unpin> KeepAliveStream<B> {
    async fn serve(mut self) {
        let status = loop {
            match self.serve_at_one_member().await {
                Ok(()) => break Status::ok(""),
                Err(status) if status.code() != Code::Unavailable => break status,
                Err(_) => {
                    tokio::select! {
                        biased;
                        () = self.responses.closed() => return,
                        () = tokio::time::sleep(PAUSE) => {}
                    }
                }
            }
        };
        // A client that has left needs no status.
        let _ = self.responses.send(Frame::trailers(end(&status))).await;
    }

    /// Renews leases until the client needs no more responses, or the member's stream ends.
    async fn serve_at_one_member(&mut self) -> Result<(), Status> {
        // A member may begin its response only with the first renewal.
        if self.pending.is_empty() {
            match self.next_request().await? {
                Some(lease) => self.pending.push_back(lease),
                None => return Ok(()),
            }
        }
        let (requests, body) = streaming_body();
        let renew = |id: i64| drop(requests.send(framed(&pb::LeaseKeepAliveRequest { id })));
        self.pending.iter().copied().for_each(renew);
        let mut renewed =
            self.upstream.begin(Pool::Renewals, PATH, self.headers.clone(), body).await?;
        while self.open || !self.pending.is_empty() {
            let accepts = self.open && self.pending.len() < PENDING_MAX;
            tokio::select! {
                biased;
                response = renewed.next() => {
                    let Some(response) = response? else {
                        return Err(Status::unavailable("the member has ended the stream"));
                    };
                    self.pending.pop_front();
                    if self.responses.send(Frame::data(enframed(&response))).await.is_err() {
                        return Ok(());
                    }
                }
                lease = self.next_request(), if accepts => {
                    if let Some(lease) = lease? {
                        self.pending.push_back(lease);
                        renew(lease);
                    }
                }
            }
        }
        Ok(())
    }

    /// The lease that the client wants to renew next; `None` after the last one.
    async fn next_request(&mut self) -> Result<Option<i64>, Status> {
        let message = tokio::select! {
            biased;
            () = self.responses.closed() => None,
            message = self.requests.next() => message.unwrap_or_default(),
        };
        self.open = message.is_some();
        let request: Option<pb::LeaseKeepAliveRequest> = message.map(read).transpose()?;
        Ok(request.map(|request| request.id))
    }
}
