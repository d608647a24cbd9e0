//! One log line for each change of the member's health.

use crate::telemetry::health::summary;
use keel_core::{HealthCause, Instant, MemberHealth};
use keel_host::Logger;
use std::time::Duration;

/// The election timeouts after which the lack of a leader is no ordinary election.
const ELECTION_PATIENCE: u32 = 5;

pub(in crate::member) struct HealthLog {
    logger: Logger,
    election: Duration,
    logged: MemberHealth,
    has_had_leader: bool,
    leaderless_since: Option<Instant>,
}

impl HealthLog {
    pub(in crate::member) fn new(logger: Logger, election: Duration) -> HealthLog {
        let logged = MemberHealth::default();
        HealthLog { logger, election, logged, has_had_leader: false, leaderless_since: None }
    }

    /// Takes the health after each turn of the driver, so the clock is read only if needed.
    pub(in crate::member) fn observe(
        &mut self,
        health: MemberHealth,
        has_leader: bool,
        now: impl Fn() -> Instant,
    ) {
        self.has_had_leader |= has_leader;
        if !self.is_news(health, now) {
            return;
        }
        self.logged = health;
        let line = format!("this member is {}", summary(health));
        let Some(cause) = health.cause else { return self.logger.info(&line, &[]) };
        let fields = [("cause", cause.name().into())];
        match health.counts_for_quorum() {
            true => self.logger.warn(&line, &fields),
            false => self.logger.error(&line, &fields),
        }
    }

    fn is_news(&mut self, health: MemberHealth, now: impl Fn() -> Instant) -> bool {
        let is_leaderless = health.cause == Some(HealthCause::NoLeader);
        self.leaderless_since = (is_leaderless && self.has_had_leader)
            .then(|| self.leaderless_since.unwrap_or_else(&now));
        let lasts = |since| now().since(since) >= self.election * ELECTION_PATIENCE;
        (health.cause, health.is_serving()) != (self.logged.cause, self.logged.is_serving())
            && (!is_leaderless || self.leaderless_since.is_some_and(lasts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::health::tests::health;

    #[test]
    fn the_start_and_a_short_election_are_not_logged() {
        let (leaderless, slow) = (Some(HealthCause::NoLeader), Some(HealthCause::SlowDisk));
        let mut log = HealthLog::new(Logger::silent(), Duration::from_secs(1));
        for (second, cause, logged) in [
            (0, leaderless, None),
            (60, leaderless, None),
            (61, slow, slow),
            (62, leaderless, slow),
            (66, leaderless, slow),
            (67, None, None),
            (70, leaderless, None),
            (75, leaderless, leaderless),
        ] {
            let now = || Instant(0).after(Duration::from_secs(second));
            log.observe(health(cause, false), cause != leaderless, now);
            assert_eq!(log.logged.cause, logged, "at {second} s");
            assert!(!log.is_news(health(cause, false), now), "at {second} s");
        }
    }
}
