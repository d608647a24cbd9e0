//! A member's log across all its starts, with the faults that it has been given.

use crate::runtime::EPOCH;
use keel_host::Logger;
use keel_host::logger::{Fields, Level, LogFormat};
use keel_machine::clock::{Clock, ClockSpeed};
use std::cell::Cell;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct MemberLog {
    lines: SharedBytes,
    /// The date at which the member's host has last run. A fault may come from outside of any host, where there is no
    /// simulated clock.
    date: Cell<Duration>,
}

impl MemberLog {
    pub(crate) fn logger(&self, clock: Clock) -> Logger {
        Logger::new(Level::Info, LogFormat::Json, clock, vec![Box::new(self.lines.clone())])
    }

    pub(crate) fn set_date(&self, date: Duration) {
        self.date.set(date);
    }

    pub(crate) fn fault(&self, fault: &str, fields: Fields<'_>) {
        let clock = Clock::simulated(Arc::new(StoppedClock(self.date.get().max(EPOCH))));
        self.logger(clock).warn("injected a fault", &[&[("fault", fault.into())], fields].concat());
    }

    pub(crate) fn text(&self) -> String {
        let bytes = self.lines.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

#[derive(Clone, Default)]
struct SharedBytes(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Always shows this date.
#[derive(Debug)]
struct StoppedClock(Duration);

impl ClockSpeed for StoppedClock {
    fn shows(&self, _: Duration) -> Duration {
        Duration::ZERO
    }

    fn when(&self, shown: Duration) -> Duration {
        shown
    }

    fn unix(&self, _: Duration) -> Duration {
        self.0
    }
}
