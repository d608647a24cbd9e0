//! The budget of memory for a server that is no member, such as the gRPC proxy.

use crate::admission::{Account, Admission, Charge, Grant, Stage};
use http::Extensions;
use keel_core::Instant;
use tonic::Status;

/// The memory that all clients together may make a server hold; clones share it.
#[derive(Clone, Debug)]
pub struct ClientBudget(Admission);

/// What one connection holds of a `ClientBudget`. The default one has no limit.
#[derive(Clone, Debug, Default)]
pub struct ClientShare {
    account: Account,
    is_second: bool,
}

/// Bytes that count for a [`ClientShare`] until this is dropped.
#[derive(Debug, Default)]
pub struct HeldBytes {
    charge: Charge,
    /// Has the bytes instead, if they were waited for.
    grant: Option<Grant>,
}

impl HeldBytes {
    /// Gives back what is more than so many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.set(bytes.min(self.grant.as_ref().map_or(self.charge.bytes(), Grant::bytes)));
    }

    /// Changes the number of bytes, whether there is room or not.
    pub fn set(&mut self, bytes: usize) {
        match &mut self.grant {
            Some(grant) => grant.set(bytes),
            None => self.charge.set(bytes),
        }
    }
}

impl ClientBudget {
    /// A budget of so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> ClientBudget {
        ClientBudget(Admission::new(bytes, None))
    }

    /// Lets the connections of a listener count: their requests, and the responses that they have not read.
    pub fn admission(&self) -> Admission {
        self.0.clone()
    }

    /// A share for what the server holds on behalf of all its clients.
    #[must_use]
    pub fn common_share(&self) -> ClientShare {
        ClientShare { account: self.0.open(""), is_second: false }
    }

    /// Changes the budget. What is held stays.
    pub fn resize(&self, bytes: usize) {
        self.0.resize(bytes);
    }

    /// Hands out room that watches and connections have left. To be called about once a second.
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
        ClientShare { account: request.get().cloned().unwrap_or_default(), is_second: false }
    }

    /// Another share of the same connection, for memory that must not wait for what this one has reserved.
    #[must_use]
    pub fn second(&self) -> ClientShare {
        ClientShare { is_second: true, ..self.clone() }
    }

    /// Counts bytes that are there already.
    #[must_use]
    pub fn hold(&self, bytes: usize) -> HeldBytes {
        HeldBytes { charge: self.account.charge(bytes), grant: None }
    }

    /// Counts the lasting state of a new watch.
    ///
    /// # Errors
    ///
    /// Watches are at their cap.
    pub fn admit_watch(&self, bytes: usize) -> Result<HeldBytes, Status> {
        Ok(HeldBytes { charge: self.account.admit_watch(bytes)?, grant: None })
    }

    /// Counts what a service adds to the state of a new call.
    ///
    /// # Errors
    ///
    /// The connection may begin no further call.
    pub fn admit_call(&self, bytes: usize) -> Result<HeldBytes, Status> {
        Ok(HeldBytes { charge: self.account.admit_call(bytes)?, grant: None })
    }

    /// Counts buffers that established watches fill as lasting state, whether there is room or not.
    #[must_use]
    pub fn hold_for_watches(&self, bytes: usize) -> HeldBytes {
        HeldBytes { charge: self.account.charge_watches(bytes), grant: None }
    }

    /// Waits until there is room for bytes that are not there yet. Whoever holds them may wait for more only
    /// at the [`second`](ClientShare::second) share.
    ///
    /// # Errors
    ///
    /// They are more than the whole budget.
    pub async fn reserve(&self, bytes: usize) -> Result<HeldBytes, Status> {
        self.account.check_size(bytes)?;
        let stage = if self.is_second { Stage::Relay } else { Stage::Response };
        let grant = Some(self.account.reserve(stage, bytes).await);
        Ok(HeldBytes { charge: Charge::default(), grant })
    }

    /// Whether the connection should be given nothing more to read until it has read some.
    #[must_use]
    pub fn is_near_limit(&self) -> bool {
        self.account.is_near_limit()
    }
}
