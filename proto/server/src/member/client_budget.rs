//! The budget of memory for a server that is no member, such as the gRPC proxy.

use crate::admission::{Account, Admission, Charge};
use crate::api::RequestBody;
use crate::telemetry::audit::ClientInfo;
use crate::{Answer, Metrics};
use http::{Extensions, Request, Response};
use keel_core::Instant;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;

/// The memory that all clients together may make a server hold; clones share it.
#[derive(Clone, Debug)]
pub struct ClientBudget(Admission);

/// What one connection holds of a [`ClientBudget`]. The default one has no limit.
#[derive(Clone, Debug, Default)]
pub struct ClientShare(Account);

/// Bytes that count for a [`ClientShare`] until this is dropped.
#[derive(Debug, Default)]
pub struct HeldBytes {
    charge: Charge,
}

impl HeldBytes {
    /// Gives back what is more than so many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.charge.set(bytes.min(self.charge.bytes()));
    }
}

#[derive(Clone)]
struct WithinBudget<A>(A, Admission);

impl ClientBudget {
    /// A budget of so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> ClientBudget {
        ClientBudget(Admission::new(bytes, &Metrics::new()))
    }

    /// Makes the connections of a service count: their requests, and the responses that they have not read.
    pub fn limit<A: Answer>(&self, answer: A) -> impl Answer + use<A> {
        WithinBudget(answer, self.0.clone())
    }

    /// A share for what the server holds on behalf of all its clients.
    #[must_use]
    pub fn common_share(&self) -> ClientShare {
        ClientShare(self.0.open(""))
    }

    /// Refuses those who have waited too long. To be called about once a second.
    pub fn tick(&self, now: Instant) {
        self.0.tick(now);
    }

    /// The bytes in use, and the limit.
    #[must_use]
    pub fn usage(&self) -> (usize, usize) {
        self.0.memory()
    }
}

impl ClientShare {
    /// That of the connection on which a request has arrived.
    #[must_use]
    pub fn of(request: &Extensions) -> ClientShare {
        ClientShare(request.get::<Account>().cloned().unwrap_or_default())
    }

    /// Another share of the same connection, for memory that must not wait for what this one has reserved.
    #[must_use]
    pub fn second(&self) -> ClientShare {
        ClientShare(self.0.second())
    }

    /// Counts bytes that are there already.
    #[must_use]
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        HeldBytes { charge: self.0.charge(bytes) }
    }

    /// Waits until there is room for bytes that are not there yet.
    ///
    /// # Errors
    ///
    /// etcd's "too many requests", if no room comes.
    pub async fn reserve(&self, bytes: usize) -> Result<HeldBytes, Status> {
        Ok(HeldBytes { charge: self.0.reserve(bytes).await? })
    }

    /// The same for bytes that will seldom all be needed. A connection that holds next to nothing need not
    /// wait for those who hold much.
    ///
    /// # Errors
    ///
    /// As [`reserve`](ClientShare::reserve).
    pub async fn reserve_at_most(&self, bytes: usize) -> Result<HeldBytes, Status> {
        match self.0.is_light_with_room_for(bytes) {
            true => Ok(self.hold(bytes)),
            false => self.reserve(bytes).await,
        }
    }

    /// Refuses a connection that holds its whole share.
    ///
    /// # Errors
    ///
    /// etcd's "too many requests".
    pub fn check_limit(&self) -> Result<(), Status> {
        Ok(self.0.check_limit()?)
    }

    /// Whether the connection should be given nothing more to read until it has read some.
    #[must_use]
    pub fn is_near_limit(&self) -> bool {
        self.0.is_near_limit()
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
