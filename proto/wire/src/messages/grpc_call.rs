//! Passes a gRPC call to a method of a service; tonic frames and compresses its messages.
//!
//! tonic's generated servers compile that code anew for each of more than fifty methods, which was a
//! third of this crate. Here all unary methods share one copy: only the decoding and the encoding of
//! their messages are their own.

use super::codec::{AnyMessage, Codec, ErasedCodec};
use bytes::Bytes;
use http_body_util::Either;
use hyper::body::Incoming;
use prost::Message;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service;
use tonic::codegen::tokio_stream::Stream;
use tonic::server::Grpc;
use tonic::{Request, Response, Status, Streaming};

/// The body of a request: a client's, or one that was made here.
pub type RequestBody = Either<Incoming, Body>;

/// Whether headers name gRPC as their content type.
#[must_use]
pub fn is_grpc(headers: &http::HeaderMap) -> bool {
    let kind = headers.get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The response to a call, with its status.
pub type GrpcResponse = Pin<Box<dyn Future<Output = http::Response<Body>> + Send>>;

/// What a method of a service returns.
type MethodResult<'a, R> = Pin<Box<dyn Future<Output = Result<Response<R>, Status>> + Send + 'a>>;

/// A method of the service `S`, from `Q` to `R`.
type ServiceMethod<S, Q, R> = for<'a> fn(&'a S, Request<Q>) -> MethodResult<'a, R>;

/// A call whose messages have not been read.
#[derive(Debug)]
pub struct GrpcCall {
    /// Its request.
    pub request: http::Request<RequestBody>,
    /// The size of the largest message that is accepted, in bytes.
    pub message_max: usize,
}

impl GrpcCall {
    /// Serves one request with one response.
    pub(super) fn unary<S, Q, R>(
        self,
        service: Arc<S>,
        method: ServiceMethod<S, Q, R>,
    ) -> GrpcResponse
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        self.erased_unary(Handler::new(move |request: Request<Bytes>| {
            Box::pin(async move {
                let (metadata, extensions, message) = request.into_parts();
                let request = Request::from_parts(metadata, extensions, decode(message)?);
                Ok(method(&service, request).await?.map(AnyMessage::new))
            })
        }))
    }

    fn erased_unary(self, handler: Handler<Bytes, AnyMessage>) -> GrpcResponse {
        Box::pin(async move { self.server(ErasedCodec).unary(handler, self.request).await })
    }

    /// Serves one request with a stream of responses.
    pub(super) fn server_stream<S, Q, R, T>(
        self,
        service: Arc<S>,
        method: ServiceMethod<S, Q, T>,
    ) -> GrpcResponse
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
        T: Stream<Item = Result<R, Status>> + Send + 'static,
    {
        let (mut server, handler) = (self.server(Codec::default()), Handler::of(service, method));
        Box::pin(async move { server.server_streaming(handler, self.request).await })
    }

    /// Serves a stream of requests with a stream of responses.
    pub(super) fn bidi_stream<S, Q, R, T>(
        self,
        service: Arc<S>,
        method: ServiceMethod<S, Streaming<Q>, T>,
    ) -> GrpcResponse
    where
        S: Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
        T: Stream<Item = Result<R, Status>> + Send + 'static,
    {
        let (mut server, handler) = (self.server(Codec::default()), Handler::of(service, method));
        Box::pin(async move { server.streaming(handler, self.request).await })
    }

    fn server<C: tonic::codec::Codec>(&self, codec: C) -> Grpc<C> {
        Grpc::new(codec)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(self.message_max)
            .max_encoding_message_size(usize::MAX)
    }
}

/// Decodes a message, with the error of tonic's own decoder.
fn decode<Q: Message + Default>(message: Bytes) -> Result<Q, Status> {
    Q::decode(message).map_err(|error| Status::internal(error.to_string()))
}

type HandlerFn<Q, R> = Box<dyn FnOnce(Request<Q>) -> MethodResult<'static, R> + Send>;

/// The method of one call, as tonic takes it.
struct Handler<Q, R>(Option<HandlerFn<Q, R>>);

impl<Q: Send + 'static, R: 'static> Handler<Q, R> {
    fn new(
        call: impl FnOnce(Request<Q>) -> MethodResult<'static, R> + Send + 'static,
    ) -> Handler<Q, R> {
        Handler(Some(Box::new(call)))
    }

    fn of<S: Send + Sync + 'static>(
        service: Arc<S>,
        method: ServiceMethod<S, Q, R>,
    ) -> Handler<Q, R> {
        Handler::new(move |request| Box::pin(async move { method(&service, request).await }))
    }
}

impl<Q, R> Service<Request<Q>> for Handler<Q, R> {
    type Response = Response<R>;
    type Error = Status;
    type Future = MethodResult<'static, R>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        self.0.take().expect("a call has one request")(request)
    }
}
