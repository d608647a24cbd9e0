//! Users, their roles, and what those permit.

use crate::client::CtlClient;
use crate::endpoint::DENIED;
use crate::login::Identity;
use keel_tools::exit::ExitError;
use keel_tools::key_levels::behind_prefix;
use keel_tools::listing::base64;
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use serde_json::{Value, json};

/// Whom the console acts as, as far as the command line tells it.
pub(super) fn current(client: &CtlClient) -> String {
    match client.identity() {
        Identity::User(user) => format!("user {}", user.name),
        Identity::Token(_) => String::from("the token's user"),
        Identity::Nobody if client.has_certificate => String::from("client certificate"),
        Identity::Nobody => String::from("no user"),
    }
}

/// All users and roles, or the own ones for a user who may not list them.
pub(super) async fn list(client: &CtlClient) -> Result<Value, ExitError> {
    let mut auth = client.auth().await?;
    let listed = client.short(auth.user_list(pb::AuthUserListRequest {})).await;
    let (names, is_complete) = match (listed, client.identity()) {
        (Ok(list), _) => (list.users, true),
        (Err(failed), Identity::User(user)) if failed.line == DENIED => {
            (vec![user.name.clone()], false)
        }
        (Err(failed), _) => return Err(failed),
    };
    let (mut users, mut role_names) = (Vec::new(), Vec::new());
    for name in names {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        role_names = client.short(auth.user_get(request)).await?.roles;
        users.push(json!({ "name": name, "roles": role_names }));
    }
    if is_complete {
        role_names = client.short(auth.role_list(pb::AuthRoleListRequest {})).await?.roles;
    }
    let mut roles = Vec::new();
    for name in role_names {
        let request = pb::AuthRoleGetRequest { role: name.clone() };
        let granted = client.short(auth.role_get(request)).await?.perm;
        let permissions: Vec<Value> = granted.iter().map(permission).collect();
        roles.push(json!({ "name": name, "permissions": permissions }));
    }
    // etcd 3.4 does not tell it.
    let status = client.short(auth.auth_status(pb::AuthStatusRequest {})).await;
    let is_enabled = status.ok().map(|status| status.enabled).or((!is_complete).then_some(true));
    Ok(json!({ "enabled": is_enabled, "complete": is_complete, "users": users, "roles": roles }))
}

fn permission(granted: &authpb::Permission) -> Value {
    let access = match granted.perm_type() {
        authpb::permission::Type::Read => "read",
        authpb::permission::Type::Write => "write",
        authpb::permission::Type::Readwrite => "read and write",
    };
    let (key, end) = (&granted.key[..], &granted.range_end[..]);
    let kind = match (key, end) {
        (_, []) => "key",
        ([] | [0], [0]) => "all",
        (_, [0]) => "from",
        _ if end == behind_prefix(key) => "prefix",
        _ => "range",
    };
    json!({ "access": access, "kind": kind, "key": base64(key), "end": base64(end) })
}
