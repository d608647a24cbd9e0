//! An archive's objects.

use crate::encryption::ArchiveKeys;
use crate::object_storage::{
    self, ObjectCreator, ObjectDeleter, ObjectListing, StorageUrl, reason,
};
use bytes::Bytes;
use keel_core::archive::{ArchiveLabel, cluster_folder};
use keel_host::Failure;
use keel_host::tls::Connector;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore, PutPayload};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
#[cfg(unix)]
use {crate::mapped::JoinedFiles, object_store::GetResultPayload};

/// An archive in an object store. Names are relative to its URL; folders end with `/`.
#[derive(Clone)]
pub struct ArchiveStore {
    url: String,
    creator: Arc<ObjectCreator>,
    deleter: Arc<ObjectDeleter>,
    store: Arc<dyn ObjectStore>,
    root: Path,
    pub(crate) keys: ArchiveKeys,
    allows_compression: bool,
}

impl fmt::Debug for ArchiveStore {
    /// Without the store, which has credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArchiveStore").field("url", &self.url).finish_non_exhaustive()
    }
}

impl fmt::Display for ArchiveStore {
    /// Its URL, which has no credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl ArchiveStore {
    /// Opens the archive at a URL. No request is sent yet.
    ///
    /// # Errors
    ///
    /// What is wrong with the URL, or with a variable that configures its store.
    pub fn open(url: &str, tls: &Connector) -> Result<ArchiveStore, Failure> {
        let (store, root) = object_storage::open(url, tls)?;
        let with_checksums =
            object_storage::open_s3_with(url, tls, ("checksum_algorithm", "sha256"))?;
        let single = object_storage::open_s3_with(url, tls, ("disable_bulk_delete", "true"))?;
        let (url, is_bucket) = match StorageUrl::parse(url)? {
            StorageUrl::File(path) => (format!("file://{}", path.display()), false),
            object @ StorageUrl::Object { .. } => (object.to_string(), true),
        };
        Ok(ArchiveStore {
            url,
            creator: Arc::new(ObjectCreator::new(Arc::clone(&store), with_checksums, is_bucket)),
            deleter: Arc::new(ObjectDeleter::new(Arc::clone(&store), single)),
            store,
            root,
            keys: ArchiveKeys::default(),
            allows_compression: true,
        })
    }

    /// The same archive, whose new objects a server may compress or not.
    #[must_use]
    pub fn with_compression(self, allows_compression: bool) -> ArchiveStore {
        ArchiveStore { allows_compression, ..self }
    }

    /// Whether a server may compress new objects.
    #[must_use]
    pub fn allows_compression(&self) -> bool {
        self.allows_compression
    }

    fn path(&self, name: &str) -> Path {
        let parts = name.split('/').filter(|part| !part.is_empty());
        parts.fold(self.root.clone(), |path, part| path.join(part))
    }

    fn failure(&self, verb: &str, name: &str, error: &Error) -> Failure {
        Failure::new(format!("cannot {verb} {name} in {self}: {}", reason(error)))
    }

    /// The names of the folders in a folder, sorted.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, Failure> {
        let listed = self.store.list_with_delimiter(Some(&self.path(folder))).await;
        let listed = listed.map_err(|error| self.failure("list", folder, &error))?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        let mut names: Vec<_> = names.map(str::to_owned).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// The ids of the clusters that have a folder.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn clusters(&self) -> Result<Vec<u64>, Failure> {
        let names = self.folders("").await?;
        let ids = names.iter().filter_map(|name| {
            let id = u64::from_str_radix(name, 16).ok()?;
            (cluster_folder(id).trim_end_matches('/') == name).then_some(id)
        });
        Ok(ids.collect())
    }

    /// The labels of a cluster.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn labels(&self, cluster: u64) -> Result<BTreeSet<ArchiveLabel>, Failure> {
        Ok(ArchiveLabel::all(&self.objects(&ArchiveLabel::folder(cluster), "", "").await?))
    }

    /// The names and sizes of the objects in a folder, sorted; between two texts if they are not empty.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn objects(
        &self,
        folder: &str,
        after: &str,
        before: &str,
    ) -> Result<Vec<(String, u64)>, Failure> {
        let mut listing = self.listing(folder, after, before);
        while self.read_page(folder, &mut listing).await? {}
        Ok(listing.into_objects())
    }

    /// Begins the same listing, to be read with [`ArchiveStore::read_page`].
    #[must_use]
    pub fn listing(&self, folder: &str, after: &str, before: &str) -> ObjectListing {
        let may_be_sorted = !self.url.starts_with("file:");
        ObjectListing::new(&*self.store, &self.path(folder), (after, before), may_be_sorted)
    }

    /// Reads a page of a folder's listing. Returns whether more may follow.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn read_page(
        &self,
        folder: &str,
        listing: &mut ObjectListing,
    ) -> Result<bool, Failure> {
        listing.read_page().await.map_err(|error| self.failure("list", folder, &error))
    }

    /// An object's content; `None` if there is no such object.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        let fail = |error| {
            let hint = object_storage::missing_read_right(&self.url, &error);
            Failure::new(format!("{}{hint}", self.failure("read", name, &error)))
        };
        match self.store.get_opts(&self.path(name), GetOptions::default()).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => found.map_err(fail)?.bytes().await.map(Some).map_err(fail),
        }
    }

    /// Objects of these names and lengths, one behind the other and where they are. `None` if they are not
    /// files that can be read like that.
    #[cfg(unix)]
    pub async fn map(&self, objects: &[(String, usize)]) -> Option<Bytes> {
        if !self.url.starts_with("file:") {
            return None;
        }
        let mut joined = JoinedFiles::reserve(objects.iter().map(|(_, len)| len).sum()).ok()?;
        for (name, len) in objects {
            let found = self.store.get_opts(&self.path(name), GetOptions::default()).await.ok()?;
            let GetResultPayload::File(file, _) = found.payload else { return None };
            joined.push(&file, *len).ok()?;
        }
        Some(joined.into_bytes())
    }

    /// Objects are only read in place on Unix.
    #[cfg(not(unix))]
    #[expect(clippy::unused_async, reason = "it opens files on Unix")]
    pub async fn map(&self, _: &[(String, usize)]) -> Option<Bytes> {
        None
    }

    /// Creates an object, unless there is one of this name. A store that cannot tell replaces it.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.create(name, bytes).await.map(drop)
    }

    /// The same. Returns the size of the object in the store, unless there was one before.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn create(&self, name: &str, bytes: Bytes) -> Result<Option<u64>, Failure> {
        let payload = PutPayload::from(self.keys.encrypt(bytes)?);
        let size = payload.content_length() as u64;
        let is_new = self.creator.create(&self.path(name), &payload).await;
        Ok(is_new.map_err(|error| self.failure("write", name, &error))?.then_some(size))
    }

    /// Deletes objects, as far as they exist.
    ///
    /// # Errors
    ///
    /// The store's first error.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Failure> {
        let paths: Vec<_> = names.iter().map(|name| self.path(name)).collect();
        self.deleter.delete(&paths).await.map_err(|error| self.failure("delete", "objects", &error))
    }
}
