//! Keeps a member without recipients from writing clear objects behind encrypted ones. A server may have no right to
//! read, so only listings tell.

use keel_core::archive::{
    ArchiveLabel, ArchiveManifest, CheckpointFolder, Timeline, cluster_folder,
};
use keel_host::Failure;
use keel_storage::ArchiveStore;
use std::collections::BTreeSet;

/// Fails if the archive of this cluster is encrypted, or if the store cannot tell.
pub(super) async fn allow_clear_text(
    store: &ArchiveStore,
    cluster: u64,
    labels: &BTreeSet<ArchiveLabel>,
) -> Result<(), Failure> {
    let is_encrypted = match is_encrypted(store, cluster).await? {
        Some(is_encrypted) => is_encrypted,
        None => was_encrypted(store, labels).await?,
    };
    if is_encrypted {
        return Err(Failure::new(format!(
            "the archive in {store} is encrypted, and this member has no --archive-recipients: give it \
             that flag, or give all members another --archive-url to go on without encryption"
        )));
    }
    Ok(())
}

/// `None` if the cluster has no checkpoint yet.
async fn is_encrypted(store: &ArchiveStore, cluster: u64) -> Result<Option<bool>, Failure> {
    if store.labels(cluster).await?.contains(&ArchiveLabel::Encrypted) {
        return Ok(Some(true));
    }
    // Versions up to 0.6.0 write no such label, and a bucket may let it expire.
    for line in Timeline::all(&store.folders(&cluster_folder(cluster)).await?).iter().rev() {
        let line = line.folder(cluster);
        for checkpoint in CheckpointFolder::all(&store.folders(&line).await?).iter().rev() {
            let listing = store.objects(&format!("{line}{checkpoint}/"), "", "").await?;
            if let Some(is_encrypted) = ArchiveManifest::is_encrypted_in(&listing) {
                return Ok(Some(is_encrypted));
            }
        }
    }
    Ok(None)
}

/// Whether an earlier cluster of this deployment is encrypted. A restore or a recovery has changed the id since.
async fn was_encrypted(
    store: &ArchiveStore,
    labels: &BTreeSet<ArchiveLabel>,
) -> Result<bool, Failure> {
    for cluster in store.clusters().await? {
        if ArchiveLabel::is_one_deployment(labels, &store.labels(cluster).await?)
            && is_encrypted(store, cluster).await? == Some(true)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
