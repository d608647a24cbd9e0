//! The faults that are in force, as the actions of a scenario have left them. Every platform keeps
//! this record, so an action means the same on all.

use crate::language::{Action, Share, Size, Target};
use crate::machine::member::name;
use keel_core::Instant;
use std::fmt;
use std::time::Duration;

/// The most payload of a packet that passes [`Action::LoseLargePackets`].
pub(crate) const SMALL_PACKET_BYTES: usize = 1400;

/// An action, and the members that its targets mean at its time.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedAction {
    pub(crate) action: Action,
    /// The members of its first target, counted from zero.
    pub(crate) these: Vec<usize>,
    /// Those of its second target.
    pub(crate) those: Vec<usize>,
}

impl ResolvedAction {
    pub(crate) fn new(action: &Action, resolve: impl Fn(Target) -> Vec<usize>) -> ResolvedAction {
        let mut members = action.targets().map(resolve);
        let (these, those) =
            (members.next().unwrap_or_default(), members.next().unwrap_or_default());
        ResolvedAction { action: action.clone(), these, those }
    }

    /// The links from its first target to its second.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        let pairs = self.these.iter().flat_map(|a| self.those.iter().map(|b| (*a, *b)));
        pairs.filter(|(a, b)| a != b)
    }

    /// The first member of its first target.
    pub(crate) fn this(&self) -> Option<usize> {
        self.these.first().copied()
    }

    /// Whether it has no effect, because its targets mean no member or no link.
    pub(crate) fn misses(&self) -> bool {
        match self.action.targets().count() {
            0 => false,
            1 => self.these.is_empty(),
            _ => self.pairs().next().is_none(),
        }
    }
}

impl fmt::Display for ResolvedAction {
    /// The action, with the name of each leader or follower that it means.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let targets = self.action.targets().zip([&self.these, &self.those]);
        let names: Vec<String> = targets
            .filter(|(target, _)| matches!(target, Target::Leader | Target::Follower))
            .map(|(_, members)| members.first().map_or(String::from("nobody"), |at| name(*at)))
            .collect();
        match names.is_empty() {
            true => write!(f, "{}", self.action),
            false => write!(f, "{} ({})", self.action, names.join(", ")),
        }
    }
}

/// The bytes a second from which on a narrow link is not faulty.
pub(crate) const SOUND_BANDWIDTH: u64 = 500_000;

/// The faults of one direction of a link between two members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkFaults {
    pub(crate) is_cut: bool,
    pub(crate) is_held: bool,
    /// Thousandths of the packets that are lost.
    pub(crate) loss: u64,
    pub(crate) loses_large_packets: bool,
    /// Bytes a second.
    pub(crate) bandwidth: Option<u64>,
    pub(crate) delay: Duration,
}

impl LinkFaults {
    /// Whether the link is far or narrow, so that a large message arrives bit by bit.
    pub(crate) fn is_paced(self) -> bool {
        self.bandwidth.is_some() || !self.delay.is_zero()
    }
}

/// The faults of one member's process, disk and network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberFaults {
    /// Whether an action has ended its process, or given it a reason to end, since its last start.
    pub(crate) may_be_down: bool,
    pub(crate) paused_until: Instant,
    pub(crate) throttle: Option<CpuThrottle>,
    pub(crate) sync_delay: Duration,
    /// A sync that began under an earlier, longer delay may last until then.
    pub(crate) slow_sync_until: Instant,
    pub(crate) is_disk_hung: bool,
    pub(crate) is_disk_frozen: bool,
    pub(crate) is_disk_full: bool,
    /// Whether its disk may end it, or keep it from starting, at any later time.
    pub(crate) is_disk_damaged: bool,
    /// The smallest size of its disk since its last start, on which it may have exited.
    pub(crate) least_disk_size: Option<u64>,
    pub(crate) disk_size: Option<u64>,
    pub(crate) has_slow_links: bool,
    pub(crate) blocks_clients: bool,
    pub(crate) is_isolated: bool,
}

impl MemberFaults {
    fn set_sync_delay(&mut self, now: Instant, delay: Duration) {
        if delay < self.sync_delay {
            self.slow_sync_until = self.slow_sync_until.max(now.after(self.sync_delay));
        }
        self.sync_delay = delay;
    }
}

/// A limit of CPU time: the process runs at the beginning of each period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuThrottle {
    pub(crate) since: Instant,
    pub(crate) runs: Duration,
    pub(crate) period: Duration,
}

impl CpuThrottle {
    /// The first moment from `now` on at which the process runs.
    pub(crate) fn runs_at(self, now: Instant) -> Instant {
        let phase = now.since(self.since).as_nanos() % self.period.as_nanos();
        let phase = Duration::from_nanos_u128(phase);
        if phase < self.runs { now } else { now.after(self.period - phase) }
    }
}

/// The faults of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Faults {
    members: Vec<MemberFaults>,
    /// By sender and receiver.
    links: Vec<Vec<LinkFaults>>,
}

impl Faults {
    pub(crate) fn none(machines: usize) -> Faults {
        Faults {
            members: vec![MemberFaults::default(); machines],
            links: vec![vec![LinkFaults::default(); machines]; machines],
        }
    }

    /// Machines that no action has started yet.
    pub(crate) fn all_down(machines: usize) -> Faults {
        let down = MemberFaults { may_be_down: true, ..MemberFaults::default() };
        Faults { members: vec![down; machines], ..Faults::none(machines) }
    }

