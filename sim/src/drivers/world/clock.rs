//! The clock of a member's machine. It may run faster or slower than the simulation's, and its date
//! may be wrong. The monotonic time never goes back.

use crate::machine::clock::Clock;
use keel_core::Instant;
use keel_machine::clock::ClockSpeed;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The clock of one server process.
#[derive(Debug)]
pub(super) struct MachineClock(Mutex<ClockState>);

#[derive(Debug)]
struct ClockState {
    clock: Clock,
    /// A new speed, which applies from the next reading on: times that were already shown must not
    /// change.
    next: Option<u64>,
    /// The date at the start of the process.
    unix: Duration,
}

impl MachineClock {
    /// A clock that runs at `rate` thousandths of the normal speed and starts at this date.
    pub(super) fn new(rate: u64, unix: Duration) -> MachineClock {
        MachineClock(Mutex::new(ClockState { clock: Clock::new(rate), next: None, unix }))
    }

    pub(super) fn drift(&self, rate: u64) {
        self.hands(|hands| hands.next = Some(rate));
    }

    pub(super) fn turn_date(&self, turn: impl Fn(Duration) -> Duration) {
        self.hands(|hands| hands.unix = turn(hands.unix));
    }

    fn hands<T>(&self, turn: impl FnOnce(&mut ClockState) -> T) -> T {
        turn(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ClockSpeed for MachineClock {
    fn shows(&self, passed: Duration) -> Duration {
        let now = Instant(0).after(passed);
        self.hands(|hands| {
            if let Some(rate) = hands.next.take() {
                hands.clock.drift(now, rate);
            }
            hands.clock.reading_at(now).since(Instant(0))
        })
    }

    fn when(&self, shown: Duration) -> Duration {
        let shown = Instant(0).after(shown);
        self.hands(|hands| hands.clock.time_of_reading(shown).since(Instant(0)))
    }

    fn unix(&self, passed: Duration) -> Duration {
        self.shows(passed) + self.hands(|hands| hands.unix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_drifts_from_the_next_look_on_and_only_its_date_jumps() {
        let (second, dial) =
            (Duration::from_secs(1), MachineClock::new(1500, Duration::from_secs(100)));
        assert_eq!(dial.shows(second), second * 3 / 2);
        dial.drift(500);
        assert_eq!(dial.shows(second * 2), second * 3);
        assert_eq!(dial.shows(second * 4), second * 4);
        assert!(dial.when(second * 5) >= second * 6);
        dial.turn_date(|date| date - second * 50);
        assert_eq!((dial.shows(second * 4), dial.unix(second * 4)), (second * 4, second * 54));
    }
}
