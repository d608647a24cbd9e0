//! Deletes objects in buckets as they are: some refuse to delete several in one request.

use super::listing::is_listed;
use super::refusals::{Refusals, is_unanswered};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, Result};
use std::sync::Arc;

/// Deletes the objects of one store.
#[derive(Debug)]
pub(crate) struct ObjectDeleter {
    bulk: Arc<dyn ObjectStore>,
    /// The same store with a request for each object, if the library has both kinds for its protocol.
    single: Option<Arc<dyn ObjectStore>>,
    refusals: Refusals,
}

impl ObjectDeleter {
    pub(crate) fn new(
        bulk: Arc<dyn ObjectStore>,
        single: Option<Arc<dyn ObjectStore>>,
    ) -> ObjectDeleter {
        ObjectDeleter { bulk, single, refusals: Refusals::default() }
    }

    /// Deletes objects, as far as they exist.
    pub(crate) async fn delete(&self, paths: &[Path]) -> Result<()> {
        let Some(single) = &self.single else { return delete_all(&*self.bulk, paths).await };
        if self.refusals.take_pause() {
            return delete_singly(&**single, paths)
                .await
                .inspect_err(|_| self.refusals.end_pause());
        }
        // S3 takes a missing object for deleted. So `NotFound` concerns the request, and is a refusal like any other.
        match deletions(&*self.bulk, paths).try_collect::<Vec<_>>().await.map(drop) {
            Err(error) if !is_unanswered(&error) => {
                delete_singly(&**single, paths).await.inspect(|()| self.refusals.add())
            }
            result => result.inspect(|()| self.refusals.clear()),
        }
    }
}

/// The first object goes alone, so a bucket that denies deletions gets one request and not many.
async fn delete_singly(store: &dyn ObjectStore, paths: &[Path]) -> Result<()> {
    let Some((first, rest)) = paths.split_first() else { return Ok(()) };
    match store.delete(first).await {
        // A missing bucket has this error too, and so may a store that deletes nothing.
        Err(Error::NotFound { .. }) if !is_listed(store, first, true).await? => {}
        result => result?,
    }
    delete_all(store, rest).await
}

async fn delete_all(store: &dyn ObjectStore, paths: &[Path]) -> Result<()> {
    let mut deleted = deletions(store, paths);
    while let Some(result) = deleted.next().await {
        match result {
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn deletions(store: &dyn ObjectStore, paths: &[Path]) -> BoxStream<'static, Result<Path>> {
    let paths: Vec<_> = paths.iter().cloned().map(Ok).collect();
    store.delete_stream(stream::iter(paths).boxed())
}
