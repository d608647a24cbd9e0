//! The transport's budget of memory, for programs that serve an [`Answer`] of their own.

use super::http_server::Answer;
use crate::admission::Admission;
use crate::api::RequestBody;
use crate::telemetry::audit::ClientInfo;
use http::{Request, Response};
use keel_core::Instant;
use keel_transport::budget;
pub use keel_transport::budget::{ClientShare, HeldBytes};
use std::sync::Arc;
use tonic::body::Body;

/// The memory that all clients together may make a server hold; clones share it.
#[derive(Clone, Debug)]
pub struct ClientBudget(budget::ClientBudget);

#[derive(Clone)]
struct WithinBudget<A>(A, Admission);

impl ClientBudget {
    /// A budget of so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> ClientBudget {
        ClientBudget(budget::ClientBudget::new(bytes))
    }

    /// Makes the connections of a service count: their requests, and the responses that they have not read.
    pub fn limit<A: Answer>(&self, answer: A) -> impl Answer + use<A> {
        WithinBudget(answer, self.0.admission())
    }

    /// A share for what the server holds on behalf of all its clients.
    #[must_use]
    pub fn common_share(&self) -> ClientShare {
        self.0.common_share()
    }

    /// Hands out room that watches and connections have left. To be called about once a second.
    pub fn tick(&self, now: Instant) {
        self.0.tick(now);
    }

    /// The bytes in use, and the limit.
    #[must_use]
    pub fn usage(&self) -> (usize, usize) {
        self.0.usage()
    }
}

impl<A: Answer> Answer for WithinBudget<A> {
    fn answer(
        &self,
        request: Request<RequestBody>,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        self.0.answer(request, client)
    }

    fn admission(&self) -> Admission {
        self.1.clone()
    }
}
