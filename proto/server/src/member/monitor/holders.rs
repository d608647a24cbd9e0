//! Takes disk space from those who hold it when writes need it: from slow clients, and from the quarantine.

use crate::Handle;
use crate::admission::Admission;
use crate::member::autopilot::{label_of, outcome};
use keel_host::quarantine::Quarantine;
use keel_host::{Logger, Stop, Time};
use std::sync::Arc;
use std::time::Duration;

/// How often a member with quarantined copies looks whether it lacks room. The disk is measured as often.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a review that could delete nothing.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the member stops.
pub(in crate::member) async fn release_views(
    admission: Admission,
    handle: Handle,
    logger: Logger,
    stop: Stop,
) {
    loop {
        tokio::select! {
            biased;
            () = stop.triggered() => return,
            () = handle.until_room_is_demanded() => {}
        }
        if admission.release_views() > 0 {
            logger.warn("ended unfinished snapshots and lists, since writes need their disk space: enlarge the disk", &[]);
        }
    }
}

/// Runs until the member stops, or has no copy left. Only a start adds one.
pub(in crate::member) async fn release_copies(
    quarantine: Arc<dyn Quarantine>,
    handle: Handle,
    time: impl Time,
    logger: Logger,
    stop: Stop,
) {
    let release = async {
        while outcome(quarantine.list()).await.is_ok_and(|copies| !copies.is_empty()) {
            while !handle.lacks_room() {
                time.sleep(REVIEW_INTERVAL).await;
            }
            match delete_oldest(&*quarantine, &handle).await {
                Some(number) => logger.warn(
                    "deleted a quarantined copy, since writes need its disk space",
                    &[("number", number.into())],
                ),
                None => time.sleep(RETRY_INTERVAL).await,
            }
            time.sleep(REVIEW_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.triggered() => {}
        () = release => {}
    }
}

/// Returns the number of the copy. A linearizable read proves that a quorum serves, and that this member lacks nothing.
async fn delete_oldest(quarantine: &dyn Quarantine, handle: &Handle) -> Option<u32> {
    let (cluster, applied) = handle.read().await.map(|view| (view.cluster.id, view.index)).ok()?;
    let copies = outcome(quarantine.list()).await.ok()?;
    let number = copies.iter().find(|copy| label_of(copy).gives_way(cluster, applied))?.number;
    outcome(quarantine.delete(number)).await.ok().map(|()| number)
}
