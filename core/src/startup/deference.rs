//! A member that has met another machine in its place stays out of its way, also while that one restarts. Peers may
//! forget the contest, so the member remembers it.

use crate::autopilot::{Contest, SILENCE_PATIENCE};
use alloc::string::{String, ToString};

/// Why a member counts as silent, and until which election timeout of its process.
#[derive(Clone, Debug, Default)]
pub(super) struct Deference {
    now: u64,
    until: u64,
    reason: String,
}

impl Deference {
    pub(super) fn set_time(&mut self, elections: u64) {
        self.now = elections;
    }

    /// For a machine that may succeed the other one once that is dead.
    pub(super) fn until_silence(&mut self, reason: &str) {
        (self.until, self.reason) =
            (self.until.max(self.now + u64::from(SILENCE_PATIENCE)), reason.into());
    }

    /// For one that may not: the other may have voted under its id, or has replaced it.
    pub(super) fn until_restart(&mut self, reason: &str) {
        (self.until, self.reason) = (u64::MAX, reason.into());
    }

    /// Takes in the contest that the member loses in this survey, if any. Returns what it waits for.
    pub(super) fn judge(&mut self, contest: Option<&Contest>, has_served: bool) -> Option<String> {
        let reason = contest.map(|it| it.wait().to_string());
        match reason.as_ref().filter(|_| contest.is_some_and(|it| it.is_proven)) {
            Some(reason) if has_served => self.until_restart(reason),
            Some(reason) => self.until_silence(reason),
            None => {}
        }
        self.reason().or(reason)
    }

    pub(super) fn reason(&self) -> Option<String> {
        (self.now < self.until).then(|| self.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    #[test]
    fn only_a_new_machine_takes_over_and_only_after_a_long_silence() {
        for (is_proven, has_served, silence, waits) in [
            (false, true, 1, false),
            (true, false, 59, true),
            (true, false, 60, false),
            (true, true, 9999, true),
        ] {
            let contest =
                Contest { url: "m3".into(), holder: NodeId(3), addresses: [None; 2], is_proven };
            let mut deference = Deference::default();
            assert_eq!(
                deference.judge(Some(&contest), has_served),
                Some(contest.wait().to_string())
            );
            deference.set_time(silence);
            assert_eq!(
                deference.judge(None, has_served).is_some(),
                waits,
                "{contest:?}, {has_served}, {silence}"
            );
        }
    }
}
