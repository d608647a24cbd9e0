//! The rate of events in a cluster is limited. A higher rate means that events cause further events
//! without end, and the run would never finish.

use super::Violation;
use keel_core::Instant;

/// The most events per simulated second.
const EVENTS_A_SECOND: u64 = 200_000;

/// The number of events so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Events(pub u64);

impl Events {
    /// Counts an event.
    ///
    /// # Errors
    ///
    /// If there were too many for the time that has passed.
    pub fn happen(&mut self, now: Instant) -> Result<(), Violation> {
        self.0 += 1;
        if self.0 <= EVENTS_A_SECOND * (1 + now.0 / 1_000_000_000) {
            return Ok(());
        }
        Err(Violation::new("livelock", format!("{} events until {now:?}", self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_is_seen_and_a_busy_hour_is_none() {
        let mut events = Events::default();
        for _ in 0..EVENTS_A_SECOND {
            events.happen(Instant(1)).expect("that many may happen");
        }
        assert!(events.happen(Instant(999_999_999)).is_err(), "one too many");
        events.happen(Instant(1_000_000_000)).expect("a second has passed");
    }
}
