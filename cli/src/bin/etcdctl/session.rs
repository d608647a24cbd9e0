//! A lease that is kept alive, and a position in a queue of keys attached to it: the basis of locks
//! and elections.

use super::client::{CtlClient, LIMIT};
use super::watcher::Watcher;
use futures_util::{StreamExt, TryFutureExt};
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Retry delay after a broken stream.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// A lease that is kept alive until this is dropped.
pub(super) struct LeaseSession {
    pub(super) lease: i64,
    /// Until when the lease lasts for certain, unless it is revoked. It closes when the lease is lost.
    expiry: watch::Receiver<Instant>,
}

impl LeaseSession {
    /// Grants a lease; `ttl` is in seconds.
    pub(super) async fn open(client: &CtlClient, ttl: i64) -> Result<LeaseSession, ExitError> {
        let grant = pb::LeaseGrantRequest { ttl, id: 0 };
        let mut leases = client.lease().await?;
        let asked = Instant::now();
        let granted = leases.lease_grant(grant).await?.into_inner();
        let (renewed, expiry) =
            watch::channel(asked + Duration::from_secs(granted.ttl.unsigned_abs()));
        let (client, lease) = (client.clone(), granted.id);
        tokio::spawn(async move {
            let publish = |_: &pb::LeaseKeepAliveResponse, expiry| {
                renewed.send_replace(expiry);
                Ok(())
            };
            tokio::select! {
                () = renewed.closed() => {}
                _ = keep_alive(&client, lease, publish) => {}
            }
        });
        Ok(LeaseSession { lease, expiry })
    }

    /// Whether the cluster says that the lease is gone.
    pub(super) async fn has_ended(&self, client: &CtlClient) -> bool {
        let Ok(mut leases) = client.lease().await else { return false };
        let request = pb::LeaseTimeToLiveRequest { id: self.lease, keys: false };
        // A session runs under any `--command-timeout`, so a tiny one must not hide its end.
        let asked = timeout(client.limit.max(LIMIT), leases.lease_time_to_live(request)).await;
        matches!(asked, Ok(Ok(answer)) if answer.get_ref().granted_ttl == 0)
    }

    /// Waits until the lease is lost.
    pub(super) async fn lost(&mut self) {
        while self.expiry.changed().await.is_ok() {}
    }

    /// Waits until the lease is certain to last for now. Returns `false` if it is lost instead.
    pub(super) async fn confirm(&mut self) -> bool {
        self.expiry.wait_for(|expiry| *expiry > Instant::now()).await.is_ok()
    }

    /// Waits until the lease is lost, or may be because no renewal has succeeded in time.
    pub(super) async fn in_doubt(&mut self) {
        loop {
            let expiry = *self.expiry.borrow_and_update();
            let Ok(Ok(())) = timeout_at(expiry, self.expiry.changed()).await else { return };
        }
    }
}

/// Renews a lease three times per TTL and passes on each response with the new expiry, until the lease is gone
/// or members have refused renewals for that long. It outwaits silence, since an election would extend the lease.
///
/// # Errors
///
/// The login failed, or `on_response` did.
pub(super) async fn keep_alive(
    client: &CtlClient,
    lease: i64,
    mut on_response: impl FnMut(&pb::LeaseKeepAliveResponse, Instant) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    let mut leases = client.lease().await?;
    let mut patience = client.dial + Duration::from_secs(1);
    let mut end = Instant::now() + patience;
    loop {
        let (ask, requests) = mpsc::unbounded_channel();
        let opened = leases.lease_keep_alive(UnboundedReceiverStream::new(requests));
        let mut answers = pin!(opened.map_ok(tonic::Response::into_inner).try_flatten_stream());
        let is_silent = loop {
            let asked = Instant::now();
            // A stream that has ended shows that in its responses.
            let _ = ask.send(pb::LeaseKeepAliveRequest { id: lease });
            let answer = match timeout(patience, answers.next()).await {
                Ok(Some(Ok(answer))) if answer.ttl <= 0 => return Ok(()),
                Ok(Some(Ok(answer))) => answer,
                failed => break failed.is_err(),
            };
            let life = Duration::from_secs(answer.ttl.unsigned_abs());
            on_response(&answer, asked + life)?;
            (end, patience) = (Instant::now() + life, life / 3);
            tokio::time::sleep_until(asked + life / 3).await;
        };
        if is_silent {
            // The member may hang, or all may be slow.
            client.leave_endpoint();
            patience *= 2;
        } else if Instant::now() + PAUSE < end {
            tokio::time::sleep(PAUSE).await;
        } else {
            return Ok(());
        }
    }
}

