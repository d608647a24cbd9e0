//! Identifies the sender of a request, and checks permissions for requests that do not go through
//! the log.

use super::ServiceContext;
use crate::admission::Account;
use crate::identity::{TokenKind, jwt};
use crate::node::handle::Handle;
use crate::telemetry::audit::CallRecord;
use crate::telemetry::spans::Span;
use crate::telemetry::timing::Timing;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderValue};
use keel_core::store::auth::{Denial, Identity, Use};
use keel_core::watch::WatchPermit;
use keel_core::{Index, Keys, Order, Refusal, View};
use keel_host::tls::CommonName;
use keel_wire::messages::refusal;
use opentelemetry::KeyValue;
use secrecy::{ExposeSecret, SecretString};
use std::sync::Arc;
use tonic::{Request, Status};

/// A request's credentials, the trace span of the work for it, and its record for the audit log.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerIdentity {
    token: Option<SecretString>,
    _hold: Option<Arc<TokenHold>>,
    name: Option<CommonName>,
    pub(super) span: Span,
    pub(super) record: CallRecord,
    /// That of its connection.
    pub(super) account: Account,
}

impl CallerIdentity {
    /// The credentials that a client has sent, or shown when it connected.
    pub(super) fn of(headers: &HeaderMap, extensions: &Extensions) -> CallerIdentity {
        let token = token_header(headers).map(token_text);
        let name = extensions.get::<CommonName>();
        // The gateway's certificate does not identify the clients behind it.
        let name = name.filter(|_| !headers.contains_key("grpcgateway-accept")).cloned();
        let account = extensions.get::<Account>().cloned().unwrap_or_default();
        CallerIdentity { token, name, account, ..CallerIdentity::default() }
    }

    /// The credentials of a client whose request a peer has forwarded. The peer's certificate names
    /// no user.
    pub(crate) fn forwarded(headers: &HeaderMap) -> CallerIdentity {
        let token = headers.get(AUTHORIZATION).filter(|token| !token.is_empty());
        CallerIdentity { token: token.map(token_text), ..CallerIdentity::default() }
    }

    fn bare_token(&self) -> Option<&str> {
        let token = self.token.as_ref()?.expose_secret();
        Some(token.strip_prefix("Bearer ").unwrap_or(token))
    }

    /// The token, in the form in which a request to the leader forwards it.
    pub(super) fn authorization(&self) -> Option<HeaderValue> {
        let mut value = HeaderValue::from_str(self.token.as_ref()?.expose_secret()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// The permit for a watch in a state with auth disabled, in which tokens are ignored.
    pub(super) fn permit_without_auth(&self, view: &View) -> WatchPermit {
        match &self.name {
            Some(name) => WatchPermit::by_certificate(name.0.clone(), view),
            None => WatchPermit::anonymous(view),
        }
    }

    /// A request of one service to another, with these credentials.
    pub(super) fn to_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.clone());
        request
    }

    /// The same credentials, with a child span for one operation. The span ends when they are
    /// dropped.
    pub(super) fn with_child_span<const N: usize>(
        self,
        what: &str,
        about: impl FnOnce() -> [KeyValue; N],
    ) -> CallerIdentity {
        CallerIdentity { span: self.span.part(what, about), ..self }
    }
}

/// Keeps a simple token from expiring at this member.
#[derive(Debug)]
struct TokenHold {
    token: SecretString,
    handle: Handle,
    timing: Timing,
}

impl Drop for TokenHold {
    fn drop(&mut self) {
        self.handle.tokens().release(self.timing.now(), self.token.expose_secret());
    }
}

pub(super) fn token_header(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get("token").or_else(|| headers.get(AUTHORIZATION))
}

fn token_text(header: &HeaderValue) -> SecretString {
    String::from_utf8_lossy(header.as_bytes()).into_owned().into()
}

impl ServiceContext {
    /// Takes a request's credentials, even while auth is disabled: it may be enabled before the
    /// request or stream ends.
    pub(crate) fn extract_caller<T>(&self, request: &Request<T>) -> CallerIdentity {
        // Requests between services carry the credentials of the original client.
        if let Some(given) = request.extensions().get::<CallerIdentity>() {
            return given.clone();
        }
        let span = request.extensions().get::<Span>().cloned().unwrap_or_default();
        let shown = CallerIdentity::of(request.metadata().as_ref(), request.extensions());
        CallerIdentity { span, record: CallRecord::of(request), ..shown }
    }

