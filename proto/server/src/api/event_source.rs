//! Reads the events of a watch response in bounded steps, from memory or from the history.

use crate::node::hub::SharedStates;
use keel_core::Event;
use keel_core::watch::EventSpan;
use keel_wire::messages::wire::Change;
use std::sync::Arc;
use tonic::Status;

/// The events that are not read yet.
#[derive(Debug)]
pub(super) enum EventSource {
    Memory { events: Arc<[Event]>, next: usize },
    History(EventSpan, SharedStates),
}

/// Events as the fields of a response, encoded in parts of any size. Between two parts nothing refers to a
/// version in the history, so a client that stops within a large value does not keep it in memory.
#[derive(Debug)]
pub(super) struct EventFields {
    source: EventSource,
    prev_kv: bool,
    /// The bytes of the next event that are encoded already.
    begun: usize,
    /// The bytes that are not encoded yet.
    left: usize,
}

/// Ends a stream whose unread events are gone. With this code clients resume their watches, and then learn
/// which of them the compaction has ended.
pub(super) fn overtaken() -> Status {
    Status::unavailable("etcdserver: unread events of the watch stream have been compacted")
}

impl EventSource {
    pub(super) fn is_done(&self) -> bool {
        match self {
            EventSource::Memory { events, next } => *next == events.len(),
            EventSource::History(span, _) => span.is_done(),
        }
    }

    /// As [`EventSpan::read`].
    pub(super) fn read(&mut self, mut take: impl FnMut(&Event) -> bool) -> Result<(), Status> {
        match self {
            EventSource::Memory { events, next } => {
                *next += events[*next..].iter().take_while(|event| take(event)).count();
                Ok(())
            }
            EventSource::History(span, states) => {
                states.read(|states| span.read(states, take)).map_err(|_| overtaken())
            }
        }
    }
}

impl EventFields {
    /// For events whose fields have `len` bytes.
    pub(super) fn new(source: EventSource, prev_kv: bool, len: usize) -> EventFields {
        EventFields { source, prev_kv, begun: 0, left: len }
    }

    /// The bytes that are not encoded yet.
    pub(super) fn left(&self) -> usize {
        self.left
    }

    /// One step: appends the next bytes, at most so many.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>, max: usize) -> Result<(), Status> {
        let (before, max) = (out.len(), max.min(self.left));
        out.reserve_exact(max);
        let EventFields { source, prev_kv, begun, .. } = self;
        source.read(|event| {
            let (mut len, mut skipped) = (0, *begun);
            Change::each_part_of_field(event, *prev_kv, &mut |part| {
                len += part.len();
                let new = part.get(skipped..).unwrap_or_default();
                skipped -= part.len() - new.len();
                let new = &new[..new.len().min(before + max - out.len())];
                out.extend_from_slice(new);
                *begun += new.len();
            });
            let is_complete = *begun == len;
            if is_complete {
                *begun = 0;
            }
            is_complete
        })?;
        self.left -= out.len() - before;
        // The length has been sent. A snapshot that was installed since has the same events, but the
        // client must not get a wrong message if it does not.
        match self.left == 0 && self.begun > 0 || self.left > 0 && self.source.is_done() {
            true => Err(overtaken()),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{LeaseId, Revision};
    use keel_wire::messages::wire::etcdserverpb as pb;
    use prost::Message;

    #[test]
    fn parts_of_any_size_are_the_bytes_of_the_whole() {
        let event = |(len, tombstone): (usize, bool)| Event {
            revision: Revision { main: 300, sub: 0 },
            tombstone,
            record: vec![1; len].into(),
            key: "k".into(),
            prev: Some(vec![2; 2 * len].into()),
            lease_before: LeaseId::NONE,
        };
        let events: Arc<[Event]> =
            [(3, true), (500, false), (0, false), (127, true)].map(event).into();
        for (max, prev_kv) in [(1, true), (7, false), (508, true), (1 << 20, true)] {
            let changes = events.iter().map(|event| Change::of(event, prev_kv)).collect();
            let whole = pb::WatchResponse { events: changes, ..Default::default() }.encode_to_vec();
            let source = EventSource::Memory { events: events.clone(), next: 0 };
            let (mut fields, mut sent) =
                (EventFields::new(source, prev_kv, whole.len()), Vec::new());
            while fields.left() > 0 {
                let before = sent.len();
                fields.encode(&mut sent, max).expect("they are in memory");
                assert!((1..=max).contains(&(sent.len() - before)));
            }
            assert!(sent == whole, "in parts of {max}");
        }
    }
}
