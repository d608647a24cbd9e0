//! Made-up backups: a bucket with a state that each cluster had a while ago, and snapshots.

use crate::drivers::world::WORLD_EPOCH;
use keel_core::membership::autopilot::empty_state;
use keel_core::membership::startup::{
    ArchivedCluster, ArchivedSpan, Backup, BackupPlace, RestoreRequest,
};
use keel_core::{Checkpoint, Instant, View};
use keel_host::BoxedTask;
use keel_server::config::{AutopilotConfig, Backups};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a state takes to be read.
const READING: Duration = Duration::from_millis(700);

type ArchivedStates = BTreeMap<u64, (ArchivedCluster, Arc<Checkpoint>)>;

/// What a deployment's flags say about backups. Clones share the bucket.
#[derive(Clone, Debug, Default)]
pub(super) struct Archive {
    bucket: Arc<Mutex<ArchivedStates>>,
    request: Option<RestoreRequest>,
    /// The source that the request names, unless that is the bucket.
    snapshot: Option<Arc<Checkpoint>>,
}

impl Archive {
    /// That of another deployment with the same bucket.
    pub(super) fn shared(&self) -> Archive {
        Archive { bucket: Arc::clone(&self.bucket), ..Archive::default() }
    }

    /// Names a snapshot as the source, in words that no earlier request had.
    pub(super) fn request_snapshot(&mut self, view: &View, now: Instant) {
        self.request = Some(RestoreRequest::new(&format!("snapshot?attempt={}", now.0)));
        self.snapshot = Some(checkpoint(view));
    }

    /// The same for a cluster in the bucket.
    pub(super) fn request_cluster(&mut self, cluster: u64, now: Instant) {
        let request = RestoreRequest::new(&format!("bucket?attempt={}", now.0));
        self.request = Some(RestoreRequest { cluster: Some(cluster), ..request });
        self.snapshot = None;
    }

    pub(super) fn configure(&self, config: &mut AutopilotConfig) {
        config.backups = Some(Arc::new(self.clone()));
        config.restore_from.clone_from(&self.request);
    }

    /// Takes a member's state if its cluster's last one is older than `lag`, and returns whether it did. Without
    /// a lag nothing is archived.
    pub(super) fn offer(
        &self,
        writer: &AutopilotConfig,
        view: &View,
        now: Instant,
        lag: Duration,
    ) -> bool {
        let end = now.after(WORLD_EPOCH).0 / 1_000_000;
        let (mut bucket, id) = (self.lock(), view.cluster.id);
        let earlier = bucket.get(&id).and_then(|(cluster, _)| cluster.span);
        if lag.is_zero() || earlier.is_some_and(|it| Duration::from_millis(end - it.end) < lag) {
            return false;
        }
        let last_revision = view.kv.revision();
        let (begin, first_revision) =
            earlier.map_or((end, last_revision), |it| (it.begin, it.first_revision));
        let span = Some(ArchivedSpan { begin, end, first_revision, last_revision });
        let labels = writer.archive_owner().labels(&view.cluster);
        let cluster = ArchivedCluster { id, labels, span, ..ArchivedCluster::default() };
        bucket.insert(id, (cluster, checkpoint(view)));
        true
    }

    fn snapshot_at(&self, place: BackupPlace) -> Option<Arc<Checkpoint>> {
        self.snapshot.clone().filter(|_| place == BackupPlace::Source)
    }

    fn lock(&self) -> MutexGuard<'_, ArchivedStates> {
        self.bucket.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Backups for Archive {
    fn list(&self, place: BackupPlace) -> BoxedTask<Result<Option<Vec<ArchivedCluster>>, String>> {
        let clusters = || self.lock().values().map(|(cluster, _)| cluster.clone()).collect();
        Box::pin(std::future::ready(Ok(self.snapshot_at(place).is_none().then(clusters))))
    }

    fn read(&self, backup: Backup) -> BoxedTask<Result<Arc<Checkpoint>, String>> {
        let archived = || Some(Arc::clone(&self.lock().get(&backup.cluster?)?.1));
        let state = self.snapshot_at(backup.place).or_else(archived).expect("it was listed");
        Box::pin(async move {
            tokio::time::sleep(READING).await;
            Ok(state)
        })
    }
}

fn checkpoint(view: &View) -> Arc<Checkpoint> {
    let View { kv, index, term, alarms, cluster, auth } = view.clone();
    Arc::new(Checkpoint { kv, index, term, alarms, cluster, auth, ..empty_state() })
}
