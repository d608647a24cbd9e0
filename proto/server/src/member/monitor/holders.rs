//! Takes disk space from those who hold it when writes need it: from slow clients, and from the quarantine.

use crate::Handle;
use crate::admission::Admission;
use crate::member::autopilot::{label_of, outcome};
use keel_core::membership::autopilot::CopyLabel;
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
    let gives_way = |label: &CopyLabel| {
        let view = handle.latest();
        label.gives_way(&view.cluster, view.index)
    };
    let release = async {
        let mut has_warned = false;
        while let Ok(copies) = outcome(quarantine.list()).await
            && !copies.is_empty()
        {
            let labels = Vec::from_iter(copies.iter().map(label_of));
            while !handle.lacks_room() {
                has_warned = false;
                handle.set_has_spare_copy(labels.iter().any(gives_way));
                time.sleep(REVIEW_INTERVAL).await;
            }
            if delete_copy(&*quarantine, gives_way, &logger).await {
                time.sleep(REVIEW_INTERVAL).await;
                continue;
            }
            handle.set_has_spare_copy(false);
            if !std::mem::replace(&mut has_warned, true) {
                let text = "writes need the disk space of quarantined copies: move member.damaged-N to another disk";
                logger.warn(
                    text,
                    &[("bytes", copies.iter().map(|copy| copy.bytes).sum::<u64>().into())],
                );
            }
            time.sleep(RETRY_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stop.triggered() => {}
        () = release => {}
    }
    handle.set_has_spare_copy(false);
}

/// Deletes the oldest copy that gives way, and returns whether it has.
pub(in crate::member) async fn delete_copy(
    quarantine: &dyn Quarantine,
    gives_way: impl Fn(&CopyLabel) -> bool,
    logger: &Logger,
) -> bool {
    let copies = outcome(quarantine.list()).await.unwrap_or_default();
    for copy in copies.iter().filter(|copy| gives_way(&label_of(copy))) {
        match outcome(quarantine.delete(copy.number)).await {
            Ok(()) => {
                let text = "deleted a quarantined copy, since writes need its disk space";
                logger.warn(text, &[("number", copy.number.into())]);
                return true;
            }
            Err(why) => logger.warn("cannot delete a quarantined copy", &[("error", why.into())]),
        }
    }
    false
}
