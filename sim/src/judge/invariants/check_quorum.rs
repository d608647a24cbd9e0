//! A leader that hears no peer steps down (Raft thesis §6.2). Otherwise its heartbeats could keep
//! the others from electing one that serves.

use super::Violation;
use std::time::Duration;

/// The most election timeouts of silence: two checks of the quorum, on the slowest clock, and a
/// reserve.
const ELECTIONS: u32 = 5;

/// Checks a heartbeat of a leader that needs the vote of a peer, and has heard none for `silence`.
///
/// # Errors
///
/// If it should have stepped down.
pub fn check(name: &str, silence: Duration, election: Duration) -> Result<(), Violation> {
    match silence <= election * ELECTIONS {
        true => Ok(()),
        false => Err(Violation::new(
            "check-quorum",
            format!("{name} leads after {silence:?} of silence"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_stays_without_its_peers_is_seen() {
        let second = Duration::from_secs(1);
        assert_eq!(
            [2, 6].map(|silence| check("n1", second * silence, second).is_ok()),
            [true, false]
        );
    }
}
