//! A timer for the server's loops.

use keel_core::Instant;
use keel_machine::clock::Clock;
use keel_server::DeadlineTimer;
use std::future::pending;
use std::pin::Pin;
use tokio::time::Sleep;

/// A timer whose deadline can be changed. A later deadline costs almost nothing.
#[derive(Debug)]
pub struct MovableTimer {
    clock: Clock,
    due: Option<tokio::time::Instant>,
    sleep: Pin<Box<Sleep>>,
}

impl MovableTimer {
    pub(crate) fn new(clock: Clock) -> MovableTimer {
        let sleep = Box::pin(tokio::time::sleep_until(tokio::time::Instant::now()));
        MovableTimer { clock, due: None, sleep }
    }
}

impl DeadlineTimer for MovableTimer {
    fn set(&mut self, due: Option<Instant>) {
        self.due = due.map(|at| self.clock.timer(at));
        if let Some(due) = self.due.filter(|due| *due != self.sleep.deadline()) {
            self.sleep.as_mut().reset(due);
        }
    }

    /// If the deadline has already passed, this only yields to the thread's other tasks: tokio's
    /// timers have a resolution of a millisecond.
    async fn due(&mut self) {
        match self.due {
            None => pending().await,
            Some(due) if due <= tokio::time::Instant::now() => tokio::task::yield_now().await,
            Some(_) => self.sleep.as_mut().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_deadline_moves_both_ways_and_may_have_passed() {
        let clock = Clock::machine();
        let mut timer = MovableTimer::new(clock.clone());
        let at = |millis| Instant(0).after(Duration::from_millis(millis));
        for (due, later) in [(500, 500), (20, 500), (900, 900), (0, 900)] {
            timer.set(Some(at(900)));
            timer.set(Some(at(due)));
            timer.due().await;
            assert_eq!(clock.now(), at(later), "due at {due}");
        }
        timer.set(None);
        let none = tokio::time::timeout(Duration::from_secs(60), timer.due());
        none.await.expect_err("there is no deadline");
    }
}
