//! The HTTP pages of a proxy: those of the cluster (`/metrics`, `/health`), and its own under
//! `/proxy`.

use super::Proxy;
use super::connection::Pool;
use super::message::{framed, streaming_body};
use super::upstream::Upstream;
use http_body_util::Full;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use tonic::{Code, Status};

/// Timeouts of the read and the watch that check the health.
const READ: Duration = Duration::from_secs(1);
const WATCH: Duration = Duration::from_secs(3);

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const METRICS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4");

impl Proxy {
    /// Handles a request that is no gRPC call.
    pub(super) async fn page<B>(&self, request: &Request<B>) -> Response<Body> {
        if let Some(redirect) = keel_transport::paths::redirect(request) {
            return redirect;
        }
        let path = request.uri().path();
        let health = matches!(path, "/health" | "/proxy/health");
        if health && request.method() != Method::GET {
            let mut response = answer(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
            return response;
        }
        match path {
            "/metrics" => match self.upstream.page("/metrics").await {
                Ok(page) => answer(StatusCode::OK, METRICS, page),
                Err(_) => {
                    answer(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "Internal server error\n")
                }
            },
            "/health" => shown(reads(&self.upstream).await),
            "/proxy/metrics" => {
                answer(StatusCode::OK, METRICS, self.metrics.exposition(&self.budget))
            }
            "/proxy/health" => shown(match &self.itself {
                None => Err(String::from("no connection to proxy")),
                Some(itself) => match reads(itself).await {
                    Ok(()) => watches(itself).await,
                    sick => sick,
                },
            }),
            _ => answer(StatusCode::NOT_FOUND, TEXT, "404 page not found\n"),
        }
    }
}

fn answer(code: StatusCode, kind: HeaderValue, body: impl Into<bytes::Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(body.into())));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

fn shown(health: Result<(), String>) -> Response<Body> {
    let (code, end) = match health {
        Ok(()) => (StatusCode::OK, ""),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "\n"),
    };
    let (health, reason) = (health.is_ok(), health.err().unwrap_or_default());
    let reason = serde_json::Value::from(reason);
    answer(code, TEXT, format!("{{\"health\":\"{health}\",\"reason\":{reason}}}{end}"))
}

/// Whether a read gets a response. An error about permissions is one, too.
async fn reads(upstream: &Upstream) -> Result<(), String> {
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() }.encode_to_vec();
    let read = upstream.ask("/etcdserverpb.KV/Range", HeaderMap::new(), &range);
    let read = tokio::time::timeout(READ, read).await;
    match read.unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded"))) {
        Err(status) if status.code() != Code::PermissionDenied => {
            Err(format!("GET ERROR:{}", status.message()))
        }
        _ => Ok(()),
    }
}

/// Whether a watch can be created.
async fn watches(upstream: &Upstream) -> Result<(), String> {
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let (requests, body) = streaming_body();
    let union = Some(RequestUnion::CreateRequest(create));
    let _ = requests.send(framed(&pb::WatchRequest { request_union: union }));
    let begun = async {
        let mut answers = upstream
            .begin(Pool::Watches, "/etcdserverpb.Watch/Watch", HeaderMap::new(), body)
            .await
            .ok()?;
        answers.next().await.ok()?
    };
    let begun = tokio::time::timeout(WATCH, begun).await;
    begun.ok().flatten().map(drop).ok_or_else(|| String::from("WATCH TIMEOUT"))
}
