//! A lease that the proxy keeps alive for keys of its own.

use super::connection::Pool;
use super::message::{framed, read, streaming_body};
use super::upstream::Upstream;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// The delay before a failed call for a session is repeated.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A lease, and how long it certainly exists.
pub(super) struct Session {
    upstream: Rc<Upstream>,
    pub(super) lease: i64,
    ttl: Duration,
    /// Counted from the last request that was answered, since the cluster counts from a later time.
    expiry: Cell<Instant>,
}

impl Session {
    /// Asks for a lease with a TTL in seconds.
    ///
    /// # Errors
    ///
    /// The cluster refuses it, or does not respond.
    pub(super) async fn begin(upstream: &Rc<Upstream>, ttl: i64) -> Result<Session, Status> {
        let (asked, grant) = (Instant::now(), pb::LeaseGrantRequest { ttl, id: 0 }.encode_to_vec());
        let granted = upstream.ask("/etcdserverpb.Lease/LeaseGrant", HeaderMap::new(), &grant);
        let granted: pb::LeaseGrantResponse = read(granted.await?)?;
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
        let (upstream, expiry) = (Rc::clone(upstream), Cell::new(asked + ttl));
        Ok(Session { upstream, lease: granted.id, ttl, expiry })
    }

    /// Whether the lease cannot have expired yet.
    pub(super) fn is_alive(&self) -> bool {
        Instant::now() < self.expiry.get()
    }

    /// Keeps the lease alive until it is gone, or may be gone because the cluster does not respond.
    pub(super) async fn keep_alive(&self) {
        let renewals = async {
            while self.renew_on_one_stream().await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        };
        let expiry = async {
            while self.is_alive() {
                sleep_until(self.expiry.get()).await;
            }
        };
        tokio::select! {
            () = renewals => {}
            () = expiry => {}
        }
    }

    /// Returns `Ok` when the lease is gone.
    async fn renew_on_one_stream(&self) -> Result<(), Status> {
        let (requests, body) = streaming_body();
        let ask = || {
            drop(requests.send(framed(&pb::LeaseKeepAliveRequest { id: self.lease })));
            Instant::now()
        };
        let mut asked = ask();
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        let mut answers = self.upstream.begin(Pool::Renewals, path, HeaderMap::new(), body).await?;
        while let Some(answer) = answers.next().await? {
            if read::<pb::LeaseKeepAliveResponse>(answer)?.ttl <= 0 {
                return Ok(());
            }
            self.expiry.set(asked + self.ttl);
            sleep(self.ttl / 3).await;
            asked = ask();
        }
        Err(Status::unavailable("the stream of keep-alives has ended"))
    }
}
