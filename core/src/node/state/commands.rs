//! What each command does to the state.

use super::StateMachine;
use crate::basics::{Instant, LeaseId, NodeId};
use crate::command::{self, AlarmAction, AlarmKind, Command, Proposal, Refusal};
use crate::node::Output;
use crate::node::outbox::OutputQueue;
use crate::raft::Change;
use crate::report::Note;
use crate::store::auth::{Auth, AuthReply, Request, Token};
use crate::store::{DesiredMembership, Reply};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl StateMachine {
    /// Checks a proposal against alarms and permissions.
    pub(crate) fn permit(&self, proposal: &Proposal) -> Result<(), Refusal> {
        if let Some(refusal) = self.alarm_refusal(&proposal.command) {
            return Err(refusal);
        }
        Ok(self.auth.permit(proposal.by.as_deref(), &proposal.command, &self.lessor)?)
    }

    /// The error if a raised alarm forbids the command. An alarm of any member affects all members.
    fn alarm_refusal(&self, command: &Command) -> Option<Refusal> {
        let writes = matches!(
            command,
            Command::Put(_)
                | Command::Delete(_)
                | Command::Txn(_)
                | Command::Compact { .. }
                | Command::Grant { .. }
                | Command::Revoke { .. }
        );
        if writes && self.alarms.is_raised(AlarmKind::Corrupt) {
            return Some(Refusal::Corrupt);
        }
        if command::cost(command) > 0 && self.alarms.is_raised(AlarmKind::NoSpace) {
            return Some(Refusal::NoSpace);
        }
        None
    }

    /// Executes a permitted command in one step.
    pub(crate) fn execute(
        &mut self,
        now: Instant,
        command: &Command,
        outbox: &mut OutputQueue,
    ) -> Result<Reply, Refusal> {
        let reply = self.dispatch(now, command, outbox);
        self.collect_events();
        reply
    }

    fn dispatch(
        &mut self,
        now: Instant,
        command: &Command,
        outbox: &mut OutputQueue,
    ) -> Result<Reply, Refusal> {
        match command {
            Command::Put(put) => {
                let lessor = &self.lessor;
                self.store.put(put, &|lease| lessor.knows(lease)).map(Reply::Put)
            }
            Command::Delete(delete) => Ok(Reply::Delete(self.store.delete(delete))),
            Command::Txn(txn) => {
                let lessor = &self.lessor;
                self.store.txn(txn, &|lease| lessor.knows(lease)).map(Reply::Txn)
            }
            Command::Compact { revision, .. } => self.compact(*revision, outbox),
            Command::Grant { lease, ttl } => self.grant(now, *lease, *ttl, outbox),
            Command::Revoke { lease } => self.revoke(*lease),
            Command::Checkpoint(leases) => {
                self.lessor.apply_checkpoint(leases);
                Ok(Reply::Done)
            }
            Command::Alarm { action, member, kind } => {
                Ok(Reply::Alarms(self.apply_alarm(*action, *member, *kind, outbox)))
            }
            Command::Publish { member, name, client_urls } => {
                self.on_published(*member, name, client_urls);
                Ok(Reply::Done)
            }
            Command::ClusterVersion(version) => {
                Arc::make_mut(&mut self.cluster).version.clone_from(version);
                outbox.note(Note::ClusterVersion { version: version.clone() });
                self.versions_moved = true;
                Ok(Reply::Done)
            }
            Command::Downgrade { target } => {
                Arc::make_mut(&mut self.cluster).downgrade = Some(target.clone());
                outbox.note(Note::Downgrade { target: target.clone() });
                self.versions_moved = true;
                Ok(Reply::Done)
            }
            Command::Range(_) => Ok(Reply::Done),
            Command::Auth(request) => self.apply_auth(request, outbox),
        }
    }

    fn compact(&mut self, revision: i64, outbox: &mut OutputQueue) -> Result<Reply, Refusal> {
        self.store.compact(revision)?;
        outbox.note(Note::CompactionScheduled { revision });
        Ok(Reply::Compact { revision: self.store.revision() })
    }

    fn grant(
        &mut self,
        now: Instant,
        lease: LeaseId,
        ttl: i64,
        outbox: &mut OutputQueue,
    ) -> Result<Reply, Refusal> {
        let ttl = self.lessor.grant(now, lease, ttl)?;
        self.store.set_leases(self.lessor.len());
        outbox.note(Note::LeaseGranted { lease, ttl });
        Ok(Reply::Grant { lease, ttl, revision: self.store.revision() })
    }

    pub(super) fn revoke(&mut self, lease: LeaseId) -> Result<Reply, Refusal> {
        let keys = self.lessor.revoke(lease)?;
        self.store.set_leases(self.lessor.len());
        let revision = self.store.remove(if mutant!(RevokeKeepsKeys) { &[] } else { &keys });
        if mutant!(RevokesInSilence) {
            self.store.take_events();
        }
        Ok(Reply::Revoke { revision })
    }

    /// Applies an alarm command and returns the alarms that it listed or changed.
    fn apply_alarm(
        &mut self,

        action: AlarmAction,
        member: NodeId,
        kind: Option<AlarmKind>,
        outbox: &mut OutputQueue,
    ) -> Vec<(NodeId, AlarmKind)> {
        let changed = self.alarms.apply(action, member, kind);
        for &(member, kind) in &changed {
            match action {
                AlarmAction::Get => {}
                AlarmAction::Activate => outbox.note(Note::AlarmRaised { member, kind }),
                AlarmAction::Deactivate => outbox.note(Note::AlarmDisarmed { member, kind }),
            }
        }
        changed
    }

    /// Applies the name and client URLs that a member published.
    fn on_published(&mut self, id: NodeId, name: &str, client_urls: &[String]) {
        // The member may have been removed meanwhile.
        if let Some(member) = Arc::make_mut(&mut self.cluster).members.get_mut(&id) {
            member.name = name.into();
            member.client_urls = client_urls.to_vec();
        }
    }

    /// Applies a request about users and roles.
    fn apply_auth(
        &mut self,
        request: &Request,
        outbox: &mut OutputQueue,
    ) -> Result<Reply, Refusal> {
        let before = (self.auth.revision(), self.auth.is_enabled());
        let mut answer = Auth::apply(&mut self.auth, request)?;
        match request {
            Request::Authenticate { prefix, .. } if !prefix.expose_secret().is_empty() => {
                // All members, including etcd's, derive the same token: its suffix is the index of
                // the entry before this one.
                let token = format!("{}.{}", prefix.expose_secret(), self.index().0);
                answer = AuthReply::Token(token.into());
            }
            Request::DeleteUser { user } | Request::ChangePassword { user, .. } => {
                outbox.push(Output::Token(Token::Ended { user: user.clone() }));
            }
            Request::Disable => outbox.push(Output::Token(Token::AllEnded)),
            _ => {}
        }
        if (self.auth.revision(), self.auth.is_enabled()) != before {
            outbox.note(Note::AuthChanged { by: Box::new(request.clone()) });
        }
        Ok(Reply::Auth { answer, revision: self.store.revision() })
    }

    /// Applies a valid membership change, and the desired membership that it may carry.
    pub(crate) fn change_members(&mut self, change: &Change, desired: Option<DesiredMembership>) {
        let cluster = Arc::make_mut(&mut self.cluster);
        cluster.apply_change(change);
        if desired.is_some() {
            cluster.desired = desired;
        }
    }

    /// Takes the store's changes: updates the keys of leases and collects the events for watchers.
    pub(super) fn collect_events(&mut self) {
        for event in self.store.take_events() {
            self.lessor.follow(&event);
            self.batch.events.push(event);
        }
    }
}
