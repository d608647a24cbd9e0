//! HTTP/1.1 requests to servers, each with its own connection unless that is kept.
//!
//! A connection makes progress only while its `ConnectionTask` is polled. Most are spawned as
//! tasks of their own. The reader of an endless response polls the connection itself: otherwise
//! each piece would wait for the turns of two tasks, behind those of all clients, which costs
//! notable CPU time.

use super::connect::connect_to_url;
use super::{Host, Time};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;
use tonic::body::Body;

/// Drives a connection until it ends.
pub struct ConnectionTask(Option<Pin<Box<dyn Future<Output = ()>>>>);

impl ConnectionTask {
    /// Drives the connection until the future is ready, which waits for data on it.
    pub async fn until<T>(&mut self, come: impl Future<Output = T>) -> T {
        let mut come = pin!(come);
        poll_fn(|cx| {
            self.0.take_if(|life| life.as_mut().poll(cx).is_ready());
            come.as_mut().poll(cx)
        })
        .await
    }
}

/// A connection for consecutive requests.
pub struct Connection {
    sender: SendRequest<Body>,
    host: HeaderValue,
}

impl Connection {
    /// Connects to a peer URL.
    ///
    /// # Errors
    ///
    /// The peer cannot be reached, or the TLS handshake has failed.
    pub async fn open<H: Host>(host: &H, url: &str) -> io::Result<Connection> {
        let (connection, ConnectionTask(life)) = Connection::open_undriven(host, url).await?;
        host.spawn(async move {
            if let Some(life) = life {
                life.await;
            }
        });
        Ok(connection)
    }

    /// Connects to a peer URL; the caller drives the connection.
    ///
    /// # Errors
    ///
    /// As [`open`](Connection::open).
    pub async fn open_undriven<H: Host>(
        host: &H,
        url: &str,
    ) -> io::Result<(Connection, ConnectionTask)> {
        let (stream, authority) = connect_to_url(host, url, None).await?;
        let (sender, connection) = handshake(stream).await.map_err(io::Error::other)?;
        // It ends with the sender and the body of the last response, whose reader gets its errors.
        let life = Box::pin(async move { drop(connection.await) });
        let host = HeaderValue::try_from(authority).map_err(io::Error::other)?;
        Ok((Connection { sender, host }, ConnectionTask(Some(life))))
    }

    /// Whether it can take another request.
    pub fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request; the response's body is still to be read.
    ///
    /// # Errors
    ///
    /// The connection is lost.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Body,
    ) -> io::Result<Response<Incoming>> {
        self.sender.ready().await.map_err(io::Error::other)?;
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(io::Error::other)?;
        *request.headers_mut() = headers;
        request.headers_mut().insert(header::HOST, self.host.clone());
        self.sender.send_request(request).await.map_err(io::Error::other)
    }
}

/// A body whose bytes are all available.
pub fn full(bytes: Bytes) -> Body {
    Body::new(Full::new(bytes))
}

/// The whole body of a response, if it is within the limit.
pub async fn read_response_body(response: Response<Incoming>, most: usize) -> io::Result<Bytes> {
    let body = Limited::new(response.into_body(), most).collect().await;
    body.map(http_body_util::Collected::to_bytes).map_err(io::Error::other)
}

/// Requests one page, with a timeout.
pub async fn get<H: Host>(
    host: &H,
    url: &str,
    path: &str,
    most: usize,
    patience: Duration,
) -> io::Result<(HeaderMap, Bytes)> {
    let ask = async {
        let mut connection = Connection::open(host, url).await?;
        let headers = HeaderMap::new();
        let response = connection.send(Method::GET, path, headers, Body::empty()).await?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!(
                "{url}{path} responds with {}",
                response.status()
            )));
        }
        let headers = response.headers().clone();
        Ok((headers, read_response_body(response, most).await?))
    };
    host.time().within(patience, ask).await?
}
