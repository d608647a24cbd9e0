//! All members, and what can be told from them together.

use super::environment::Environment;
use super::member::{Member, Process};
use super::users::client_user;
use super::{first_id, member_index, member_name};
use crate::language::{Knobs, Target};
use crate::machine::membership::{MembershipState, Redundancy};
use crate::run::Violation;
use keel_core::members::Cluster;
use keel_core::store::auth::Identity;
use keel_core::store::mvcc::KvView;
use keel_core::{Index, NodeId, Status};
use std::ops::{Deref, DerefMut};

/// The members by their numbers. A run never gains or loses one.
pub(super) struct Members {
    all: Vec<Member>,
    newest_token: String,
}

impl Deref for Members {
    type Target = [Member];

    fn deref(&self) -> &[Member] {
        &self.all
    }
}

impl DerefMut for Members {
    fn deref_mut(&mut self) -> &mut [Member] {
        &mut self.all
    }
}

impl Members {
    pub(super) fn new(knobs: &Knobs) -> Members {
        let all = (0..knobs.machines()).map(|at| Member::new(at, knobs)).collect();
        Members { all, newest_token: String::new() }
    }

    /// The member that has this id now.
    pub(super) fn with_id(&self, id: NodeId) -> Option<&Member> {
        self.all.get(member_index(id)).filter(|member| member.id == id)
    }

    /// Whether an operator or a repair may have asked for the removal of an id.
    pub(super) fn may_be_removed(&self, id: NodeId) -> bool {
        self.with_id(id).is_none_or(|member| member.removal_requested || member.repair.is_some())
    }

    /// The leader of the highest term, according to the members.
    pub(super) fn leader(&self) -> Option<usize> {
        let lives = self.all.iter().filter_map(|member| member.running_process.as_ref());
        let stands = lives.map(|life| life.node.status());
        let leads = stands.filter(|status| status.leader == status.id && status.id != NodeId::NONE);
        leads.max_by_key(|status| status.term).map(|status| member_index(status.id))
    }

    /// Whether a member's process runs and is not suspended.
    pub(super) fn is_awake(&self, at: usize, env: &Environment) -> bool {
        self.all[at].running_process.is_some() && self.all[at].suspended_until <= env.now()
    }

    /// The members that a target currently means.
    pub(super) fn resolve_target(&self, target: Target) -> Vec<usize> {
        target.resolve(self.all.len(), self.leader(), |at| self.all[at].running_process.is_some())
    }

    /// What the cluster would have left without a member. Each member has a log from its first start on.
    pub(super) fn redundancy(&self) -> Redundancy {
        let stays = |id: &NodeId| !self.all[member_index(*id)].removal_requested;
        let lives = self.all.iter().filter_map(|member| member.running_process.as_ref());
        let voters =
            lives.map(|life| life.node.view().cluster.voters().filter(|(id, _)| stays(id)).count());
        let is_damaged =
            |member: &Member| member.rot_due || member.rotten || member.repair.is_some();
        let mut new_ids =
            self.all.iter().map(|member| member.id).filter(|id| *id != first_id(member_index(*id)));
        Redundancy {
            other_voters: voters.min().unwrap_or(0).saturating_sub(1),
            is_unsettled: self.all.iter().any(is_damaged)
                || !new_ids.all(|id| self.is_known_to_all(id)),
            lacks_a_log: false,
        }
    }

    /// Whether all members show that they know of an id's start, or of its removal. One that does not may still count
    /// on the voters that were left during a repair.
    fn is_known_to_all(&self, id: NodeId) -> bool {
        let knows = |life: &Process| {
            let cluster = life.node.view().cluster;
            cluster.removed.contains(&id)
                || cluster.members.get(&id).is_some_and(|listed| listed.is_started())
        };
        let mut members = self.all.iter().filter(|member| member.membership == MembershipState::In);
        members.all(|member| member.running_process.as_deref().is_some_and(knows))
    }

    /// The cluster, according to the member that has applied most.
    pub(super) fn newest(&self) -> Option<std::sync::Arc<Cluster>> {
        let lives = self.all.iter().filter_map(|member| member.running_process.as_ref());
        let views = lives.map(|life| life.node.view());
        views.max_by_key(|view| view.index).map(|view| view.cluster)
    }

    /// The members that count in the quiescent phase: those of the cluster, except abandoned ones.
    pub(super) fn final_members(&self) -> Vec<usize> {
        let Some(cluster) = self.newest() else { return Vec::new() };
        let belongs = |id: &NodeId| member_index(*id);
        let places = cluster.members.keys().map(belongs);
        places.filter(|at| !self.all[*at].abandoned).collect()
    }

    /// The members to which clients send requests.
    pub(super) fn serving(&self, env: &Environment) -> Vec<usize> {
        if env.is_quiet() {
            let counted = self.final_members();
            if !counted.is_empty() {
                return counted;
            }
        }
        (0..self.all.len()).filter(|at| self.all[*at].membership == MembershipState::In).collect()
    }

    /// Those of them that take a request now.
    pub(super) fn awake_members(&self, env: &Environment) -> Vec<usize> {
        self.serving(env).into_iter().filter(|at| self.is_awake(*at, env)).collect()
    }

    /// The highest of an index among the members that run.
    pub(super) fn newest_status(&self, index: fn(Status) -> Index) -> Index {
        let lives = self.all.iter().filter_map(|member| member.running_process.as_ref());
        lives.map(|life| index(life.node.status())).max().unwrap_or_default()
    }

    /// The final stores of all members.
    pub(super) fn stores(&self) -> Vec<(String, KvView)> {
        let store = |at: usize| {
            let life = self.all[at].running_process.as_ref().expect("all members run at the end");
            (member_name(at), life.node.view().kv)
        };
        self.final_members().into_iter().map(store).collect()
    }

    pub(super) fn on_token_issued(&mut self, at: usize, token: &str) -> Result<(), Violation> {
        token.clone_into(&mut self.newest_token);
        self.all[at].issued_tokens.record(&member_name(at), token)
    }

    /// The user of the token that was issued last, if it is valid at this member.
    pub(super) fn user_of_newest_token(&mut self, at: usize, env: &Environment) -> Option<String> {
        let member = &mut self.all[at];
        let now = member.clock.reading_at(env.now());
        member.running_process.as_mut()?.tokens.holder(now, &self.newest_token).map(String::from)
    }

    /// The identity of client requests at a member; `None` while authentication is disabled.
    pub(super) fn caller(&self, at: usize, env: &Environment) -> Option<Identity> {
        self.identity(at, client_user(env))
    }

    /// A user's identity at a member; `None` while authentication is disabled.
    pub(super) fn identity(&self, at: usize, user: &str) -> Option<Identity> {
        let auth = self.all[at].running_process.as_ref()?.node.view().auth;
        let identity = Identity { user: user.to_owned(), revision: auth.revision() };
        auth.is_enabled().then_some(identity)
    }
}
