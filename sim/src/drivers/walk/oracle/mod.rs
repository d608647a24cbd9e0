//! What the cluster must be, by all that its members have done so far. Each output is checked against it.

mod decisions;
mod quota_recovery;
mod reference;

use super::archive::SharedArchive;
use super::client::Clients;
use super::environment::Environment;
use super::member::Process;
use super::members::Members;
use super::{member_index, member_name};
use crate::judge::invariants::committed::CommittedHistory;
use crate::judge::invariants::durability::Leaders;
use crate::judge::invariants::logs::Logs;
use crate::judge::invariants::once::ProposalLog;
use crate::judge::invariants::quorum::Quorum;
use crate::judge::invariants::reference::Reference;
use crate::judge::invariants::{check_quorum, lease, linear, search, shadow, versions};
use crate::language::CoveragePoint;
use crate::run::Violation;
use crate::run::history::History;
use keel_core::raft::Body;
use keel_core::{Index, NodeId, Note, Output, Ticket};
use quota_recovery::DisarmCheck;
use std::collections::BTreeSet;

pub(super) use decisions::{StepTimes, check_health};
pub(super) use quota_recovery::{OwnAlarm, disarm_time};

/// For seeds that are a multiple of this, the history is also checked with the slower search.
const SAMPLE: u64 = 16;

#[derive(Default)]
pub(super) struct Oracle {
    reference: Reference,
    committed_history: CommittedHistory,
    leaders: Leaders,
    quorum: Quorum,
    logs: Logs,
    once: ProposalLog,
    /// The NOSPACE alarms that members have proposed by themselves.
    own_alarms: BTreeSet<Ticket>,
    disarms: DisarmCheck,
}

impl Oracle {
    pub(super) fn reference(&self) -> &Reference {
        &self.reference
    }

    pub(super) fn committed_history(&self) -> &CommittedHistory {
        &self.committed_history
    }

    /// The entries that add the first members are committed from the start.
    pub(super) fn on_bootstrap(&mut self, members: u64) -> Result<(), Violation> {
        self.quorum.applied(Index(members))
    }

