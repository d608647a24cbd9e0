//! The limits within which a majority must serve. `docs/reference/internals/scenarios.md` states them.

use crate::language::Knobs;
use crate::machine::faults::{Faults, LinkFaults, MemberFaults};
use keel_core::Instant;
use std::time::Duration;

/// The search for a majority tries every set of members.
const MEMBERS_MAX: usize = 9;
/// After this time a server gives up a silent connection to a peer.
const DEAD_CONNECTION: Duration = Duration::from_secs(5);

/// Tells healthy members and links from sick ones.
pub(super) struct HealthLimits<'a> {
    pub(super) knobs: &'a Knobs,
    /// The writes of the whole run, for which a disk needs room.
    pub(super) writes: u64,
}

impl HealthLimits<'_> {
    /// The members that belong to a healthy majority: one whose members, and all links among them, are
    /// within the limits.
    pub(super) fn healthy_members(&self, faults: &Faults, now: Instant) -> Vec<usize> {
        let members = usize::try_from(self.knobs.members).unwrap_or(usize::MAX);
        if members > MEMBERS_MAX || !self.are_knobs_within() {
            return Vec::new();
        }
        let members_of = |set: u32| (0..members).filter(move |at| set >> at & 1 == 1);
        let is_healthy = |set: &u32| {
            members_of(*set).all(|a| {
                self.member_fault(faults.member(a), now).is_none()
                    && members_of(*set).all(|b| self.link_fault(faults.link(a, b)).is_none())
            })
        };
        // Without pre-votes, one member that hears no leader deposes each (thesis §9.6).
        let needed = if self.knobs.pre_vote > 0 { members / 2 + 1 } else { members };
        let majorities = (0..1_u32 << members).filter(|set| members_of(*set).count() == needed);
        members_of(majorities.filter(is_healthy).fold(0, |all, set| all | set)).collect()
    }

    /// How long after a change of the faults these members must serve.
    pub(super) fn recovery_time(&self, faults: &Faults, healthy: &[usize]) -> Duration {
        let sync = healthy.iter().map(|at| faults.member(*at).sync_delay).max();
        (self.knobs.election_timeout() + sync.unwrap_or_default()) * 10 + DEAD_CONNECTION
    }

    /// The action by which a member is beyond the limits.
    pub(super) fn member_fault(&self, member: MemberFaults, now: Instant) -> Option<&'static str> {
        // A write may wait for the sync that is in progress, and then for its own. In tiny segments it often
        // waits for those of the next segment, too.
        let syncs = if self.knobs.segment < 64 << 10 { 4 } else { 2 };
        let sync_max = match self.knobs.pre_vote {
            0 => self.latency_max(),
            _ if !self.has_memory_for_slow_disks() => self.latency_max(),
            _ => (self.knobs.timeout * 4 / 5 / syncs).min(self.knobs.election_timeout() * 3),
        };
        first_of([
            (member.is_disk_full, "fill-disk"),
            (member.is_disk_damaged, "fail-disk"),
            (member.may_be_down, "kill"),
            (member.is_isolated, "isolate-forever"),
            (member.paused_until > now, "pause"),
            (member.is_disk_hung, "hang-disk"),
            (member.is_disk_frozen, "freeze-disk"),
            (
                member.throttle.is_some_and(|it| it.period - it.runs > self.latency_max()),
                "throttle-cpu",
            ),
            (member.sync_delay > sync_max || member.slow_sync_until > now, "slow-disk"),
            (member.least_disk_size.is_some_and(|size| size < self.room()), "limit-disk"),
            (member.has_slow_links, "slow-links"),
            (member.blocks_clients, "block-clients"),
        ])
    }

    /// The action by which a link is beyond the limits.
    pub(super) fn link_fault(&self, link: LinkFaults) -> Option<&'static str> {
        let load = self.bytes_written() / self.knobs.run.as_secs().max(1);
        first_of([
            (link.is_cut, "cut"),
            (link.is_held, "hold"),
            (link.loses_large_packets, "lose-large-packets"),
            (link.loss > 10, "lose-packets"),
            (link.bandwidth.is_some_and(|it| it < (1 << 20) + 4 * load), "limit-bandwidth"),
            (link.delay > self.latency_max(), "delay"),
        ])
    }

    /// Knobs describe faults of all members, and loads that a healthy cluster refuses.
    pub(super) fn are_knobs_within(&self) -> bool {
        let Knobs { delay, sync, drop, straggle, queue, quota, variety, work, .. } = *self.knobs;
        delay.max(sync).max(work * 1000) <= self.latency_max()
            // Reordered appends are sent again, which costs a sync for each if they are tiny.
            && (self.knobs.in_order > 0 || self.knobs.append >= 64 << 10)
            && drop.max(straggle) <= 10
            && (queue, quota, variety) == (0, 0, Duration::ZERO)
    }

    /// The memory budget holds the writes that wait for a sync or a checkpoint.
    fn has_memory_for_slow_disks(&self) -> bool {
        let Knobs { memory, clients, value_size, timeout, .. } = *self.knobs;
        let open_calls = u128::from(clients)
            * timeout.as_micros().div_ceil(self.knobs.call_interval().as_micros());
        memory == 0 || u128::from(memory) >= 16 * open_calls * u128::from(value_size + 256)
    }

    /// A heartbeat interval, unless clients have too little time for that.
    fn latency_max(&self) -> Duration {
        self.knobs.tick.min(self.knobs.timeout / 20)
    }

    fn room(&self) -> u64 {
        (4 << 20) + 8 * self.knobs.segment + 4 * (self.knobs.store_size + self.bytes_written())
    }

    /// Each commit takes at least a page of the log.
    fn bytes_written(&self) -> u64 {
        self.writes * (4096 + self.knobs.value_size)
    }
}

fn first_of<const N: usize>(faults: [(bool, &'static str); N]) -> Option<&'static str> {
    faults.into_iter().find_map(|(applies, name)| applies.then_some(name))
}
