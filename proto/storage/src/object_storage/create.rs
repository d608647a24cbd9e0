//! Creates objects in buckets as they are: some know no conditional requests, and those with Object Lock
//! want a checksum that others refuse. The first refusal tells which.

use super::{lacks_checksum, reason};
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, PutPayload, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Creates the objects of one store.
#[derive(Debug)]
pub(crate) struct ObjectCreator {
    plain: Arc<dyn ObjectStore>,
    /// The same store with a checksum in each request, if its protocol has that.
    with_checksums: Option<Arc<dyn ObjectStore>>,
    sends_checksums: AtomicBool,
    overwrites: AtomicBool,
}

impl ObjectCreator {
    pub(crate) fn new(
        plain: Arc<dyn ObjectStore>,
        with_checksums: Option<Arc<dyn ObjectStore>>,
    ) -> ObjectCreator {
        let (sends_checksums, overwrites) = Default::default();
        ObjectCreator { plain, with_checksums, sends_checksums, overwrites }
    }

    /// Creates an object. If there is one of its name, the result is `AlreadyExists` where the store can
    /// tell; elsewhere it is replaced.
    pub(crate) async fn create(&self, path: &Path, payload: PutPayload) -> Result<()> {
        loop {
            let checking =
                self.with_checksums.as_ref().filter(|_| self.sends_checksums.load(Relaxed));
            let overwrites = self.overwrites.load(Relaxed);
            let mode = if overwrites { PutMode::Overwrite } else { PutMode::Create };
            let put = checking.unwrap_or(&self.plain).put_opts(path, payload.clone(), mode.into());
            let Err(error) = put.await else { return Ok(()) };
            if !overwrites && is_not_implemented(&error) {
                self.overwrites.store(true, Relaxed);
            } else if checking.is_none()
                && self.with_checksums.is_some()
                && lacks_checksum(&reason(&error))
            {
                self.sends_checksums.store(true, Relaxed);
            } else {
                return Err(error);
            }
        }
    }
}

/// The library says so if `AWS_CONDITIONAL_PUT` is `disabled`.
fn is_not_implemented(error: &Error) -> bool {
    matches!(error, Error::NotImplemented { .. }) || reason(error).starts_with("501 ")
}
