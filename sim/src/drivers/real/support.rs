//! Which mechanisms a scenario needs, and whether this machine and these servers have them.

use super::RealRun;
use super::host::scratch::{ScratchDir, check_space_for};
use super::host::{freezer, sockets, syncs, volumes};
use super::server::ServerKind;
use crate::language::{Action, Knobs, Target};
use std::collections::BTreeSet;
use std::io;

/// A means of injecting faults that is set up only for the scenarios that need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    /// The relay knows which member has opened a connection.
    Links,
    Syncs,
    Volumes,
    Freezer,
}

impl Mechanism {
    fn of(action: &Action, server: ServerKind) -> Option<Mechanism> {
        match action {
            Action::HangDisk(_) if server == ServerKind::Glommio => Some(Self::Freezer),
            Action::FreezeDisk(_) => Some(Self::Freezer),
            Action::SlowDisk(..) | Action::HangDisk(_) | Action::FailDisk(_) => Some(Self::Syncs),
            Action::LimitDisk(..) | Action::FillDisk(_) => Some(Self::Volumes),
            Action::IsolateForever(_) => Some(Self::Links),
            _ => (action.targets().count() == 2).then_some(Self::Links),
        }
    }

    fn probe(self) -> Result<(), (&'static str, io::Error)> {
        let (result, requirement) = match self {
            Self::Links => (sockets::probe(), "the kernel's tcp_diag and /proc"),
            Self::Syncs => (syncs::probe(), "the seccomp notifications of Linux 5.19"),
            Self::Volumes => (volumes::probe(), "user namespaces, unshare, nsenter and mount"),
            Self::Freezer => (freezer::probe(), "root, loop devices, mkfs.ext4 and fsfreeze"),
        };
        result.map_err(|error| (requirement, error))
    }
}

impl RealRun {
    pub(super) fn check_support(&self) -> Result<(), String> {
        let (given, machines) = (self.servers.programs().len(), self.scenario.knobs.machines());
        if given > machines {
            return Err(format!("--server lists {given} members, and the scenario has {machines}"));
        }
        (0..machines).try_for_each(|at| self.check_member(at))?;
        // Otherwise a probe would blame the machine.
        let scratch = ScratchDir::new().map_err(|error| error.to_string())?;
        let copies = self.scenario.store_bytes().saturating_mul(self.scenario.knobs.members);
        check_space_for(scratch.path(), copies)
            .map_err(|error| format!("each member needs a copy of the store, and {error}"))?;
        for mechanism in
            [Mechanism::Links, Mechanism::Syncs, Mechanism::Volumes, Mechanism::Freezer]
        {
            let Some(action) = self.need(mechanism) else { continue };
            mechanism.probe().map_err(|(requirement, error)| {
                format!(
                    "`{action}` is not supported on this machine: it needs {requirement} ({error})"
                )
            })?;
        }
        Ok(())
    }

    fn check_member(&self, at: usize) -> Result<(), String> {
        let need = |mechanism| self.need_at(mechanism, at);
        if self.servers.of(at).kind == ServerKind::Glommio
            && let Some(action) = need(Mechanism::Syncs)
        {
            return Err(format!(
                "`{action}` is not supported on glommio, whose syncs are not system calls: use \
                 --server keel, or name a member that runs something else"
            ));
        }
        match need(Mechanism::Volumes).zip(need(Mechanism::Freezer)) {
            Some((one, other)) => Err(format!(
                "`{one}` and `{other}` need different file systems: name different members, such as n1 and n2"
            )),
            None => Ok(()),
        }
    }

    /// The scenario's settings of keel, if some members run etcd and so go without them.
    #[must_use]
    pub fn knobs_that_etcd_lacks(&self) -> Vec<&'static str> {
        let has_etcd = self.servers.programs().iter().any(|it| it.kind == ServerKind::Etcd);
        let Knobs { memory, rollback, shards, preferred, tie_breakers, .. } = self.scenario.knobs;
        let knobs = [
            ("memory", memory > 0),
            ("rollback", rollback > 0),
            ("shards", shards > 1),
            ("preferred", preferred > 0),
            ("tie-breakers", tie_breakers > 0),
        ];
        knobs.into_iter().filter(|(_, is_set)| has_etcd && *is_set).map(|(name, _)| name).collect()
    }

    /// The scenario's flags that some member goes without, since its etcd does not have them.
    #[must_use]
    pub fn flags_that_etcd_lacks(&self) -> BTreeSet<String> {
        let lacking = |flags| self.servers.programs().iter().flat_map(move |it| it.words(flags).1);
        self.scenario.all_flags().flat_map(lacking).collect()
    }

    /// An action that needs a mechanism.
    pub(super) fn need(&self, mechanism: Mechanism) -> Option<&Action> {
        (0..self.scenario.knobs.machines()).find_map(|at| self.need_at(mechanism, at))
    }

    /// The first action that may need a mechanism at this member.
    pub(super) fn need_at(&self, mechanism: Mechanism, member: usize) -> Option<&Action> {
        let may_mean = |target| !matches!(target, Target::Member(number) if number != member + 1);
        let server = self.servers.of(member).kind;
        let mut actions = self.scenario.actions.iter().map(|(_, action)| action);
        actions
            .find(|it| Mechanism::of(it, server) == Some(mechanism) && it.targets().any(may_mean))
    }
}