/// A position in the queue under a name. The oldest key holds the lock, or leads.
pub(super) struct QueuePosition {
    queue: Vec<u8>,
    pub(super) key: Vec<u8>,
    /// The key's create revision.
    pub(super) created: i64,
    /// The store's revision when the key was put.
    pub(super) revision: i64,
    /// Whether no older key is in the queue.
    pub(super) first: bool,
}

impl QueuePosition {
    /// Enters the queue.
    pub(super) async fn take(
        client: &CtlClient,
        session: &LeaseSession,
        name: &[u8],
        value: &[u8],
    ) -> Result<QueuePosition, ExitError> {
        let queue = queue_of(name);
        let key = [&queue[..], format!("{:x}", session.lease).as_bytes()].concat();
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.to_vec().into(),
            lease: session.lease,
            ..Default::default()
        };
        let owner = pb::request_op::Request::RequestRange(oldest(&queue));
        let success = [pb::request_op::Request::RequestPut(put), owner];
        let success = success.map(|one| pb::RequestOp { request: Some(one) }).to_vec();
        let txn = pb::TxnRequest { compare: vec![made_at(&key, 0)], success, failure: Vec::new() };
        let answer = client.kv().await?.txn(txn).await?.into_inner();
        if !answer.succeeded {
            // The lease is new: no other client uses its id in a key.
            return Err(ExitError::new("the place in the queue is taken"));
        }
        let revision = answer.header.unwrap_or_default().revision;
        let owner = answer.responses.into_iter().find_map(|op| match op.response {
            Some(pb::response_op::Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let first = owner.is_none_or(|owner| owner.create_revision == revision);
        Ok(QueuePosition { queue, key, created: revision, revision, first })
    }

    /// Waits until no older key is in the queue.
    pub(super) async fn turn(&mut self, client: &CtlClient) -> Result<(), ExitError> {
        while !self.first {
            let before = pb::RangeRequest {
                sort_order: pb::range_request::SortOrder::Descend.into(),
                max_create_revision: self.created - 1,
                ..oldest(&self.queue)
            };
            let answer = client.kv().await?.range(before).await?.into_inner();
            let revision = answer.header.unwrap_or_default().revision;
            match answer.kvs.into_iter().next() {
                Some(last) => deleted(client, last.key.into(), revision).await?,
                None => self.first = true,
            }
        }
        Ok(())
    }

    /// Reads the key.
    pub(super) async fn read(&self, client: &CtlClient) -> Result<pb::RangeResponse, ExitError> {
        let range = pb::RangeRequest { key: self.key.clone().into(), ..Default::default() };
        Ok(client.kv().await?.range(range).await?.into_inner())
    }

    /// Leaves the queue: deletes the key, if it is still the same.
    pub(super) async fn leave(&self, client: &CtlClient) -> Result<(), ExitError> {
        let delete = pb::DeleteRangeRequest { key: self.key.clone().into(), ..Default::default() };
        let request = Some(pb::request_op::Request::RequestDeleteRange(delete));
        let txn = pb::TxnRequest {
            compare: vec![made_at(&self.key, self.created)],
            success: vec![pb::RequestOp { request }],
            failure: Vec::new(),
        };
        client.kv().await?.txn(txn).await?;
        Ok(())
    }
}

/// Waits until a key is deleted, or a compaction may have hidden that.
async fn deleted(client: &CtlClient, key: Vec<u8>, from: i64) -> Result<(), ExitError> {
    let request =
        pb::WatchCreateRequest { key: key.into(), start_revision: from, ..Default::default() };
    let mut watcher = Watcher::on(client, request);
    loop {
        let answer = watcher.next().await?.answer;
        if answer.compact_revision != 0
            || answer.events.iter().any(|event| event.r#type() == mvccpb::event::EventType::Delete)
        {
            return Ok(());
        }
        if answer.canceled {
            return Err(ExitError::new(super::watch::reason(&answer)));
        }
    }
}

/// The prefix of a queue's keys.
pub(super) fn queue_of(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// A request for a queue's oldest key.
pub(super) fn oldest(queue: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: queue.to_vec().into(),
        range_end: keel_tools::key_levels::behind_prefix(queue).into(),
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend.into(),
        sort_target: pb::range_request::SortTarget::Create.into(),
        ..Default::default()
    }
}

/// Whether a key was created at a revision; zero: whether it does not exist.
fn made_at(key: &[u8], created: i64) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.to_vec().into(),
        target_union: Some(TargetUnion::CreateRevision(created)),
        ..Default::default()
    }
}
