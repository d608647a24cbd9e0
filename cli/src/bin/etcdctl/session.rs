//! A lease that is kept alive, and a position in a queue of keys attached to it: the basis of locks
//! and elections.

use super::client::CtlClient;
use super::watcher::Watcher;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Retry delay after a broken stream.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// A lease that is kept alive until this is dropped.
pub(super) struct LeaseSession {
    pub(super) lease: i64,
    lost: oneshot::Receiver<()>,
}

impl LeaseSession {
    /// Grants a lease; `ttl` is in seconds.
    pub(super) async fn open(client: &CtlClient, ttl: i64) -> Result<LeaseSession, ExitError> {
        let grant = pb::LeaseGrantRequest { ttl, id: 0 };
        let asked = Instant::now();
        let granted = client.lease().await?.lease_grant(grant).await?.into_inner();
        let (mut end, lost) = oneshot::channel();
        let (client, lease) = (client.clone(), granted.id);
        let expiry = asked + Duration::from_secs(granted.ttl.unsigned_abs());
        tokio::spawn(async move {
            tokio::select! {
                () = end.closed() => {}
                _ = renew_until(&client, lease, expiry, |_| Ok(())) => {}
            }
            // The session may be dropped.
            let _ = end.send(());
        });
        Ok(LeaseSession { lease, lost })
    }

    /// Whether the cluster says that the lease is gone.
    pub(super) async fn has_ended(&self, client: &CtlClient) -> bool {
        let Ok(mut leases) = client.lease().await else { return false };
        let request = pb::LeaseTimeToLiveRequest { id: self.lease, keys: false };
        client.short(leases.lease_time_to_live(request)).await.is_ok_and(|it| it.granted_ttl == 0)
    }

    /// Waits until the lease is lost.
    pub(super) async fn lost(&mut self) {
        // The task sent its message or is gone: either way the lease is not kept alive any more.
        let _ = (&mut self.lost).await;
    }
}

/// Renews a lease three times per TTL and passes on each response, until the lease is gone or could
/// not be renewed in time.
///
/// # Errors
///
/// The login failed, or `on_response` did.
pub(super) async fn keep_alive(
    client: &CtlClient,
    lease: i64,
    on_response: impl FnMut(&pb::LeaseKeepAliveResponse) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    client.log_in().await?;
    let expiry = Instant::now() + client.dial + Duration::from_secs(1);
    renew_until(client, lease, expiry, on_response).await
}

/// The same for a lease that may end at `expiry`. Each renewal puts that off, counted from when it was sent.
async fn renew_until(
    client: &CtlClient,
    lease: i64,
    mut expiry: Instant,
    mut on_response: impl FnMut(&pb::LeaseKeepAliveResponse) -> Result<(), ExitError>,
) -> Result<(), ExitError> {
    let mut leases = client.lease().await?;
    while Instant::now() < expiry {
        let (ask, requests) = mpsc::unbounded_channel();
        let ask = || {
            // A stream that has ended shows that in its responses.
            let _ = ask.send(pb::LeaseKeepAliveRequest { id: lease });
            Instant::now()
        };
        let mut asked = ask();
        let opened = leases.lease_keep_alive(UnboundedReceiverStream::new(requests));
        if let Ok(Ok(answers)) = timeout_at(expiry, opened).await {
            let mut answers = answers.into_inner();
            while let Ok(Ok(Some(answer))) = timeout_at(expiry, answers.message()).await {
                if answer.ttl <= 0 {
                    return Ok(());
                }
                on_response(&answer)?;
                let life = Duration::from_secs(answer.ttl.unsigned_abs());
                expiry = asked + life;
                tokio::time::sleep_until(asked + life / 3).await;
                asked = ask();
            }
        }
        tokio::time::sleep_until(expiry.min(Instant::now() + PAUSE)).await;
    }
    Ok(())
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
