//! Ends NOSPACE without an operator, once a compaction has made room.
//!
//! Entries apply as in etcd: the leader proposes ordinary disarms. It does so only if every member reports
//! room, and only for alarms that members have raised themselves.
//!
//! Kubernetes writes a key before each compaction, which NOSPACE would refuse forever. So that one write may
//! use a little headroom above the quota, and the leader disarms right before it. Members go on refusing all
//! other writes for which they have no room, and raise the alarm again.

use super::Quota;
use crate::basics::limits::PROPOSED_BYTES;
use crate::basics::{Instant, NodeId};
use crate::command::{AlarmKind, Command, Proposal, begins_compaction};
use crate::node::state::StateMachine;
use crate::raft::{QuotaReport, Raft};
use crate::store::minor;
use core::time::Duration;

/// For how long there must be room, so that the alarm does not flap.
const ROOM_LASTS: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub(super) struct QuotaRecovery {
    /// Who has raised this member's alarm.
    raiser: Raiser,
    /// The largest write that the quota has refused since the alarm was last disarmed.
    pub(super) refused_bytes: i64,
    /// Since when this leader has seen room at all members.
    room_since: Option<Instant>,
}

code!(struct QuotaRecovery { raiser, refused_bytes, room_since });

impl QuotaRecovery {
    pub(super) fn count_refused(&mut self, bytes: i64) {
        self.refused_bytes = self.refused_bytes.max(bytes);
    }
}

/// A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Raiser {
    /// There is no alarm, or it is older than this process.
    #[default]
    Unknown,
    Member,
    Operator,
}

code!(enum Raiser { 1 Unknown, 2 Member, 3 Operator });

impl Quota {
    pub(crate) fn on_raised_by_member(&mut self) {
        self.recovery.raiser = self.recovery.raiser.max(Raiser::Member);
    }

    pub(crate) fn on_raised_by_operator(&mut self) {
        self.recovery.raiser = Raiser::Operator;
    }

    /// This member's alarm is disarmed, or a snapshot has replaced all alarms.
    pub(crate) fn forget_alarm(&mut self) {
        self.recovery = QuotaRecovery::default();
    }

    pub(crate) fn report(&self, raft: &Raft, state: &StateMachine) -> QuotaReport {
        let QuotaRecovery { raiser, refused_bytes, .. } = self.recovery;
        let freeable = self.trimmer.as_ref().map_or(0, |it| it.awaiting_write(state.store()));
        let (used, quota) = (state.store().database_usage().in_use - freeable, self.bytes);
        // The writes in flight may have filled the store beyond its quota.
        let in_flight = i64::try_from(PROPOSED_BYTES * raft.member_count()).unwrap_or(i64::MAX);
        QuotaReport {
            has_room: quota <= 0 || used.saturating_add(refused_bytes) < quota - quota / 10,
            has_headroom: quota <= 0 || used - quota < (quota / 16).saturating_add(in_flight),
            owns_alarm: raiser == Raiser::Member || mutant!(DisarmsManualAlarm),
        }
    }

    /// Whether this leader has seen room at all members for long enough to disarm.
    pub(crate) fn has_room_lasted(
        &mut self,
        now: Instant,
        raft: &Raft,
        state: &StateMachine,
    ) -> bool {
        let has_room =
            self.may_disarm(raft, state, |report| report.has_room) && !mutant!(NoSpaceStays);
        let since = &mut self.recovery.room_since;
        *since = has_room.then(|| since.unwrap_or(now));
        since.take_if(|since| now.since(*since) >= ROOM_LASTS).is_some()
    }

    /// Whether a command need not fit the quota.
    pub(crate) fn uses_headroom(
        &self,
        command: &Command,
        raft: &Raft,
        state: &StateMachine,
    ) -> bool {
        begins_compaction(command)
            && self.do_all_report(raft, state, |_, report| report.has_headroom)
    }

    /// Whether this leader disarms before it appends a command.
    pub(crate) fn disarms_for(
        &self,
        proposal: &Proposal,
        raft: &Raft,
        state: &StateMachine,
    ) -> bool {
        let Proposal { command, by, .. } = proposal;
        begins_compaction(command)
            && state.auth().permit(by.as_deref(), command, state.lessor()).is_ok()
            && self.may_disarm(raft, state, |report| report.has_headroom)
    }

    fn may_disarm(&self, raft: &Raft, state: &StateMachine, fits: fn(QuotaReport) -> bool) -> bool {
        let has_alarm = |id| state.alarms().all().contains(&(id, AlarmKind::NoSpace));
        state.alarms().is_raised(AlarmKind::NoSpace)
            && raft.leads()
            && self.do_all_report(raft, state, |id, report| {
                fits(report) && (report.owns_alarm || !has_alarm(id))
            })
    }

    /// Never in a cluster of version 3.5, to which etcd of that version may come back.
    fn do_all_report(
        &self,
        raft: &Raft,
        state: &StateMachine,
        holds: impl Fn(NodeId, QuotaReport) -> bool,
    ) -> bool {
        let report = |id| match id == self.me {
            true => raft.review_deadline().map(|_| self.report(raft, state)),
            false => raft.quota_of(id),
        };
        minor(&state.cluster().version) > Some((3, 5))
            && state.cluster().members.keys().all(|id| report(*id).is_some_and(|it| holds(*id, it)))
    }
}
