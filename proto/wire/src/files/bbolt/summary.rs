//! The figures of `etcdutl snapshot status`: a database's hash over the names and items of all
//! buckets, its revision, keys and size.

use super::contents::Bucket;
use super::export::Survey;
use super::values::{STORAGE_VERSION, read_revision};
use crate::files::FileError;
use bytes::Bytes;
use crc::{CRC_32_ISCSI, Crc, Digest, Table};
use keel_core::store::mvcc::record;
use std::collections::BTreeSet;

static CASTAGNOLI: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// The figures of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// CRC-32C over names, keys and values of all buckets.
    pub hash: u32,
    /// The highest main revision.
    pub revision: i64,
    /// The number of keys that exist.
    pub keys: usize,
    /// The size of all pages in use, in bytes.
    pub size: u64,
    /// The version of the storage schema; empty before 3.6.
    pub version: String,
}

/// Computes the figures item by item, so that progress can be shown.
pub struct SummaryBuilder {
    buckets: Vec<Bucket>,
    digest: Digest<'static, u32, Table<16>>,
    living: BTreeSet<Bytes>,
    summary: Summary,
}

impl std::fmt::Debug for SummaryBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Summing").field("summary", &self.summary).finish_non_exhaustive()
    }
}

impl SummaryBuilder {
    /// Begins with buckets ordered by name.
    #[must_use]
    pub fn new(buckets: Vec<Bucket>) -> SummaryBuilder {
        SummaryBuilder {
            buckets,
            digest: CASTAGNOLI.digest(),
            living: BTreeSet::new(),
            summary: Summary::default(),
        }
    }

    /// Computes the figures. `size` is the file's; without one it is the size that the buckets
    /// would have as a file. `seen` is called with the size of each item.
    ///
    /// # Errors
    /// What is wrong with a version of a key, and at which item.
    pub fn finish(
        mut self,
        size: Option<u64>,
        mut seen: impl FnMut(usize),
    ) -> Result<Summary, FileError> {
        let buckets = std::mem::take(&mut self.buckets);
        for bucket in &buckets {
            self.digest.update(&bucket.name);
            for (key, value) in (bucket.items)() {
                self.digest.update(&key);
                self.digest.update(&value);
                seen(key.len() + value.len());
                match &bucket.name[..] {
                    b"key" => self.version_of_a_key(&key, &value)?,
                    b"meta" if key == STORAGE_VERSION => {
                        self.summary.version = String::from_utf8_lossy(&value).into_owned();
                    }
                    _ => {}
                }
            }
        }
        let SummaryBuilder { digest, living, mut summary, .. } = self;
        summary.hash = digest.finalize();
        summary.keys = living.len();
        summary.size = size.unwrap_or_else(|| {
            let mut survey = Survey::new(buckets);
            while !survey.step(usize::MAX) {}
            survey.finish().total_len()
        });
        Ok(summary)
    }

    fn version_of_a_key(&mut self, at: &[u8], value: &Bytes) -> Result<(), FileError> {
        let (revision, tombstone) =
            read_revision(at).ok_or_else(|| format!("bucket key: {at:02x?} is not a revision"))?;
        if record::decode(value).is_none() {
            let (main, sub) = (revision.main, revision.sub);
            let why = format!("bucket key: the record at revision {main}/{sub} is damaged");
            return Err(why.into());
        }
        self.summary.revision = revision.main;
        let key = record::key(value);
        if tombstone {
            self.living.remove(&key);
        } else {
            self.living.insert(key);
        }
        Ok(())
    }
}
