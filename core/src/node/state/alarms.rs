//! The replicated set of alarms.

use crate::basics::NodeId;
use crate::command::{AlarmAction, AlarmKind};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The raised alarms, ordered by member and type.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alarms {
    raised: Arc<Vec<(NodeId, AlarmKind)>>,
}

code!(struct Alarms { raised });

impl Alarms {
    /// The alarms of a restored state. etcd's database has them in the order of their encodings,
    /// and so may a checkpoint of a released version, even twice.
    pub(super) fn restore(mut raised: Vec<(NodeId, AlarmKind)>) -> Alarms {
        if !mutant!(AlarmsUnsorted) {
            raised.sort_unstable();
            raised.dedup();
        }
        Alarms { raised: Arc::new(raised) }
    }

    pub(crate) fn all(&self) -> &Arc<Vec<(NodeId, AlarmKind)>> {
        &self.raised
    }

    /// Whether any member has raised an alarm of this type. An alarm affects all members.
    pub(crate) fn is_raised(&self, kind: AlarmKind) -> bool {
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
