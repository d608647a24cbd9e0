//! One type for the services of the ports that have few clients.

use crate::api::RequestBody;
use crate::telemetry::audit::ClientInfo;
use http::{Request, Response};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use tonic::body::Body;

/// The future of a response.
pub(super) type BoxedResponse = Pin<Box<dyn Future<Output = Response<Body>>>>;

/// Answers requests at listeners with few clients. Each type of service is compiled together with a
/// whole HTTP server, so these listeners share this type.
#[derive(Clone)]
pub(super) struct BoxedService(Rc<dyn Fn(Request<RequestBody>, Arc<ClientInfo>) -> BoxedResponse>);

impl BoxedService {
    /// A service that calls a function.
    pub(super) fn new<F>(answer: impl Fn(Request<RequestBody>) -> F + 'static) -> BoxedService
    where
        F: Future<Output = Response<Body>> + 'static,
    {
        BoxedService::for_clients(move |request, _| answer(request))
    }

    /// A service that calls a function, and tells it who asks.
    pub(super) fn for_clients<F>(
        answer: impl Fn(Request<RequestBody>, Arc<ClientInfo>) -> F + 'static,
    ) -> BoxedService
    where
        F: Future<Output = Response<Body>> + 'static,
    {
        BoxedService(Rc::new(move |request, client| Box::pin(answer(request, client))))
    }

    /// The function that an [`HttpServer`](crate::HttpServer) needs.
    pub(crate) fn into_handler(
        self,
    ) -> impl Fn(Request<RequestBody>, Arc<ClientInfo>) -> BoxedResponse + Clone + 'static {
        move |request, client| (self.0)(request, client)
    }
}
