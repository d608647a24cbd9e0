//! Takes old views from slow clients when writes need the disk space of their files.

use crate::Handle;
use crate::admission::Admission;
use keel_host::{Logger, Stop};

/// Runs until the member stops.
pub(in crate::member) async fn release_on_demand(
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
