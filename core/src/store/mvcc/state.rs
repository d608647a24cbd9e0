//! The key space at one moment, as the store and its views hold it.

use super::history::{History, VersionRef};
use super::placement::Placement;
use super::tree::Tree;
use super::visit::Moment;
use crate::basics::LeaseId;
use crate::basics::limits::LEASE_BYTES;
use crate::command::{Keys, Put, Refusal};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The size that an empty store reports: that of the manifest.
const EMPTY_BYTES: u64 = 8192;

/// The state of the key space at one moment, as a view holds it.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(super) tree: Tree,
    pub(super) history: History,
    /// The current revision.
    pub(super) revision: i64,
    /// The compacted revision: the oldest one that is readable; -1 before the first compaction.
    pub(super) compacted: i64,
    /// The hashes of the latest compactions, oldest first.
    pub(super) hashes: Vec<super::Hash>,
    /// The oldest compaction that has not removed all dead versions yet.
    pub(super) unfinished: Option<super::UnfinishedCompaction>,
    /// The revision before the last [`LargeWrite`](super::LargeWrite).
    pub(super) large_write_from: i64,
    /// The latest events that a batch has lacked.
    pub(super) omitted: Option<Arc<super::OmittedEvents>>,
    /// The number of leases, where a node has said so.
    pub(super) leases: u64,
    pub(super) read_ahead: Option<super::ReadAhead>,
    pub(super) placement: Placement,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The size of all records in bytes, including dead ones that still take space.
    pub total: i64,
    /// The size of the live records in bytes.
    pub in_use: i64,
    /// The number of existing keys.
    pub keys: u64,
    /// The number of live versions, including tombstones.
    pub records: u64,
}

impl State {
    /// The current versions of the existing keys in a range, in key order.
    pub(super) fn live_versions<'a>(
        &'a self,
        keys: &'a Keys,
    ) -> impl Iterator<Item = VersionRef<'a>> {
        self.visit(keys, &[], Moment::Now).filter_map(|key| key.version)
    }

    /// Checks the lease and the options of a put.
    pub(super) fn check_put(
        &self,
        put: &Put,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> Result<(), Refusal> {
        if put.lease != LeaseId::NONE && !lease_known(put.lease) {
            return Err(Refusal::LeaseNotFound);
        }
        if (put.ignore_value || put.ignore_lease)
            && self.tree.get(&self.history, &put.key).is_none_or(|slot| slot.tombstone)
        {
            return Err(Refusal::KeyNotFound);
        }
        Ok(())
    }

    pub(super) fn usage(&self) -> Usage {
        let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        Usage {
            total: bytes(self.history.total_bytes + EMPTY_BYTES),
            in_use: bytes(self.history.live_bytes + EMPTY_BYTES),
            keys: self.tree.live(),
            records: self.history.live_records,
        }
    }

    pub(super) fn database_usage(&self) -> Usage {
        let (usage, leases) = (self.usage(), self.leases.cast_signed() * LEASE_BYTES);
        Usage { total: usage.total + leases, in_use: usage.in_use + leases, ..usage }
    }
}

/// Whether an iteration in key order has passed the end of the range.
pub(super) fn is_past_end(keys: &Keys, key: &[u8]) -> bool {
    match keys {
        Keys::One(one) => key > one.as_ref(),
        Keys::Span { to, .. } => key >= to.as_ref(),
        Keys::From(_) | Keys::All => false,
    }
}
