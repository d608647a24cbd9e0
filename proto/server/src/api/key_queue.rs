//! The common part of locks and elections: a queue of keys below a name, one per lease, ordered by
//! age.
//!
//! In etcd a client inside the server implements these two services. So errors of the underlying
//! calls reach clients as `Unknown` with the plain text, except for a timeout ([`plain`]).

use super::ServiceContext;
use super::cleanup::Caller;
use super::event_source::EventSource;
use super::identity::CallerIdentity;
use crate::admission::Charge;
use crate::node::hub::{HubStream, memory_of};
use bytes::Bytes;
use keel_core::store::mvcc::record::{self, Fields};
use keel_core::watch::{Outgoing, Watch, WatchResponse};
use keel_core::{Event, Keys, NodeId, Refusal};
use keel_wire::messages::convert::keys;
use keel_wire::messages::refusal;
use keel_wire::messages::wire::{Stored, etcdserverpb as pb};
use pb::{KvService, LeaseService};
use std::future::poll_fn;
use tonic::{Code, Status};

/// The TTL of the lease for a caller that names none, in seconds. Nothing renews it.
const SESSION_TTL: i64 = 60;

/// How often the deletion of a key is tried. Each attempt waits for a leader, and the lease expires
/// in the end.
const LEAVE_TRIES: usize = 8;

/// The memory of a caller that waits, besides its call, its keys and its value.
const WAITER_BYTES: usize = 16 * 1024;

/// A request to wait in a queue until its key is the first.
pub(super) struct QueueRequest {
    pub(super) name: Bytes,
    /// The lease of the caller's key; zero to grant one for this call.
    pub(super) lease: i64,
    /// The value of the key, if it has one.
    pub(super) value: Option<Bytes>,
    /// The error if the key is deleted while it waits.
    pub(super) expired: &'static str,
}

/// A key that is the first in its queue.
pub(super) struct QueueHead {
    pub(super) key: Bytes,
    /// The revision that created the key.
    pub(super) created: i64,
    pub(super) lease: i64,
    /// The header of the response that put it into the queue.
    pub(super) entered: Option<pb::ResponseHeader>,
    /// The header of the response that showed it to be the first.
    pub(super) head_header: pb::ResponseHeader,
}

/// A key in a queue.
struct QueuePosition {
    key: Bytes,
    /// The revision that created the key.
    created: i64,
    /// Whether no key is older.
    first: bool,
    /// The value of the key, if it existed before.
    existing_value: Option<Bytes>,
    header: Option<pb::ResponseHeader>,
}

/// The lease of a caller's key.
pub(super) struct Session {
    pub(super) lease: i64,
    /// Whether it was granted for this call, because the caller named none.
    own: bool,
}

impl ServiceContext {
    /// Waits in a queue until the caller's key is the first. On an error the key is deleted:
    /// otherwise later callers would wait for it until its lease expires.
    pub(super) async fn wait_in_queue(
        &self,
        by: &CallerIdentity,
        wish: QueueRequest,
        mut caller: Caller,
    ) -> Result<QueueHead, Status> {
        let bytes = WAITER_BYTES + 4 * wish.name.len() + wish.value.as_ref().map_or(0, Bytes::len);
        let _memory = by.account.admit_modest_watch(bytes)?;
        let session = self.session(by, wish.lease).await?;
        let queue = queue_of(&wish.name);
        loop {
            let place = match self.enter(by, &queue, session.lease, &wish.value).await {
                Ok(place) => place,
                Err(why) => {
                    self.leave(by, &session, None).await;
                    return Err(why);
                }
            };
            let turn = async {
                self.update_existing_value(by, &place, session.lease, &wish.value).await?;
                self.wait_for_turn(by, &queue, &place, &mut caller).await
            };
            match turn.await {
                Ok(Some(found)) => {
                    let QueuePosition { key, created, header, .. } = place;
                    return Ok(QueueHead {
                        key,
                        created,
                        lease: session.lease,
                        entered: header,
                        head_header: found,
                    });
                }
                // Another call with the same lease had created the key, and has deleted it.
                Ok(None) if place.existing_value.is_some() => {}
                Ok(None) => return Err(Status::unknown(wish.expired)),
                Err(why) => {
                    self.leave(by, &session, Some(&place)).await;
                    return Err(why);
                }
            }
        }
    }

