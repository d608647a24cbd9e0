//! gRPC calls to another member's client port, each with an HTTP/2 connection of its own.

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use keel_host::connect::connect_to_url;
use keel_host::tls::HTTP2;
use keel_host::{Host, Spawner};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::Service;

/// A connection for generated clients, one clone for each.
#[derive(Clone)]
pub struct GrpcConnection(SendRequest<Body>);

impl GrpcConnection {
    /// Connects to a client URL.
    ///
    /// # Errors
    ///
    /// The server cannot be reached, or the TLS handshake has failed.
    pub async fn open<H: Host>(host: &H, url: &str) -> io::Result<GrpcConnection> {
        let (stream, _) = connect_to_url(host, url, Some(HTTP2)).await?;
        let (sender, connection) =
            handshake(Spawner(host.clone()), stream).await.map_err(io::Error::other)?;
        host.spawn(async move {
            // The readers of responses get its errors.
            let _ = connection.await;
        });
        Ok(GrpcConnection(sender))
    }
}

impl Service<Request<Body>> for GrpcConnection {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Incoming>, hyper::Error>>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
