//! What an operator does about alarms: delete, compact, disarm.

use super::Walk;
use crate::clients::any_request;
use crate::run::Violation;
use keel_core::NodeId;
use keel_core::command::AlarmKind;
use keel_core::store::auth::ROOT;
use keel_wire::messages::wire::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;

/// Beyond this an operator waits for responses: repeating the requests would overload a slow cluster.
const OPEN_REQUESTS_MAX: usize = 8;

impl Walk {
    /// Ends the alarms that the leader knows, if there is one.
    pub(super) fn attend_to_alarms(&mut self, disarms_no_space: bool) -> Result<(), Violation> {
        let has_backlog = |at: usize| {
            let process = self.members[at].running_process.as_ref();
            let open = process.map_or(0, |life| life.pending_requests.open().count());
            open > self.clients.len() + OPEN_REQUESTS_MAX
        };
        self.members
            .leader()
            .filter(|at| self.members.is_awake(*at, &self.env) && !has_backlog(*at))
            .map_or(Ok(()), |at| self.make_room(at, disarms_no_space))
    }

    /// Ends the alarms that a member knows. Those of removed members are left to the leader.
    pub(super) fn make_room(&mut self, at: usize, disarms_no_space: bool) -> Result<(), Violation> {
        let Some(life) = &self.members[at].running_process else { return Ok(()) };
        let view = life.node.view();
        let of_members = view.alarms.iter().filter(|(id, _)| view.cluster.members.contains_key(id));
        let alarms: Vec<(NodeId, AlarmKind)> = of_members.copied().collect();
        if alarms.iter().any(|(_, kind)| *kind == AlarmKind::NoSpace) {
            // A compaction keeps the tombstones of its own revision, so the last deletion must be small.
            if self.env.is_quiet()
                && let Some(deletion) = any_request::delete_all_but_one(&view.kv)
            {
                self.propose_as(at, ROOT, deletion)?;
            }
            self.propose_as(at, ROOT, any_request::delete_all())?;
            let compaction = pb::CompactionRequest { revision: view.kv.revision(), physical: true };
            let request =
                pb::InternalRaftRequest { compaction: Some(compaction), ..Default::default() };
            self.propose_as(at, ROOT, request)?;
        }
        for (member, kind) in alarms {
            let kind = match kind {
                AlarmKind::NoSpace if !disarms_no_space => continue,
                AlarmKind::NoSpace => pb::AlarmType::Nospace,
                AlarmKind::Corrupt => pb::AlarmType::Corrupt,
            };
            self.propose_alarm(at, AlarmAction::Deactivate, member, kind)?;
        }
        Ok(())
    }

    pub(super) fn propose_alarm(
        &mut self,
        at: usize,
        action: AlarmAction,
        member: NodeId,
        kind: pb::AlarmType,
    ) -> Result<(), Violation> {
        let alarm =
            pb::AlarmRequest { action: action.into(), member_id: member.0, alarm: kind.into() };
        let request = pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
        self.propose_as(at, ROOT, request).map(drop)
    }
}
