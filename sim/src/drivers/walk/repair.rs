//! Repairs a member with a damaged disk under its old identity, as `--self-repair` of earlier releases does
//! (core/src/node/repair.rs says why that is safe): another member commits a new entry and supplies
//! a snapshot that is not older than it, every other voter reports its term, and only then the
//! member starts.

use super::bus::restored;
use super::disk::options;
use super::serve::{Requester, proposal};
use super::{Walk, WalkEvent, member_id, member_index, member_name};
use crate::judge::invariants::durability::Promises;
use crate::language::CoveragePoint;
use crate::run::Violation;
use keel_core::node::{Named, repaired};
use keel_core::storage::disk::Lane;
use keel_core::{Checkpoint, Index, Input, Mark, NodeId, Order, Planner, Reply, Term};
use keel_wire::messages::wire::etcdserverpb as pb;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Time between two requests of a repair.
const PAUSE: Duration = Duration::from_millis(50);
/// The number of requests after which a repair starts again, since a response may be lost.
const QUESTIONS: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct RepairProgress {
    /// The number of requests since the repair began.
    request_count: u32,
    /// The member that committed the new entry, its boot number, and the commit index at that time.
    fresh_entry: Option<(usize, u64, Index)>,
    state: Option<Arc<Checkpoint>>,
    voter_terms: BTreeMap<NodeId, Term>,
}

impl fmt::Display for RepairProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.state, self.fresh_entry) {
            (None, None) => write!(f, "no fresh entry was committed"),
            (None, Some((source, ..))) => {
                write!(f, "{} gave no state that is new enough", member_name(source))
            }
            (Some(_), _) => {
                let named: Vec<String> =
                    self.voter_terms.keys().map(|id| member_name(member_index(*id))).collect();
                write!(f, "only {} named their terms", named.join(", "))
            }
        }
    }
}

impl Walk {
    /// Sends the next request of a damaged member.
    pub(super) fn repair(&mut self, at: usize) -> Result<(), Violation> {
        let Some(mut repair) = self.members[at].repair.take() else { return Ok(()) };
        repair.request_count += 1;
        let question = match (&repair.state, repair.fresh_entry) {
            (None, _) if repair.request_count % QUESTIONS == 1 => {
                repair.fresh_entry = None;
                self.source(at).map(|source| (source, alarms as fn(_) -> Input))
            }
            (None, Some((source, boot, _))) if self.members[source].boot == boot => {
                self.can_ask(at, source).then_some((source, export as fn(_) -> Input))
            }
            (None, _) => None,
            (Some(state), _) => {
                let voters: Vec<NodeId> = state.cluster.voters().map(|(id, _)| id).collect();
                let me = member_id(at);
                let silent = |id: &&NodeId| **id != me && !repair.voter_terms.contains_key(id);
                match voters.iter().find(silent) {
                    None => return self.finish_repair(at, state, repair.voter_terms.values()),
                    Some(id) => {
                        let other = member_index(*id);
                        if self.can_ask(at, other)
                            && let Some(life) = &self.members[other].running_process
                        {
                            repair.voter_terms.insert(*id, life.node.status().term);
                        }
                    }
                }
                None
            }
        };
        self.members[at].repair = Some(repair);
        self.env.schedule_after(PAUSE, WalkEvent::Repair { member: at });
        if let Some((source, question)) = question {
            let ticket = self.env.ticket();
            self.submit_request(source, ticket, Requester::Repair(at), question(ticket))?;
        }
        Ok(())
    }

    pub(super) fn on_repair_reply(
        &mut self,
        at: usize,
        source: usize,
        committed: Index,
        reply: Reply,
    ) {
        let boot = self.members[source].boot;
        let Some(repair) = &mut self.members[at].repair else { return };
        match (reply, repair.fresh_entry) {
            (Reply::Export(state), Some((.., fresh))) if state.index >= fresh => {
                repair.state = Some(state);
            }
            (Reply::Export(_), _) => {}
            // The commit index now is at least that of the new entry.
            (_, None) => repair.fresh_entry = Some((source, boot, committed)),
            _ => {}
        }
    }

    /// A member to ask. It must belong to the cluster: one that runs but was never added knows
    /// nothing.
    fn source(&mut self, at: usize) -> Option<usize> {
        let cluster = self.members.newest()?;
        let members = cluster.members.keys().map(|id| member_index(*id));
        let others: Vec<usize> = members.filter(|other| self.can_ask(at, *other)).collect();
        self.disks.choose_source(&others)
    }

    /// Whether the other member runs, and both can reach each other.
    fn can_ask(&self, at: usize, other: usize) -> bool {
        self.members.is_awake(other, &self.env) && other != at && self.bus.can_reach(at, other)
    }

    /// Writes the files from which the member can start as usual.
    fn finish_repair<'a>(
        &mut self,
        at: usize,
        state: &Checkpoint,
        terms: impl Iterator<Item = &'a Term>,
    ) -> Result<(), Violation> {
        let mut named = Named::default();
        terms.for_each(|term| named.hear(*term));
        let me = member_id(at);
        let Ok((write, checkpoint)) = repaired(me, restored(state), &named) else {
            self.leave(at);
            return Ok(());
        };
        let member = &mut self.members[at];
        member.device = member.device.emptied();
        member.rotten = false;
        // Promises of the lost log are void; the conditions of the repair make that safe.
        member.promises = Promises::default();
        let mut planner = Planner::create(options(at, &self.members, &self.env));
        planner.persist(Mark(1), write);
        planner.store(Mark(1), checkpoint);
        let member = &mut self.members[at];
        let mut plans = true;
        while std::mem::take(&mut plans) {
            for lane in [Lane::Log, Lane::Bulk] {
                while let Some(plan) = planner.poll(lane) {
                    plans = true;
                    for op in &plan.ops {
                        if member.device.execute_op(op).is_err() {
                            // The disk is still full: start again later.
                            member.device = member.device.emptied();
                            member.repair = Some(RepairProgress::default());
                            self.env.schedule_after(PAUSE, WalkEvent::Repair { member: at });
                            return Ok(());
                        }
                    }
                    planner.done(plan.id);
                }
            }
        }
        self.env.count_reached(CoveragePoint::CameBack);
        self.env.log_event(&format!("{} comes back", member_name(at)));
        self.start_again(at)
    }
}

/// A request that is committed through the log and changes nothing.
pub(super) fn alarms(ticket: keel_core::Ticket) -> Input {
    let request =
        pb::InternalRaftRequest { alarm: Some(pb::AlarmRequest::default()), ..Default::default() };
    let proposal = proposal(ticket, request, None).expect("it is small");
    Input::Propose { proposal }
}

fn export(ticket: keel_core::Ticket) -> Input {
    Input::Admin { ticket, order: Order::Export }
}
