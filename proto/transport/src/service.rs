//! What a connection needs from whoever answers its requests.

use crate::admission::Account;
use crate::control::ConnectionControl;
use crate::frequent::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod};
use bytes::Bytes;
use http::{Extensions, Request, Response};
use keel_host::{Stop, Time};
use keel_wire::messages::grpc_call::RequestBody;
use std::convert::Infallible;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;

/// Answers the requests of one connection. A frequent call for which it returns `None` goes to
/// [`answer`](Service::answer).
pub trait Service: 'static {
    /// The extension by which an HTTP/1.1 response takes over its connection.
    type Upgrade: Upgrade;

    fn answer(
        &self,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> + 'static;

    /// Adds what every request of the connection carries.
    fn mark(&self, _extensions: &mut Extensions) {}

    /// Runs beside the connection, which is closed if this returns.
    fn supervise(
        &self,
        _control: &ConnectionControl,
        _time: &impl Time,
    ) -> impl Future<Output = ()> {
        std::future::pending()
    }

    /// The largest request of `KV` with its prefix, if it takes frequent calls.
    fn framed_max(&self) -> Option<usize> {
        None
    }

    /// Begins a call with a whole body.
    fn begin_kv(
        &self,
        _method: KvMethod,
        _request: &Request<()>,
        _body: &Bytes,
        _account: &Account,
    ) -> Option<KvCall> {
        None
    }

    /// Begins a call whose requests follow.
    fn begin_keep_alives(
        &self,
        _method: KeepAliveMethod,
        _request: &Request<()>,
    ) -> Option<Result<Box<dyn KeepAliveCall>, Status>> {
        None
    }
}

/// A protocol that follows HTTP/1.1 on a connection, such as WebSocket.
pub trait Upgrade: Send + Sync + 'static {
    /// Serves the connection until one side ends it, or until the server stops.
    fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        stop: &Stop,
    ) -> impl Future<Output = ()>;
}

/// For a service that has no such protocol.
impl Upgrade for Infallible {
    async fn serve(self, _: impl AsyncRead + AsyncWrite + Unpin, _: &Stop) {}
}
