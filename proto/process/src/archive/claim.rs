//! Keeps the labels of a cluster in its archive.

use keel_core::archive::ArchiveLabel;
use keel_host::Failure;
use keel_storage::ArchiveStore;
use std::collections::BTreeSet;

/// Writes the labels that are missing, unless the cluster's folder is another deployment's.
pub(super) async fn claim(
    store: &ArchiveStore,
    cluster: u64,
    labels: &BTreeSet<ArchiveLabel>,
) -> Result<(), Failure> {
    let folder = ArchiveLabel::folder(cluster);
    let stored = ArchiveLabel::all(&store.objects(&folder, "", "").await?);
    if let Some(rival) = ArchiveLabel::rival(labels, &stored) {
        return Err(Failure::new(format!(
            "this cluster's archive in {store} belongs to the deployment {rival}: give a copy another \
             --archive-url; after a change of --autopilot-name, delete {folder}{}",
            ArchiveLabel::of_name(rival)
        )));
    }
    for label in labels.difference(&stored) {
        store.put(&format!("{folder}{label}"), Vec::new().into()).await?;
    }
    Ok(())
}
