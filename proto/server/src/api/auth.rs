//! The service `Auth`: users, roles, and whether authentication is enabled. The core has the rules;
//! passwords are handled here and never reach it.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::open_streams::StreamClient;
use crate::admission::Account;
use crate::identity::TokenKind;
use crate::telemetry::audit::CallRecord;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keel_core::Reply;
use keel_core::command::Command;
use keel_core::store::auth::{Auth, AuthReply, Denial, ROOT, Request as AuthRequest};
use keel_wire::messages::convert::auth::{permission_of, request};
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use secrecy::SecretString;
use tonic::{Request, Response, Status};

const GRANT_KEEPS_ACCESS: &str = "etcdserver: the role would keep its present access to this range; revoke that \
                                  permission first";
const TAKES_NO_PASSWORD: &str = "etcdserver: the user was added without a password and cannot get one; delete it \
                                 and add it again";
const LOCKS_OUT_ROOT: &str =
    "etcdserver: root could not log in with an empty password; choose another one";

/// Puts a request into its field of an entry.
macro_rules! entry {
    ($field:ident) => {
        |it| pb::InternalRaftRequest { $field: Some(it), ..Default::default() }
    };
}

#[tonic::async_trait]
impl pb::AuthService for ServiceContext {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Result<Response<pb::AuthEnableResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_enable)).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Result<Response<pb::AuthDisableResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_disable)).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let (header, answer) = self.propose_auth_request(request, entry!(auth_status)).await?;
        let AuthReply::Status { enabled, revision } = answer else {
            unexpected_auth_reply(&answer)
        };
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision: revision }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        CallRecord::of(&request).add_detail("name", &request.get_ref().name);
        let account = request.extensions().get::<Account>().cloned().unwrap_or_default();
        let early_end = self.open_streams.register_login(StreamClient::of(&request));
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let password = SecretString::from(password);
        tokio::select! {
            biased;
            read = self.handle.read() => drop(read.map_err(refusal::status)?),
            why = early_end.wait() => return Err(why),
        }
        loop {
            let slot = account.login_slot().await;
            let checked = self.check_password(&name, &password).await?;
            drop(slot);
            let simple_token = match self.info.authentication.tokens {
                TokenKind::Simple => self.info.authentication.passwords.prefix()?,
                TokenKind::None | TokenKind::Signed(_) => String::new(),
            };
            let asked = pb::InternalAuthenticateRequest {
                name: name.clone(),
                simple_token,
                ..Default::default()
            };
            let asked = Request::new(asked);
            let (header, answer) = self.propose_auth_request(asked, entry!(authenticate)).await?;
            // Otherwise the user's password may have changed since the check.
            let auth = self.handle.latest().auth;
            if auth.revision() == checked {
                let token = self.token(&name, &auth, answer)?;
                return Ok(Response::new(pb::AuthenticateResponse { header, token }));
            }
        }
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        CallRecord::of(&request).add_detail("name", &request.get_ref().name);
        // Before the password is hashed, which is expensive.
        self.admit_root(&request).await?;
        let mut request = request;
        let asked = request.get_mut();
        let password = std::mem::take(&mut asked.password);
        // etcd replaces a hash that comes alone by that of the empty password, with which anybody can log in.
        let is_hashed = password.is_empty() && !asked.hashed_password.is_empty();
        if !is_hashed && !asked.options.is_some_and(|options| options.no_password) {
            asked.hashed_password = self.hash(password).await?;
        }
        let (header, _) = self.propose_auth_request(request, entry!(auth_user_add)).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let (header, answer) = self.propose_auth_request(request, entry!(auth_user_get)).await?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles: names(answer) }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        let (header, answer) = self.propose_auth_request(request, entry!(auth_user_list)).await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users: names(answer) }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Result<Response<pb::AuthUserDeleteResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_user_delete)).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        CallRecord::of(&request).add_detail("name", &request.get_ref().name);
        self.admit_root(&request).await?;
        let mut request = request;
        let asked = request.get_mut();
        let password = std::mem::take(&mut asked.password);
        if !password.is_empty() {
            let present =
                self.handle.latest().auth.users().get(&asked.name).map(|it| it.hash.clone());
            let passwords = &self.info.authentication.passwords;
            let hash =
                passwords.hash_unless_same(password.into(), &present.unwrap_or_default()).await?;
            asked.hashed_password = STANDARD.encode(hash);
        }
        let (header, _) =
            self.propose_auth_request(request, entry!(auth_user_change_password)).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Result<Response<pb::AuthUserGrantRoleResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_user_grant_role)).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<Response<pb::AuthUserRevokeRoleResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_user_revoke_role)).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Result<Response<pb::AuthRoleAddResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_role_add)).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let (header, answer) = self.propose_auth_request(request, entry!(auth_role_get)).await?;
        let AuthReply::Permissions(granted) = answer else { unexpected_auth_reply(&answer) };
        let perm = granted.iter().map(permission_of).collect();
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        let (header, answer) = self.propose_auth_request(request, entry!(auth_role_list)).await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles: names(answer) }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Result<Response<pb::AuthRoleDeleteResponse>, Status> {
        let (header, _) = self.propose_auth_request(request, entry!(auth_role_delete)).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let (header, _) =
            self.propose_auth_request(request, entry!(auth_role_grant_permission)).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<pb::AuthRoleRevokePermissionResponse>, Status> {
        let (header, _) =
            self.propose_auth_request(request, entry!(auth_role_revoke_permission)).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

impl ServiceContext {
    /// Proposes an auth request and waits for the result.
    async fn propose_auth_request<T>(
        &self,
        asked: Request<T>,
        entry: impl FnOnce(T) -> pb::InternalRaftRequest,
    ) -> Result<(Option<pb::ResponseHeader>, AuthReply), Status> {
        let by = self.extract_caller(&asked);
        let operation = entry(asked.into_inner());
        let request = request(operation.clone()).ok().flatten();
        let request = request.expect("the request was created here, with a hashed password");
        let checked = self.check_auth_request(&by, &request).await;
        let command = Command::Auth(Box::new(request));
        checked.inspect_err(|_| by.record.refused(&command))?;
        match self.propose_and_wait(&by, command, operation).await? {
            Reply::Auth { answer, revision } => Ok((self.header_now(revision), answer)),
            other => unreachable!("a request about users is not answered with {other:?}"),
        }
    }

    /// Refuses what every member would apply wrongly, as etcd does: a request with a revoked token, and a change that
    /// would not do what it says. A member that lags would notice neither.
    async fn check_auth_request(
        &self,
        by: &CallerIdentity,
        request: &AuthRequest,
    ) -> Result<(), Status> {
        if matches!(request, AuthRequest::Status | AuthRequest::Authenticate { .. }) {
            return Ok(());
        }
        let auth = self.handle.read().await.map_err(refusal::status)?.auth;
        let identity = self.identify_administrator(by).await?;
        match objection(&auth, request) {
            Some(why) if auth.permit_all(identity.as_ref()).is_ok() => {
                Err(Status::failed_precondition(why))
            }
            _ => Ok(()),
        }
    }

    async fn hash(&self, password: String) -> Result<String, Status> {
        self.info
            .authentication
            .passwords
            .hash(password.into())
            .await
            .map(|hash| STANDARD.encode(hash))
    }

    /// Verifies a password. Returns the auth revision at which it was right.
    async fn check_password(&self, name: &str, password: &SecretString) -> Result<u64, Status> {
        let refuse = |why: Denial| refusal::status(why.into());
        let auth = self.handle.latest().auth;
        if !auth.is_enabled() {
            return Err(refuse(Denial::NotEnabled));
        }
        let user = auth.users().get(name).ok_or_else(|| refuse(Denial::WrongPassword))?;
        if user.no_password == Some(true) {
            return Err(refuse(Denial::PasswordNotWanted));
        }
        let passwords = &self.info.authentication.passwords;
        if !passwords.matches_hash(password.clone(), &user.hash).await? {
            self.info.logger.info("invalid password", &[("user-name", name.into())]);
            return Err(refuse(Denial::WrongPassword));
        }
        Ok(auth.revision())
    }

    /// The token for a user: the simple one that all members remember, or one that is signed here.
    fn token(&self, user: &str, auth: &Auth, answer: AuthReply) -> Result<String, Status> {
        match &self.info.authentication.tokens {
            TokenKind::Signed(keys) => {
                let date = self.info.authentication.passwords.date();
                let verify_only = "auth: token signing attempted with verify-only key";
                let hash =
                    &auth.users().get(user).expect("its password was checked in this state").hash;
                keys.issue(user, hash, auth.revision(), date)
                    .map_err(|()| Status::unknown(verify_only))
            }
            TokenKind::None => Err(refusal::status(Denial::WrongPassword.into())),
            TokenKind::Simple => match answer {
                AuthReply::Token(token) => Ok(token.expose_secret().to_owned()),
                other => unexpected_auth_reply(&other),
            },
        }
    }
}

/// Why a change that would succeed must not be proposed.
fn objection(auth: &Auth, request: &AuthRequest) -> Option<&'static str> {
    match request {
        AuthRequest::GrantPermission { role, permission: Some(permission) } => {
            auth.grant_keeps_access(role, permission).then_some(GRANT_KEEPS_ACCESS)
        }
        AuthRequest::ChangePassword { user, hash: Some(hash) } => {
            match auth.users().get(user)?.no_password {
                Some(true) => (!hash.is_empty()).then_some(TAKES_NO_PASSWORD),
                // An empty hash matches no password, and only root could undo that.
                _ => (hash.is_empty() && user == ROOT).then_some(LOCKS_OUT_ROOT),
            }
        }
        _ => None,
    }
}

fn names(answer: AuthReply) -> Vec<String> {
    match answer {
        AuthReply::Names(names) => names,
        other => unexpected_auth_reply(&other),
    }
}

fn unexpected_auth_reply(answer: &AuthReply) -> ! {
    unreachable!("this is not answered with {answer:?}")
}
