//! Authentication: all clients are one user, whose role an administrator changes.

use super::Walk;
use super::environment::Environment;
use crate::judge::availability::effects::{Effect, NO_LEADER};
use crate::language::Rights;
use crate::run::Violation;
use keel_core::store::auth::{Identity, ROOT};
use keel_core::{Keys, Refusal, Reply, View};
use keel_wire::messages::pb::authpb;
use keel_wire::messages::wire::etcdserverpb as pb;

/// The clients' user, and the name of its role.
pub(super) const CLIENT: &str = "client";

impl Walk {
    /// Sets the clients' permissions, and enables authentication.
    pub(super) fn permit(&mut self, rights: Rights) -> Result<Effect, Violation> {
        let perm_type = match rights {
            Rights::All => 2,
            Rights::Reading => 0,
        };
        let all = || "\0".into();
        let perm = Some(authpb::Permission { perm_type, key: all(), range_end: all() });
        let user = |name: &str| pb::AuthUserAddRequest { name: name.into(), ..Default::default() };
        let grant =
            |user: &str| pb::AuthUserGrantRoleRequest { user: user.into(), role: user.into() };
        let none = pb::InternalRaftRequest::default;
        // Adding an existing user or role fails without an effect.
        let requests = [
            pb::InternalRaftRequest { auth_user_add: Some(user(ROOT)), ..none() },
            pb::InternalRaftRequest { auth_user_grant_role: Some(grant(ROOT)), ..none() },
            pb::InternalRaftRequest { auth_user_add: Some(user(CLIENT)), ..none() },
            pb::InternalRaftRequest {
                auth_role_add: Some(pb::AuthRoleAddRequest { name: CLIENT.into() }),
                ..none()
            },
            pb::InternalRaftRequest {
                auth_role_grant_permission: Some(pb::AuthRoleGrantPermissionRequest {
                    name: CLIENT.into(),
                    perm,
                }),
                ..none()
            },
            pb::InternalRaftRequest { auth_user_grant_role: Some(grant(CLIENT)), ..none() },
            pb::InternalRaftRequest { auth_enable: Some(pb::AuthEnableRequest {}), ..none() },
        ];
        for operation in requests {
            // The leader may fail after any of these requests.
            let Some(at) = self.members.leader() else { return Ok(Effect::Missed(NO_LEADER)) };
            self.propose_as(at, ROOT, operation)?;
        }
        Ok(Effect::Done)
    }
}

/// The clients' user. In the quiescent phase it is root, which may do everything.
pub(super) fn client_user(env: &Environment) -> &'static str {
    if env.is_quiet() { ROOT } else { CLIENT }
}

/// Checks a client's permission for a key, and returns the view to read it from.
pub(super) fn read_by_client(view: View, key: &str, env: &Environment) -> Result<Reply, Refusal> {
    let identity = Identity { user: client_user(env).to_owned(), revision: view.auth.revision() };
    view.auth.permit_range(Some(&identity), &Keys::One(key.to_owned().into()))?;
    Ok(Reply::Point(view))
}
