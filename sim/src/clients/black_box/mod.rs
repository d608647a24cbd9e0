//! A scenario's load and checks for servers of which only the API can be seen.

mod checks;
mod load;
mod stores;
mod watcher;
mod witness;

pub(crate) use load::{BlackBoxLoad, LoadAccess};
pub(crate) use stores::FinalStore;

use crate::clients::grpc::{Connection, Testbed, send_call};
use crate::run::Violation;
use crate::run::history::{Call, Outcome};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of requests that are not part of the load.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Such a cluster.
pub(crate) trait BlackBox: Testbed {
    /// Fails the run.
    fn report(&self, violation: Violation);

    /// Waits until a member's process runs.
    async fn until_running(&self, member: usize);

    /// The revision at which the members have started.
    fn initial_revision(&self) -> i64 {
        1
    }

    /// The committed history is known up to this revision, which may therefore be compacted.
    fn on_witnessed(&self, _revision: i64) {}

    /// Makes requests on a new connection, within a timeout.
    async fn request<T>(
        &self,
        member: usize,
        send: impl AsyncFnOnce(Connection) -> Result<T, Status>,
    ) -> Result<T, Status> {
        // A hash or a defragmentation goes through the whole store.
        let limit = REQUEST_TIMEOUT + self.knobs().time_for_store();
        let response = timeout(limit, send(Connection::open(self, member).await?)).await;
        response.map_err(|_| Status::deadline_exceeded("no response"))?
    }

    async fn call(&self, member: usize, call: &Call) -> Result<Outcome, Status> {
        self.request(member, async |it| send_call(it, call, REQUEST_TIMEOUT).await).await
    }
}
