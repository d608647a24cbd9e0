//! Lists and reads archives and snapshots for a member that is about to bootstrap a cluster. It never writes there.

use keel_core::Checkpoint;
use keel_core::archive::Timeline;
use keel_core::membership::startup::{ArchivedCluster, Backup, BackupPlace, RestorePoint};
use keel_host::settings::endpoint::public_servers;
use keel_host::{BoxedTask, Logger};
use keel_process::parser::Options;
use keel_process::parser::autopilot::{RestoreSource, identities};
use keel_server::config::Backups;
use keel_storage::ArchiveStore;
use keel_storage::encryption::Identities;
use keel_storage::object_storage::StorageUrl;
use keel_storage::offline::spill;
use keel_tools::archive::catalog::Catalog;
use keel_tools::archive::moment::{Moment, shown};
use keel_tools::archive::recover::Recovery;
use keel_tools::database_file;
use keel_tools::exit::ExitError;
use keel_tools::received::receive;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_wire::files::restore::restore_database;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, thread};
use tokio::sync::oneshot;

/// How long to wait for a process that writes the snapshot.
const PATIENCE: Duration = Duration::from_secs(10);

/// What is at `--archive-url` and `--autopilot-restore-from`.
#[derive(Clone)]
pub(super) struct StoredBackups {
    /// Empty if there is no archive.
    url: String,
    source: Option<RestoreSource>,
    /// `--autopilot-restore`.
    expects_data: bool,
    identities: Identities,
    /// Takes temporary files: a container may have no other place to write.
    data_dir: PathBuf,
    logger: Logger,
}

impl fmt::Debug for StoredBackups {
    /// Without the URL and the keys, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredBackups").finish_non_exhaustive()
    }
}

impl Backups for StoredBackups {
    fn list(&self, place: BackupPlace) -> BoxedTask<Result<Option<Vec<ArchivedCluster>>, String>> {
        self.on_a_thread(async move |backups| match place {
            BackupPlace::Own if backups.url.is_empty() => Ok(None),
            BackupPlace::Own => backups.list_own().await.map(Some),
            BackupPlace::Source => backups.list_source().await,
        })
    }

    fn read(&self, backup: Backup) -> BoxedTask<Result<Arc<Checkpoint>, String>> {
        self.on_a_thread(async move |backups| match (backup.place, backup.cluster) {
            (BackupPlace::Own, Some(cluster)) => {
                backups.read_archive(&backups.url, cluster, None, Moment::Newest).await
            }
            (BackupPlace::Source, Some(cluster)) => {
                let source = backups.source();
                backups
                    .read_archive(&source.url, cluster, source.request.line, moment_of(source))
                    .await
            }
            (_, None) => backups.read_snapshot().await,
        })
    }
}

impl StoredBackups {
    /// `None` if the flags name neither.
    pub(super) fn of(
        options: &Options,
        logger: &Logger,
    ) -> Result<Option<Arc<dyn Backups>>, ExitError> {
        let Some(identities) = identities(options)? else { return Ok(None) };
        Ok(Some(Arc::new(StoredBackups {
            url: options.archive_url.clone().unwrap_or_default(),
            source: options.autopilot_restore_from.clone(),
            expects_data: options.autopilot_restore,
            identities,
            data_dir: options.data_dir(),
            logger: logger.clone(),
        })))
    }

    fn source(&self) -> &RestoreSource {
        self.source.as_ref().expect("only a source that was named is asked for")
    }

