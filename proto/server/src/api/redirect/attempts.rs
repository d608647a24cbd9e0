//! Recognizes a refused call that keeps coming back, over whichever connection.
//!
//! Such a call has nowhere else to go. It is taken before its client gives up, and waits as it does with etcd.

use keel_core::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// A call is taken after so many refusals, and once its deadline shows that it has been trying for so long. Go's
/// client pauses 25 ms before it tries an endpoint again.
const REFUSALS_MAX: u32 = 6;
const TRYING_MAX: Duration = Duration::from_millis(150);
/// The attempts of a call have the same deadline, apart from changes in the network's delay.
const JITTER: Duration = Duration::from_millis(10);
/// How many calls are remembered, and for how long at least. Further calls are taken.
const REMEMBERED: (usize, Duration) = (1 << 15, Duration::from_secs(1));

/// How often a client repeats a refused call.
#[derive(Clone, Copy, Debug)]
pub(super) enum Retries {
    One,
    Many,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// Of the client's address, the method and the message.
    pub(super) digest: u64,
    pub(super) timeout: Option<Duration>,
    pub(super) retries: Retries,
}

#[derive(Debug, Default)]
pub(super) struct RefusedCalls {
    /// By digest and deadline.
    calls: BTreeMap<(u64, Option<Duration>), RefusedCall>,
    pruned: Instant,
}

#[derive(Debug)]
struct RefusedCall {
    attempts: u32,
    first: Instant,
    last: Instant,
}

impl RefusedCalls {
    pub(super) fn refuses(&mut self, now: Instant, attempt: Attempt) -> bool {
        let Some(call) = self.find_or_insert(now, attempt) else { return false };
        (call.attempts, call.last) = (call.attempts.wrapping_add(1), now);
        match (attempt.retries, attempt.timeout) {
            (Retries::One, _) => call.attempts == 1,
            (Retries::Many, Some(_)) => {
                call.attempts <= REFUSALS_MAX || now.since(call.first) < TRYING_MAX
            }
            // These attempts cannot be told from other calls with the same content.
            (Retries::Many, None) => !call.attempts.is_multiple_of(REFUSALS_MAX + 1),
        }
    }

    fn find_or_insert(&mut self, now: Instant, attempt: Attempt) -> Option<&mut RefusedCall> {
        let (most, remembered) = REMEMBERED;
        if now.since(self.pruned) >= remembered {
            self.calls.retain(|_, call| now.since(call.last) < remembered);
            self.pruned = now;
        }
        let deadline = attempt.timeout.map(|left| now.since(Instant(0)).saturating_add(left));
        let earliest = (attempt.digest, deadline.map(|it| it.saturating_sub(JITTER)));
        let latest = (attempt.digest, deadline.map(|it| it.saturating_add(JITTER)));
        let known = self.calls.range(earliest..=latest).next().map(|(key, _)| *key);
        let key = known.or((self.calls.len() < most).then_some((attempt.digest, deadline)))?;
        Some(self.calls.entry(key).or_insert(RefusedCall { attempts: 0, first: now, last: now }))
    }
}

#[cfg(test)]
mod tests {
    use super::Retries::{Many, One};
    use super::*;

    /// `-` for each refusal and `+` for each call that is taken. Letters are contents, 25 ms apart. A capital
    /// begins a call, and a small letter repeats it.
    fn verdicts(attempts: &str, timeout: Option<Duration>, retries: Retries) -> String {
        let (mut refused, mut begun) = (RefusedCalls::default(), BTreeMap::new());
        let verdict = |(letter, nth): (char, u32)| {
            let sent = Instant(0).after(Duration::from_millis(25) * nth);
            let digest = letter.to_ascii_lowercase().into();
            if letter.is_uppercase() {
                begun.insert(digest, sent);
            }
            let timeout = timeout.map(|timeout| timeout - sent.since(begun[&digest]));
            let now = sent.after(JITTER / 2 * (nth % 2));
            if refused.refuses(now, Attempt { digest, timeout, retries }) { '-' } else { '+' }
        };
        attempts.chars().zip(0..).map(verdict).collect()
    }

    #[test]
    fn only_a_call_without_another_endpoint_is_taken() {
        let second = Some(Duration::from_secs(1));
        for (client, attempts, timeout, retries, expected) in [
            ("goes elsewhere", "ABCDEFGH", second, Many, "--------"),
            ("polls one key elsewhere", "AAAAAAAAAAAAAA", second, Many, "--------------"),
            ("was held up", "ABCDEFGHa", second, Many, "---------"),
            ("has bad luck", "BAaaaaC", second, Many, "-------"),
            ("has one endpoint", "AaaaaaaB", second, Many, "------+-"),
            ("has one endpoint and no deadline", "AaaaaaaA", None, Many, "------+-"),
            ("lists elsewhere", "AAA", second, One, "---"),
            ("lists at one endpoint", "AaAa", second, One, "-+-+"),
            ("lists there without a deadline", "AAaa", None, One, "-+++"),
        ] {
            assert_eq!(verdicts(attempts, timeout, retries), expected, "a client that {client}");
        }
    }

    #[test]
    fn calls_that_look_alike_are_taken_together() {
        let mut refused = RefusedCalls::default();
        let refusals = [0, 50, 100, 150].map(Duration::from_millis).map(|age| {
            let attempt =
                Attempt { digest: 1, timeout: Some(Duration::from_secs(15) - age), retries: Many };
            (0..100).filter(|_| refused.refuses(Instant(0).after(age), attempt)).count()
        });
        assert_eq!(refusals, [100, 100, 100, 0]);
    }

    #[test]
    fn a_burst_beyond_what_is_remembered_is_taken_until_there_is_room() {
        let (mut refused, (most, remembered)) = (RefusedCalls::default(), REMEMBERED);
        let attempt = |digest| Attempt { digest, timeout: Some(Duration::MAX), retries: Many };
        let burst = (1..).take(most + 10).filter(|it| refused.refuses(Instant(0), attempt(*it)));
        assert_eq!(burst.count(), most);
        assert!(refused.refuses(Instant(0).after(remembered), attempt(0)));
        assert_eq!(refused.calls.len(), 1);
    }
}
