//! Follows a memory limit that changes while the member runs, as when a pod is resized.

use crate::Handle;
use crate::admission::Admission;
use crate::member::runtime::ServerRuntime;
use keel_core::{Input, Ticket};
use keel_host::{Logger, Stop, Time};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Passes each new budget on to the clients' admission and to the node, until the member stops.
pub(in crate::member) async fn follow(
    host: impl ServerRuntime,
    first: usize,
    (admission, handle): (Admission, Handle),
    logger: Logger,
    stop: Stop,
) {
    let mut current = first;
    while host.time().within(INTERVAL, stop.triggered()).await.is_err() {
        let Some(bytes) = host.memory_budget(first).filter(|bytes| *bytes != current) else {
            continue;
        };
        // The input has no reply. If the inbox is full, the next round tries again.
        if handle.submit_input(Ticket(handle.next_id()), Input::MemoryBudget { bytes }).is_ok() {
            admission.resize(bytes);
            logger.info("the memory limit has changed", &[("client-memory-bytes", bytes.into())]);
            current = bytes;
        }
    }
}
