//! Authentication: every call carries a token, which the server issues for a user's password. A
//! token that the server rejects is replaced by a new one, as in etcd's client.
//!
//! Calls also name the client's API version, which the server's metrics show.

use super::failover::{FailoverChannel, STREAMS};
use super::password;
use http_body_util::{BodyExt, Full};
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::{API_VERSION, OBSERVER_HEADER};
use pb::auth_client::AuthClient;
use secrecy::{ExposeSecret, SecretString};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::{Code, Status};

/// How a client authenticates.
#[derive(Clone, Debug)]
pub(super) enum Identity {
    Nobody,
    User(Arc<Credentials>),
    /// A token from the command line.
    Token(HeaderValue),
}

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) name: String,
    password: OnceLock<SecretString>,
    /// Prompt for the password if none was given.
    prompt: &'static str,
}

impl Identity {
    /// The user from two flags: `name[:password]`, and a password. With the second flag the name
    /// may contain colons.
    pub(super) fn user(
        user: Option<&SecretString>,
        password: Option<&SecretString>,
        prompt: &'static str,
    ) -> Identity {
        let [user, password] = [user, password].map(|flag| flag.map(ExposeSecret::expose_secret));
        let Some(user) = user.filter(|user| !user.is_empty()) else { return Identity::Nobody };
        let (name, password) = match password.filter(|password| !password.is_empty()) {
            Some(password) => (user, Some(password)),
            None => match user.split_once(':') {
                Some((name, password)) => (name, Some(password)),
                None => (user, None),
            },
        };
        let password = password.map(|password| OnceLock::from(SecretString::from(password)));
        let (name, password) = (name.to_owned(), password.unwrap_or_default());
        Identity::User(Arc::new(Credentials { name, password, prompt }))
    }

    /// The holder of a token.
    pub(super) fn token(token: &str) -> Result<Identity, ExitError> {
        let failed = || ExitError::new("--auth-jwt-token contains invalid characters");
        token_header(token).map(Identity::Token).ok_or_else(failed)
    }
}

/// A token as a header that cannot be printed.
fn token_header(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(token).ok()?;
    header.set_sensitive(true);
    Some(header)
}

impl Credentials {
    /// The name and the password; prompts for a missing password. As in etcd there is no login with an
    /// empty name or password.
    fn login(&self) -> Result<Option<(String, SecretString)>, ExitError> {
        if self.password.get().is_none() {
            let typed = password::ask(self.prompt)?;
            self.password.get_or_init(|| typed);
        }
        let (name, password) = (self.name.clone(), self.password.get().cloned());
        let password = password.unwrap_or_default();
        let whole = !name.is_empty() && !password.expose_secret().is_empty();
        Ok(whole.then_some((name, password)))
    }
}

/// A channel whose calls carry a token.
#[derive(Clone, Debug)]
pub(super) struct AuthenticatedChannel {
    channel: FailoverChannel,
    /// The name and the password that get a new token.
    login: Option<(String, SecretString)>,
    /// `None` while the server needs no token.
    token: Arc<Mutex<Option<HeaderValue>>>,
    /// Whether calls have the [`OBSERVER_HEADER`].
    pub(super) is_observer: bool,
}

/// Why a login has failed.
#[derive(Debug)]
pub(super) struct LoginError {
    pub(super) error: ExitError,
    /// Whether the member has not answered in time, so that another one may.
    pub(super) is_timeout: bool,
}

impl From<ExitError> for LoginError {
    fn from(error: ExitError) -> LoginError {
        LoginError { error, is_timeout: false }
    }
}

impl From<Status> for LoginError {
    fn from(status: Status) -> LoginError {
        let is_timeout = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled)
            || status.message() == TIMED_OUT;
        LoginError { error: ExitError::from(status).with_code(2), is_timeout }
    }
}

/// The server's error at a deadline, which older versions of etcd send without its code.
const TIMED_OUT: &str = "context deadline exceeded";
/// The server's error while authentication is disabled.
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// The server's errors for an unknown token and for a missing one.
const UNKNOWN: [&str; 2] = ["etcdserver: invalid auth token", "etcdserver: user name is empty"];
/// The server's error after a change of users or roles.
const OLD: &str = "etcdserver: revision of auth store is old";
/// Attempts per call, since users and roles may change repeatedly, and the delay between them.
const TRIES: usize = 10;
const PAUSE: Duration = Duration::from_millis(25);

impl AuthenticatedChannel {
    /// Logs in, within a time limit.
    pub(super) async fn log_in(
        channel: FailoverChannel,
        identity: Identity,
        limit: Duration,
    ) -> Result<AuthenticatedChannel, LoginError> {
        let (login, token) = match identity {
            Identity::Nobody => (None, None),
            Identity::User(user) => (user.login()?, None),
            Identity::Token(token) => (None, Some(token)),
        };
        let token = Arc::new(Mutex::new(token));
        let caller = AuthenticatedChannel { channel, login, token, is_observer: false };
        match tokio::time::timeout(limit, caller.renew()).await {
            Ok(Ok(())) => Ok(caller),
            Ok(Err(status)) => Err(status.into()),
            Err(_) => Err(Status::deadline_exceeded("").into()),
        }
    }

    /// Gets a new token for the password.
    async fn renew(&self) -> Result<(), Status> {
        let Some((name, password)) = self.login.clone() else { return Ok(()) };
        let login = pb::AuthenticateRequest { name, password: password.expose_secret().into() };
        let token = match AuthClient::new(self.channel.clone()).authenticate(login).await {
            Ok(answer) => {
                let invalid = || Status::internal("the server's token contains invalid characters");
                Some(token_header(&answer.into_inner().token).ok_or_else(invalid)?)
            }
            Err(status) if status.message() == NOT_ENABLED => None,
            Err(status) => return Err(status),
        };
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
        Ok(())
    }

    async fn speak(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let (head, body) = request.into_parts();
        if STREAMS.contains(&head.uri.path()) {
            // A stream lives long, and is reopened when its token may be too old: it gets a new
            // one.
            self.renew().await?;
            return self.send(head, body).await;
        }
        let body = body.collect().await?.to_bytes();
        for _ in 1..TRIES {
            let answer = self.send(head.clone(), Body::new(Full::new(body.clone()))).await?;
            if !self.is_stale(&answer) {
                return Ok(answer);
            }
            self.renew().await?;
            tokio::time::sleep(PAUSE).await;
        }
        self.send(head, Body::new(Full::new(body))).await
    }

    async fn send(&self, mut head: Parts, body: Body) -> Result<Response<Body>, StdError> {
        let token = self.token.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(token) = token {
            head.headers.insert("token", token);
        }
        head.headers.insert("client-api-version", HeaderValue::from_static(API_VERSION));
        if self.is_observer {
            head.headers.insert(OBSERVER_HEADER, HeaderValue::from_static("true"));
        }
        self.channel.clone().send(Request::from_parts(head, body)).await
    }

    /// Whether the server's error may pass with a new login. A client with a certificate and no
    /// password is authenticated with each call, so only a retry is needed.
    fn is_stale(&self, answer: &Response<Body>) -> bool {
        let status = Status::from_header_map(answer.headers());
        status.is_some_and(|status| {
            let text = status.message();
            text == OLD || self.login.is_some() && UNKNOWN.contains(&text)
        })
    }
}

impl Service<Request<Body>> for AuthenticatedChannel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().speak(request))
    }
}
