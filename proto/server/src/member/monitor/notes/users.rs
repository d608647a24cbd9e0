//! Log lines for changes of users and roles, in etcd's words. Password hashes are left out.

use keel_core::store::auth::{Access, Request};
use serde_json::Value;

/// The line for a request; `None` if it changes nothing.
pub(super) fn line(by: &Request) -> Option<(&'static str, Vec<(&'static str, Value)>)> {
    let name = |field, name: &String| (field, Value::from(name.as_str()));
    let key = |field, key: &[u8]| (field, Value::from(String::from_utf8_lossy(key)));
    Some(match by {
        Request::Enable => ("enabled authentication", vec![]),
        Request::Disable => ("disabled authentication", vec![]),
        Request::AddUser { user, .. } => ("added a user", vec![name("user-name", user)]),
        Request::DeleteUser { user } => ("deleted a user", vec![name("user-name", user)]),
        Request::ChangePassword { user, .. } => {
            ("changed a password of a user", vec![name("user-name", user)])
        }
        Request::GrantRole { user, role } => {
            let fields = vec![name("user-name", user), name("added-role-name", role)];
            ("granted a role to a user", fields)
        }
        Request::RevokeRole { user, role } => {
            let fields = vec![name("user-name", user), name("revoked-role-name", role)];
            ("revoked a role from a user", fields)
        }
        Request::AddRole { role } => ("created a role", vec![name("role-name", role)]),
        Request::DeleteRole { role } => ("deleted a role", vec![name("role-name", role)]),
        Request::GrantPermission { role, permission } => {
            let granted = permission.as_ref()?;
            let access = match granted.access {
                Access::Read => "READ",
                Access::Write => "WRITE",
                Access::ReadWrite => "READWRITE",
                Access::Unknown(_) => "",
            };
            let fields = vec![
                // etcd uses this name for the role.
                name("user-name", role),
                ("permission-name", access.into()),
                key("key", &granted.key),
                key("range-end", &granted.range_end),
            ];
            ("granted/updated a permission to a user", fields)
        }
        Request::RevokePermission { role, key: from, range_end } => {
            let fields =
                vec![name("role-name", role), key("key", from), key("range-end", range_end)];
            ("revoked a permission on range", fields)
        }
        Request::Status
        | Request::Authenticate { .. }
        | Request::GetUser { .. }
        | Request::ListUsers
        | Request::GetRole { .. }
        | Request::ListRoles => return None,
    })
}