    /// The lease that a caller names, or a new one.
    pub(super) async fn session(&self, by: &CallerIdentity, lease: i64) -> Result<Session, Status> {
        if lease != 0 {
            return Ok(Session { lease, own: false });
        }
        let grant = pb::LeaseGrantRequest { ttl: SESSION_TTL, id: 0 };
        let granted = self.lease_grant(by.to_request(grant)).await.map_err(to_unknown_error)?;
        Ok(Session { lease: granted.into_inner().id, own: true })
    }

    /// Puts a key into a queue; one that exists already keeps its position.
    async fn enter(
        &self,
        by: &CallerIdentity,
        queue: &Bytes,
        lease: i64,
        value: &Option<Bytes>,
    ) -> Result<QueuePosition, Status> {
        let key = lease_queue_key(queue, lease);
        let mine = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let value = value.clone().unwrap_or_default();
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let owner = read(oldest(queue.clone()));
        let txn = pb::TxnRequest {
            compare: vec![compare_create_revision(key.clone(), 0)],
            success: vec![write(put), owner.clone()],
            failure: vec![read(mine), owner],
        };
        let answer = self.txn_as_caller(by, txn).await?;
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        let mut ranges = answer.responses.iter().filter_map(range_of);
        let before = if answer.succeeded { None } else { ranges.next().and_then(first_of) };
        let created = before.map_or(revision, |fields| fields.create);
        let owner = ranges.next().and_then(first_of);
        let first = owner.is_none_or(|owner| owner.create == created);
        let held = before.map(|fields| Bytes::copy_from_slice(fields.value));
        Ok(QueuePosition { key, created, first, existing_value: held, header: answer.header })
    }

    /// Sets the value of a key that existed before.
    async fn update_existing_value(
        &self,
        by: &CallerIdentity,
        place: &QueuePosition,
        lease: i64,
        value: &Option<Bytes>,
    ) -> Result<(), Status> {
        match (value, &place.existing_value) {
            (Some(value), Some(held)) if value != held => self
                .put_leader_value(by, &place.key, place.created, lease, value.clone())
                .await
                .map(drop),
            _ => Ok(()),
        }
    }

    /// Waits until a key is the first in its queue and returns the header of the response that
    /// showed it; `None` if the key is gone, for example with its lease. Fails if the client goes
    /// away.
    async fn wait_for_turn(
        &self,
        by: &CallerIdentity,
        queue: &Bytes,
        place: &QueuePosition,
        caller: &mut Caller,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        // A caller that holds the key already keeps it, even if the client has gone.
        if place.first && (place.existing_value.is_some() || !caller.is_disconnected()) {
            return Ok(place.header);
        }
        let turn = async {
            self.wait_for_older_keys(by, queue, place.created).await?;
            let mine = pb::RangeRequest { key: place.key.clone(), ..Default::default() };
            let mine = self.range_as_caller(by, mine).await?;
            // A key that was deleted and created again stands behind others.
            let is_same = first_of(&mine).is_some_and(|key| key.create == place.created);
            Ok(mine.header.filter(|_| is_same))
        };
        tokio::select! {
            biased;
            () = caller.wait_for_disconnect() => Err(refusal::status(Refusal::Canceled)),
            turn = turn => turn,
        }
    }

