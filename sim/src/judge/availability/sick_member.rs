//! What keel owes beyond etcd when one member is sick: the invariants `relay`, `health` and `handover`.

use super::limits::HealthLimits;
use super::{FaultPhase, Monitor};
use crate::machine::faults::{Faults, LinkFaults, MemberFaults, SOUND_BANDWIDTH};
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::{HealthCause, Instant, MemberHealth};
use std::ops::Range;

/// With fewer entries in memory, a peer may have dropped some before it is asked to relay.
const CATCH_UP_MIN: u64 = 50;

/// The only fault of a run, which has lasted to its end and concerns one member.
struct SickMember<'a> {
    at: usize,
    faults: &'a Faults,
    time: Range<Instant>,
    /// Its links to the other members, outwards and inwards.
    links: Vec<[LinkFaults; 2]>,
}

impl Monitor {
    /// A member with a sick disk or sick links serves its own clients if it reaches one healthy peer.
    pub(crate) fn check_relay(&self) -> Result<(), Violation> {
        let limits = self.limits();
        for SickMember { at, faults, time, links } in self.sick_members(&limits) {
            let fault = limits.member_fault(faults.member(at), time.start);
            let can_relay = matches!(fault, None | Some("hang-disk" | "slow-disk"))
                && links.contains(&Default::default())
                && self.knobs.memory == 0
                && self.knobs.catch_up >= CATCH_UP_MIN;
            if can_relay && let Some(what) = self.describe_outage(&limits, faults, &[at], &time) {
                return Err(Violation::new("relay", format!("the sick member {what}")));
            }
        }
        Ok(())
    }

    /// At the end of the run, a hung disk shows and does not lead, and a member that is cut off redirects.
    pub(crate) fn check_final_health(
        &self,
        health: impl Fn(usize) -> Option<MemberHealth>,
    ) -> Result<(), Violation> {
        for SickMember { at, faults, time, links } in self.sick_members(&self.limits()) {
            let Some(health) = health(at) else { continue };
            let early = time.start..time.start.after(time.end.since(time.start) / 4);
            let has_written = self.writes().any(|it| early.contains(&it.begun) && it.is_served());
            let leads = self.leaders.last().is_some_and(|(_, leader)| *leader == at);
            let ignores_disk = faults.member(at).is_disk_hung
                && has_written
                && (health.counts_for_quorum() || leads);
            let is_cut_off = links.iter().all(|[out, back]| out.is_cut || back.is_cut);
            let has_served = self.leaders.first().is_some_and(|(elected, _)| *elected < time.start);
            // A late or lost message can cost the others their leader, and then nobody serves better.
            let others_serve = has_served && (self.knobs.straggle, self.knobs.drop) == (0, 0);
            // A cut that refuses connections looks like the end of the peers' processes.
            let can_tell = self.knobs.refuse == 0 || links.iter().any(|[_, back]| !back.is_cut);
            if ignores_disk || is_cut_off && others_serve && can_tell && !health.redirects {
                return Err(Violation::new(
                    "health",
                    format!("the sick member {} has {health:?}; leads: {leads}", name(at)),
                ));
            }
        }
        self.check_full_majority(health)
    }

    /// If a majority has long been full or down, and one of them is full, no other member is healthy.
    fn check_full_majority(
        &self,
        health: impl Fn(usize) -> Option<MemberHealth>,
    ) -> Result<(), Violation> {
        let (knobs, all) = (&self.knobs, 0..self.knobs.machines());
        let Some(FaultPhase { from, faults: Some(faults) }) = self.phases.last() else {
            return Ok(());
        };
        let cause = |at| health(at).map(|it| it.cause);
        let is_full = |at: &usize| {
            faults.member(*at).is_disk_full && cause(*at) == Some(Some(HealthCause::DiskFull))
        };
        let is_down = |at: &usize| faults.member(*at).may_be_down && cause(*at).is_none();
        let is_known = |at| {
            let is_heard = |peer| faults.link(peer, at) == LinkFaults::default();
            faults.member(at) == MemberFaults::default() && all.clone().all(is_heard)
        };
        if (knobs.old, knobs.spare, knobs.drop, knobs.straggle) != (0, 0, 0, 0)
            || from.after(knobs.election_timeout() * 5) >= self.end()
            || !all.clone().any(|at| is_full(&at))
            || all.clone().filter(|at| is_full(at) || is_down(at)).count() <= all.len() / 2
        {
            return Ok(());
        }
        match all.clone().find(|at| is_known(*at) && cause(*at) == Some(None)) {
            Some(at) => {
                let what = format!("{} is healthy, but its quorum needs a full disk", name(at));
                Err(Violation::new("health", what))
            }
            None => Ok(()),
        }
    }

