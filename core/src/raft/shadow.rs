//! What a [shadow](crate::membership::shadow) does unlike other learners.

use super::{Body, Raft};
use crate::basics::{Index, NodeId};
use bytes::Bytes;

impl Raft {
    pub(crate) fn is_shadow(&self) -> bool {
        self.is_shadow
    }

    /// Makes a shadow that has been promoted an ordinary member, and returns whether it did. A voter that held
    /// back could block every election, since it may have the longest log.
    pub(crate) fn end_shadow_if_promoted(&mut self) -> bool {
        let is_promoted = self.is_shadow && self.config.votes(self.options.id);
        self.is_shadow &= !is_promoted;
        is_promoted
    }

    /// What to acknowledge when the leader sends what is committed here, up to `sent`. A leader whose disk was restored
    /// may lack the rest. etcd panics at an acknowledgement beyond its log, or repeats its entries without an end.
    pub(super) fn acknowledged_commit(&self, sent: Index) -> Index {
        if self.is_shadow { self.log.commit.min(sent) } else { self.log.commit }
    }

    /// etcd answers each response of a follower that lags with the same entries again, or with a snapshot. So a
    /// shadow responds only once it has stored what it got, and has room for more.
    pub(super) fn answer_heartbeat(&mut self, leader: NodeId, context: Bytes) {
        let body = Body::HeartbeatAck { context };
        if !self.is_shadow {
            self.send(leader, body);
        } else if !self.is_full() && !self.unsettled {
            self.send_when_durable(leader, self.term, body);
        }
    }
}
