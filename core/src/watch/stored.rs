//! Responses whose events stay in the history until the client takes them.
//!
//! They cost the same small memory however large they are. They are read from the newest state, so a client
//! that reads nothing keeps no old one alive either. If a compaction overtakes such a client, the read fails
//! and its stream has to end.

use super::split::{ANSWER_COST, SplitOptions};
use super::{Delivery, HubConfig, StreamId, Watch, WatchResponse};
use crate::command::{Event, Keys, Refusal};
use crate::mvcc::KvView;
use crate::types::Revision;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

/// What a hub has for a stream.
#[derive(Clone, Debug)]
pub enum Outgoing {
    /// A response that is in memory.
    Whole(Delivery),
    /// Events that are in the history.
    Stored(Box<StoredDelivery>),
}

/// Events for a watch, which become one response or the fragments of one.
#[derive(Clone, Debug)]
pub struct StoredDelivery {
    /// The stream.
    pub stream: StreamId,
    /// The watch's id.
    pub id: i64,
    /// The store's revision, for the header.
    pub revision: i64,
    /// As [`Delivery::cost`].
    pub cost: usize,
    /// The events that are not yet counted for a response.
    rest: EventSpan,
    /// The start of the response that is being counted, and its events and bytes so far.
    counted: (Revision, usize, usize),
    /// The encoded size at which a response is split.
    fragment_bytes: usize,
    /// Whether more events of the last revision follow in another delivery.
    is_fragment: bool,
}

/// One response of a [`StoredDelivery`].
#[derive(Clone, Debug)]
pub struct StoredResponse {
    /// Its events.
    pub events: EventSpan,
    /// Their number.
    pub count: usize,
    /// Their encoded size in a response.
    pub bytes: usize,
    /// Whether they include the previous version.
    pub prev_kv: bool,
    /// Whether more events of the last revision follow in the next response.
    pub fragment: bool,
}

/// The events of a watch in a part of the history.
#[derive(Clone, Debug)]
pub struct EventSpan {
    filter: EventFilter,
    /// What is not read yet.
    revisions: Range<Revision>,
    scan_max: usize,
    /// The state to read from, if a compaction may remove previous versions from the newest one.
    view: Option<KvView>,
}

/// Which changes a watch wants.
#[derive(Clone, Debug)]
pub(super) struct EventFilter {
    keys: Arc<Keys>,
    options: SplitOptions,
}

impl Outgoing {
    /// The stream that it is for.
    #[must_use]
    pub fn stream(&self) -> StreamId {
        match self {
            Outgoing::Whole(delivery) => delivery.stream,
            Outgoing::Stored(stored) => stored.stream,
        }
    }
}

impl EventFilter {
    pub(super) fn new(keys: Arc<Keys>, watch: &Watch) -> EventFilter {
        EventFilter { keys, options: SplitOptions::of(watch) }
    }
}

impl StoredDelivery {
    /// The same events as a delivery has; `None` if `view` has lost them.
    pub(super) fn in_place_of(
        delivery: &Delivery,
        filter: EventFilter,
        view: &KvView,
        config: &HubConfig,
    ) -> Option<StoredDelivery> {
        let Delivery { stream, id, revision, cost, .. } = *delivery;
        let WatchResponse::Events { events, fragment, .. } = &delivery.answer else { return None };
        let (first, last) = (events.first()?.revision, events.last()?.revision);
        (first.main >= view.compacted()).then(|| StoredDelivery {
            stream,
            id,
            revision,
            cost,
            rest: EventSpan::new(filter, first..after(last), view, config),
            counted: (first, 0, 0),
            fragment_bytes: usize::MAX,
            is_fragment: *fragment,
        })
    }

    /// All events that a watch gets of one revision.
    pub(super) fn of_revision(
        (stream, id): (StreamId, i64),
        revision: i64,
        events: EventSpan,
        config: &HubConfig,
    ) -> StoredDelivery {
        let may_split = events.filter.options.fragment;
        StoredDelivery {
            stream,
            id,
            revision,
            cost: ANSWER_COST,
            counted: (events.revisions.start, 0, 0),
            rest: events,
            fragment_bytes: if may_split { config.fragment_bytes } else { usize::MAX },
            is_fragment: false,
        }
    }

