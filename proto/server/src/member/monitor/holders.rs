//! Asks for disk space when writes need it: slow clients lose their views, and the operator learns of the quarantine.

use crate::Handle;
use crate::admission::Admission;
use keel_host::quarantine::Quarantine;
use keel_host::{Logger, Stop, Time};
use std::sync::Arc;
use std::time::Duration;

/// How often a member with quarantined copies looks whether it lacks room.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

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

/// Names the quarantined copies each time that writes begin to lack room. The autopilot prunes those that are proven
/// redundant. Any other may be all that is left of a write, since a restored cluster keeps its id and reuses its indexes.
pub(in crate::member) async fn name_copies(
    quarantine: Arc<dyn Quarantine>,
    handle: Handle,
    time: impl Time,
    logger: Logger,
    stop: Stop,
) {
    let name = async {
        // Only a start adds one.
        while let Ok(Ok(copies)) = quarantine.list().await
            && !copies.is_empty()
        {
            let (lacks_room, bytes) =
                (handle.lacks_room(), copies.iter().map(|copy| copy.bytes).sum::<u64>());
            if lacks_room {
                let text = "writes need the disk space of quarantined copies: move member.damaged-N to another disk";
                logger.warn(text, &[("bytes", bytes.into())]);
            }
            while handle.lacks_room() == lacks_room {
                time.sleep(REVIEW_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = stop.triggered() => {}
        () = name => {}
    }
}
