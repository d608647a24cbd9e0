//! An archive's objects.

use crate::encryption::ArchiveKeys;
use crate::object_storage::{self, StorageUrl, reason};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use keel_host::Failure;
use keel_host::tls::Connector;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore, PutMode, PutPayload};
use std::fmt;
use std::sync::Arc;
#[cfg(target_os = "linux")]
use {crate::mapped::JoinedFiles, object_store::GetResultPayload};

/// An archive in an object store. Names are relative to its URL; folders end with `/`.
#[derive(Clone)]
pub struct ArchiveStore {
    url: String,
    store: Arc<dyn ObjectStore>,
    root: Path,
    pub(crate) keys: ArchiveKeys,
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
        let url = match StorageUrl::parse(url)? {
            StorageUrl::File(path) => format!("file://{}", path.display()),
            object @ StorageUrl::Object { .. } => object.to_string(),
        };
        Ok(ArchiveStore { url, store, root, keys: ArchiveKeys::default() })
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

    /// The names and sizes of the objects in a folder, between two texts if they are not empty.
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
        let prefix = self.path(folder);
        let mut listed = match after {
            "" => self.store.list(Some(&prefix)),
            after => self.store.list_with_offset(Some(&prefix), &prefix.clone().join(after)),
        };
        // Only files are listed in any order.
        let sorted = !self.url.starts_with("file:");
        let mut found = Vec::new();
        while let Some(object) = listed.next().await {
            let object = object.map_err(|error| self.failure("list", folder, &error))?;
            let Some(name) = object.location.filename() else { continue };
            match before.is_empty() || name < before {
                true => found.push((name.to_owned(), object.size)),
                false if sorted => break,
                false => {}
            }
        }
        Ok(found)
    }

    /// An object's content; `None` if there is no such object.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        let fail = |error| self.failure("read", name, &error);
        match self.store.get_opts(&self.path(name), GetOptions::default()).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => found.map_err(fail)?.bytes().await.map(Some).map_err(fail),
        }
    }

    /// Objects of these names and lengths, one behind the other and where they are. `None` if they are not
    /// files that can be read like that.
    #[cfg(target_os = "linux")]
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
        joined.into_bytes().ok()
    }

    /// Objects are only read in place on Linux.
    #[cfg(not(target_os = "linux"))]
    #[expect(clippy::unused_async, reason = "it opens files on Linux")]
    pub async fn map(&self, _: &[(String, usize)]) -> Option<Bytes> {
        None
    }

    /// Creates an object, unless there is one of this name.
    ///
    /// # Errors
    ///
    /// The store's error.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let payload = PutPayload::from(self.keys.encrypt(bytes)?);
        match self.store.put_opts(&self.path(name), payload, PutMode::Create.into()).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(self.failure("write", name, &error)),
        }
    }

    /// Deletes objects, as far as they exist.
    ///
    /// # Errors
    ///
    /// The store's first error.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Failure> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failure("delete", "objects", &error)),
            }
        }
        Ok(())
    }
}
