//! The invariant `disarm`: NOSPACE ends by itself when there is room again, unless an operator has raised it.

use super::Oracle;
use crate::drivers::walk::environment::Environment;
use crate::drivers::walk::members::Members;
use crate::drivers::walk::{member_index, member_name};
use crate::run::Violation;
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::store::minor;
use keel_core::{Instant, NodeId, Note, Proposal};
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Default)]
pub(in crate::drivers::walk) struct DisarmCheck {
    /// The members that have ever raised their alarm themselves.
    raisers: BTreeSet<NodeId>,
    /// Since when the leader should have been about to disarm.
    due_since: Option<Instant>,
}

/// What a process has seen of its own alarm since that was last disarmed.
#[derive(Default)]
pub(in crate::drivers::walk) struct OwnAlarm {
    raised: u32,
    raised_by_itself: u32,
    was_just_raised: bool,
}

impl OwnAlarm {
    pub(in crate::drivers::walk) fn on_note(&mut self, me: NodeId, note: &Note) {
        let was_just_raised = std::mem::take(&mut self.was_just_raised);
        match *note {
            Note::AlarmRaised { member, kind: AlarmKind::NoSpace } if member == me => {
                (self.raised, self.was_just_raised) = (self.raised + 1, true);
            }
            Note::OwnProposalApplied { kind, .. }
                if was_just_raised && kind == alarm(me).kind() =>
            {
                self.raised_by_itself += 1;
            }
            Note::AlarmDisarmed { member, kind: AlarmKind::NoSpace } if member == me => {
                *self = OwnAlarm::default()
            }
            Note::StateInstalled { .. } => *self = OwnAlarm::default(),
            _ => {}
        }
    }
}

fn alarm(member: NodeId) -> Command {
    Command::Alarm { action: AlarmAction::Activate, member, kind: Some(AlarmKind::NoSpace) }
}

impl Oracle {
    /// Checks a committed proposal. A node draws the tickets of its own at random.
    pub(in crate::drivers::walk) fn check_disarm(
        &mut self,
        proposal: &Proposal,
        members: &Members,
        env: &Environment,
    ) -> Result<(), Violation> {
        let Command::Alarm { action, member, kind: Some(AlarmKind::NoSpace) } = *proposal.command
        else {
            return Ok(());
        };
        let at = member_index(member);
        if env.has_issued(proposal.ticket) || members.may_be_removed(member) {
            return Ok(());
        }
        if action == AlarmAction::Activate {
            self.disarms.raisers.insert(member);
        }
        match self.disarms.raisers.contains(&member) {
            true => Ok(()),
            false => Err(Violation::new(
                "disarm",
                format!("an operator's alarm of {} is disarmed", member_name(at)),
            )),
        }
    }

    /// Checks in the quiescent phase that NOSPACE does not outlast its cause.
    pub(in crate::drivers::walk) fn check_alarm_ends(
        &mut self,
        members: &Members,
        env: &Environment,
    ) -> Result<(), Violation> {
        let since =
            is_disarm_due(members, env).then(|| self.disarms.due_since.unwrap_or(env.now()));
        self.disarms.due_since = since;
        match since.is_some_and(|since| env.now().since(since) > disarm_time(env)) {
            true => Err(Violation::new(
                "disarm",
                String::from("NOSPACE stays although every member has room"),
            )),
            false => Ok(()),
        }
    }
}

/// How long the leader may take to disarm.
pub(in crate::drivers::walk) fn disarm_time(env: &Environment) -> Duration {
    Duration::from_secs(7) + env.knobs().election_timeout() * 4
}

fn is_disarm_due(members: &Members, env: &Environment) -> bool {
    let process = |at: usize| members[at].running_process.as_ref();
    let Some(leader) = members.leader().and_then(process) else { return false };
    let view = leader.node.view();
    let agrees = |id: &NodeId| {
        let at = member_index(*id);
        process(at).is_some_and(|life| {
            let OwnAlarm { raised, raised_by_itself, .. } = life.own_alarm;
            let needed = life.node.view().kv.database_usage().in_use + life.space.largest_cost;
            !members[at].old
                && !members[at].abandoned
                && life.node.status().leader == leader.node.status().id
                && (life.space.quota <= 0 || needed < life.space.quota / 10 * 9)
                && (raised > 0 && raised == raised_by_itself
                    || !view.alarms.contains(&(*id, AlarmKind::NoSpace)))
        })
    };
    view.alarms.iter().any(|(_, kind)| *kind == AlarmKind::NoSpace)
        && env.knobs().queue == 0
        && minor(&view.cluster.version) > Some((3, 5))
        && view.cluster.members.keys().all(agrees)
}