    /// Waits until all keys created before this revision are deleted.
    async fn wait_for_older_keys(
        &self,
        by: &CallerIdentity,
        queue: &Bytes,
        created: i64,
    ) -> Result<(), Status> {
        loop {
            let before = pb::RangeRequest {
                sort_order: pb::range_request::SortOrder::Descend.into(),
                max_create_revision: created - 1,
                ..oldest(queue.clone())
            };
            let answer = self.range_as_caller(by, before).await?;
            let Some(last) = answer.kvs.first() else { return Ok(()) };
            let revision = answer.header.as_ref().map_or(0, |header| header.revision);
            let mut following = self.follow(by, Keys::One(record::key(&last.0)), revision).await?;
            following.until_deleted_or_compacted().await?;
        }
    }

    /// Deletes what a failed call has written: otherwise later callers would wait for it until its
    /// lease expires.
    async fn leave(&self, by: &CallerIdentity, session: &Session, place: Option<&QueuePosition>) {
        for _ in 0..LEAVE_TRIES {
            if self.handle.latest().cluster.removed.contains(&NodeId(self.info.member_id)) {
                // A removed member can propose nothing.
                return;
            }
            let left = match place {
                _ if session.own => {
                    let revoke = pb::LeaseRevokeRequest { id: session.lease };
                    self.lease_revoke(by.to_request(revoke)).await.map(drop)
                }
                Some(place) => {
                    let resignation = delete_if_unchanged(place.key.clone(), place.created);
                    self.txn(by.to_request(resignation)).await.map(drop)
                }
                None => return,
            };
            match left.map_err(|status| status.code()) {
                // There was no leader, or it changed.
                Err(Code::Unavailable | Code::DeadlineExceeded | Code::Unknown) => {}
                Ok(()) | Err(_) => return,
            }
            // Answered once there is a leader again.
            let _ = self.handle.read().await;
        }
    }

    pub(super) async fn txn_as_caller(
        &self,
        by: &CallerIdentity,
        txn: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        Ok(self.txn(by.to_request(txn)).await.map_err(to_unknown_error)?.into_inner())
    }

    pub(super) async fn range_as_caller(
        &self,
        by: &CallerIdentity,
        range: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        Ok(self.range(by.to_request(range)).await.map_err(to_unknown_error)?.into_inner())
    }

    /// Watches keys, beginning with a revision, for as long as the caller may read them.
    pub(super) async fn follow(
        &self,
        by: &CallerIdentity,
        keys: Keys,
        start: i64,
    ) -> Result<KeyChanges, Status> {
        let permit = self.admit_watch(by, &keys).await.map_err(to_unknown_error)?;
        let stream = self.hub.open_for(Some(&by.account));
        stream.create(Watch { keys: Some(keys), start, ..Watch::default() }, permit);
        Ok(KeyChanges { stream, events: None, memory: by.account.charge(0), revision: 0 })
    }
}

/// The events of some keys, one by one.
pub(super) struct KeyChanges {
    stream: HubStream,
    /// The events that were received and not yet returned, and what they take.
    events: Option<EventSource>,
    memory: Charge,
    /// The revision in the header of the newest events.
    pub(super) revision: i64,
}

impl KeyChanges {
    /// The next event.
    pub(super) async fn next(&mut self) -> Result<Event, Status> {
        loop {
            if let Some(event) = self.next_received().await? {
                return Ok(event);
            }
            let delivery = match poll_fn(|cx| self.stream.poll_outgoing(cx)).await {
                Some(Outgoing::Whole(delivery)) => delivery,
                Some(Outgoing::Stored(stored)) => {
                    self.revision = stored.revision;
                    self.events =
                        Some(EventSource::History(stored.into_events(), self.stream.states()));
                    continue;
                }
                // The member stops, and its watches end first.
                None => return Err(refusal::status(Refusal::Stopped)),
            };
            self.memory.set(memory_of(&delivery));
            match delivery.answer {
                WatchResponse::Events { events, .. } => {
                    self.revision = delivery.revision;
                    self.events = Some(EventSource::Memory { events, next: 0 });
                }
                WatchResponse::Canceled { compacted, .. } if compacted > 0 => {
                    return Err(to_unknown_error(refusal::status(Refusal::Compacted)));
                }
                WatchResponse::Canceled { reason, .. } | WatchResponse::Refused { reason } => {
                    return Err(Status::unknown(reason));
                }
                WatchResponse::Created | WatchResponse::Progress => {}
            }
        }
    }

