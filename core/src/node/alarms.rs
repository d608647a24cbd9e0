//! The replicated set of alarms.

use super::Node;
use super::proposals::InternalProposal;
use super::quota_recovery::{QuotaRecovery, Raiser};
use crate::command::{AlarmAction, AlarmKind, Command};
use crate::note::Note;
use crate::types::{NodeId, Ticket};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The raised alarms, ordered by member and type.
#[derive(Clone, Debug, Default)]
pub(super) struct Alarms {
    raised: Arc<Vec<(NodeId, AlarmKind)>>,
    /// Not replicated: what this process knows about NOSPACE.
    pub(super) recovery: QuotaRecovery,
}

crate::code::code!(struct Alarms { raised, recovery });

impl Alarms {
    /// The alarms of a restored state. etcd's database has them in the order of their encodings,
    /// and so may a checkpoint of a released version, even twice.
    pub(super) fn restore(mut raised: Vec<(NodeId, AlarmKind)>) -> Alarms {
        if !mutant!(AlarmsUnsorted) {
            raised.sort_unstable();
            raised.dedup();
        }
        Alarms { raised: Arc::new(raised), recovery: QuotaRecovery::default() }
    }

    pub(super) fn all(&self) -> &Arc<Vec<(NodeId, AlarmKind)>> {
        &self.raised
    }

    /// Whether any member has raised an alarm of this type. An alarm affects all members.
    pub(super) fn is_raised(&self, kind: AlarmKind) -> bool {
        self.raised.iter().any(|&(_, raised)| raised == kind)
    }

    /// Applies an alarm command and returns the alarms that it listed or changed.
    pub(super) fn apply(
        &mut self,
        action: AlarmAction,
        member: NodeId,
        kind: Option<AlarmKind>,
    ) -> Vec<(NodeId, AlarmKind)> {
        match (action, kind) {
            (AlarmAction::Get, None) => self.raised.to_vec(),
            (AlarmAction::Get, Some(kind)) => {
                self.raised.iter().copied().filter(|&(_, raised)| raised == kind).collect()
            }
            (AlarmAction::Activate, Some(kind)) => {
                if let Err(at) = self.raised.binary_search(&(member, kind)) {
                    Arc::make_mut(&mut self.raised).insert(at, (member, kind));
                }
                alloc::vec![(member, kind)]
            }
            (AlarmAction::Deactivate, Some(kind)) => {
                match self.raised.binary_search(&(member, kind)) {
                    Ok(at) => alloc::vec![Arc::make_mut(&mut self.raised).remove(at)],
                    Err(_) => Vec::new(),
                }
            }
            // An alarm must have a type.
            (AlarmAction::Activate | AlarmAction::Deactivate, None) => Vec::new(),
        }
    }
}

impl Node {
    /// Applies an alarm command and returns the alarms that it listed or changed.
    pub(super) fn apply_alarm(
        &mut self,
        ticket: Ticket,
        action: AlarmAction,
        member: NodeId,
        kind: Option<AlarmKind>,
    ) -> Vec<(NodeId, AlarmKind)> {
        let changed = self.alarms.apply(action, member, kind);
        for &(member, kind) in &changed {
            match action {
                AlarmAction::Get => {}
                AlarmAction::Activate => self.note(Note::AlarmRaised { member, kind }),
                AlarmAction::Deactivate => self.note(Note::AlarmDisarmed { member, kind }),
            }
        }
        if (member, kind) == (self.config.id, Some(AlarmKind::NoSpace)) {
            self.record_raiser(ticket, action);
        }
        if action == AlarmAction::Activate && self.cluster.removed.contains(&member) {
            self.disarm_orphans();
        }
        changed
    }

    fn record_raiser(&mut self, ticket: Ticket, action: AlarmAction) {
        let recovery = &mut self.alarms.recovery;
        match action {
            AlarmAction::Activate if self.own.contains_key(&ticket) => {
                recovery.raiser = recovery.raiser.max(Raiser::Member);
            }
            // An entry from before this process was published may be its predecessor's.
            AlarmAction::Activate if self.published => recovery.raiser = Raiser::Operator,
            AlarmAction::Deactivate => *recovery = QuotaRecovery::default(),
            AlarmAction::Activate | AlarmAction::Get => {}
        }
    }

    /// On the leader, proposes to disarm the alarms of members that were removed, or that belonged
    /// to the cluster before a restore. They would block writes for a cause that is gone. An alarm
    /// without a member stays: it is about the whole cluster.
    pub(super) fn disarm_orphans(&mut self) {
        if !self.raft.leads() || mutant!(AlarmOutlivesMember) {
            return;
        }
        for &(member, kind) in Arc::clone(self.alarms.all()).iter() {
            if member != NodeId::NONE && !self.cluster.members.contains_key(&member) {
                self.disarm(member, kind);
            }
        }
    }

    /// Proposes to disarm an alarm, unless that is under way.
    pub(super) fn disarm(&mut self, member: NodeId, kind: AlarmKind) {
        let why = InternalProposal::Disarm { member, kind };
        if !self.own.values().any(|own| *own == why) {
            let action = AlarmAction::Deactivate;
            self.propose_internal(Command::Alarm { action, member, kind: Some(kind) }, why);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activation_is_idempotent_and_deactivation_answers_what_was_there() {
        let mut alarms = Alarms::default();
        let one = (NodeId(1), AlarmKind::NoSpace);
        assert_eq!(alarms.apply(AlarmAction::Activate, one.0, Some(one.1)), [one]);
        assert_eq!(alarms.apply(AlarmAction::Activate, one.0, Some(one.1)), [one]);
        assert_eq!(alarms.apply(AlarmAction::Get, NodeId(9), None), [one]);
        assert_eq!(alarms.apply(AlarmAction::Get, NodeId(9), Some(AlarmKind::Corrupt)), []);
        assert_eq!(alarms.apply(AlarmAction::Activate, one.0, None), []);
        assert_eq!(alarms.apply(AlarmAction::Deactivate, one.0, None), []);
        assert_eq!(alarms.apply(AlarmAction::Deactivate, one.0, Some(one.1)), [one]);
        assert_eq!(alarms.apply(AlarmAction::Deactivate, one.0, Some(one.1)), []);
        assert!(!alarms.is_raised(AlarmKind::NoSpace));
    }

    #[test]
    fn restored_alarms_are_found_in_whichever_order_they_were_stored() {
        let alarm = |member| (NodeId(member), AlarmKind::NoSpace);
        let mut alarms = Alarms::restore([2, 3, 1, 3].map(alarm).into());
        assert_eq!(**alarms.all(), [1, 2, 3].map(alarm));
        for (member, kind) in [1, 2, 3].map(alarm) {
            assert_eq!(alarms.apply(AlarmAction::Deactivate, member, Some(kind)), [(member, kind)]);
        }
        assert!(!alarms.is_raised(AlarmKind::NoSpace));
    }
}
