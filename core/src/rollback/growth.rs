//! How much etcd's database grows while etcd replays its log.
//!
//! The quota counts pages, and how well records fill them depends on their sizes: two puts of 2,100 bytes take two
//! pages. So the puts are laid out as etcd will do it. Compactions are not counted on to free anything: they run in the
//! background, and may come after the end of the replay.

use super::renewal::{RECORD_OVERHEAD, record_bytes};
use crate::basics::limits::PAGE;
use crate::command::{Command, Entry, Op, Put, Txn};
use crate::store::mvcc::KvView;

/// etcd ends a leaf that has two records when the next one would take it beyond this.
const LEAF_BYTES: u64 = PAGE as u64 * 9 / 10;
const LEAF_HEADER: u64 = 16;
/// What a leaf takes in the branches above it.
const BRANCH_BYTES: u64 = 40;
/// The revisions, the version and the lease in a record.
const RECORD_FIELDS: u64 = 16;

/// Records of unknown sizes may leave their pages half empty.
const UNKNOWN_FACTOR: u64 = 2;

/// To delete a large record, etcd copies the others of its leaf to new pages.
const NEIGHBOURS: u64 = 3;
/// A compaction commits after each 1,000 records, and the old pages are free one commit later.
const COPIED_RECORDS_MAX: u64 = 2 * 1000;

/// The growth since the newest database was begun.
#[derive(Debug, Default)]
pub(super) struct ReplayGrowth {
    /// The puts in the log: the pages of the leaves that they have filled, their open leaf, and all their records.
    page_bytes: u64,
    leaf_bytes: u64,
    leaf_records: u64,
    put_bytes: u64,
    /// The other entries.
    other_bytes: u64,
    /// What the store has gained. A deletion or a put of the old value adds far more than its entry has.
    added_bytes: u64,
    /// What the latest compaction has removed, and the most that one makes etcd copy.
    removed_bytes: u64,
    copied_bytes: u64,
    /// The store's bytes and compacted revision when it was last seen.
    seen: Option<(u64, i64)>,
}

impl ReplayGrowth {
    /// That of a log of which only the length is known.
    pub(super) fn of_log(bytes: u64) -> ReplayGrowth {
        ReplayGrowth { other_bytes: bytes, ..ReplayGrowth::default() }
    }

    /// Begins anew, after the store as it was last seen.
    pub(super) fn restart(&mut self) {
        *self = ReplayGrowth { seen: self.seen, ..ReplayGrowth::default() };
    }

    /// The bytes by which the file grows at most.
    pub(super) fn bytes(&self) -> u64 {
        self.written_bytes() + self.copied_bytes
    }

    /// The part of those that rises with each write.
    pub(super) fn written_bytes(&self) -> u64 {
        let unknown = self.other_bytes.max(self.added_bytes.saturating_sub(self.put_bytes));
        self.page_bytes + self.leaf_bytes + UNKNOWN_FACTOR * unknown
    }

    /// Takes an entry on its way into the log.
    pub(super) fn add_entry(&mut self, entry: &Entry) {
        let before = self.put_bytes;
        match entry.payload.command() {
            Some(Command::Put(put)) => self.add_put(put),
            Some(Command::Txn(txn)) => self.add_txn(txn),
            _ => {}
        }
        if self.put_bytes == before {
            self.other_bytes += entry.payload.bytes().len() as u64;
        }
    }

    /// Which branch will run is not known yet, so both count.
    fn add_txn(&mut self, txn: &Txn) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Put(put) => self.add_put(put),
                Op::Txn(inner) => self.add_txn(inner),
                Op::Range(_) | Op::Delete(_) => {}
            }
        }
    }

    fn add_put(&mut self, put: &Put) {
        let bytes = (put.key.len() + put.value.len()) as u64 + RECORD_FIELDS + RECORD_OVERHEAD;
        let leaf = LEAF_HEADER + self.leaf_bytes;
        if self.leaf_records >= 2 && leaf + bytes > LEAF_BYTES {
            self.page_bytes += leaf.next_multiple_of(PAGE as u64) + BRANCH_BYTES;
            (self.leaf_bytes, self.leaf_records) = (0, 0);
        }
        self.leaf_bytes += bytes;
        self.leaf_records += 1;
        self.put_bytes += bytes;
    }

    /// Takes the store as it is now.
    pub(super) fn observe(&mut self, store: &KvView) {
        let (bytes, compacted) = (record_bytes(store), store.compacted());
        let Some((before, was_compacted)) = self.seen.replace((bytes, compacted)) else { return };
        self.added_bytes += bytes.saturating_sub(before);
        if compacted != was_compacted {
            self.removed_bytes = 0;
        }
        self.removed_bytes += before.saturating_sub(bytes);
        let batches = COPIED_RECORDS_MAX * (bytes / store.usage().records.max(1));
        let copied = (NEIGHBOURS * self.removed_bytes).min(batches).min(bytes);
        self.copied_bytes = self.copied_bytes.max(copied);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn puts_take_the_pages_that_etcd_gives_them() {
        for (why, value, pages) in [
            ("nine tenths of a page", 100, 1000 / 22),
            ("two in a page that would hold three", 1200, 500),
            ("two in two pages", 2100, 1000),
            ("two in three pages", 5000, 1500),
        ] {
            let put = Put { key: "k".into(), value: vec![0; value].into(), ..Put::default() };
            let mut growth = ReplayGrowth::default();
            (0..1000).for_each(|_| growth.add_put(&put));
            let found = growth.bytes() / PAGE as u64;
            assert!((pages..=pages + pages / 100 + 1).contains(&found), "{why}: {found}");
        }
    }
}
