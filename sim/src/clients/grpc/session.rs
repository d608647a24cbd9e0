//! Sessions: clients that keep a lease alive and watch, as Go's client does. By default they send no
//! pings and do not require a leader, so they stay at a sick member until it ends their streams.

use super::call::origin;
use super::{Connection, Testbed};
use bytes::Bytes;
use keel_core::Instant;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// A watch is silent if an acknowledged write has not reached it after this time.
const SILENCE: Duration = Duration::from_secs(5);
/// After this time Go's client repeats an unanswered renewal, or opens another stream for renewals.
const RENEWAL_RETRY: Duration = Duration::from_millis(500);
/// Pause before any other attempt.
const BACKOFF: Duration = Duration::from_millis(100);

/// Runs one of a scenario's `sessions` until the end of the run.
pub(crate) async fn run_session(testbed: impl Testbed, number: usize) {
    let session = Session { testbed, number, expiry: Cell::default(), revision: Cell::new(0) };
    let streams = async {
        let (member, lease) = session.establish().await;
        tokio::join!(biased; session.keep_alive(member, lease), session.watch(member))
    };
    tokio::select! {
        biased;
        () = session.sleep_until(Instant(0).after(session.testbed.knobs().run)) => {}
        _ = async { tokio::join!(biased; streams, session.detect_silence()) } => {}
    }
}

struct Session<T> {
    testbed: T,
    number: usize,
    /// When the client gives up its lease, unless a renewal is answered before.
    expiry: Cell<Instant>,
    /// The revision up to which the watch is complete; zero before it is created.
    revision: Cell<i64>,
}

impl<T: Testbed> Session<T> {
    /// Gets a lease. Returns the member that has granted it, and its id.
    async fn establish(&self) -> (usize, i64) {
        let knobs = self.testbed.knobs();
        let mut member = self.number % usize::try_from(knobs.members).expect("clusters are small");
        // Sessions stay evenly spread while a new cluster elects its first leader.
        let bootstrapped = self.testbed.now().after(knobs.election_timeout() * 3);
        loop {
            if let Ok(Ok(lease)) = timeout(knobs.timeout, self.grant(member)).await {
                return (member, lease);
            }
            if self.testbed.now() > bootstrapped {
                member = self.member_after(member);
            }
            sleep(BACKOFF).await;
        }
    }

    async fn grant(&self, member: usize) -> Result<i64, Status> {
        let mut client = LeaseClient::with_origin(self.connect(member).await?, origin());
        let ttl = self.testbed.knobs().lease_ttl.as_secs().cast_signed();
        let granted = client.lease_grant(pb::LeaseGrantRequest { id: 0, ttl }).await?.into_inner();
        self.extend(granted.ttl);
        Ok(granted.id)
    }

    /// Renews the lease until it is lost.
    async fn keep_alive(&self, mut member: usize, lease: i64) {
        let revoked = async {
            while self.renew_at(member, lease).await.is_err() {
                sleep(RENEWAL_RETRY).await;
                member = self.member_after(member);
            }
        };
        let expired = async {
            while self.testbed.now() < self.expiry.get() {
                self.sleep_until(self.expiry.get()).await;
            }
        };
        tokio::select! {
            biased;
            () = revoked => {}
            () = expired => {}
        }
        self.testbed.monitor().borrow_mut().on_lease_lost(self.number);
    }

    /// Renews on one stream until the server says that the lease is gone, or the stream fails.
    async fn renew_at(&self, member: usize, lease: i64) -> Result<(), Status> {
        let mut client = LeaseClient::with_origin(self.connect(member).await?, origin());
        let (requests, outbox) = mpsc::channel(1);
        // A renewal that is still queued needs no second one.
        let renew = || _ = requests.try_send(pb::LeaseKeepAliveRequest { id: lease });
        renew();
        let mut responses =
            client.lease_keep_alive(ReceiverStream::new(outbox)).await?.into_inner();
        let mut wait = RENEWAL_RETRY;
        loop {
            let Ok(response) = timeout(wait, responses.message()).await else {
                renew();
                wait = RENEWAL_RETRY;
                continue;
            };
            match response?.ok_or_else(|| Status::unavailable("the stream has ended"))?.ttl {
                ..=0 => return Ok(()),
                ttl => wait = self.extend(ttl) / 3,
            }
        }
    }

    /// Records a time to live in seconds that the server has confirmed, and returns it.
    fn extend(&self, ttl: i64) -> Duration {
        let ttl = Duration::from_secs(ttl.unsigned_abs());
        self.expiry.set(self.testbed.now().after(ttl));
        ttl
    }

    async fn watch(&self, mut member: usize) {
        loop {
            // However a stream ends, the next one resumes it.
            let _ = self.watch_at(member).await;
            sleep(BACKOFF).await;
            member = self.member_after(member);
        }
    }

    async fn watch_at(&self, member: usize) -> Result<(), Status> {
        let mut client = WatchClient::with_origin(self.connect(member).await?, origin())
            .max_decoding_message_size(usize::MAX);
        let is_new = self.revision.get() == 0;
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision: if is_new { 0 } else { self.revision.get() + 1 },
            ..Default::default()
        };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tokio_stream::once(create).chain(tokio_stream::pending());
        let mut responses = client.watch(requests).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if response.canceled {
                // A client that is told of a compaction knows what it has missed.
                self.revision.update(|revision| revision.max(response.compact_revision - 1));
                break;
            }
            if let Some(header) = response.header.filter(|_| response.created && is_new) {
                self.revision.set(header.revision);
            }
            if let Some(kv) = response.events.last().and_then(|event| event.kv.as_ref()) {
                self.revision.set(kv.mod_revision);
            }
        }
        Ok(())
    }

    async fn detect_silence(&self) {
        loop {
            let now = self.testbed.now();
            let missing = self.testbed.workload().first_acknowledged_after(self.revision.get());
            let deadline = missing.unwrap_or(now).after(SILENCE);
            if deadline <= now {
                return self.testbed.monitor().borrow_mut().on_silent_watch(self.number);
            }
            self.sleep_until(deadline).await;
        }
    }

    async fn connect(&self, member: usize) -> Result<Connection, Status> {
        Ok(Connection::of_go(&self.testbed, member).await?)
    }

    fn member_after(&self, member: usize) -> usize {
        self.testbed.endpoint_after(self.number, member)
    }

    async fn sleep_until(&self, time: Instant) {
        sleep(time.since(self.testbed.now())).await;
    }
}
