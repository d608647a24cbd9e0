//! The entries of the raft log.

use crate::basics::{Index, Term, Ticket};
use crate::command::auth::Identity;
use crate::command::{Command, Op, Txn};
use alloc::sync::Arc;
use bytes::Bytes;

/// One entry of the raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term of the leader that appended it.
    pub term: Term,
    /// Its index in the log.
    pub index: Index,
    /// Its content.
    pub payload: Payload,
}

code!(struct Entry { term, index, payload });

/// The content of an entry: the bytes as etcd encodes them, and their parsed form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader's term (etcd: a normal entry without data).
    Empty,
    /// A command (etcd: a normal entry that holds an `InternalRaftRequest`).
    Command(Proposal),
    /// A membership change, one at a time (etcd: `EntryConfChange`).
    Change {
        /// The encoded `raftpb.ConfChange` or `ConfChangeV2`.
        bytes: Bytes,
        /// The parsed change.
        change: Arc<super::Change>,
    },
}

impl Payload {
    /// The command of a client, if it is one.
    pub(crate) fn command(&self) -> Option<&Command> {
        match self {
            Payload::Command(proposal) => Some(&proposal.command),
            Payload::Empty | Payload::Change { .. } => None,
        }
    }

    /// The entry's data as it is encoded on disk and between members.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Payload::Empty => &[],
            Payload::Command(proposal) => &proposal.bytes,
            Payload::Change { bytes, .. } => bytes,
        }
    }

    /// The memory of a long transaction's operations, which may be ten times their encoded size. Short ones
    /// count as nothing, like other commands: the number of entries bounds those.
    pub(crate) fn parsed_bytes(&self) -> usize {
        const SHORT_BYTES: usize = 16 * size_of::<Op>();
        fn of_txn(txn: &Txn) -> usize {
            let of_op =
                |op: &Op| size_of::<Op>() + if let Op::Txn(inner) = op { of_txn(inner) } else { 0 };
            let ops: usize = txn.success.iter().chain(&txn.failure).map(of_op).sum();
            ops + size_of_val(txn.compares.as_slice())
        }
        let Some(Command::Txn(txn)) = self.command() else { return 0 };
        of_txn(txn).saturating_sub(SHORT_BYTES)
    }

    /// The type that the entry is encoded with.
    #[must_use]
    pub fn kind(&self) -> EntryKind {
        match self {
            Payload::Empty | Payload::Command(_) => EntryKind::Normal,
            Payload::Change { change, .. } if change.v2 => EntryKind::ChangeV2,
            Payload::Change { .. } => EntryKind::Change,
        }
    }
}

/// A command to be replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The encoded `InternalRaftRequest`.
    pub bytes: Bytes,
    /// Its `header.ID`: the pending request on the member that proposed it.
    pub ticket: Ticket,
    /// The parsed command.
    pub command: Arc<Command>,
    /// Its `header.username` and `header.auth_revision`: the user, if the request was
    /// authenticated.
    pub by: Option<Arc<Identity>>,
}

/// The type of an entry in the log file and in the peer protocol (etcd's `EntryType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// `EntryNormal`.
    Normal,
    /// `EntryConfChange`.
    Change,
    /// `EntryConfChangeV2`.
    ChangeV2,
}

/// An entry as read from the disk, before `proto` has parsed its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawEntry {
    /// The term of the leader that appended it.
    pub term: Term,
    /// Its index in the log.
    pub index: Index,
    /// The type of its data.
    pub kind: EntryKind,
    /// Its data; empty for the first entry of a new leader's term.
    pub bytes: Bytes,
}

impl From<&Entry> for RawEntry {
    fn from(entry: &Entry) -> RawEntry {
        let bytes = match &entry.payload {
            Payload::Empty => Bytes::new(),
            Payload::Command(proposal) => proposal.bytes.clone(),
            Payload::Change { bytes, .. } => bytes.clone(),
        };
        RawEntry { term: entry.term, index: entry.index, kind: entry.payload.kind(), bytes }
    }
}

/// The part of raft's state that must survive a restart besides the log (Raft §5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that the member has seen.
    pub term: Term,
    /// The candidate that it voted for in that term.
    pub vote: crate::basics::NodeId,
    /// The commit index.
    pub commit: Index,
}

code!(struct HardState { term, vote, commit });

/// One write to the log, in the order of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The hard state, if it changed.
    pub hard: Option<HardState>,
    /// Truncate the log from this index on: these entries conflict with the leader's.
    pub cut_from: Option<Index>,
    /// New entries, in index order without a gap.
    pub entries: alloc::vec::Vec<Entry>,
}

code!(struct Write { hard, cut_from, entries });
