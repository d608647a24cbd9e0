//! Responses whose events stay in the history until the client takes them.
//!
//! They cost the same small memory however large they are. If the client is so slow that none of the
//! [`ReadableStates`] has them any more, the read fails and its stream has to end.

use super::readable::{ReadableStates, Readers};
use super::split::{ANSWER_COST, SplitOptions};
use super::{Delivery, StreamId, Watch, WatchResponse};
use crate::basics::Revision;
use crate::command::{Event, Keys, Refusal};
use crate::store::mvcc::KvView;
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
    /// The revision for the header; see [`Delivery::revision`].
    pub revision: i64,
    /// As [`Delivery::cost`].
    pub cost: usize,
    /// The events that are not yet counted for a response.
    rest: EventSpan,
    /// The start of the next response, and what is counted of it.
    counted: (Revision, EventsSize),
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
    pub(super) filter: EventFilter,
    /// What is not read yet.
    pub(super) revisions: Range<Revision>,
    /// The revision that was compacted when it was made; see [`without_compacted`].
    pub(super) compacted: i64,
    pub(super) scan_max: usize,
    pub(super) _reader: Readers,
}

/// Which changes a watch wants.
#[derive(Clone, Debug)]
pub(super) struct EventFilter {
    keys: Arc<Keys>,
    options: SplitOptions,
}

/// The number of some events, and their encoded size in a response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventsSize {
    pub(super) count: usize,
    pub(super) bytes: usize,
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
    /// The same events as a delivery has, given the span for some revisions; `None` if they are compacted.
    pub(super) fn in_place_of(
        delivery: &Delivery,
        span: impl FnOnce(Range<Revision>) -> EventSpan,
    ) -> Option<StoredDelivery> {
        let Delivery { stream, id, revision, cost, .. } = *delivery;
        let WatchResponse::Events { events, fragment, .. } = &delivery.answer else { return None };
        let (first, last) = (events.first()?.revision, events.last()?.revision);
        let rest = span(first..Revision { sub: last.sub + 1, ..last });
        let size = EventsSize { count: events.len(), bytes: delivery.events_len() };
        let (compacted, counted) = (rest.compacted, (first, EventsSize::default()));
        let (fragment_bytes, is_fragment) = (usize::MAX, *fragment);
        let stored = StoredDelivery {
            stream,
            id,
            revision,
            cost,
            rest,
            counted,
            fragment_bytes,
            is_fragment,
        };
        match first.main.cmp(&compacted) {
            core::cmp::Ordering::Less => None,
            // They may lose previous versions.
            core::cmp::Ordering::Equal => Some(stored),
            core::cmp::Ordering::Greater => Some(stored.with_size(size)),
        }
    }

    /// All events that a watch gets of one revision.
    pub(super) fn of_revision(
        (stream, id): (StreamId, i64),
        revision: i64,
        (events, size): (EventSpan, EventsSize),
        fragment_bytes: usize,
    ) -> StoredDelivery {
        let may_split = events.filter.options.fragment;
        let stored = StoredDelivery {
            stream,
            id,
            revision,
            cost: ANSWER_COST,
            counted: (events.revisions.start, EventsSize::default()),
            rest: events,
            fragment_bytes,
            is_fragment: false,
        };
        if may_split { stored } else { stored.with_size(size) }
    }

    /// As one response, which need not be counted.
    fn with_size(mut self, size: EventsSize) -> StoredDelivery {
        (self.counted.1, self.rest.revisions.start) = (size, self.rest.revisions.end);
        self
    }

    /// The revision of the last event.
    #[doc(hidden)]
    #[must_use]
    pub fn last_revision(&self) -> i64 {
        self.rest.revisions.end.main
    }

    /// Whether all responses are cut.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_done() && self.counted.1.count == 0
    }

    /// One bounded step in finding the size of the next response, which precedes its bytes on the wire.
    /// Returns the response when that is known.
    pub fn cut(&mut self, states: &ReadableStates) -> Result<Option<StoredResponse>, Refusal> {
        let (options, bound) = (self.rest.filter.options, self.fragment_bytes);
        let EventsSize { count, bytes } = &mut self.counted.1;
        let mut is_full = false;
        self.rest.read(states, |event| {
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
        let (start, EventsSize { count, bytes }) =
            core::mem::replace(&mut self.counted, (end, EventsSize::default()));
        let events = EventSpan { revisions: start..end, ..self.rest.clone() };
        // It is better not to begin a response than to break it off.
        events.view_in(states)?;
        let fragment = is_full || self.is_fragment;
        Ok(Some(StoredResponse { events, count, bytes, prev_kv: options.prev_kv, fragment }))
    }

    /// All its events, for a reader that does not send them on.
    #[must_use]
    pub fn into_events(self) -> EventSpan {
        EventSpan { revisions: self.counted.0..self.rest.revisions.end, ..self.rest }
    }

    /// Reads all its responses into memory at once. The first of them has the cost.
    pub fn load(mut self, states: &ReadableStates) -> Result<Vec<Delivery>, Refusal> {
        let mut deliveries = Vec::new();
        while !self.is_done() {
            let Some(mut response) = self.cut(states)? else { continue };
            let (options, mut events) = (response.events.filter.options, Vec::new());
            while !response.events.is_done() {
                response.events.read(states, |event| {
                    events.push(event.copied(options.prev_kv));
                    true
                })?;
            }
            let StoredResponse { count, bytes, prev_kv, fragment, .. } = response;
            let read = (events.len(), events.iter().map(|event| options.cost(event)).sum());
            assert_eq!(read, (count, bytes), "a response has the size that it announces");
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
    /// Whether all events are read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.revisions.is_empty()
    }

    /// One bounded step: passes on the next events until `take` returns `false`. That event comes again in
    /// the next step. The events are slices of the store, so a clone may keep a removed file on the disk.
    pub fn read(
        &mut self,
        states: &ReadableStates,
        mut take: impl FnMut(&Event) -> bool,
    ) -> Result<(), Refusal> {
        if self.is_done() {
            return Ok(());
        }
        let (view, Range { start, end }) = (self.view_in(states)?, self.revisions.clone());
        let EventFilter { keys, options } = &self.filter;
        let changes = view.changes(start).take_while(|change| change.revision() < end);
        let left = changes.enumerate().find(|(nth, change)| {
            let is_wanted = || options.wants(change.is_deletion()) && keys.contain(change.key());
            *nth == self.scan_max
                || is_wanted() && !take(&without_compacted(change.event(), self.compacted))
        });
        self.revisions.start = left.map_or(end, |(_, change)| change.revision());
        Ok(())
    }

    /// A state that has the unread events, and the previous versions that they need.
    pub(super) fn view_in<'a>(&self, states: &'a ReadableStates) -> Result<&'a KvView, Refusal> {
        let Range { start, end } = self.revisions;
        let needs_previous = self.filter.options.prev_kv && start.main > self.compacted;
        let oldest = start.main - i64::from(needs_previous);
        let has_all = |view: &&KvView| view.compacted() <= oldest && view.revision() >= end.main;
        states.iter().find(has_all).ok_or(Refusal::Compacted)
    }
}

/// An event of the compacted revision has no previous version, as in etcd. The history has that until the
/// compaction reaches it, but a response must be the same each time that it is read.
pub(super) fn without_compacted(mut event: Event, compacted: i64) -> Event {
    event.prev.take_if(|_| event.revision.main <= compacted);
    event
}
