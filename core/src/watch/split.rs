//! Splits events into responses. A revision is split only if the client allows it.

use super::{HubConfig, Watch};
use crate::basics::varint;
use crate::command::Event;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The encoded size of a response without events, rounded up.
pub(super) const ANSWER_COST: usize = 64;

/// The events of one response.
#[derive(Clone, Debug)]
pub(super) struct EventBatch {
    pub(super) events: Arc<[Event]>,
    /// The encoded size, rounded up.
    pub(super) cost: usize,
    /// The revision of the first event.
    pub(super) first: i64,
    /// The revision of the last event.
    pub(super) last: i64,
    /// Whether it continues a revision that the previous response started.
    pub(super) continues: bool,
    /// Whether the next response continues its last revision.
    pub(super) fragment: bool,
}

/// The options that determine how events are split. Watches with equal options share their
/// responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SplitOptions {
    no_put: bool,
    no_delete: bool,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
}

impl SplitOptions {
    pub(super) fn of(watch: &Watch) -> SplitOptions {
        SplitOptions {
            no_put: watch.no_put,
            no_delete: watch.no_delete,
            prev_kv: watch.prev_kv,
            fragment: watch.fragment,
        }
    }

    /// Whether the watch wants this kind of event.
    pub(super) fn wants(self, is_deletion: bool) -> bool {
        if is_deletion { !self.no_delete } else { !self.no_put }
    }

    /// The responses for the events at `hits`, from revision `from` on.
    ///
    /// Revisions are combined up to `answer_bytes`. A larger revision is sent in one response, or,
    /// with `fragment`, is split where the response would reach `fragment_bytes`.
    pub(super) fn pieces(
        self,
        events: &[Event],
        hits: &[u32],
        from: i64,
        bounds: &HubConfig,
    ) -> Vec<EventBatch> {
        let chosen = hits.iter().map(|hit| &events[*hit as usize]);
        let chosen =
            chosen.filter(|event| event.revision.main >= from && self.wants(event.tombstone));
        let chosen: Vec<&Event> = chosen.collect();
        let mut pieces = Vec::new();
        let (mut start, mut end, mut cost) = (0, 0, ANSWER_COST);
        for revision in chosen.chunk_by(|a, b| a.revision.main == b.revision.main) {
            let more: usize = revision.iter().map(|event| self.cost(event)).sum();
            if end > start && cost + more > bounds.answer_bytes {
                pieces.push(self.piece(&chosen[start..end], cost));
                (start, cost) = (end, ANSWER_COST);
            }
            end += revision.len();
            cost += more;
            if self.fragment && cost >= bounds.fragment_bytes && end - start > 1 {
                self.fragments(&chosen[start..end], bounds.fragment_bytes, &mut pieces);
                (start, cost) = (end, ANSWER_COST);
            }
        }
        if end > start {
            pieces.push(self.piece(&chosen[start..end], cost));
        }
        pieces
    }

    /// Splits events into responses that are as large as possible but stay below `bound`. An event
    /// that reaches the bound alone gets a response of its own.
    fn fragments(self, events: &[&Event], bound: usize, pieces: &mut Vec<EventBatch>) {
        let first = pieces.len();
        let (mut start, mut cost) = (0, ANSWER_COST);
        for (at, event) in events.iter().enumerate() {
            let more = self.cost(event);
            if at > start && cost + more >= bound {
                pieces.push(self.piece(&events[start..at], cost));
                (start, cost) = (at, ANSWER_COST);
            }
            cost += more;
        }
        pieces.push(self.piece(&events[start..], cost));
        let last = pieces.len() - 1;
        for (at, piece) in pieces.iter_mut().enumerate().skip(first) {
            piece.continues = at > first;
            piece.fragment = at < last;
        }
    }

    pub(super) fn cost(self, event: &Event) -> usize {
        event_cost(event, self.prev_kv)
    }

