//! Copies the buckets of a database for a new file, which has no free pages and may have single
//! values changed.

use super::contents::Bucket;
use super::contents::Items;
use super::read::{Cursor, Db, DbLayout};
use super::{Damage, values};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The items that differ in the copy; `None` removes an item.
type ItemChange = BTreeMap<Bytes, Option<Bytes>>;

/// All buckets of a database file, for the writer. Their items are slices of the file.
///
/// # Errors
/// The file is damaged: all of it is checked first, so that the copy cannot end early.
pub fn copy(file: &Bytes) -> Result<Vec<Bucket>, Damage> {
    let db = Db::open(file)?;
    db.check()?;
    let mut buckets = Vec::new();
    for bucket in db.root().items() {
        let bucket = bucket?;
        let start = db.open_bucket(&bucket)?.cursor();
        let (file, shape) = (file.clone(), db.shape());
        let items = move || -> Items {
            Box::new(Walk { file: file.clone(), shape, cursor: start.clone() })
        };
        let name = Bytes::copy_from_slice(bucket.key);
        buckets.push(Bucket { name, items: Box::new(items) });
    }
    Ok(buckets)
}

/// The buckets with another schema version, or without one: etcd before 3.6 does not have the
/// field.
#[must_use]
pub fn at_version(buckets: Vec<Bucket>, version: Option<&str>) -> Vec<Bucket> {
    let version = version.map(|version| Bytes::copy_from_slice(version.as_bytes()));
    let changes = ItemChange::from([(Bytes::from_static(values::STORAGE_VERSION), version)]);
    let fit =
        |bucket: Bucket| if bucket.name == "meta" { changed(bucket, &changes) } else { bucket };
    buckets.into_iter().map(fit).collect()
}

fn changed(bucket: Bucket, changes: &ItemChange) -> Bucket {
    let mut items: BTreeMap<Bytes, Bytes> = (bucket.items)().collect();
    for (key, value) in changes {
        match value {
            Some(value) => drop(items.insert(key.clone(), value.clone())),
            None => drop(items.remove(key)),
        }
    }
    let run = move || -> Items { Box::new(items.clone().into_iter()) };
    Bucket { name: bucket.name, items: Box::new(run) }
}

/// The items of a bucket, each a slice of the file.
struct Walk {
    file: Bytes,
    shape: DbLayout,
    cursor: Cursor,
}

impl Iterator for Walk {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<(Bytes, Bytes)> {
        let item = self.cursor.next(self.shape.of(&self.file))?.ok()?;
        Some((self.file.slice_ref(item.key), self.file.slice_ref(item.value)))
    }
}
