//! What the operator has set up. It follows from the actions alone, so steps can be drawn without a run.

use crate::drivers::world::size;
use crate::language::{Action, Hosts, Knobs};
use crate::machine::faults::ResolvedAction;

/// The deployment that a machine belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tenant {
    Ours,
    Neighbour,
    UnnamedNeighbour,
}

/// The kind of flags with which a machine starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flags {
    Autopilot,
    /// etcd's flags, and `--self-repair`.
    SelfRepair,
    /// etcd's flags alone.
    Plain,
}

/// How one machine is set up.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostSetup {
    /// The host name in its URLs.
    pub(super) host: usize,
    pub(super) peers: Hosts,
    pub(super) tenant: Tenant,
    pub(super) flags: Flags,
    /// Whether it was started, and not given up since.
    pub(super) is_deployed: bool,
    pub(super) is_on: bool,
    /// Whether it is gone for good.
    pub(super) is_dead: bool,
    pub(super) has_saved_disk: bool,
    /// Whether the operator has put its URL into the member list, and not taken it out since.
    pub(super) is_listed: bool,
    /// Whether the last such command has asked for a learner.
    pub(super) is_learner: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) machines: Vec<HostSetup>,
    /// The last list of peers that any of our machines was given.
    pub(super) intended: Hosts,
    /// Whether a firewall, a name or an address was changed since the last `heal`.
    pub(super) is_rewired: bool,
}

impl Layout {
    pub(super) fn new(knobs: &Knobs) -> Layout {
        let peers = Hosts::of(0..size(knobs.members));
        let setup = |host| HostSetup {
            host,
            peers,
            tenant: Tenant::Ours,
            flags: Flags::Autopilot,
            is_deployed: host < size(knobs.members),
            is_on: false,
            is_dead: false,
            has_saved_disk: false,
            is_listed: host < size(knobs.members),
            is_learner: false,
        };
        Layout {
            machines: (0..knobs.machines()).map(setup).collect(),
            intended: peers,
            is_rewired: false,
        }
    }

    pub(super) fn apply(&mut self, ResolvedAction { action, these, those }: &ResolvedAction) {
        self.is_rewired &= *action != Action::Heal;
        for at in these {
            let machine = &mut self.machines[*at];
            match *action {
                Action::Start(_) => machine.switch_on(),
                Action::Kill(_)
                | Action::PowerOff(_)
                | Action::WipeDisk(_)
                | Action::RevertDisk(_)
                | Action::RestoreDisk(..) => machine.is_on = false,
                Action::Destroy(_) => {
                    (machine.is_on, machine.is_deployed, machine.is_dead) = (false, false, true)
                }
                Action::SwapDisks(..) => {
                    those.iter().chain([at]).for_each(|it| self.machines[*it].is_on = false)
                }
                Action::CloneDisk(..) => {
                    those.iter().for_each(|to| self.machines[*to].is_on = false)
                }
                Action::CopyDisk(_) => machine.has_saved_disk = true,
                Action::NameHost(..) => {
                    machine.host = those.first().copied().unwrap_or(machine.host)
                }
                Action::SetPeers(_, peers) if machine.tenant == Tenant::Ours => {
                    (machine.peers, self.intended) = (peers, peers);
                }
                Action::SetPeers(_, peers) => machine.peers = peers,
                Action::MakeNeighbour(_) => machine.tenant = Tenant::Neighbour,
                Action::MakeUnnamedNeighbour(_) => machine.tenant = Tenant::UnnamedNeighbour,
                Action::Reclaim(_) => machine.tenant = Tenant::Ours,
                Action::ToggleAutopilot(_) if machine.has_autopilot() => {
                    machine.flags = Flags::SelfRepair
                }
                Action::ToggleAutopilot(_) => machine.flags = Flags::Autopilot,
                Action::UsePlainFlags(_) => machine.flags = Flags::Plain,
                Action::ForceNewCluster(_) => {
                    machine.flags = Flags::Plain;
                    machine.switch_on();
                    self.machines.iter_mut().for_each(|it| it.is_listed = it.host == *at);
                }
                Action::MemberAdd(_) | Action::Promote(_) => {
                    (machine.is_listed, machine.is_learner) = (true, false)
                }
                Action::MemberAddLearner(_) => {
                    (machine.is_listed, machine.is_learner) = (true, true)
                }
                Action::Remove(_) => (machine.is_listed, machine.is_learner) = (false, false),
                Action::MemberUpdate(..) => {
                    machine.is_listed = false;
                    those.iter().for_each(|to| self.machines[*to].is_listed = true);
                }
                Action::MoveLeader(_) => {}
                Action::Firewall(..) | Action::RedirectDns(..) | Action::SwapAddresses(..) => {
                    self.is_rewired = true
                }
                _ => unreachable!("`{action}` is no primitive step"),
            }
        }
    }

    /// The deployed machines that pass a test.
    pub(super) fn select(&self, is_meant: impl Fn(&HostSetup) -> bool) -> Vec<usize> {
        let machines = self.machines.iter().enumerate();
        machines.filter(|(_, it)| it.is_deployed && is_meant(it)).map(|(at, _)| at).collect()
    }

    pub(super) fn ours(&self) -> Vec<usize> {
        self.select(HostSetup::is_ours)
    }
}

impl HostSetup {
    pub(super) fn is_ours(&self) -> bool {
        self.tenant == Tenant::Ours
    }

    pub(super) fn has_autopilot(&self) -> bool {
        self.flags == Flags::Autopilot
    }

    fn switch_on(&mut self) {
        (self.is_on, self.is_deployed, self.is_dead) = (true, true, false);
    }
}
