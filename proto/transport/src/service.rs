//! What a connection needs from whoever answers its requests.

use crate::admission::Account;
use crate::frequent::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod};
use bytes::Bytes;
use http::{Extensions, Request, Response};
use keel_host::Stop;
use keel_wire::messages::grpc_call::RequestBody;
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
    fn mark(&self, extensions: &mut Extensions);

    /// The largest request of `KV` with its prefix, if it takes frequent calls.
    fn framed_max(&self) -> Option<usize>;

    /// Begins a call with a whole body.
    fn begin_kv(
        &self,
        method: KvMethod,
        request: &Request<()>,
        body: &Bytes,
        account: &Account,
    ) -> Option<KvCall>;

    /// Begins a call whose requests follow.
    fn begin_keep_alives(
        &self,
        method: KeepAliveMethod,
        request: &Request<()>,
    ) -> Option<Result<Box<dyn KeepAliveCall>, Status>>;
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
