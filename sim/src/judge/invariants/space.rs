//! A member raises the NOSPACE alarm only if the store has come near its quota while its process
//! ran: not for a state that it has only replayed, and not for versions that are compacted.

use super::Violation;
use keel_core::Index;
use keel_core::store::mvcc::Store;

/// What one process may raise the alarm for.
#[derive(Clone, Copy, Debug)]
pub struct SpaceBudget {
    /// The last committed entry when it started.
    pub since: Index,
    /// Its quota in bytes.
    pub quota: i64,
    /// The cost of the largest proposal that it has got.
    pub largest_cost: i64,
}

impl SpaceBudget {
    /// Checks an alarm of the process. `used` are the bytes in use after each entry since it started,
    /// with all compactions finished. Half of the room is allowed for those that the member has not
    /// finished because they came after the shortage.
    ///
    /// # Errors
    ///
    /// If there was room all the time.
    pub fn check_alarm(
        &self,
        name: &str,
        used: impl Iterator<Item = i64>,
    ) -> Result<(), Violation> {
        let (most, quota) = (used.max().unwrap_or(0), self.quota);
        let empty = Store::new().usage().in_use;
        if quota > 0 && most + self.largest_cost >= empty.midpoint(quota) {
            return Ok(());
        }
        let what =
            format!("{name} raises NOSPACE, but at most {most} of {quota} bytes were in use");
        Err(Violation::new("space", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_without_a_cause_is_seen() {
        for (quota, largest_cost, used, is_due) in [
            (100_000, 0, 99_000, true),
            (100_000, 90_000, 10_000, true),
            (100_000, 1000, 10_000, false),
            (0, 1000, 10_000, false),
        ] {
            let budget = SpaceBudget { since: Index(0), quota, largest_cost };
            assert_eq!(budget.check_alarm("n1", [0, used, 0].into_iter()).is_ok(), is_due);
        }
    }
}
