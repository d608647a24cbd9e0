//! The invariant `availability`: a healthy majority serves, however long the other members' faults last.

use super::limits::HealthLimits;
use super::{CallKind, CallRecord, Monitor, seconds};
use crate::machine::faults::Faults;
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::Instant;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// Fewer failed calls in a row may be bad luck, such as lost messages.
const OUTAGE_CALLS_MIN: usize = 3;
/// Fewer calls say too little about the share that is served.
const SHARE_CALLS_MIN: usize = 30;

impl Monitor {
    pub(super) fn limits(&self) -> HealthLimits<'_> {
        let commits =
            |call: &&CallRecord| matches!(call.kind, CallKind::Write | CallKind::Deletion);
        HealthLimits {
            knobs: &self.knobs,
            writes: self.calls.iter().filter(commits).count() as u64,
        }
    }

    pub(super) fn check_outages(&self) -> Result<(), Violation> {
        let limits = self.limits();
        let ends = self.phases.iter().skip(1).map(|phase| phase.from).chain([self.end()]);
        for (phase, end) in self.phases.iter().zip(ends) {
            let Some(faults) = &phase.faults else { continue };
            // The end of a pause or of a slow sync changes the faults, too.
            let pauses = (0..self.knobs.machines())
                .map(|at| faults.member(at))
                .flat_map(|it| [it.paused_until, it.slow_sync_until]);
            let mut changes: Vec<_> = pauses.filter(|at| (phase.from..end).contains(at)).collect();
            changes.extend([phase.from, end]);
            changes.sort_unstable();
            for pair in changes.windows(2) {
                let healthy = limits.healthy_members(faults, pair[0]);
                if let Some(what) =
                    self.describe_outage(&limits, faults, &healthy, &(pair[0]..pair[1]))
                {
                    return Err(Violation::new(
                        "availability",
                        format!("the healthy members {what}"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// The outage that these members had together, if any.
    pub(super) fn describe_outage(
        &self,
        limits: &HealthLimits,
        faults: &Faults,
        members: &[usize],
        time: &Range<Instant>,
    ) -> Option<String> {
        let recovery = limits.recovery_time(faults, members);
        if members.is_empty() || time.start.after(recovery) >= time.end {
            return None;
        }
        for (kind, noun) in [(CallKind::Write, "writes"), (CallKind::Read, "reads")] {
            let is_owed = |call: &&CallRecord| {
                call.kind == kind
                    && time.contains(&call.begun)
                    && call.member.is_none_or(|member| members.contains(&member))
            };
            let mut calls: Vec<&CallRecord> = self.calls.iter().filter(is_owed).collect();
            calls.sort_by_key(|call| call.begun);
            let Some(outage) = outage(&calls, time, recovery) else { continue };
            let names: Vec<String> = members.iter().map(|at| name(*at)).collect();
            let (from, to) = (outage[0].begun, outage[outage.len() - 1].ended.min(time.end));
            let what = format!(
                "{} served {} of {} {noun} from {} to {}; {}",
                names.join(" "),
                outage.iter().filter(|call| call.is_served() && call.ended <= to).count(),
                outage.len(),
                seconds(from),
                seconds(to),
                self.describe_leader(limits, faults, from..to),
            );
            return Some(what);
        }
        None
    }

    /// What was wrong with the member that was elected last, which is the usual cause of an outage.
    fn describe_leader(
        &self,
        limits: &HealthLimits,
        faults: &Faults,
        time: Range<Instant>,
    ) -> String {
        let Some((_, leader)) = self.leaders.iter().rfind(|(at, _)| *at < time.end) else {
            return String::from("no leader was elected");
        };
        let peers = 0..self.knobs.machines();
        let links = peers.flat_map(|peer| [faults.link(*leader, peer), faults.link(peer, *leader)]);
        let causes: BTreeSet<&str> = links
            .filter_map(|link| limits.link_fault(link))
            .chain(limits.member_fault(faults.member(*leader), time.start))
            .collect();
        let causes: Vec<String> = causes.iter().map(|it| format!("leader under {it}")).collect();
        let causes = if causes.is_empty() { String::from("healthy") } else { causes.join(", ") };
        format!("{} was elected last ({causes})", name(*leader))
    }
}

/// The calls of an outage: none is served for the recovery time, or less than a quarter after it.
fn outage<'a>(
    calls: &[&'a CallRecord],
    time: &Range<Instant>,
    recovery: Duration,
) -> Option<Vec<&'a CallRecord>> {
    let is_served = |call: &&CallRecord| call.is_served() && call.ended <= time.end;
    for stretch in calls.split_inclusive(is_served) {
        let (next, failed): (Vec<&CallRecord>, Vec<_>) =
            stretch.iter().copied().partition(is_served);
        let waited_until = failed.iter().map(|call| call.ended).max().unwrap_or_default();
        let until = waited_until.min(next.first().map_or(time.end, |call| call.ended));
        if failed.len() >= OUTAGE_CALLS_MIN && until.since(failed[0].begun) >= recovery {
            return Some(failed);
        }
    }
    let is_late =
        |call: &&CallRecord| call.begun >= time.start.after(recovery) && call.ended <= time.end;
    let late: Vec<_> = calls.iter().copied().filter(is_late).collect();
    let served = late.iter().copied().filter(is_served).count();
    (late.len() >= SHARE_CALLS_MIN && served * 4 < late.len()).then_some(late)
}
