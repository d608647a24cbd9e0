//! Repairs a member with a damaged disk as `--self-repair` does: it has its old id removed and a new one added, and then
//! starts with an empty log. The core's [`PeerLists`] decide what it proposes, and when.

use super::bus::report_links;
use super::roster::listed;
use super::{Walk, WalkEvent, member_index, member_name};
use crate::judge::invariants::durability::Promises;
use crate::language::CoveragePoint;
use crate::run::Violation;
use keel_core::basics::Rng;
use keel_core::members::Cluster;
use keel_core::membership::startup::{
    AskedPeer, InitialFlags, InitialMode, ListReport, PeerLists, Place, RejoinProposal, draw_id,
};
use keel_core::raft::{Body, ChangeStep, Message};
use keel_core::{NodeId, Payload, Term, Ticket};
use keel_wire::messages::{convert, members};
use std::time::Duration;

/// How much longer a member waits after it has had to repeat a proposal.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A member that has given up its old id.
pub(super) struct Repair {
    /// The source of its new ids.
    random: Rng,
    new_id: NodeId,
    /// The place that it has asked for.
    place: Option<Place>,
    last_step: Option<ChangeStep>,
    proposal_count: usize,
}

impl Repair {
    /// Whether it has asked for the place of a voter. That of a learner may go to another member meanwhile.
    pub(super) fn replaces_voter(&self) -> bool {
        self.place.is_some_and(|place| !place.is_learner)
    }
}

impl Walk {
    /// A start has found the member's disk damaged.
    pub(super) fn begin_repair(&mut self, at: usize) -> Result<(), Violation> {
        report_links(at, false, &self.members, &mut self.env);
        let mut random = Rng::new(self.env.knobs().seed ^ self.members[at].id.0);
        let new_id = draw_id_of(at, &mut random);
        self.members[at].repair =
            Some(Repair { random, new_id, place: None, last_step: None, proposal_count: 0 });
        self.repair(at)
    }

    /// A round of a repair: the member asks the others for their lists, and acts on them.
    pub(super) fn repair(&mut self, at: usize) -> Result<(), Violation> {
        let Some(mut repair) = self.members[at].repair.take() else { return Ok(()) };
        let old_id = self.members[at].id;
        let flags = InitialFlags {
            mode: InitialMode::Existing,
            cluster: Cluster::default(),
            me: old_id,
            advertised: listed(at).peer_urls,
        };
        let peers = self.ask_members(at);
        let lists = PeerLists::of_reports(&flags, &peers);
        while lists.spoil(repair.new_id) {
            repair.new_id = draw_id_of(at, &mut repair.random);
        }
        if lists.with(repair.new_id).is_some() {
            return self.join(at, repair.new_id);
        }
        let listed_place = || Some(lists.place_of(old_id, lists.with(old_id)?, &flags));
        let pause = match repair.place.or_else(listed_place) {
            Some(place) => {
                let proposals = lists.proposals(repair.new_id, place, &flags);
                self.ask_for(&mut repair, place, &proposals)
            }
            None if self.members.newest().is_some_and(|list| list.removed.contains(&old_id)) => {
                self.leave(at);
                return Ok(());
            }
            None => self.round_time(),
        };
        self.members[at].repair = Some(repair);
        self.env.schedule_after(pause, WalkEvent::Repair { member: at });
        Ok(())
    }

    /// The answers of the members that run, and that can reach this one and be reached.
    fn ask_members(&self, at: usize) -> Vec<AskedPeer> {
        let can_ask =
            |peer: &usize| self.members.is_awake(*peer, &self.env) && self.bus.can_reach(at, *peer);
        let answer = |peer: usize| {
            let list = self.members[peer].running_process.as_ref()?.node.view().cluster;
            let report = ListReport { log: None, list: Some(Cluster::clone(&list)) };
            (!list.members.is_empty()).then(|| (listed(peer), Some(report)))
        };
        (0..self.members.len()).filter(can_ask).filter_map(answer).collect()
    }

    /// Sends the proposal of the peer whose turn it is. Returns the time until the next round.
    fn ask_for(
        &mut self,
        repair: &mut Repair,
        place: Place,
        proposals: &[RejoinProposal],
    ) -> Duration {
        if proposals.is_empty() {
            return self.round_time();
        }
        let proposal = &proposals[repair.proposal_count % proposals.len()];
        repair.place = Some(place);
        repair.proposal_count += 1;
        self.bus.send(repair.new_id, proposal.peer.0, message(proposal), &mut self.env);
        let is_repeated = repair.last_step.replace(proposal.step) == Some(proposal.step);
        self.round_time() + if is_repeated { RETRY_PAUSE } else { Duration::ZERO }
    }

    /// The time that a server gives its cluster to commit a change.
    fn round_time(&self) -> Duration {
        self.env.knobs().tick * 2
    }

    /// Starts the member on an empty disk, under the id that its cluster has added.
    fn join(&mut self, at: usize, id: NodeId) -> Result<(), Violation> {
        let member = &mut self.members[at];
        member.id = id;
        member.device = member.device.emptied();
        member.rotten = false;
        member.promises = Promises::default();
        self.env.count_reached(CoveragePoint::CameBack);
        self.env.log_event(&format!("{} joins under a new id", member_name(at)));
        self.start_again(at)
    }
}

/// Draws ids as a server does, until one tells the member's number, as each id of this level must.
fn draw_id_of(at: usize, random: &mut Rng) -> NodeId {
    loop {
        let id = draw_id(random);
        if member_index(id) == at {
            return id;
        }
    }
}

/// The message in which a member without a log proposes a change.
fn message(proposal: &RejoinProposal) -> Message {
    let (id, me) = &proposal.me;
    let context = match proposal.step {
        ChangeStep::Remove(_) => String::new(),
        _ => members::member_json(*id, me),
    };
    let (bytes, change) = convert::change(Ticket::default(), proposal.step, &context);
    let body = Body::Propose { payloads: vec![Payload::Change { bytes, change }] };
    Message { term: Term::default(), body }
}
