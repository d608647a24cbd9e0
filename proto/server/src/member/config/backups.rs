//! Reads backups for a member that is about to bootstrap a cluster.

use super::AutopilotConfig;
use keel_core::Checkpoint;
use keel_core::archive::ArchiveOwner;
use keel_core::membership::startup::{
    ArchivedCluster, Backup, BackupListing, BackupPlace, RestorePolicy, RestoreWait,
};
use keel_host::BoxedTask;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// The own archive and the named source. Its tasks run on any runtime and must not block. An error is one line
/// for the operator; the call is repeated later.
pub trait Backups: Debug + Send + Sync {
    /// The clusters at a place; `None` if it is no archive.
    fn list(&self, place: BackupPlace) -> BoxedTask<Result<Option<Vec<ArchivedCluster>>, String>>;

    /// The newest state of the own archive, or the requested one of the source.
    fn read(&self, backup: Backup) -> BoxedTask<Result<Arc<Checkpoint>, String>>;
}

impl AutopilotConfig {
    /// What these settings add to the labels of the archive.
    #[must_use]
    pub fn archive_owner(&self) -> ArchiveOwner {
        ArchiveOwner {
            name: self.deployment.is_named().then(|| self.deployment.name().to_owned()),
            receipt: self.restore_from.as_ref().map(|request| request.receipt),
            declared: self.peers.clone(),
        }
    }

    pub(in crate::member) fn restore_policy(&self) -> RestorePolicy {
        let (name, request) = (self.archive_owner().name, self.restore_from.clone());
        RestorePolicy {
            name,
            may_restore: self.may_restore,
            request,
            archive_interval: self.archive_interval,
        }
    }

    pub(in crate::member) async fn list_backups(
        &self,
        time: Duration,
    ) -> Result<BackupListing, RestoreWait> {
        let Some(backups) = &self.backups else {
            return Ok(BackupListing { own: Vec::new(), source: Ok(None), time });
        };
        let list = async |place| {
            backups.list(place).await.map_err(|why| RestoreWait::Unreadable(place, why))
        };
        let own = list(BackupPlace::Own).await?.unwrap_or_default();
        let source = match self.restore_from {
            Some(_) => list(BackupPlace::Source).await,
            None => Ok(None),
        };
        Ok(BackupListing { own, source, time })
    }

    /// A backup's state, with its descent and the receipt of the named source. The own archive is only read once
    /// that source is restored.
    pub(in crate::member) async fn read_backup(
        &self,
        backup: Backup,
    ) -> Result<Checkpoint, RestoreWait> {
        let backups = self.backups.as_ref().expect("only a backup that was listed is read");
        let state =
            backups.read(backup).await.map_err(|why| RestoreWait::Unreadable(backup.place, why))?;
        backup.verify(&state.cluster, &self.peers)?;
        let mut state = Arc::unwrap_or_clone(state);
        backup.descent().record(&mut state);
        Arc::make_mut(&mut state.cluster).removed.extend(self.archive_owner().receipt);
        Ok(state)
    }
}