    fn piece(self, events: &[&Event], cost: usize) -> EventBatch {
        let (first, last) = (events.first(), events.last());
        let first = first.expect("a piece has events").revision.main;
        let last = last.expect("a piece has events").revision.main;
        let wanted = |event: &Event| event.prev.as_ref().filter(|_| self.prev_kv).cloned();
        let events = events.iter().map(|event| event.with_previous(wanted(event))).collect();
        EventBatch { events, cost, first, last, continues: false, fragment: false }
    }
}

/// The encoded size of an event in a response.
pub(super) fn event_cost(event: &Event, prev_kv: bool) -> usize {
    let mut kv = event.record.len();
    let mut inside = 0;
    if event.tombstone {
        kv += 1 + varint::size(event.revision.main.unsigned_abs()); // The `mod_revision` is added.
        inside += 2;
    }
    inside += field_size(kv);
    if let Some(prev) = event.prev.as_ref().filter(|_| prev_kv) {
        inside += field_size(prev.len());
    }
    field_size(inside)
}

/// The encoded size of a field with `len` bytes: a tag of one byte, the length, and the data.
fn field_size(len: usize) -> usize {
    1 + varint::size(len as u64) + len
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Revision;
    use alloc::vec;
    use bytes::Bytes;

    const ALL: SplitOptions =
        SplitOptions { no_put: false, no_delete: false, prev_kv: true, fragment: true };

    /// Writes a length-delimited protobuf field.
    fn put(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
        out.push(tag);
        put_number(out, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }

    fn put_number(out: &mut Vec<u8>, mut number: u64) {
        while number > 127 {
            out.push(number as u8 | 128);
            number >>= 7;
        }
        out.push(number as u8);
    }

    /// The event as a field of the response.
    fn encoded(event: &Event) -> Vec<u8> {
        let mut kv = event.record.to_vec();
        let mut inside = Vec::new();
        if event.tombstone {
            inside.extend([0x08, 1]);
            kv.push(0x18);
            put_number(&mut kv, event.revision.main as u64);
        }
        put(&mut inside, 0x12, &kv);
        if let Some(prev) = &event.prev {
            put(&mut inside, 0x1a, prev);
        }
        let mut field = Vec::new();
        put(&mut field, 0x5a, &inside);
        field
    }

    fn event(main: i64, tombstone: bool, len: usize, prev: Option<usize>) -> Event {
        let zeros = |len| Bytes::from(vec![0; len]);
        let (record, prev) = (zeros(len), prev.map(zeros));
        let (revision, lease_before) = (Revision { main, sub: 0 }, crate::basics::LeaseId::NONE);
        Event { revision, tombstone, key: zeros(1), record, prev, lease_before }
    }

    #[test]
    fn an_event_costs_what_it_has_bytes() {
        for len in [0, 1, 100, 121, 122, 123, 124, 127, 128, 16_383, 16_384, 2_097_152] {
            for main in [1, 127, 128, i64::MAX] {
                for prev in [None, Some(0), Some(127), Some(128), Some(16_384)] {
                    for tombstone in [false, true] {
                        let event = event(main, tombstone, len, prev);
                        assert_eq!(ALL.cost(&event), encoded(&event).len(), "{event:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn pieces_stay_below_their_bounds() {
        let events: Vec<_> = (0..100).map(|n| event(n / 7, false, 90, None)).collect();
        let hits: Vec<u32> = (0..100).collect();
        let bounds = HubConfig { answer_bytes: 1500, fragment_bytes: 500, ..HubConfig::default() };
        for fragment in [false, true] {
            let cut = SplitOptions { fragment, ..ALL };
            let pieces = cut.pieces(&events, &hits, 0, &bounds);
            let bound = if fragment { bounds.fragment_bytes } else { bounds.answer_bytes };
            assert!(pieces.iter().all(|piece| piece.cost < bound));
            let joined: Vec<_> = pieces.iter().flat_map(|piece| piece.events.to_vec()).collect();
            assert_eq!(joined, events);
            for pair in pieces.windows(2) {
                assert_eq!(pair[0].fragment, pair[1].continues);
                assert!(pair[0].fragment || pair[0].last < pair[1].first);
            }
        }
    }
}
