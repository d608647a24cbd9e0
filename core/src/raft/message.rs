//! Raft messages: etcd's `raftpb.Message`, with one variant per type.

use super::members::Configuration;
use crate::basics::{Index, NodeId, Term};
use crate::command::{Entry, Payload};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

/// A raft message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender's term, with two exceptions. A pre-vote has the term that the candidate would
    /// campaign in. A request that is forwarded to the leader has no term; a forwarded proposal may
    /// have the only term in which the leader may append it.
    pub term: Term,
    /// The content.
    pub body: Body,
}

code!(struct Message { term, body });

impl Message {
    /// Whether it holds proposals that may be appended only in the message's term. It may be sent
    /// only to a peer that supports this ([`Input::PeerChecksTerm`](crate::Input::PeerChecksTerm)):
    /// other members would forward it to later leaders or crash.
    #[must_use]
    pub fn is_for_one_term(&self) -> bool {
        self.term != Term::default() && matches!(self.body, Body::Propose { .. })
    }

    /// Whether it belongs to a linearizable read. Such a message depends on no write, so a driver
    /// may process it before others that arrived with it.
    #[must_use]
    pub fn is_about_reads(&self) -> bool {
        match &self.body {
            Body::ReadIndex { .. } | Body::ReadReply { .. } => true,
            Body::Heartbeat { context, .. } | Body::HeartbeatAck { context } => !context.is_empty(),
            _ => false,
        }
    }
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// New entries, sent by the leader (`MsgApp`).
    Append {
        /// The index of the entry before the new ones, which the receiver must have.
        prev: Index,
        /// The term of that entry.
        prev_term: Term,
        /// The new entries; a probe has none.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
    },
    /// The response to an append (`MsgAppResp`).
    AppendAck {
        /// The last durable index, or the `prev` of a rejected append.
        index: Index,
        /// Where the logs may match, if the append was rejected.
        reject: Option<Hint>,
    },
    /// A request for a vote (`MsgVote`, `MsgPreVote`).
    Vote {
        /// Whether it is a pre-vote.
        pre: bool,
        /// The last index of the candidate's log.
        last: Index,
        /// The term of that entry.
        last_term: Term,
        /// Whether the campaign is part of a leadership transfer.
        transfer: bool,
    },
    /// The response to a vote request (`MsgVoteResp`, `MsgPreVoteResp`).
    VoteReply {
        /// Whether it is a pre-vote.
        pre: bool,
        /// Whether the vote was rejected.
        reject: bool,
    },
    /// A heartbeat of the leader (`MsgHeartbeat`).
    Heartbeat {
        /// The commit index, limited to what the receiver has acknowledged.
        commit: Index,
        /// The context of a read, to be returned in the response.
        context: Bytes,
    },
    /// The response to a heartbeat (`MsgHeartbeatResp`).
    HeartbeatAck {
        /// The heartbeat's context.
        context: Bytes,
    },
    /// The announcement of a snapshot (`MsgSnap`). The state itself is sent with it.
    Snapshot {
        /// The last entry that the snapshot covers.
        index: Index,
        /// The term of that entry.
        term: Term,
        /// The configuration as of that entry.
        config: Box<Configuration>,
    },
    /// Entries for the leader to append (`MsgProp`); see [`Message::is_for_one_term`].
    Propose {
        /// The contents of the entries.
        payloads: Vec<Payload>,
    },
    /// A request for a read index (`MsgReadIndex`).
    ReadIndex {
        /// The context of the read, to be returned in the response.
        context: Bytes,
    },
    /// The response to a read index request (`MsgReadIndexResp`).
    ReadReply {
        /// The read index.
        index: Index,
        /// The request's context.
        context: Bytes,
    },
    /// A request to transfer the leadership (`MsgTransferLeader`).
    Transfer {
        /// The new leader.
        to: NodeId,
    },
    /// A request to campaign immediately (`MsgTimeoutNow`).
    TimeoutNow,
}

code!(enum Body {
    1 Append { prev, prev_term, entries, commit },
    2 AppendAck { index, reject },
    3 Vote { pre, last, last_term, transfer },
    4 VoteReply { pre, reject },
    5 Heartbeat { commit, context },
    6 HeartbeatAck { context },
    7 Snapshot { index, term, config },
    8 Propose { payloads },
    9 ReadIndex { context },
    10 ReadReply { index, context },
    11 Transfer { to },
    12 TimeoutNow,
});

/// Where a follower that rejects an append may match the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hint {
    /// The last index that may match.
    pub index: Index,
    /// The term of the follower's entry there.
    pub term: Term,
}

code!(struct Hint { index, term });
