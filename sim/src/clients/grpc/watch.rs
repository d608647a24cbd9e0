//! The watch model's requests and events as gRPC messages.

use crate::judge::invariants::committed::{Change, key_text};
use crate::judge::invariants::watch::{ObservedChange, ObservedWatch};
use bytes::Bytes;
use keel_core::LeaseId;
use keel_core::command::Keys;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use pb::watch_create_request::FilterType;

/// The request that resumes a watch.
pub(crate) fn create_request(watch: &ObservedWatch) -> pb::WatchCreateRequest {
    let request = &watch.watch_request;
    let end = Bytes::from_static(b"\0");
    let (key, range_end) = match request.keys.clone() {
        Keys::One(key) => (key, Bytes::new()),
        Keys::Span { from, to } => (from, to),
        Keys::From(from) => (from, end),
        Keys::All => (end.clone(), end),
    };
    let mut filters = Vec::new();
    if request.no_put {
        filters.push(FilterType::Noput.into());
    }
    if request.no_delete {
        filters.push(FilterType::Nodelete.into());
    }
    pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: watch.next(),
        progress_notify: true,
        filters,
        prev_kv: request.prev_kv,
        watch_id: 0,
        fragment: request.fragment,
    }
}

/// Converts an event. Events do not tell their sub revision, so it is left at zero.
pub(crate) fn observed_change(event: &mvccpb::Event) -> ObservedChange {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let kv = event.kv.clone().unwrap_or_default();
    let deleted = event.r#type == mvccpb::event::EventType::Delete as i32;
    let change = Change {
        key: key_text(&kv.key),
        value: (!deleted).then(|| text(&kv.value)),
        lease: if deleted { LeaseId::NONE } else { LeaseId(kv.lease) },
    };
    let prev = event.prev_kv.as_ref().map(|prev| (text(&prev.value), prev.mod_revision));
    ObservedChange { at: (kv.mod_revision, 0), change, prev }
}
