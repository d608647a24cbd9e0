//! A response that is too large to hold passes through one event at a time, as its client reads. It stays one
//! message, since a revision is atomic for a client that has not asked for fragments.
//!
//! That ties up a feed for one watcher. So the watchers of a shared watch each fetch it on their private feed.

use super::client::{Watcher, raise};
use super::feed::Feed;
use super::hub::WatchHub;
use crate::grpc::message::MessageFields;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::mem::take;
use std::rc::Rc;
use tonic::Status;

/// The memory that it takes: an event with two of the largest values by default, and what waits for the client.
pub(super) const PASSING_BYTES: usize = 4 << 20;

/// `created: false` in two bytes and in three. A message's length is sent before its keys lose the namespace, so
/// these make up for that.
const PADDING: [&[u8]; 2] = [&[0x18, 0], &[0x18, 0x80, 0]];

/// Such a response while it arrives.
pub(super) struct OversizedResponse<'a> {
    hub: &'a Rc<WatchHub>,
    fields: MessageFields<'a>,
    /// The fields before the events.
    head: pb::WatchResponse,
}

/// One of its events, as a field for the client.
struct PassingEvent {
    revision: i64,
    encoded: Vec<u8>,
}

impl<'a> OversizedResponse<'a> {
    pub(super) fn new(hub: &'a Rc<WatchHub>, fields: MessageFields<'a>) -> OversizedResponse<'a> {
        OversizedResponse { hub, fields, head: pb::WatchResponse::default() }
    }

    /// Reads it to its end, and drops the events that nobody on this feed takes.
    pub(super) async fn dispatch(mut self, feed: &Feed) -> Result<(), Status> {
        while let Some(event) = self.next_event().await? {
            let watch = feed.watches.borrow().get(&self.head.watch_id).cloned();
            let Some(watch) = watch else { continue };
            self.hub.observe(self.head.header.unwrap_or_default());
            if watch.subject.is_shareable() {
                self.hub.isolate(&watch, event.revision);
                continue;
            }
            let watcher = watch.watchers.borrow().values().next().cloned();
            let watcher = watcher.expect("a private watch has one watcher");
            if event.revision >= watcher.next.get() {
                feed.stream.borrow_mut().is_within_revision = true;
                self.pass_on(event, &watcher).await?;
                feed.stream.borrow_mut().is_within_revision = self.head.fragment;
                raise(&watch.next, watcher.next.get());
            }
        }
        Ok(())
    }

    /// Sends an event and all that follow it as one message.
    async fn pass_on(&mut self, first: PassingEvent, watcher: &Watcher) -> Result<(), Status> {
        let (client, mut unsent) = (&watcher.client, first.encoded.len() + self.fields.left());
        let head = pb::WatchResponse { watch_id: watcher.id, ..self.head.clone() };
        client.begin_response(&head, unsent + PADDING[0].len());
        let (mut last, mut next) = (first.revision, Some(first));
        while let Some(PassingEvent { revision, mut encoded }) = next {
            let missing =
                unsent.checked_sub(encoded.len() + self.fields.left()).ok_or_else(malformed)?;
            encoded.extend(PADDING[0].repeat(missing / 2));
            (last, unsent) = (revision, unsent - encoded.len());
            client.outbox.push([encoded.into()]);
            while !client.has_read_most() {
                client.outbox.drained().await;
            }
            next = self.next_event().await?;
        }
        let padding = [&PADDING[0].repeat(unsent / 2), PADDING[unsent % 2]].concat();
        client.end_response(&head, [padding.into()]);
        watcher.advance(last + i64::from(!head.fragment));
        Ok(())
    }

    async fn next_event(&mut self) -> Result<Option<PassingEvent>, Status> {
        while self.fields.left() > 0 {
            self.head.merge(self.fields.next().await?).map_err(|_| malformed())?;
            self.hub.namespace.watched(&mut self.head);
            if let Some(event) = self.head.events.first() {
                let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
                let alone =
                    pb::WatchResponse { events: take(&mut self.head.events), ..Default::default() };
                return Ok(Some(PassingEvent { revision, encoded: alone.encode_to_vec() }));
            }
        }
        Ok(None)
    }
}

fn malformed() -> Status {
    Status::internal("a watch response is malformed")
}
