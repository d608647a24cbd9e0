//! A member that has met another machine in its place stays out of its way, also while that one restarts. Peers may
//! forget the contest, so the member remembers it until the other is proven gone.

use super::ListReport;
use crate::basics::NodeId;
use crate::membership::autopilot::{Contest, SILENCE_PATIENCE, Survey};
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt::Display;

/// What a member waits for while another one, whose id it may not know, has its peer URL.
pub(super) fn wait_for_holder(id: impl Display) -> String {
    format!(
        "waiting for another member to give up this one's peer URL: stop the unwanted machine; if the other is gone, \
         run `etcdctl member remove {id}`, or start this one on an empty data directory"
    )
}

/// Why a member counts as silent, and until which election timeout of its process.
#[derive(Clone, Debug, Default)]
pub(super) struct Deference {
    now: u64,
    until: u64,
    reason: String,
    /// The member on the other machine, and whether a leader has listed it.
    holder: (NodeId, bool),
}

impl Deference {
    /// Takes in a survey at this time. A holder that its cluster has removed never votes again.
    pub(super) fn observe(&mut self, survey: &Survey, elections: u64) {
        self.now = elections;
        let led = || survey.running().filter(|(url, _)| survey.reports[*url].may_be_led());
        let is_listed = led().any(|(_, it)| it.cluster.members.contains_key(&self.holder.0));
        if led().next().is_some() && core::mem::replace(&mut self.holder.1, is_listed) && !is_listed
        {
            self.until = 0;
        }
    }

    /// Takes in what answers at the member's own URL, without the autopilot. DNS may lag, so another member there is
    /// waited for only until the URL leads to a process without a log, as this one is. Silence may be a restart.
    pub(super) fn hear_own_url(&mut self, answer: Option<&ListReport>) {
        if let Some(answer) = answer {
            self.until = if answer.list.is_some() { u64::MAX } else { 0 };
            self.reason = wait_for_holder("ID");
        }
    }

    /// Takes in the contest that the member loses in this survey, if any. Returns what it waits for. If it has served,
    /// no silence ends that: the other machine may have voted under its id, or has replaced it.
    pub(super) fn judge(&mut self, contest: Option<&Contest>, has_served: bool) -> Option<String> {
        if let Some(contest) = contest.filter(|it| it.is_proven) {
            let until = if has_served { u64::MAX } else { self.now + u64::from(SILENCE_PATIENCE) };
            (self.until, self.reason) = (self.until.max(until), contest.wait().to_string());
            self.holder = (contest.holder, self.holder == (contest.holder, true));
        }
        self.reason().or_else(|| contest.map(|it| it.wait().to_string()))
    }

    pub(super) fn reason(&self) -> Option<String> {
        (self.now < self.until).then(|| self.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::startup::tests::survey;

    #[test]
    fn a_machine_takes_over_if_the_other_was_removed_or_if_it_is_new_and_the_other_stays_silent() {
        let (listed, removed) = ("empty led led", "empty led+without3 led+without3");
        for (is_proven, has_served, peers, silence, waits) in [
            (false, true, [listed, listed], 1, false),
            (true, false, [listed, listed], 59, true),
            (true, false, [listed, listed], 60, false),
            (true, true, [listed, listed], 9999, true),
            (true, true, [listed, removed], 1, false),
            (true, true, [listed, "empty without3 silent"], 1, true),
            (true, true, [listed, "empty led+without3 led"], 1, true),
            (true, true, [removed, removed], 1, true),
        ] {
            let contest =
                Contest { url: "m3".into(), holder: NodeId(3), addresses: [None; 2], is_proven };
            let mut deference = Deference::default();
            let wait = deference.judge(Some(&contest), has_served);
            assert_eq!(wait, Some(contest.wait().to_string()));
            peers.iter().for_each(|it| deference.observe(&survey(it), silence));
            let still_waits = deference.judge(None, has_served).is_some();
            assert_eq!(still_waits, waits, "{contest:?}, {has_served}, {peers:?}, {silence}");
        }
    }
}
