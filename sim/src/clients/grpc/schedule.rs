//! Calls that begin on a schedule, whether or not the earlier ones have ended. A client that waited for each answer
//! would make few calls in an outage, so that its figures would hide it.

use super::Testbed;
use crate::clients::client_model::interval;
use crate::machine::random::Random;
use keel_core::Instant;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Starts each call that is due in the run, with the time at which it was due. Returns when all have ended.
pub(crate) async fn call_on_schedule<F: Future<Output = ()> + 'static>(
    testbed: &impl Testbed,
    mut random: Random,
    mut call: impl FnMut(Instant) -> F,
) {
    let (knobs, mut calls) = (testbed.knobs(), JoinSet::new());
    let mut due = testbed.now();
    while due < Instant(0).after(knobs.run) {
        sleep(due.since(testbed.now())).await;
        calls.spawn_local(call(due));
        due = due.after(interval(knobs, &mut random));
        while let Some(ended) = calls.try_join_next() {
            ended.unwrap_or_else(|task| std::panic::resume_unwind(task.into_panic()));
        }
    }
    calls.join_all().await;
}