    /// Whether a member has always had a quorum of peers without any fault, on links without any.
    pub(crate) fn has_faultless_quorum(&self, at: usize) -> bool {
        let knobs = &self.knobs;
        let is_faultless = |peer: &usize| {
            self.phases.iter().all(|phase| {
                phase.faults.as_ref().is_some_and(|faults| {
                    let own = MemberFaults { may_be_down: false, ..faults.member(at) };
                    [own, faults.member(*peer)] == [MemberFaults::default(); 2]
                        && [faults.link(at, *peer), faults.link(*peer, at)]
                            == [LinkFaults::default(); 2]
                })
            })
        };
        let peers = (0..knobs.machines()).filter(|peer| *peer != at);
        (knobs.spare, knobs.drop, knobs.straggle) == (0, 0, 0)
            && peers.filter(is_faultless).count() >= knobs.machines() / 2
            && self.limits().are_knobs_within()
    }

    /// Whether no member has had a fault so far, except that all disks may be equally slow, and all links equally
    /// far and narrow. Raft needs a round trip that is well below the election timeout.
    pub(crate) fn are_members_alike(&self) -> bool {
        let is_uniform = |faults: &Faults| {
            let first = faults.link(0, self.knobs.machines() - 1);
            let sound = LinkFaults {
                delay: first.delay.min(self.knobs.election_timeout() / 5),
                bandwidth: first.bandwidth.filter(|it| *it >= SOUND_BANDWIDTH),
                ..LinkFaults::default()
            };
            let slow =
                MemberFaults { sync_delay: faults.member(0).sync_delay, ..MemberFaults::default() };
            let all = || 0..self.knobs.machines();
            all().all(|a| {
                faults.member(a) == slow && all().all(|b| a == b || faults.link(a, b) == sound)
            })
        };
        let knobs = &self.knobs;
        (knobs.old, knobs.memory, knobs.drop, knobs.straggle) == (0, 0, 0, 0)
            && self.phases.iter().all(|phase| phase.faults.as_ref().is_some_and(is_uniform))
            && self.limits().are_knobs_within()
    }

    fn sick_members(&self, limits: &HealthLimits) -> Vec<SickMember<'_>> {
        let [_, phase] = &self.phases[..] else { return Vec::new() };
        let Some(faults) = &phase.faults else { return Vec::new() };
        let healthy = limits.healthy_members(faults, phase.from);
        if self.knobs.old > 0
            || phase.from.after(limits.recovery_time(faults, &healthy)) >= self.end()
        {
            return Vec::new();
        }
        let members = usize::try_from(self.knobs.members).expect("clusters are small");
        let sick_member = |at: usize| {
            let others = || (0..members).filter(|other| *other != at);
            let is_well = |a| {
                healthy.contains(&a)
                    && faults.member(a) == MemberFaults::default()
                    && others().all(|b| faults.link(a, b) == LinkFaults::default())
            };
            let links =
                others().map(|peer| [faults.link(at, peer), faults.link(peer, at)]).collect();
            (members > 2 && others().all(is_well)).then(|| SickMember {
                at,
                faults,
                time: phase.from..self.end(),
                links,
            })
        };
        (0..members).filter_map(sick_member).collect()
    }
}