    /// Checks and records an output before it is carried out.
    pub(super) fn check_output(
        &mut self,
        at: usize,
        life: &mut Process,
        output: &Output,
        clients: &mut Clients,
        members: &mut Members,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        match output {
            Output::Send { to, message } => {
                members[at].promises.record_message(*to, message);
                self.leaders.check_message_term(members[at].id, message)?;
                self.check_message(at, life, &message.body, members, env)?;
                if env.knobs().starts_as_shadow(at) && is_learner(members[at].id, life) {
                    shadow::check_message(&member_name(at), message)?;
                }
            }
            Output::Persist { mark, write } => {
                members[at].promises.record_write(write);
                self.logs.record_entries(write)?;
                self.once.record_tickets(write);
                self.reference.record_entries(write);
                if life.led.is_some() {
                    // The leader of two voters stores the commit of a removal before it reports that.
                    self.committed(life, write.hard.map_or(Index(0), |hard| hard.commit), members)?;
                }
                self.note_own_alarms(
                    members[at].id,
                    life,
                    write.entries.iter().map(|entry| &entry.payload),
                    env,
                );
                if write.cut_from.is_some() {
                    env.count_reached(CoveragePoint::LogCut);
                }
                members[at].durable.begin_write(*mark, write);
            }
            Output::Store { mark, checkpoint } => {
                self.reference.check_checkpoint(&member_name(at), checkpoint)?;
                let logged = members[at].durable.term(checkpoint.index);
                if logged.is_some_and(|term| term != checkpoint.term) {
                    members[at].promises.record_conflicting_snapshot(checkpoint.index);
                }
                members[at].durable.begin_checkpoint(*mark, checkpoint.index);
                life.unwritten.begin_checkpoint(checkpoint.index, checkpoint.kv.revision());
            }
            Output::Applied(batch) => {
                let log = &members[at].durable;
                self.once.check_applied_once(batch.view.index, |index| log.term(index))?;
                self.quorum.applied(batch.view.index)?;
                self.advance_reference(at, batch.view.index, clients, members, env)?;
                self.committed_history.record_batch(members[at].id, batch, env.now())?;
                life.unwritten.check_applied(&member_name(at), &batch.events)?;
            }
            Output::Note(Note::Committed { index }) => self.committed(life, *index, members)?,
            Output::Note(note) => {
                match *note {
                    Note::BecameLeader { term } => life.led = Some(term),
                    Note::BecameFollower { .. } => life.led = None,
                    Note::CheckpointFinished { index } => life.unwritten.end_checkpoint(index),
                    Note::StateInstalled { .. } => life.unwritten.replace_state(),
                    _ => {}
                }
                life.own_alarm.on_note(members[at].id, note);
                self.check_decision(at, life, note, clients, env)?;
                self.note(at, note, members, env)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks whether a member has a cause to send a message.
    fn check_message(
        &mut self,
        at: usize,
        life: &mut Process,
        body: &Body,
        members: &Members,
        env: &Environment,
    ) -> Result<(), Violation> {
        match body {
            Body::Propose { payloads } => {
                self.note_own_alarms(members[at].id, life, payloads.iter(), env);
                Ok(())
            }
            Body::Heartbeat { .. } if life.published.cluster.voters().count() > 1 => {
                let silence = env.now().since(life.last_contact.max(members[at].suspended_until));
                check_quorum::check(&member_name(at), silence, env.knobs().tick * 10)
            }
            _ => Ok(()),
        }
    }

    /// A member reports its commit index.
    fn committed(
        &mut self,
        life: &Process,
        index: Index,
        members: &Members,
    ) -> Result<(), Violation> {
        if !self.quorum.is_above_commit(index) {
            return Ok(());
        }
        let disk = |id: NodeId| members.with_id(id).map(|member| &member.durable);
        let (before, now) = (&life.published.cluster, life.node.view().cluster);
        // The member may have left the term of the commit within the same turn.
        let term = life.led.unwrap_or(life.node.status().term);
        self.quorum.check_commit(index, term, [before, &now], disk)
    }

    fn note(
        &mut self,
        at: usize,
        note: &Note,
        members: &Members,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        match note {
            Note::BecameCandidate { term } => self.leaders.record_campaign(*term),
            Note::BecameLeader { term } => {
                self.leaders.record_leader(members[at].id, *term)?;
                self.quorum.check_elected_log(*term, &members[at].durable)?;
                env.count_reached(CoveragePoint::Elected);
                env.log_event(&format!("{} leads in term {}", member_name(at), term.0));
            }
            Note::LeaderGone { .. } => env.count_reached(CoveragePoint::LeaderGone),
            Note::ProposalRetried => env.count_reached(CoveragePoint::Retried),
            Note::CheckpointFinished { .. } => env.count_reached(CoveragePoint::Checkpoint),
            Note::CompactionFinished { .. } => env.count_reached(CoveragePoint::Compacted),
            Note::LeaseExpired { .. } => env.count_reached(CoveragePoint::LeaseExpired),
            Note::StateInstalled { from, .. } => {
                env.count_reached(CoveragePoint::StateTaken);
                let from = member_name(member_index(*from));
                env.log_event(&format!("{} takes its state from {from}", member_name(at)));
            }
            Note::PeerRefused { peer, why } => {
                return Err(Violation::new(
                    "refused",
                    format!("refused a message of {peer}: {why}"),
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the clients' operations at the end of a run.
    pub(super) fn check_operations(
        &self,
        history: &History,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        for place in linear::check(history, &self.committed_history)? {
            env.count_reached(place);
        }
        if env.knobs().seed.is_multiple_of(SAMPLE) {
            search::check(history)?;
        }
        versions::check(self.committed_history.records())?;
        lease::check(history, &self.committed_history, env.knobs().skew)
    }

    /// See [`SharedArchive::restore`].
    pub(super) fn check_archive(
        &mut self,
        archive: &SharedArchive,
        committed: Index,
    ) -> Result<usize, Violation> {
        archive.restore(committed, &mut self.committed_history)
    }
}

fn is_learner(id: NodeId, life: &Process) -> bool {
    life.node.view().cluster.members.get(&id).is_some_and(|it| it.learner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drivers::walk::{Walk, first_id};
    use crate::language::{Knobs, Scenario};

    #[test]
    fn a_member_that_refuses_another_ones_word_is_seen() {
        let mut world = Walk::new(Scenario::without_actions(Knobs::miniature()));
        let note = Note::PeerRefused { peer: first_id(1), why: "it cuts what is committed" };
        assert!(world.oracle.note(0, &note, &world.members, &mut world.env).is_err());
    }
}
