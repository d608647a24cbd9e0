//! Creates objects in buckets as they are: some refuse conditional requests, and those with Object Lock want a
//! checksum that others refuse.

use super::listing::is_listed;
use super::refusals::{Refusals, is_unanswered};
use super::{lacks_checksum, reason};
use object_store::path::Path;
use object_store::{Error, ObjectStore, PutMode, PutPayload, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A single conflict or failure must not lead to a request that could overwrite.
const CONDITIONAL_ATTEMPTS: usize = 2;

/// Creates the objects of one store.
#[derive(Debug)]
pub(crate) struct ObjectCreator {
    plain: Arc<dyn ObjectStore>,
    /// The same store with a checksum in each request, if its protocol has that.
    with_checksums: Option<Arc<dyn ObjectStore>>,
    /// A directory is none, and has no plain requests to fall back to.
    is_bucket: bool,
    sends_checksums: AtomicBool,
    refusals: Refusals,
}

impl ObjectCreator {
    pub(crate) fn new(
        plain: Arc<dyn ObjectStore>,
        with_checksums: Option<Arc<dyn ObjectStore>>,
        is_bucket: bool,
    ) -> ObjectCreator {
        let (sends_checksums, refusals) = Default::default();
        ObjectCreator { plain, with_checksums, is_bucket, sends_checksums, refusals }
    }

    /// Creates an object, and returns false if there was one of its name. A store that keeps refusing the condition
    /// may replace that object instead.
    pub(crate) async fn create(&self, path: &Path, payload: &PutPayload) -> Result<bool> {
        if self.refusals.take_pause() {
            return self.overwrite(path, payload).await;
        }
        for _ in 0..CONDITIONAL_ATTEMPTS {
            let Err(error) = self.put(path, payload, PutMode::Create).await else {
                self.refusals.clear();
                return Ok(true);
            };
            if is_not_implemented(&error) {
                self.refusals.add_lasting();
                return self.overwrite(path, payload).await;
            }
            let is_refusal = self.is_bucket && !is_unanswered(&error);
            // `AlreadyExists` proves nothing: S3's conflict has that error too, and leaves no object.
            let may_exist = is_refusal || matches!(error, Error::AlreadyExists { .. });
            if may_exist && is_listed(&*self.plain, path, self.is_bucket).await? {
                return Ok(false);
            }
            if !is_refusal {
                return Err(error);
            }
        }
        self.overwrite(path, payload).await.inspect(|_| self.refusals.add())
    }

    async fn overwrite(&self, path: &Path, payload: &PutPayload) -> Result<bool> {
        let put = self.put(path, payload, PutMode::Overwrite).await;
        put.map(|()| true).inspect_err(|_| self.refusals.end_pause())
    }

    /// Sends an object, with a checksum once the store has asked for one.
    async fn put(&self, path: &Path, payload: &PutPayload, mode: PutMode) -> Result<()> {
        loop {
            let checking =
                self.with_checksums.as_ref().filter(|_| self.sends_checksums.load(Relaxed));
            let store = checking.unwrap_or(&self.plain);
            let put = store.put_opts(path, payload.clone(), mode.clone().into());
            let Err(error) = put.await else { return Ok(()) };
            let could_check = checking.is_none() && self.with_checksums.is_some();
            if !could_check || !lacks_checksum(&reason(&error)) {
                return Err(error);
            }
            self.sends_checksums.store(true, Relaxed);
        }
    }
}

/// Whether another attempt is futile; the library takes seconds for each that gets this status. It has that error if
/// `AWS_CONDITIONAL_PUT` is `disabled`.
fn is_not_implemented(error: &Error) -> bool {
    matches!(error, Error::NotImplemented { .. }) || reason(error).starts_with("501 ")
}
