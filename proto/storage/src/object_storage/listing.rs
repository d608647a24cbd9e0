//! The objects in a folder, a page at a time. Most stores list in order, and some do not.

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, Result};
use std::fmt;

/// The names that S3 lists in one response.
const PAGE: usize = 1000;

/// A listing in progress.
pub struct ObjectListing {
    objects: BoxStream<'static, Result<ObjectMeta>>,
    after: String,
    before: String,
    found: Vec<(String, u64)>,
    /// How many names have come, and the last one as long as they are in order.
    count: usize,
    ascending: Option<String>,
}

impl ObjectListing {
    /// Lists the names between two texts, if they are not empty. `may_be_sorted` is false for files.
    pub(crate) fn new(
        store: &dyn ObjectStore,
        folder: &Path,
        (after, before): (&str, &str),
        may_be_sorted: bool,
    ) -> ObjectListing {
        let objects = match after {
            "" => store.list(Some(folder)),
            after => store.list_with_offset(Some(folder), &folder.clone().join(after)),
        };
        let (after, before) = (after.to_owned(), before.to_owned());
        let ascending = may_be_sorted.then(String::new);
        ObjectListing { objects, after, before, found: Vec::new(), count: 0, ascending }
    }

    /// Reads a page. Returns whether more may follow.
    pub(crate) async fn read_page(&mut self) -> Result<bool> {
        for _ in 0..PAGE {
            let Some(object) = self.objects.next().await.transpose()? else { return Ok(false) };
            let Some(name) = object.location.filename() else { continue };
            self.count += 1;
            self.ascending =
                self.ascending.take().filter(|last| **last < *name).map(|_| name.into());
            let is_beyond = !self.before.is_empty() && *name >= *self.before;
            if is_beyond && self.is_sorted() {
                return Ok(false);
            }
            // Not every store heeds the offset.
            if !is_beyond && *name > *self.after {
                self.found.push((name.to_owned(), object.size));
            }
        }
        Ok(true)
    }

    /// No store says whether it sorts. More than a page of names in order is no accident.
    fn is_sorted(&self) -> bool {
        self.count > PAGE && self.ascending.is_some()
    }

    /// Whether there are names, and all that follow come after them. Then another listing can go on there.
    #[must_use]
    pub fn is_resumable(&self) -> bool {
        self.is_sorted() && !self.found.is_empty()
    }

    /// The names and sizes so far, sorted.
    #[must_use]
    pub fn into_objects(mut self) -> Vec<(String, u64)> {
        self.found.sort_unstable();
        self.found
    }
}

/// Whether there is an object at a path. A server needs no right to read objects.
pub(super) async fn is_listed(
    store: &dyn ObjectStore,
    path: &Path,
    may_be_sorted: bool,
) -> Result<bool> {
    let (folder, name) = (path.parent().unwrap_or_default(), path.filename().unwrap_or_default());
    let mut shorter = name.chars();
    shorter.next_back();
    let after_name = format!("{name}!");
    let mut near =
        ObjectListing::new(store, &folder, (shorter.as_str(), &after_name), may_be_sorted);
    while near.read_page().await? {}
    Ok(near.found.iter().any(|(found, _)| found == name))
}

impl fmt::Debug for ObjectListing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectListing").field("count", &self.count).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    #[tokio::test]
    async fn a_listing_ends_early_only_if_the_store_has_shown_that_it_sorts() {
        let store = InMemory::new();
        store.put(&Path::from("any"), "".into()).await.expect("there is room");
        let meta = store.head(&Path::from("any")).await.expect("it is there");
        let name = |number: usize| format!("{number:05}");
        let sorted: Vec<usize> = (0..5000).collect();
        let reversed = sorted.iter().rev().copied().collect();
        let each_page_sorted = (0..5).flat_map(|page| (page..5000).step_by(5)).collect();
        for (order, read) in [(sorted, PAGE + 1), (reversed, 5000), (each_page_sorted, 5000)] {
            let objects: Vec<_> = (order.into_iter())
                .map(|number| Ok(ObjectMeta { location: Path::from(name(number)), ..meta.clone() }))
                .collect();
            let mut listing = ObjectListing::new(&store, &Path::ROOT, (&name(9), &name(20)), true);
            listing.objects = stream::iter(objects).boxed();
            while listing.read_page().await.expect("it does not fail") {}
            assert_eq!((listing.count, listing.is_resumable()), (read, read < 5000));
            let names: Vec<_> = listing.into_objects().into_iter().map(|(name, _)| name).collect();
            assert_eq!(names, (10..20).map(name).collect::<Vec<_>>());
        }
    }
}
