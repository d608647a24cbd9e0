//! Copies the events that leave a hub.
//!
//! An event of the store may consist of slices of mapped files. A response waits for as long as its client does not
//! read, and would keep those files on the disk after their removal. So it gets copies, once it is certain to stay in
//! memory. All responses that are polled together share them.

use super::{Delivery, WatchResponse};
use crate::basics::Revision;
use crate::command::{Event, Record};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;

/// Where events come from, which tells what of them may be in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventOrigin {
    /// They have just been written, so only their previous versions may be.
    Batch,
    History,
}

/// A response whose events may be slices of files. Only [`EventCopies`] turns it into one that can leave the hub.
#[derive(Clone, Debug)]
pub(super) struct UncopiedDelivery {
    delivery: Delivery,
    origin: EventOrigin,
}

/// The copies that were made since the hub's queue was last empty.
#[derive(Clone, Debug, Default)]
pub(super) struct EventCopies {
    /// By the address of the original, which is kept so that no other list gets that address.
    lists: BTreeMap<usize, CopiedList>,
    records: BTreeMap<Revision, Record>,
    previous: BTreeMap<Revision, Record>,
}

#[derive(Clone, Debug)]
struct CopiedList {
    _original: Arc<[Event]>,
    copy: Arc<[Event]>,
}

impl UncopiedDelivery {
    pub(super) fn new(delivery: Delivery, origin: EventOrigin) -> UncopiedDelivery {
        UncopiedDelivery { delivery, origin }
    }

    /// For a look at its stream, its size and its revisions.
    pub(super) fn peek(&self) -> &Delivery {
        &self.delivery
    }
}

impl EventCopies {
    pub(super) fn copy(&mut self, uncopied: UncopiedDelivery) -> Delivery {
        let UncopiedDelivery { mut delivery, origin } = uncopied;
        if let WatchResponse::Events { events, prev_kv, .. } = &mut delivery.answer
            && (*prev_kv || origin == EventOrigin::History)
        {
            *events = self.copy_list(events, origin);
        }
        delivery
    }

    fn copy_list(&mut self, events: &Arc<[Event]>, origin: EventOrigin) -> Arc<[Event]> {
        let address = events.as_ptr().addr();
        if let Some(known) = self.lists.get(&address) {
            return Arc::clone(&known.copy);
        }
        let copy: Arc<[Event]> = events.iter().map(|it| self.copy_event(it, origin)).collect();
        if Arc::strong_count(events) > 1 {
            let (_original, copy) = (Arc::clone(events), Arc::clone(&copy));
            self.lists.insert(address, CopiedList { _original, copy });
        }
        copy
    }

    fn copy_event(&mut self, event: &Event, origin: EventOrigin) -> Event {
        let copy_once = |copies: &mut BTreeMap<Revision, Record>, record: &Record| {
            copies.entry(event.revision).or_insert_with(|| Record::copy_from_slice(record)).clone()
        };
        let prev = event.prev.as_ref().map(|prev| copy_once(&mut self.previous, prev));
        match origin {
            EventOrigin::Batch => event.with_previous(prev),
            EventOrigin::History => {
                event.with_versions(copy_once(&mut self.records, &event.record), prev)
            }
        }
    }
}