    /// The same credentials for a call that may stay open. It uses its token for all that time.
    pub(super) fn hold_token(&self, shown: CallerIdentity) -> CallerIdentity {
        let (TokenKind::Simple, Some(token)) =
            (&self.info.authentication.tokens, shown.bare_token())
        else {
            return shown;
        };
        let (handle, timing) = (self.handle.clone(), self.info.timing.clone());
        handle.tokens().hold(timing.now(), token);
        let hold = TokenHold { token: token.into(), handle, timing };
        CallerIdentity { _hold: Some(Arc::new(hold)), ..shown }
    }

    /// Authenticates a request; `None` if it has no credentials. Tokens are ignored while auth is
    /// disabled.
    pub(crate) async fn identify(
        &self,
        shown: &CallerIdentity,
    ) -> Result<Option<Identity>, Status> {
        let identity = self.authenticated(shown).await?;
        if let Some(identity) = &identity
            && self.handle.is_auth_enabled()
        {
            shown.record.set_user(&identity.user);
            shown.account.set_user(&identity.user);
        }
        Ok(identity)
    }

    /// Authenticates a request again if a change of users has overtaken it, which may have been about somebody else.
    /// Returns the identity with which to repeat it.
    pub(super) async fn identify_again(
        &self,
        shown: &CallerIdentity,
        before: Option<&Identity>,
        refusal: Refusal,
    ) -> Option<Identity> {
        let before = before.filter(|_| refusal == Refusal::Auth(Denial::OldRevision))?;
        self.identify(shown).await.ok()?.filter(|now| now.revision > before.revision)
    }

    /// Authenticates a request for administration. The core checks no auth revision for that, and an outdated
    /// token may be from before a change of its password.
    pub(super) async fn identify_administrator(
        &self,
        shown: &CallerIdentity,
    ) -> Result<Option<Identity>, Status> {
        let current = self.handle.latest_on_shard().auth.revision();
        let has_logins = || matches!(&self.info.authentication.tokens, TokenKind::Signed(keys) if keys.can_issue());
        match self.identify(shown).await? {
            Some(identity) if identity.revision < current && has_logins() => {
                Err(refusal::status(Denial::InvalidToken.into()))
            }
            identity => Ok(identity),
        }
    }

    async fn authenticated(&self, shown: &CallerIdentity) -> Result<Option<Identity>, Status> {
        let now = || self.handle.latest_on_shard().auth.revision();
        let Some(token) = shown.bare_token().filter(|_| self.handle.is_auth_enabled()) else {
            let identity = |name: &CommonName| Identity { user: name.0.clone(), revision: now() };
            return Ok(shown.name.as_ref().map(identity));
        };
        let identity = match &self.info.authentication.tokens {
            TokenKind::None => None,
            TokenKind::Simple => self.simple_token_user(token).await,
            TokenKind::Signed(keys) => self.signed_token_user(keys, token).await,
        };
        identity.map(Some).ok_or_else(|| {
            // etcd logs the token, too, but that may still be valid at another member.
            self.info.logger.warn("invalid auth token", &[]);
            refusal::status(Denial::InvalidToken.into())
        })
    }

    /// The user of a simple token. The token ends with the index of the entry before the one that
    /// created it, so a member that has not applied that entry yet waits before it decides.
    async fn simple_token_user(&self, token: &str) -> Option<Identity> {
        let (_, entry) = token.split_once('.')?;
        let made = Index(entry.parse().ok()?);
        if self.handle.latest_on_shard().index <= made {
            // Applies everything that is committed. A token that does not exist after that is
            // invalid.
            self.handle.read().await.ok()?;
        }
        // Taken first, so that a token never gets the revision of the change that revokes it.
        let revision = self.handle.latest_on_shard().auth.revision();
        let user = self.handle.tokens().holder(self.info.timing.now(), token)?.to_owned();
        Some(Identity { user, revision })
    }

