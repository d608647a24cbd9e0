//! Records the timeline of a walk.

use super::bus::NetworkEvent;
use super::environment::Environment;
use super::members::Members;
use super::{Walk, member_index};
use crate::language::Scenario;
use crate::run::{
    Clue, Delivery, MessageContent, Report, Role, SentMessage, Timeline, Violation, panic_message,
};
use keel_core::{NodeId, Output};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a scenario and records its timeline, until the end or a failed assertion.
pub(crate) fn run_with_timeline(scenario: &Scenario) -> (Report, Timeline) {
    let mut world = Walk::new(scenario.clone());
    world.env.start_timeline();
    let lived = catch_unwind(AssertUnwindSafe(|| world.run()));
    let report = lived.unwrap_or_else(|panic| {
        world.env.report(Some(Violation::new("assertion", panic_message(&*panic))))
    });
    let mut film = world.env.timeline().map(std::mem::take).unwrap_or_default();
    film.operations = world.clients.into_history().0;
    world.env.monitor().add_to(&mut film, world.env.now());
    (report, film)
}

/// Records the members whose state has changed.
pub(super) fn record_states(members: &Members, env: &mut Environment) {
    let now = env.now();
    let Some(film) = env.timeline() else { return };
    for (member, one) in members.iter().enumerate() {
        let status = one.running_process.as_ref().map(|life| life.node.status());
        let role = match status {
            None => Role::Down,
            Some(_) if one.suspended_until > now => Role::Suspended,
            Some(status) if status.leader == status.id => Role::Leads,
            Some(status) if status.leader == NodeId::NONE => Role::WithoutLeader,
            Some(status) => Role::Follows(status.leader),
        };
        film.record_state(now, member, role, status.map(|status| (status.term.0, status.commit.0)));
    }
}

/// Records what an output says about its member's role.
pub(super) fn record_clue(member: usize, output: &Output, env: &mut Environment) {
    let now = env.now();
    if let Some(film) = env.timeline() {
        film.clues.extend(Clue::of_output(output).map(|clue| (now, member, clue)));
    }
}

/// Records a message.
pub(super) fn record_sent(
    from: NodeId,
    to: NodeId,
    what: &NetworkEvent,
    fate: Delivery,
    env: &mut Environment,
) {
    let now = env.now();
    let Some(film) = env.timeline() else { return };
    let what = match what {
        NetworkEvent::Message { message, .. } => MessageContent::Message(message.clone()),
        NetworkEvent::State { term, .. } => MessageContent::State(term.0),
        // Notifications from a runtime to its own node are no messages.
        NetworkEvent::StateSent { .. }
        | NetworkEvent::Progress { .. }
        | NetworkEvent::Lost { .. }
        | NetworkEvent::Up { .. }
        | NetworkEvent::Down { .. }
        | NetworkEvent::Gone { .. } => return,
    };
    film.sent_messages.push(SentMessage {
        at: now,
        from: member_index(from),
        to: member_index(to),
        what,
        fate,
    });
}