    pub(crate) fn member(&self, at: usize) -> MemberFaults {
        self.members[at]
    }

    pub(crate) fn link(&self, from: usize, to: usize) -> LinkFaults {
        self.links[from][to]
    }

    /// Ends all faults but [`Action::IsolateForever`].
    pub(crate) fn clear(&mut self) {
        self.heal();
        for member in &mut self.members {
            *member = MemberFaults { is_isolated: member.is_isolated, ..MemberFaults::default() };
        }
    }

    /// Records an action. Returns false if this record cannot describe its effect.
    pub(crate) fn apply(&mut self, now: Instant, resolved: &ResolvedAction) -> bool {
        // Nothing proves which of two clusters of one voter is wanted, so both wait for the operator.
        if resolved.action == Action::MoveToNeighbour && self.members.len() == 1 {
            return false;
        }
        let mut members = |change: &dyn Fn(&mut MemberFaults)| {
            resolved.these.iter().for_each(|at| change(&mut self.members[*at]));
        };
        let mut links = |change: &dyn Fn(&mut LinkFaults)| {
            for (a, b) in resolved.pairs() {
                change(&mut self.links[a][b]);
                change(&mut self.links[b][a]);
            }
        };
        match resolved.action {
            Action::Kill(_) | Action::Rename(_) | Action::Stop(_) | Action::PowerOff(_) => {
                members(&|it| it.may_be_down = true)
            }
            Action::Start(_) | Action::Restart(_) | Action::RestartWith(..) => members(&|it| {
                (it.may_be_down, it.least_disk_size) = (it.is_disk_full, it.disk_size)
            }),
            Action::Pause(_, time) => members(&|it| it.paused_until = now.after(time)),
            Action::ThrottleCpu(_, runs, period) => {
                members(&|it| it.throttle = Some(CpuThrottle { since: now, runs, period }));
            }
            Action::UnthrottleCpu(_) => members(&|it| it.throttle = None),
            Action::SlowDisk(_, time) => members(&|it| it.set_sync_delay(now, time)),
            Action::FailDisk(_)
            | Action::TearWrite(_)
            | Action::PowerOffAt(..)
            | Action::Corrupt(_)
            | Action::CorruptStateFiles(_)
            | Action::CorruptChunk(_)
            | Action::WipeDisk(_) => members(&|it| it.is_disk_damaged = true),
            Action::HangDisk(_) => members(&|it| it.is_disk_hung = true),
            Action::FreezeDisk(_) => members(&|it| it.is_disk_frozen = true),
            Action::FixDisk(_) => members(&|it| {
                (it.is_disk_hung, it.is_disk_frozen) = (false, false);
                it.set_sync_delay(now, Duration::ZERO);
            }),
            Action::LimitDisk(_, Size(bytes)) => members(&|it| {
                it.disk_size = Some(bytes);
                it.least_disk_size =
                    Some(it.least_disk_size.map_or(bytes, |least| least.min(bytes)));
            }),
            Action::FillDisk(_) => members(&|it| (it.is_disk_full, it.may_be_down) = (true, true)),
            Action::FreeDisk(_) => members(&|it| (it.is_disk_full, it.disk_size) = (false, None)),
            Action::SlowLinks(_, factor) => members(&|it| it.has_slow_links = factor > 1),
            Action::BlockClients(_) => members(&|it| it.blocks_clients = true),
            Action::IsolateForever(_) => members(&|it| it.is_isolated = true),
            Action::Cut(..) => links(&|it| it.is_cut = true),
            Action::CutOneWay(..) => {
                resolved.pairs().for_each(|(a, b)| self.links[a][b].is_cut = true)
            }
            Action::Hold(..) => links(&|it| it.is_held = true),
            Action::LosePackets(.., Share(loss)) => links(&|it| it.loss = loss),
            Action::LoseLargePackets(..) => links(&|it| it.loses_large_packets = true),
            Action::LimitBandwidth(.., Size(bytes)) => links(&|it| it.bandwidth = Some(bytes)),
            Action::Delay(.., time) => links(&|it| it.delay = time),
            Action::Reconnect(..) => {
                links(&|it| *it = LinkFaults { is_held: it.is_held, ..LinkFaults::default() });
            }
            Action::Release => self.links.iter_mut().flatten().for_each(|it| it.is_held = false),
            Action::Heal => self.heal(),
            // No member may suffer from these.
            Action::MoveLeader(_)
            | Action::Compact
            | Action::Playbook
            | Action::Defragment(_)
            | Action::Disarm
            | Action::CopyDisk(_)
            | Action::SaveSnapshot
            | Action::StartNeighbour
            | Action::StartRestoredCopy
            | Action::StartClone(_)
            | Action::StartStaleClone(_)
            | Action::StartTwin(_)
            | Action::StartWebServer
            | Action::StartNewHost
            | Action::StartSecondCluster
            | Action::MoveToNeighbour
            | Action::RevertMove
            | Action::UpdateMember(_)
            | Action::ToggleAutopilot(_)
            | Action::ClockSpeed(..)
            | Action::SetDateBack(..)
            | Action::SetDateAhead(..) => {}
            _ => return false,
        }
        true
    }

    fn heal(&mut self) {
        self.links.iter_mut().for_each(|links| links.fill(LinkFaults::default()));
        for member in &mut self.members {
            (member.has_slow_links, member.blocks_clients) = (false, false);
        }
    }
}