    /// The user of a signed token. A member that may lack the user's newest password catches up before it refuses.
    async fn signed_token_user(&self, keys: &jwt::Keys, token: &str) -> Option<Identity> {
        let token = keys.verify_token(token, self.info.authentication.passwords.date())?;
        let auth = Arc::clone(&self.handle.latest_on_shard().auth);
        match token.identity_in(&auth) {
            None if token.revision > auth.revision() => {
                token.identity_in(&self.handle.read().await.ok()?.auth)
            }
            identity => identity,
        }
    }

    /// Refuses a request without root permission.
    pub(crate) async fn admit_root<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if !self.handle.is_auth_enabled() {
            return Ok(());
        }
        self.admit_root_caller(&self.extract_caller(request)).await
    }

    /// Refuses credentials without root permission.
    pub(crate) async fn admit_root_caller(&self, shown: &CallerIdentity) -> Result<(), Status> {
        let identity = self.identify_administrator(shown).await?;
        let auth = self.handle.latest().auth;
        auth.permit_all(identity.as_ref()).map_err(|why| refusal::status(why.into()))
    }

    /// Refuses a request without valid credentials.
    pub(crate) async fn admit_known<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if !self.handle.is_auth_enabled()
            || self.identify(&self.extract_caller(request)).await?.is_some()
        {
            return Ok(());
        }
        Err(refusal::status(Denial::NoUserName.into()))
    }

    /// Like [`admit_root`](Self::admit_root), for a request that goes through the log. No member checks its
    /// credentials when it is applied, so this one catches up first: they may have been revoked.
    pub(super) async fn admit_root_proposal<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.handle.is_auth_enabled() {
            // A caller without credentials need not wait for a quorum.
            self.admit_known(request).await?;
            self.handle.read().await.map_err(refusal::status)?;
        }
        self.admit_root(request).await
    }

    /// Refuses a request whose user may not use the lease in this way.
    pub(crate) async fn admit_use(&self, shown: &CallerIdentity, what: Use) -> Result<(), Status> {
        if !self.handle.is_auth_enabled() {
            return Ok(());
        }
        let mut by = self.identify(shown).await?;
        while let Err(why) = self.handle.admin(Order::Permit { by: by.clone(), what }).await {
            let again = self.identify_again(shown, by.as_ref(), why).await;
            by = Some(again.ok_or_else(|| refusal::status(why))?);
        }
        Ok(())
    }

    /// Refuses a watch whose user may not read its keys. The hub checks the permit from then on.
    pub(super) async fn admit_watch(
        &self,
        shown: &CallerIdentity,
        keys: &Keys,
    ) -> Result<WatchPermit, Status> {
        let mut identity = self.identify(shown).await?;
        let view = loop {
            // Taken afterwards: the member may have had to catch up with the token.
            let view = self.handle.latest();
            let Err(why) = view.auth.permit_range(identity.as_ref(), keys) else { break view };
            let again = self.identify_again(shown, identity.as_ref(), why.into()).await;
            identity = Some(again.ok_or_else(|| refusal::status(why.into()))?);
        };
        Ok(match identity {
            Some(Identity { user, .. }) if view.auth.is_enabled() && shown.token.is_some() => {
                WatchPermit::by_token(user, &view)
            }
            Some(Identity { user, .. }) => WatchPermit::by_certificate(user, &view),
            None => WatchPermit::anonymous(&view),
        })
    }

    /// Checks a read's permissions against the state that it reads.
    pub(crate) async fn authorize_read(
        &self,
        shown: &CallerIdentity,
        view: &View,
        permitted: impl FnOnce(&keel_core::store::auth::Auth, Option<&Identity>) -> Result<(), Denial>,
    ) -> Result<(), Status> {
        if !view.auth.is_enabled() {
            return Ok(());
        }
        let identity = self.identify(shown).await?;
        let denied = |why| refusal::status(Refusal::Auth(why));
        permitted(&view.auth, identity.as_ref()).map_err(denied)?;
        // As in etcd, a signed token from a later revision is refused, too.
        if identity.is_none_or(|by| by.revision <= self.handle.latest_on_shard().auth.revision()) {
            Ok(())
        } else {
            Err(denied(Denial::OldRevision))
        }
    }
}