    /// Waits until the key is worth another read.
    async fn until_deleted_or_compacted(&mut self) -> Result<(), Status> {
        loop {
            match self.next().await {
                Ok(event) if !event.tombstone => {}
                Err(why) if why.message() != refusal::status(Refusal::Compacted).message() => {
                    return Err(why);
                }
                Ok(_) | Err(_) => return Ok(()),
            }
        }
    }

    /// The next event of the last response, if it has any left.
    async fn next_received(&mut self) -> Result<Option<Event>, Status> {
        let mut next = None;
        while let Some(events) = self.events.as_mut().filter(|_| next.is_none()) {
            if matches!(events, EventSource::History(..)) {
                self.memory.account().turn().await;
            }
            let read =
                events.read(|event| next.is_none() && next.replace(event.copied(false)).is_none());
            read.map_err(|_| to_unknown_error(refusal::status(Refusal::Compacted)))?;
            if events.is_done() {
                self.events = None;
                self.memory.set(0);
            }
        }
        Ok(next)
    }
}

/// An error of an underlying call, as clients get it.
pub(super) fn to_unknown_error(status: Status) -> Status {
    match status.code() {
        Code::DeadlineExceeded => status,
        _ => Status::unknown(status.message()),
    }
}

/// The queue below a name.
pub(super) fn queue_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of a lease in a queue: its id as Go writes it in hexadecimal.
fn lease_queue_key(queue: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [queue, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// The keys of a queue.
pub(super) fn queue_key_range(queue: Bytes) -> Keys {
    let end = queue_prefix_end(&queue);
    keys(queue, end)
}

/// The end of a queue's range: its prefix ends with a slash, and `0` is the next byte.
fn queue_prefix_end(queue: &[u8]) -> Bytes {
    let name = queue.split_last().map_or(&[][..], |(_slash, name)| name);
    [name, b"0"].concat().into()
}

/// A request for the oldest key in a queue.
pub(super) fn oldest(queue: Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: queue_prefix_end(&queue),
        key: queue,
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend.into(),
        sort_target: pb::range_request::SortTarget::Create.into(),
        ..Default::default()
    }
}

/// Compares whether a key was created at this revision; zero means that it does not exist.
pub(super) fn compare_create_revision(key: Bytes, created: i64) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        target_union: Some(TargetUnion::CreateRevision(created)),
        ..Default::default()
    }
}

/// Deletes a key if it is still the one that was created at this revision.
pub(super) fn delete_if_unchanged(key: Bytes, created: i64) -> pb::TxnRequest {
    let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    let request = Some(pb::request_op::Request::RequestDeleteRange(delete));
    pb::TxnRequest {
        compare: vec![compare_create_revision(key, created)],
        success: vec![pb::RequestOp { request }],
        ..Default::default()
    }
}

pub(super) fn write(put: pb::PutRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
}

fn read(range: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) }
}

fn range_of(op: &pb::ResponseOp) -> Option<&pb::RangeResponse> {
    match &op.response {
        Some(pb::response_op::Response::ResponseRange(range)) => Some(range),
        _ => None,
    }
}

fn first_of(range: &pb::RangeResponse) -> Option<Fields<'_>> {
    range.kvs.first().map(|Stored(bytes)| record::fields(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_named_as_go_names_it() {
        assert_eq!(lease_queue_key(&queue_of(b"a"), 0x1f), "a/1f");
        assert_eq!(lease_queue_key(&queue_of(b""), -0x1f), "/-1f");
        assert_eq!(queue_prefix_end(&queue_of(b"a\xff")), &b"a\xff0"[..]);
    }
}
