//! etcd's hash of a whole database (`Maintenance.Hash`): CRC-32C over each bucket's name and items,
//! except for items that tell a member's progress instead of its state.

use super::contents::Bucket;
use super::contents::{Contents, Items};
use bytes::Bytes;
use crc::{CRC_32_ISCSI, Crc, Digest, Table};

static CASTAGNOLI: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// Items that differ between members with equal state.
const IGNORED: [&[u8]; 3] = [b"consistent_index", b"term", b"storageVersion"];

/// Computes the hash in bounded steps.
pub struct WholeHash {
    buckets: std::vec::IntoIter<Bucket>,
    /// The remaining items of the current bucket, and whether it is `meta`.
    items: Option<(Items, bool)>,
    digest: Digest<'static, u32, Table<16>>,
}

impl std::fmt::Debug for WholeHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WholeHash").field("buckets", &self.buckets).finish_non_exhaustive()
    }
}

impl WholeHash {
    /// Begins the hash of a member's state.
    #[must_use]
    pub fn new(contents: Contents) -> WholeHash {
        let buckets = contents.into_buckets().into_iter();
        WholeHash { buckets, items: None, digest: CASTAGNOLI.digest() }
    }

    /// Adds up to `items` more items. Returns whether all are included.
    pub fn step(&mut self, items: usize) -> bool {
        for _ in 0..items {
            if !self.item() {
                return true;
            }
        }
        false
    }

    /// The hash of all added items.
    #[must_use]
    pub fn finish(self) -> u32 {
        self.digest.finalize()
    }

    fn item(&mut self) -> bool {
        if let Some((items, meta)) = &mut self.items {
            match items.next() {
                Some((key, value)) => {
                    let ignored = |key: &Bytes| IGNORED.contains(&key.as_ref());
                    if !(*meta && ignored(&key)) {
                        self.digest.update(&key);
                        self.digest.update(&value);
                    }
                }
                None => self.items = None,
            }
            return true;
        }
        let Some(bucket) = self.buckets.next() else { return false };
        self.digest.update(&bucket.name);
        self.items = Some(((bucket.items)(), bucket.name == "meta"));
        true
    }
}
