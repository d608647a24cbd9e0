//! The events of a response, encoded once for all watchers.

use crate::grpc::namespace::Namespace;
use crate::grpc::window::EventMemory;
use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::encoding::{DecodeContext, decode_key, message};
use prost::{DecodeError, Message};

/// Encoded fields `events` of a `WatchResponse`. They count in the budget until the last client has read them.
pub(super) struct Events {
    encoded: Bytes,
    /// Each revision, and the offset of its first event.
    revisions: Vec<(i64, usize)>,
}

struct CountedEvents {
    encoded: Vec<u8>,
    _memory: EventMemory,
}

impl AsRef<[u8]> for CountedEvents {
    fn as_ref(&self) -> &[u8] {
        &self.encoded
    }
}

impl Events {
    /// Splits a response into its other fields and its events, which lose the namespace. One is decoded at a
    /// time: that of a deletion takes ten times its encoded size.
    pub(super) fn split(
        mut response: Bytes,
        namespace: &Namespace,
        memory: EventMemory,
    ) -> Result<(pb::WatchResponse, Events), DecodeError> {
        let mut head = pb::WatchResponse::default();
        let (mut encoded, mut revisions) = (Vec::with_capacity(response.len()), Vec::new());
        while !response.is_empty() {
            let (field, kind) = decode_key(&mut response)?;
            head.merge_field(field, kind, &mut response, DecodeContext::default())?;
            namespace.watched(&mut head);
            let Some(event) = head.events.pop() else { continue };
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            if revisions.last().is_none_or(|(last, _)| *last < revision) {
                revisions.push((revision, encoded.len()));
            }
            message::encode(field, &event, &mut encoded);
        }
        let encoded = Bytes::from_owner(CountedEvents { encoded, _memory: memory });
        Ok((head, Events { encoded, revisions }))
    }

    /// The first and the last revision.
    pub(super) fn span(&self) -> Option<(i64, i64)> {
        Some((self.revisions.first()?.0, self.revisions.last()?.0))
    }

    /// Those from a revision on, if there are any.
    pub(super) fn since(&self, revision: i64) -> Option<Bytes> {
        let first = self.revisions.partition_point(|(at, _)| *at < revision);
        self.revisions.get(first).map(|(_, offset)| self.encoded.slice(offset..))
    }
}
