//! A directory of this machine as an object store. What a cluster holds is secret, so other users must
//! not be able to read it.

use crate::portable::create_private_dir;
use async_trait::async_trait;
use futures_util::stream::BoxStream;
use keel_host::Failure;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::path::{Path as FilePath, PathBuf};

/// The file system from its root on. The library creates files that everybody may read, so the
/// directories that are missing are created here, for their owner only. A written file is durable.
#[derive(Debug)]
pub(super) struct PrivateFiles(LocalFileSystem);

impl PrivateFiles {
    pub(super) fn new() -> PrivateFiles {
        PrivateFiles(LocalFileSystem::new().with_fsync(true))
    }

    /// The store's path of a file or directory, which need not exist.
    pub(super) fn locate(path: &FilePath) -> Result<Path, Failure> {
        let shown = path.display();
        let unusable = |why: String| Failure::new(format!("{shown} cannot be used: {why}"));
        let absolute = std::path::absolute(path).map_err(|error| unusable(error.to_string()))?;
        let located = Path::from_absolute_path(resolved(absolute));
        located.map_err(|error| unusable(error.to_string()))
    }

    /// Creates the directory in which an object is about to be.
    fn prepare(&self, location: &Path) -> Result<()> {
        let path = self.0.path_to_filesystem(location)?;
        let Some(parent) = path.parent() else { return Ok(()) };
        create_private_dir(parent).map_err(|error| object_store::Error::Generic {
            store: "file",
            source: format!("cannot create {}: {error}", parent.display()).into(),
        })
    }
}

/// Follows the links and `..` in the part of a path that exists.
fn resolved(path: PathBuf) -> PathBuf {
    for known in path.ancestors() {
        if let (Ok(real), Ok(rest)) = (known.canonicalize(), path.strip_prefix(known)) {
            return real.join(rest);
        }
    }
    path
}

impl fmt::Display for PrivateFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for PrivateFiles {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.prepare(location)?;
        self.0.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.prepare(location)?;
        self.0.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.prepare(to)?;
        self.0.copy_opts(from, to, options).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::{Error, ObjectStoreExt, PutMode};
    use std::os::unix::fs::{MetadataExt, symlink};

    #[tokio::test]
    async fn an_object_is_created_once_and_for_its_owner() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("archive/new/a b%20.db");
        let (store, path) = (PrivateFiles::new(), PrivateFiles::locate(&file).expect("a path"));
        let create = || store.put_opts(&path, "first".into(), PutMode::Create.into());
        create().await.expect("there is none");
        assert!(matches!(create().await, Err(Error::AlreadyExists { .. })));
        let found = store.get(&path).await.expect("it is there").bytes().await;
        assert_eq!(found.expect("it can be read"), "first");
        assert_eq!(std::fs::read(&file).expect("it is a file"), b"first");
        let above = file.parent().and_then(FilePath::parent).expect("it is in two directories");
        assert_eq!(above.metadata().expect("it was created").mode() & 0o777, 0o700);
    }

    #[test]
    fn links_and_dots_lead_where_the_system_follows_them() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let real = dir.path().canonicalize().expect("it exists");
        std::fs::create_dir_all(real.join("a/b")).expect("there is room");
        symlink(real.join("a/b"), real.join("link")).expect("there is room");
        let located = PrivateFiles::locate(&real.join("link/../missing/c")).expect("a path");
        assert_eq!(located, Path::from_absolute_path(real.join("a/missing/c")).expect("a path"));
    }
}