    /// Object stores need tokio, and a replay would keep the member from answering its peers.
    fn on_a_thread<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&StoredBackups) -> Result<T, ExitError> + Send + 'static,
    ) -> BoxedTask<Result<T, String>> {
        let (backups, (sender, result)) = (self.clone(), oneshot::channel());
        let run = move || keel_process::executor()?.block_on(work(&backups));
        // The member may have stopped waiting.
        let body = move || drop(sender.send(run()));
        let thread = thread::Builder::new().name(String::from("keel-restore")).spawn(body);
        Box::pin(async move {
            thread.map_err(|error| format!("cannot start a thread: {error}"))?;
            let result = result.await.map_err(|_| "the thread that reads the backup has ended")?;
            result.map_err(|error| with_option_syntax(error.line))
        })
    }

    /// A store lists a missing directory or a bare mount point as empty, but its share may not be mounted yet.
    async fn list_own(&self) -> Result<Vec<ArchivedCluster>, ExitError> {
        let StorageUrl::File(path) = StorageUrl::parse(&self.url)? else {
            return self.clusters(&self.url).await;
        };
        keel_process::check_mounted(&path)?;
        // A link that leads nowhere counts as the nearest directory: its target may be on the share.
        let nearest = path.ancestors().find(|dir| dir.symlink_metadata().is_ok());
        if matches!(path.try_exists(), Ok(false))
            && (self.expects_data || !nearest.is_some_and(is_mounted))
        {
            return Err(ExitError::new(format!(
                "{0} does not exist: mount it, or for a new deployment run `mkdir -p {0}` as the server's user",
                path.display()
            )));
        }
        self.clusters(&self.url).await
    }

    async fn list_source(&self) -> Result<Option<Vec<ArchivedCluster>>, ExitError> {
        let source @ RestoreSource { url, .. } = self.source();
        let is_snapshot = match SnapshotLocation::parse(url) {
            Ok(SnapshotLocation::File(path)) => Path::new(&path).is_file(),
            Ok(SnapshotLocation::Object(object)) => object.download().await.is_ok(),
            Ok(SnapshotLocation::Stdio) | Err(_) => false,
        };
        let clusters = if is_snapshot { Vec::new() } else { self.clusters(url).await? };
        if clusters.is_empty() && source.needs_archive() {
            let line =
                format!("{url} holds no archive, and a snapshot takes no option but attempt");
            return Err(ExitError::new(line));
        }
        // If it is neither, reading it as a snapshot tells why.
        Ok(Some(clusters).filter(|clusters| !clusters.is_empty()))
    }

    async fn clusters(&self, url: &str) -> Result<Vec<ArchivedCluster>, ExitError> {
        let mut clusters = Vec::new();
        for catalog in Catalog::all_in(&self.store(url)?).await? {
            clusters.push(catalog.summary().await?);
        }
        Ok(clusters)
    }

    async fn read_archive(
        &self,
        url: &str,
        cluster: u64,
        line: Option<Timeline>,
        moment: Moment,
    ) -> Result<Arc<Checkpoint>, ExitError> {
        let catalog = Catalog { store: self.store(url)?, cluster };
        let mut recovery = Recovery::new(&catalog, &self.logger, &self.data_dir)?;
        recovery.line = line;
        let found = recovery.recover(moment).await?;
        let state = found.replay.state();
        let fields = [
            ("url", catalog.store.to_string().into()),
            ("archived-cluster-id", format!("{cluster:x}").into()),
            ("time", shown(found.time).into()),
            ("revision", state.kv.revision().into()),
        ];
        self.logger.warn("all members are empty; restoring an archive", &fields);
        Ok(state)
    }

    async fn read_snapshot(&self) -> Result<Arc<Checkpoint>, ExitError> {
        let from = SnapshotLocation::parse(&self.source().url)?;
        let path = PathBuf::from(from.to_string());
        let (database, hash) = match receive(&from, &self.identities, &self.data_dir).await? {
            Some(received) => database_file::split_hash(received),
            None if path.is_dir() => {
                let line = format!("{from} holds no archive: name one, or the file of a snapshot");
                return Err(ExitError::new(line));
            }
            None => database_file::open(&path, PATIENCE)?,
        };
        let hash = hash.ok_or_else(|| {
            ExitError::new(format!(
                "{from} is truncated or not a snapshot: name a file from `etcdctl snapshot save` \
                 or `etcdutl snapshot salvage`"
            ))
        })?;
        database_file::check_hash(&self.logger, &database, &hash)
            .map_err(|_| ExitError::new(format!("{from} is damaged: name another snapshot")))?;
        database_file::check_version(&database)?;
        let mut spill = spill(&self.data_dir)?;
        let state = restore_database(0, &database, 0, &mut *spill).await?.checkpoint();
        let fields = [("path", from.to_string().into()), ("revision", state.kv.revision().into())];
        self.logger.warn("all members are empty; restoring a snapshot", &fields);
        Ok(Arc::new(state))
    }

    /// Opens a store anew, since its connections belong to one executor.
    fn store(&self, url: &str) -> Result<ArchiveStore, ExitError> {
        Ok(ArchiveStore::open(url, &public_servers())?.with_identities(self.identities.clone()))
    }
}

fn moment_of(source: &RestoreSource) -> Moment {
    match source.request.point {
        RestorePoint::Newest => Moment::Newest,
        RestorePoint::Time(time) => Moment::Time(time),
        RestorePoint::Revision(revision) => Moment::Revision(revision),
    }
}

/// Whether a directory is more than a bare mount point: it has entries, or a file system of its own.
fn is_mounted(dir: &Path) -> bool {
    if let (Ok(own), Ok(parent)) = (dir.metadata(), dir.join("..").metadata())
        && own.dev() != parent.dev()
    {
        return true;
    }
    dir.read_dir().is_ok_and(|mut entries| entries.next().is_some())
}

/// The readers' errors name flags of etcdutl, which the server takes as options of the source.
fn with_option_syntax(line: String) -> String {
    match [" --at", " --line", " --revision"].iter().any(|flag| line.contains(flag)) {
        true => line + " (as an option: --autopilot-restore-from='URL?OPTION=VALUE')",
        false => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use keel_core::archive::cluster_folder;
    use std::fs;

    fn count(archive: &Path) -> Result<usize, String> {
        let (source, expects_data, identities, data_dir) = Default::default();
        let url = format!("file://{}", archive.display());
        let backups = StoredBackups {
            url,
            source,
            expects_data,
            identities,
            data_dir,
            logger: Logger::silent(),
        };
        block_on(backups.list(BackupPlace::Own)).map(|all| all.expect("it is an archive").len())
    }

    #[test]
    fn only_the_folder_of_a_cluster_is_data() {
        let dir = tempfile::tempdir().expect("there is room");
        let archive = dir.path().join("archive");
        count(&archive).expect_err("its parent may be a bare mount point");
        fs::write(dir.path().join("other"), "").expect("there is room");
        assert_eq!(count(&archive), Ok(0), "nobody has created it yet");
        for (folder, clusters) in [(String::from("lost+found"), 0), (cluster_folder(7), 1)] {
            let folder = archive.join(folder);
            fs::create_dir_all(&folder).expect("there is room");
            fs::write(folder.join("object"), "").expect("there is room");
            assert_eq!(count(&archive), Ok(clusters), "{folder:?}");
        }
    }

    #[test]
    fn a_link_that_leads_nowhere_is_no_empty_archive() {
        let dir = tempfile::tempdir().expect("there is room");
        let link = dir.path().join("backups");
        std::os::unix::fs::symlink(dir.path().join("share/etcd"), &link).expect("there is room");
        for archive in [link.join("production"), link] {
            count(&archive).expect_err("the share may not be mounted");
        }
    }

    #[test]
    fn an_archive_that_cannot_be_listed_is_not_empty() {
        let dir = tempfile::tempdir().expect("there is room");
        let path = dir.path().join("loop");
        std::os::unix::fs::symlink(&path, &path).expect("there is room");
        count(&path.join("a")).expect_err("it has no end");
    }
}
