//! The quiescent phase: there are no more faults, and the cluster must recover.

use super::ambush::Ambush;
use super::oracle::disarm_time;
use super::{Walk, member_index, member_name};
use crate::language::{CoveragePoint, Knobs};
use crate::run::Violation;
use keel_core::{Input, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the recovery may take, in election timeouts: as many as etcd needs, with a reserve.
const ELECTIONS: u32 = 20;
/// Additional time for leases to expire after their time to live: another election, and the check.
const LEASES: Duration = Duration::from_secs(7);
/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Walk {
    /// Ends every fault, and waits until the cluster has recovered.
    pub(super) fn run_quiescent_phase(&mut self) -> Result<(), Violation> {
        self.env.begin_quiescence();
        self.clients.start(&mut self.env);
        self.ambush = Ambush::default();
        self.heal();
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            member.power_loss_in = None;
            if member.abandoned {
                self.env.count_reached(CoveragePoint::Abandoned);
                continue;
            }
            member.suspended_until = self.env.now();
            member.device.clear_faults();
            self.start_again(at)?;
            // A client may wait for the end of a compaction.
            let pace = Input::CompactionPace { versions: u64::MAX, pause: Duration::ZERO };
            self.step_member(at, Some(pace))?;
        }
        let Knobs { tick, lease_ttl, .. } = *self.env.knobs();
        // Some operators make room, and then wait for the alarm to end by itself.
        let is_patient = self.env.knobs().seed.is_multiple_of(4);
        let disarms_from =
            self.env.now().after(disarm_time(&self.env) * if is_patient { 2 } else { 0 });
        let end = disarms_from
            .max(self.bus.last_arrival())
            .after(tick * 10 * ELECTIONS + lease_ttl + LEASES + self.env.scenario().own_delays());
        let mut recovered_at = None;
        loop {
            let look = self.env.now().after(CHECK_INTERVAL.max(tick));
            self.run_until(look)?;
            let Err(missing) = self.check_recovered() else {
                // Members keep their logs for a peer until it reports that it has caught up.
                let waited = look.since(*recovered_at.get_or_insert(look));
                if self.check_log_lengths().is_ok() || waited >= self.env.knobs().election_timeout()
                {
                    return Ok(());
                }
                continue;
            };
            self.oracle.check_alarm_ends(&self.members, &self.env)?;
            self.attend_to_alarms(self.env.now() >= disarms_from)?;
            if self.env.now() > end {
                return Err(Violation::new("liveness", missing));
            }
        }
    }

    /// Whether the cluster has recovered; the error says what is missing.
    fn check_recovered(&self) -> Result<(), String> {
        let counted = self.members.final_members();
        for (at, member) in self.members.iter().enumerate().filter(|(_, member)| !member.abandoned)
        {
            let is_counted = counted.contains(&at);
            if member.repair.as_ref().is_some_and(|repair| is_counted || repair.replaces_voter()) {
                return Err(format!("{} does not come back", member_name(at)));
            }
            if is_counted && member.running_process.is_none() {
                return Err(format!("{} does not run", member_name(at)));
            }
        }
        let lives: Vec<_> =
            counted.iter().filter_map(|at| self.members[*at].running_process.as_ref()).collect();
        if lives.is_empty() {
            return Err(String::from("no member runs"));
        }
        let stands: Vec<_> = lives.iter().map(|life| life.node.status()).collect();
        let leaders: BTreeSet<NodeId> = stands.iter().map(|status| status.leader).collect();
        if leaders.len() != 1 || leaders.contains(&NodeId::NONE) {
            return Err(format!("members follow {leaders:?}"));
        }
        self.clients.check_served()?;
        let applied: BTreeSet<_> = stands.iter().map(|status| status.applied).collect();
        if applied.len() != 1 {
            return Err(format!("members have applied up to {applied:?}"));
        }
        if let Some(asked) = lives.iter().flat_map(|life| life.pending_requests.open()).next() {
            return Err(format!("a request of {:?} has no response", asked.since));
        }
        if let Some((member, kind)) = lives[0].node.view().alarms.first() {
            return Err(format!(
                "the alarm {kind:?} of {} stays",
                member_name(member_index(*member))
            ));
        }
        if let Some(key) = self.oracle.committed_history().leased() {
            return Err(format!("{key:?} outlives its lease"));
        }
        self.watchers.check_caught_up(self.oracle.committed_history())?;
        let lives: Vec<_> = lives.into_iter().map(|life| &**life).collect();
        self.archive.check_archived(&lives, &self.env)
    }
}
