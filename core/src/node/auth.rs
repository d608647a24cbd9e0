//! Applies changes of users, roles and tokens.

use super::Node;
use crate::auth::{Auth, AuthReply, Identity, ROOT, Request, Token};
use crate::command::{Command, Refusal, Reply};
use crate::note::Note;
use crate::output::Output;
use crate::types::{Index, Ticket};
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::format;
use alloc::sync::Arc;

/// The entries that may be older than this process: those in its log at the start, and those that
/// the cluster had committed when it was first heard. Their tokens may have expired long ago, and
/// this member cannot tell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    /// The last entry of the log at the start that is still in it.
    logged: Index,
    /// The first commit index of the cluster that became known.
    committed: Option<Index>,
}

crate::code::code!(struct Backlog { logged, committed });

impl Backlog {
    pub(super) fn new(logged: Index) -> Backlog {
        Backlog { logged, committed: None }
    }

    pub(super) fn complete(&mut self, committed: Option<Index>) {
        self.committed = self.committed.or(committed);
    }

    /// The entries after `kept` have left the log.
    pub(super) fn truncate(&mut self, kept: Index) {
        self.logged = self.logged.min(kept);
    }

    fn includes(&self, index: Index) -> bool {
        self.committed.is_none_or(|committed| index <= committed.max(self.logged))
    }
}

impl Node {
    /// Applies a request about users and roles.
    pub(super) fn apply_auth(
        &mut self,
        ticket: Ticket,
        request: &Request,
    ) -> Result<Reply, Refusal> {
        let before = (self.auth.revision(), self.auth.is_enabled());
        let mut answer = Auth::apply(&mut self.auth, request)?;
        match request {
            Request::Authenticate { user, prefix } if !prefix.is_empty() => {
                // All members, including etcd's, derive the same token: its suffix is the index of
                // the entry before this one.
                let token = format!("{prefix}.{}", self.applied.0.0);
                let is_new =
                    !self.backlog.includes(self.applied.0.next()) || self.tickets.is_open(ticket);
                if is_new || mutant!(ReplayIssuesTokens) {
                    let (token, user) = (token.clone(), user.clone());
                    self.emit_token_change(Token::Issued { token, user });
                }
                answer = AuthReply::Token(token);
            }
            Request::DeleteUser { user } | Request::ChangePassword { user, .. } => {
                self.emit_token_change(Token::Ended { user: user.clone() });
            }
            Request::Disable => self.emit_token_change(Token::AllEnded),
            _ => {}
        }
        if (self.auth.revision(), self.auth.is_enabled()) != before {
            self.note(Note::AuthChanged { by: Box::new(request.clone()) });
        }
        Ok(Reply::Auth { answer, revision: self.store.revision() })
    }

    /// Replaces users and roles after a snapshot. It is unknown which tokens are still valid, so
    /// all are revoked.
    pub(super) fn replace_auth(&mut self, auth: Auth) {
        if auth != *self.auth {
            self.emit_token_change(Token::AllEnded);
        }
        self.auth = Arc::new(auth);
    }

    /// The identity for a command that the node itself proposes. Revoking a lease may delete any
    /// user's keys, so it needs root.
    pub(super) fn internal_identity(&self, command: &Command) -> Option<Identity> {
        let asked = matches!(command, Command::Revoke { .. }) && self.auth.is_enabled();
        asked.then(|| Identity { user: ROOT.to_owned(), revision: self.auth.revision() })
    }

    fn emit_token_change(&mut self, news: Token) {
        self.outputs.push_back(Output::Token(news));
    }
}
