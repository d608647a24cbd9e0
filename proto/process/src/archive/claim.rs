//! Keeps the labels of a cluster in its archive.

use keel_core::archive::{ArchiveLabel, cluster_folder};
use keel_host::Failure;
use keel_storage::ArchiveStore;
use std::collections::BTreeSet;

/// Writes the labels that are missing, unless the cluster's folder is another deployment's.
pub(super) async fn claim(
    store: &ArchiveStore,
    cluster: u64,
    labels: &BTreeSet<ArchiveLabel>,
    may_be_clone: impl Fn(&BTreeSet<ArchiveLabel>) -> bool,
) -> Result<(), Failure> {
    let folder = ArchiveLabel::folder(cluster);
    let stored = store.labels(cluster).await?;
    if let Some(rival) = ArchiveLabel::rival(labels, &stored) {
        return Err(Failure::new(format!(
            "this cluster's archive in {store} belongs to the deployment {rival}: give a copy another \
             --archive-url; after a change of --autopilot-name, delete {folder}{}",
            ArchiveLabel::of_name(rival)
        )));
    }
    let adds_name = labels.difference(&stored).any(|it| it.name().is_some());
    if may_be_clone(&stored)
        && adds_name
        && !store.folders(&cluster_folder(cluster)).await?.is_empty()
    {
        return Err(Failure::new(format!(
            "this cluster's archive in {store} was written at other peer URLs: give a copy another \
             --archive-url; after a move, archive once without --autopilot-name"
        )));
    }
    for label in labels.difference(&stored) {
        store.put(&format!("{folder}{label}"), Vec::new().into()).await?;
    }
    Ok(())
}
