//! Membership changes, which happen during all other faults.

use super::bus::report_links;
use super::environment::Environment;
use super::serve::Requester;
use super::{Walk, first_id, member_name};
use crate::judge::availability::effects::{Cue, Effect, NO_LEADER};
use crate::language::CoveragePoint;
use crate::machine::member::{CLUSTER, url};
use crate::machine::membership::{MembershipChange, MembershipState};
use crate::run::Violation;
use keel_core::Input;
use keel_core::members::{Cluster, Member as Listed};
use keel_core::raft::ChangeStep;
use keel_wire::messages::convert::change;
use keel_wire::messages::members;

impl Walk {
    /// Asks the leader for a change. An added member starts at once.
    pub(super) fn reconfigure(
        &mut self,
        at: usize,
        wish: MembershipChange,
    ) -> Result<Effect, Violation> {
        let Some(leader) = self.members.leader() else { return Ok(Effect::Missed(NO_LEADER)) };
        let id = self.members[at].id;
        let (step, context) = match wish {
            MembershipChange::Add => {
                (ChangeStep::AddVoter(id), members::member_json(id, &listed(at)))
            }
            MembershipChange::AddLearner => {
                let learner = Listed { learner: true, ..listed(at) };
                (ChangeStep::AddLearner(id), members::member_json(id, &learner))
            }
            MembershipChange::Promote => (ChangeStep::AddVoter(id), members::promotion(id)),
            MembershipChange::Remove => {
                self.members[at].removal_requested = true;
                (ChangeStep::Remove(id), String::new())
            }
        };
        let ticket = self.env.ticket();
        let (bytes, change) = change(ticket, step, &context);
        self.submit_request(
            leader,
            ticket,
            Requester::Change(wish, at),
            Input::Reconfigure { ticket, bytes, change },
        )?;
        let comes = matches!(wish, MembershipChange::Add | MembershipChange::AddLearner);
        if comes && self.members[at].membership == MembershipState::NeverStarted {
            self.members[at].membership = MembershipState::In;
            self.start_again(at)?;
        }
        Ok(Effect::Awaits(Cue::Change(wish)))
    }

    /// A change was committed.
    pub(super) fn changed(&mut self, wish: MembershipChange, at: usize) {
        self.env.on_cue(Cue::Change(wish), at);
        match wish {
            MembershipChange::Add | MembershipChange::AddLearner => {
                self.env.count_reached(CoveragePoint::Joined)
            }
            MembershipChange::Promote => self.env.count_reached(CoveragePoint::Promoted),
            MembershipChange::Remove => {}
        }
    }

    /// A member has learned that it was removed, and has sent its last messages.
    pub(super) fn leave(&mut self, at: usize) {
        self.env.log_event(&format!("{} leaves", member_name(at)));
        self.env.count_reached(CoveragePoint::Left);
        self.members[at].membership = MembershipState::Out;
        self.members[at].device.lose_process();
        report_links(at, false, &self.members, &mut self.env);
        self.bus.report_process_end(at, &self.members, &mut self.env);
    }
}

/// A member as it is added.
pub(super) fn listed(at: usize) -> Listed {
    let peer_urls = vec![url(at, 2380)];
    Listed { peer_urls, ..Listed::default() }
}

/// The initial cluster.
pub(super) fn cluster(env: &Environment) -> Cluster {
    let listed = |at: usize| (first_id(at), listed(at));
    let first = 0..env.first_members();
    Cluster { id: CLUSTER, members: first.map(listed).collect(), ..Cluster::default() }
}
