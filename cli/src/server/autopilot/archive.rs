//! Reads the archive for a member that is about to found a cluster.
//!
//! Each founding, restore and recovery draws a cluster id, so an archive may hold several clusters, one after
//! the other. The one with the newest moment counts.

use crate::server::settings::Settings;
use keel_core::archive::cluster_folder;
use keel_core::state::Checkpoint;
use keel_host::{BoxedTask, Logger};
use keel_server::config::ArchiveReader;
use keel_storage::ArchiveStore;
use keel_storage::encryption::Identities;
use keel_tools::archive::catalog::Catalog;
use keel_tools::archive::moment::{Moment, shown};
use keel_tools::archive::recover::Recovery;
use keel_tools::connection::public_servers;
use keel_tools::exit::ExitError;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, thread};
use tokio::sync::oneshot;

/// The archive at `--archive-url`.
#[derive(Clone)]
pub(super) struct StoredArchive {
    url: String,
    identities: Identities,
    /// Takes temporary files: a container may have no other place to write.
    data_dir: PathBuf,
    logger: Logger,
}

impl fmt::Debug for StoredArchive {
    /// Without the URL and the keys, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredArchive").finish_non_exhaustive()
    }
}

impl ArchiveReader for StoredArchive {
    fn holds_data(&self) -> BoxedTask<Result<bool, String>> {
        self.on_a_thread(async |archive| Ok(!archive.clusters().await?.is_empty()))
    }

    fn newest_state(&self) -> BoxedTask<Result<Arc<Checkpoint>, String>> {
        self.on_a_thread(StoredArchive::recover)
    }
}

impl StoredArchive {
    /// `None` if there is no archive.
    pub(super) fn of(
        settings: &Settings,
        logger: &Logger,
    ) -> Result<Option<StoredArchive>, ExitError> {
        let url = settings.text(flag!("archive-url")).to_owned();
        if url.is_empty() {
            return Ok(None);
        }
        let files = settings.text(flag!("archive-identity")).split(',');
        let files: Vec<PathBuf> = files.map(|file| file.trim().into()).collect();
        let identities = Identities::read(&files)
            .map_err(|failure| ExitError::new(format!("--archive-identity: {failure}")))?;
        let (data_dir, logger) = (settings.data_dir(), logger.clone());
        Ok(Some(StoredArchive { url, identities, data_dir, logger }))
    }

    /// Object stores need tokio, and a replay would keep the member from answering its peers.
    fn on_a_thread<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&StoredArchive) -> Result<T, ExitError> + Send + 'static,
    ) -> BoxedTask<Result<T, String>> {
        let (archive, (sender, result)) = (self.clone(), oneshot::channel());
        let run = move || keel_process::executor()?.block_on(work(&archive));
        // The member may have stopped waiting.
        let body = move || drop(sender.send(run()));
        let thread = thread::Builder::new().name(String::from("keel-restore")).spawn(body);
        Box::pin(async move {
            thread.map_err(|error| format!("cannot start a thread: {error}"))?;
            let result = result.await.map_err(|_| "the thread that reads the archive has ended")?;
            // The texts are written for etcdutl.
            result.map_err(|error| error.line.replace("by --identity", "by --archive-identity"))
        })
    }

    async fn recover(&self) -> Result<Arc<Checkpoint>, ExitError> {
        let catalog = self.newest_cluster().await?;
        let mut recovery = Recovery::new(&catalog, &self.logger, &self.data_dir)?;
        let found = recovery.recover(Moment::Newest).await?;
        let state = found.replay.state();
        let fields = [
            ("archived-cluster-id", format!("{:x}", catalog.cluster).into()),
            ("time", shown(found.time).into()),
            ("revision", state.kv.revision().into()),
        ];
        self.logger.info("read the newest moment of the archive", &fields);
        Ok(state)
    }

    async fn newest_cluster(&self) -> Result<Catalog, ExitError> {
        let mut restorable = Vec::new();
        for catalog in self.clusters().await? {
            restorable.extend(newest_moment(&catalog).await?.map(|time| (time, catalog)));
        }
        let newest = restorable.into_iter().max_by_key(|(time, _)| *time);
        newest.map(|(_, catalog)| catalog).ok_or_else(|| {
            ExitError::new("the archive has no whole checkpoint: see `etcdutl archive status`")
        })
    }

    /// Opens the store anew, since its connections belong to one executor.
    async fn clusters(&self) -> Result<Vec<Catalog>, ExitError> {
        let store = ArchiveStore::open(&self.url, &public_servers())?;
        let store = store.with_identities(self.identities.clone());
        let names = store.folders("").await?;
        let catalogs = names.iter().filter_map(|name| {
            let cluster = u64::from_str_radix(name, 16).ok()?;
            let is_its_folder = cluster_folder(cluster).trim_end_matches('/') == name;
            is_its_folder.then(|| Catalog { store: store.clone(), cluster })
        });
        Ok(catalogs.collect())
    }
}

/// The time of a cluster's newest moment, by the names of its objects; `None` if it has no whole checkpoint.
async fn newest_moment(catalog: &Catalog) -> Result<Option<u64>, ExitError> {
    for line in catalog.lines().await?.into_iter().rev() {
        for folder in catalog.checkpoints(line).await?.iter().rev() {
            if catalog.contents(line, folder).await?.whole {
                let runs = catalog.runs(line, folder.index, None).await?;
                return Ok(Some(
                    runs.iter().map(|(run, _)| run.latest).fold(folder.time, u64::max),
                ));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use std::fs;

    fn at(url: String) -> StoredArchive {
        let (identities, data_dir) = Default::default();
        StoredArchive { url, identities, data_dir, logger: Logger::silent() }
    }

    #[test]
    fn only_the_folder_of_a_cluster_is_data() {
        let dir = tempfile::tempdir().expect("there is room");
        let archive = at(format!("file://{}/archive", dir.path().display()));
        assert_eq!(block_on(archive.holds_data()), Ok(false), "nobody has created it yet");
        for (folder, is_data) in [(String::from("lost+found"), false), (cluster_folder(7), true)] {
            let folder = dir.path().join("archive").join(folder);
            fs::create_dir_all(&folder).expect("there is room");
            fs::write(folder.join("object"), "").expect("there is room");
            assert_eq!(block_on(archive.holds_data()), Ok(is_data), "{folder:?}");
        }
        let error = block_on(archive.newest_state()).expect_err("there is no state");
        assert!(error.contains("no whole checkpoint"), "{error}");
    }

    #[test]
    fn an_archive_that_cannot_be_listed_is_not_empty() {
        let dir = tempfile::tempdir().expect("there is room");
        let path = dir.path().join("loop");
        std::os::unix::fs::symlink(&path, &path).expect("there is room");
        let listed = block_on(at(format!("file://{}/a", path.display())).holds_data());
        assert!(listed.is_err(), "{listed:?}");
    }
}
