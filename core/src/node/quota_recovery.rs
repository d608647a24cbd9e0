//! Ends NOSPACE without an operator, once a compaction has made room.
//!
//! Entries apply as in etcd: the leader proposes ordinary disarms. It does so only if every member reports
//! room, and only for alarms that members have raised themselves.
//!
//! Kubernetes writes a key before each compaction, which NOSPACE would refuse forever. So that one write may
//! use a little headroom above the quota, and the leader disarms right before it. Members go on refusing all
//! other writes for which they have no room, and raise the alarm again.

use super::Node;
use crate::command::{AlarmKind, Command, Op};
use crate::entry::Proposal;
use crate::limits::PROPOSED_BYTES;
use crate::members::minor;
use crate::raft::QuotaReport;
use crate::types::{Instant, NodeId};
use alloc::sync::Arc;
use core::time::Duration;

/// For how long there must be room, so that the alarm does not flap.
const ROOM_LASTS: Duration = Duration::from_secs(5);
/// The key of Kubernetes' compactor, and the longest revision in decimal.
const COMPACTOR_KEY: &[u8] = b"compact_rev_key";
const COMPACTOR_VALUE_MAX: usize = 20;

#[derive(Clone, Debug, Default)]
pub(super) struct QuotaRecovery {
    /// Who has raised this member's alarm.
    pub(super) raiser: Raiser,
    /// The largest write that the quota has refused since the alarm was last disarmed.
    pub(super) refused_bytes: i64,
    /// Since when this leader has seen room at all members.
    room_since: Option<Instant>,
}

crate::code::code!(struct QuotaRecovery { raiser, refused_bytes, room_since });

/// A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Raiser {
    /// There is no alarm, or it is older than this process.
    #[default]
    Unknown,
    Member,
    Operator,
}

crate::code::code!(enum Raiser { 1 Unknown, 2 Member, 3 Operator });

impl Node {
    pub(super) fn quota_report(&self) -> QuotaReport {
        let QuotaRecovery { raiser, refused_bytes, .. } = self.alarms.recovery;
        let (used, quota) = (self.store.database_usage().in_use, self.config.quota_bytes);
        // The writes in flight may have filled the store beyond its quota.
        let in_flight =
            i64::try_from(PROPOSED_BYTES * self.raft.member_count()).unwrap_or(i64::MAX);
        QuotaReport {
            has_room: quota <= 0 || used.saturating_add(refused_bytes) < quota - quota / 10,
            has_headroom: quota <= 0 || used - quota < (quota / 16).saturating_add(in_flight),
            owns_alarm: raiser == Raiser::Member || mutant!(DisarmsManualAlarm),
        }
    }

    pub(super) fn disarm_if_room_lasts(&mut self) {
        let has_room = self.may_disarm(|report| report.has_room) && !mutant!(NoSpaceStays);
        let since = &mut self.alarms.recovery.room_since;
        *since = has_room.then(|| since.unwrap_or(self.now));
        if since.take_if(|since| self.now.since(*since) >= ROOM_LASTS).is_some() {
            self.disarm_no_space();
        }
    }

    /// Whether a command need not fit the quota.
    pub(super) fn uses_headroom(&self, command: &Command) -> bool {
        begins_compaction(command) && self.do_all_report(|_, report| report.has_headroom)
    }

    /// On the leader, clears the way for a command that it is about to append.
    pub(super) fn disarm_for(&mut self, Proposal { command, by, .. }: &Proposal) {
        if begins_compaction(command)
            && self.auth.permit(by.as_deref(), command, &self.lessor).is_ok()
            && self.may_disarm(|report| report.has_headroom)
        {
            self.disarm_no_space();
        }
    }

    fn may_disarm(&self, fits: fn(QuotaReport) -> bool) -> bool {
        let has_alarm = |id| self.alarms.all().contains(&(id, AlarmKind::NoSpace));
        self.alarms.is_raised(AlarmKind::NoSpace)
            && self.raft.leads()
            && self
                .do_all_report(|id, report| fits(report) && (report.owns_alarm || !has_alarm(id)))
    }

    /// Never in a cluster of version 3.5, to which etcd of that version may come back.
    fn do_all_report(&self, holds: impl Fn(NodeId, QuotaReport) -> bool) -> bool {
        let report = |id| match id == self.config.id {
            true => self.raft.review_deadline().map(|_| self.quota_report()),
            false => self.raft.quota_of(id),
        };
        minor(&self.cluster.version) > Some((3, 5))
            && self.cluster.members.keys().all(|id| report(*id).is_some_and(|it| holds(*id, it)))
    }

    fn disarm_no_space(&mut self) {
        for &(member, kind) in Arc::clone(self.alarms.all()).iter() {
            if kind == AlarmKind::NoSpace && self.cluster.members.contains_key(&member) {
                self.disarm(member, kind);
            }
        }
    }
}

pub(super) fn begins_compaction(command: &Command) -> bool {
    let Command::Txn(txn) = command else { return false };
    let ([Op::Put(put)], [] | [Op::Range(_)]) = (&txn.success[..], &txn.failure[..]) else {
        return false;
    };
    put.key == COMPACTOR_KEY && put.value.len() <= COMPACTOR_VALUE_MAX && !put.ignore_value
}
