//! Describes requests about users and roles, without password hashes and tokens.

use super::description::{EntryDescription, described};
use super::{base64, shown};
use keel_core::store::auth::Request;
use serde_json::{Value, json};

pub(super) fn request(request: &Request) -> EntryDescription {
    let of = |kind, name: &str, field: &str| described(kind, name, json!({ field: name }));
    let pair = |kind, user: &String, role: &String| {
        described(kind, format!("{user}, {role}"), json!({ "user": user, "role": role }))
    };
    let none = |kind| described(kind, "", json!({}));
    match request {
        Request::Enable => none("auth-enable"),
        Request::Disable => none("auth-disable"),
        Request::Status => none("auth-status"),
        Request::Authenticate { user, .. } => of("authenticate", user, "user"),
        Request::AddUser { user, .. } => of("user-add", user, "user"),
        Request::GetUser { user } => of("user-get", user, "user"),
        Request::ListUsers => none("user-list"),
        Request::DeleteUser { user } => of("user-delete", user, "user"),
        Request::ChangePassword { user, .. } => of("user-passwd", user, "user"),
        Request::GrantRole { user, role } => pair("user-grant-role", user, role),
        Request::RevokeRole { user, role } => pair("user-revoke-role", user, role),
        Request::AddRole { role } => of("role-add", role, "role"),
        Request::GetRole { role } => of("role-get", role, "role"),
        Request::ListRoles => none("role-list"),
        Request::DeleteRole { role } => of("role-delete", role, "role"),
        Request::GrantPermission { role, permission } => {
            let (text, json) = match permission {
                Some(it) => (
                    format!("{role}: {:?} {}", it.access, span(&it.key, &it.range_end)),
                    json!({
                        "role": role,
                        "access": format!("{:?}", it.access),
                        "key": base64(&it.key),
                        "range_end": base64(&it.range_end),
                    }),
                ),
                None => (role.clone(), json!({ "role": role, "access": Value::Null })),
            };
            described("role-grant-permission", text, json)
        }
        Request::RevokePermission { role, key, range_end } => {
            let json = json!({ "role": role, "key": base64(key), "range_end": base64(range_end) });
            let text = format!("{role}: {}", span(key, range_end));
            described("role-revoke-permission", text, json)
        }
    }
}

fn span(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => shown(key),
        [0] => format!("{} and all after it", shown(key)),
        end => format!("{} up to {}", shown(key), shown(end)),
    }
}
