//! Timers that keep an executor from sleeping while tasks are ready.
//!
//! The fault: glommio 0.9 checks whether a turn's time is over before it runs the turn's first
//! task. If the thread had no core for that long, the time is over already, and glommio takes the
//! turn for an idle one. It then sleeps until an event from outside, although tasks are ready.
//!
//! A timer ends that sleep, so there is always one here. But the task of a timer that has fired can
//! itself be one of the ready tasks that do not run. So behind the next timer there are always
//! later ones, each twice as far away, which fire only if the earlier ones had no effect. A thread
//! that had no core for a second is awake again after a few seconds at the latest. A single timer
//! is not enough: on a busy machine some starts never finished.
//!
//! In the executor's first turn there is no timer yet. Until it has run, another thread interrupts
//! its sleep with a signal that has no other effect.

use super::thread_start::{TIMER_INTERVAL, interrupt_until_awake};
use glommio::LocalExecutor;
use glommio::timer::Timer;
use keel_host::Failure;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

/// The longest timer is the shortest times two to this power: eleven minutes.
const LONGEST_TIMER_EXPONENT: u32 = 16;

/// Runs `life` to its end on an executor that is kept awake.
///
/// # Errors
///
/// If the first turn cannot be watched, or the error of `life`.
pub(crate) fn run<T>(
    executor: &LocalExecutor,
    life: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let watch = interrupt_until_awake()?;
    let waits = new_timers();
    executor.run(async {
        // The timers start here: glommio polls a spawned task at once.
        glommio::spawn_local(renew_timers(waits)).detach();
        drop(watch);
        life.await
    })
}

/// Timers of which each is twice as long as the previous one.
fn new_timers() -> Vec<BoundedSleep> {
    let spans = (0..=LONGEST_TIMER_EXPONENT).map(|nth| TIMER_INTERVAL * 2_u32.pow(nth));
    spans.map(|span| BoundedSleep { span, started: None }).collect()
}

async fn renew_timers(mut waits: Vec<BoundedSleep>) {
    let mut timers: Vec<Timer> = waits.iter().map(|wait| Timer::new(wait.span)).collect();
    poll_fn::<(), _>(|cx| {
        let now = Instant::now();
        for (wait, timer) in waits.iter_mut().zip(&mut timers) {
            if wait.renew_if_due(now) {
                *timer = Timer::new(wait.span);
                if Pin::new(timer).poll(cx).is_ready() {
                    // The thread had no core for the whole time of this timer, just here.
                    wait.started = None;
                    cx.waker().wake_by_ref();
                }
            }
        }
        Poll::Pending
    })
    .await;
}

/// A timer that is renewed before it fires, as long as it is polled often enough.
struct BoundedSleep {
    span: Duration,
    started: Option<Instant>,
}

impl BoundedSleep {
    /// Whether the timer has to be renewed: half of its time is over.
    fn renew_if_due(&mut self, now: Instant) -> bool {
        let due = self.started.is_none_or(|since| now - since >= self.span / 2);
        if due {
            self.started = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All timers that fired while the thread had no core may be lost at once.
    #[test]
    fn after_any_time_without_a_core_a_wait_is_left_that_comes_soon() {
        let begun = Instant::now();
        let mut waits = new_timers();
        for beats in 0..2000 {
            let now = begun + TIMER_INTERVAL * beats;
            for wait in &mut waits {
                wait.renew_if_due(now);
            }
            let ends: Vec<Duration> = waits
                .iter()
                .map(|wait| wait.started.expect("it began") + wait.span - now)
                .collect();
            for starved in [1, 10, 15, 100, 1_000, 9_999, 60_000].map(Duration::from_millis) {
                let left = ends.iter().filter(|end| **end > starved).min();
                let left = *left.expect("one is left");
                assert!(
                    left <= 4 * starved.max(TIMER_INTERVAL),
                    "{beats}: {left:?} after {starved:?}"
                );
            }
        }
    }
}
