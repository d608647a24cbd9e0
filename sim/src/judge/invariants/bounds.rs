//! Resource limits: a leader has a limited number of appends in flight to each peer, and after the
//! quiescent phase a member keeps no more log entries in memory than configured.

use super::Violation;
use crate::language::Knobs;
use keel_core::limits::APPENDS_IN_FLIGHT_MAX;

/// The most messages in flight from one member to another. It allows for several windows, since a
/// window starts anew when messages overtake each other, and for messages other than appends.
const UNDER_WAY_MAX: u64 = 16 * APPENDS_IN_FLIGHT_MAX as u64;

/// Checks the number of messages in flight from one member to another.
///
/// # Errors
///
/// If there are too many.
pub(crate) fn check_in_flight(messages: u64) -> Result<(), Violation> {
    match messages <= UNDER_WAY_MAX {
        true => Ok(()),
        false => {
            Err(Violation::new("bounds", format!("{messages} messages are in flight to one peer")))
        }
    }
}

/// Checks at the end of a run how many log entries a member has in memory. It may keep those since
/// its last checkpoint and those that came while that was written.
///
/// # Errors
///
/// If there are too many.
pub(crate) fn check_log(name: &str, entries: u64, knobs: &Knobs) -> Result<(), Violation> {
    let most = knobs.catch_up + 2 * knobs.checkpoint + SLACK;
    match entries <= most {
        true => Ok(()),
        false => {
            let what = format!("{name} has {entries} log entries in memory, more than {most}");
            Err(Violation::new("bounds", what))
        }
    }
}

/// Entries that may come while a checkpoint is written to a slow disk.
const SLACK: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_grows_without_end_is_seen() {
        check_in_flight(UNDER_WAY_MAX).expect("a full window");
        assert!(check_in_flight(UNDER_WAY_MAX + 1).is_err());
        let knobs = Knobs { catch_up: 5, checkpoint: 10, ..Knobs::default() };
        check_log("n1", 25 + SLACK, &knobs).expect("as it was told");
        assert!(check_log("n1", 26 + SLACK, &knobs).is_err());
    }
}