    /// Lets go of the old state if the newest one has all of the events.
    pub(super) fn release_view(&mut self, newest: &KvView) {
        if self.rest.is_intact_in(newest) {
            self.rest.view = None;
        }
    }

    /// Whether all responses are cut.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_done()
    }

    /// One bounded step in finding the size of the next response, which precedes its bytes on the wire.
    /// Returns the response when that is known.
    pub fn cut(&mut self, newest: &KvView) -> Result<Option<StoredResponse>, Refusal> {
        let (options, bound) = (self.rest.filter.options, self.fragment_bytes);
        let (_, count, bytes) = &mut self.counted;
        let mut is_full = false;
        self.rest.read(newest, |event| {
            let more = options.cost(event);
            is_full = *count > 0 && ANSWER_COST + *bytes + more >= bound;
            if !is_full {
                (*count, *bytes) = (*count + 1, *bytes + more);
            }
            !is_full
        })?;
        if *count == 0 || !is_full && !self.rest.is_done() {
            return Ok(None);
        }
        let end = self.rest.revisions.start;
        let (start, count, bytes) = core::mem::replace(&mut self.counted, (end, 0, 0));
        let events = EventSpan { revisions: start..end, ..self.rest.clone() };
        let fragment = is_full || self.is_fragment;
        Ok(Some(StoredResponse { events, count, bytes, prev_kv: options.prev_kv, fragment }))
    }

    /// All its events, for a reader that does not send them on.
    #[must_use]
    pub fn into_events(self) -> EventSpan {
        EventSpan { revisions: self.counted.0..self.rest.revisions.end, ..self.rest }
    }

    /// Reads all its responses into memory at once. The first of them has the cost.
    pub fn load(mut self, newest: &KvView) -> Result<Vec<Delivery>, Refusal> {
        let mut deliveries = Vec::new();
        while !self.is_done() {
            let Some(mut response) = self.cut(newest)? else { continue };
            let mut events = Vec::with_capacity(response.count);
            while !response.events.is_done() {
                response.events.read(newest, |event| {
                    events.push(event.clone());
                    true
                })?;
            }
            let StoredResponse { prev_kv, fragment, .. } = response;
            deliveries.push(Delivery {
                stream: self.stream,
                id: self.id,
                revision: self.revision,
                cost: core::mem::take(&mut self.cost),
                answer: WatchResponse::Events { events: events.into(), prev_kv, fragment },
            });
        }
        Ok(deliveries)
    }
}

impl EventSpan {
    pub(super) fn new(
        filter: EventFilter,
        revisions: Range<Revision>,
        view: &KvView,
        config: &HubConfig,
    ) -> EventSpan {
        EventSpan { filter, revisions, scan_max: config.scan_max, view: Some(view.clone()) }
    }

    /// Whether all events are read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.revisions.is_empty()
    }

    /// One bounded step: passes on the next events until `take` returns `false`. That event comes again in
    /// the next step. `newest` must be at least as new as the hub's state was.
    pub fn read(
        &mut self,
        newest: &KvView,
        mut take: impl FnMut(&Event) -> bool,
    ) -> Result<(), Refusal> {
        let view = match &self.view {
            Some(view) => view,
            None if self.is_intact_in(newest) => newest,
            None => return Err(Refusal::Compacted),
        };
        let (EventFilter { keys, options }, rest) = (&self.filter, &mut self.revisions);
        let end = rest.end;
        let changes = view.changes(rest.start).take_while(|change| change.revision() < end);
        for (nth, change) in changes.enumerate() {
            let is_wanted = || options.wants(change.is_deletion()) && keys.contain(change.key());
            if nth == self.scan_max || is_wanted() && !take(&change.event()) {
                rest.start = change.revision();
                return Ok(());
            }
        }
        rest.start = end;
        Ok(())
    }

    /// Whether a state has the unread events and their previous versions.
    fn is_intact_in(&self, view: &KvView) -> bool {
        view.compacted() < self.revisions.start.main
    }
}

fn after(revision: Revision) -> Revision {
    Revision { sub: revision.sub + 1, ..revision }
}
