//! Users, roles and requests about them: between etcd's messages and the core's types.

use super::names::{escape, unescape};
use crate::messages::DecodeError;
use crate::messages::pb::authpb;
use crate::messages::wire::etcdserverpb as pb;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use bytes::Bytes;
use keel_core::store::auth::{Access, Permission, Request, Role, User};
use prost::Message;

/// Base64 as Go decodes it: all members must read the same hash from an entry.
const GO_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// The auth request in a log entry, if it holds one.
///
/// # Errors
///
/// The entry holds a password in plain text.
pub fn request(from: pb::InternalRaftRequest) -> Result<Option<Request>, DecodeError> {
    Ok(Some(if from.auth_enable.is_some() {
        Request::Enable
    } else if from.auth_disable.is_some() {
        Request::Disable
    } else if from.auth_status.is_some() {
        Request::Status
    } else if let Some(it) = from.authenticate {
        Request::Authenticate { user: it.name, prefix: it.simple_token.into() }
    } else if let Some(it) = from.auth_user_add {
        let no_password = it.options.is_some_and(|options| options.no_password);
        let hash = if no_password { None } else { hash(&it.password, &it.hashed_password)? };
        Request::AddUser { user: it.name, hash, no_password }
    } else if let Some(it) = from.auth_user_get {
        Request::GetUser { user: it.name }
    } else if from.auth_user_list.is_some() {
        Request::ListUsers
    } else if let Some(it) = from.auth_user_delete {
        Request::DeleteUser { user: it.name }
    } else if let Some(it) = from.auth_user_change_password {
        let hash = hash(&it.password, &it.hashed_password)?;
        Request::ChangePassword { user: it.name, hash }
    } else if let Some(it) = from.auth_user_grant_role {
        Request::GrantRole { user: it.user, role: it.role }
    } else if let Some(it) = from.auth_user_revoke_role {
        Request::RevokeRole { user: it.name, role: it.role }
    } else if let Some(it) = from.auth_role_add {
        Request::AddRole { role: it.name }
    } else if let Some(it) = from.auth_role_get {
        Request::GetRole { role: it.role }
    } else if from.auth_role_list.is_some() {
        Request::ListRoles
    } else if let Some(it) = from.auth_role_delete {
        Request::DeleteRole { role: it.role }
    } else if let Some(it) = from.auth_role_grant_permission {
        Request::GrantPermission { role: it.name, permission: it.perm.map(permission) }
    } else if let Some(it) = from.auth_role_revoke_permission {
        Request::RevokePermission { role: it.role, key: it.key, range_end: it.range_end }
    } else {
        return Ok(None);
    }))
}

/// The password hash that the proposing member put into the entry; `None` if it is not base64. etcd
/// before 3.5 logged the password itself, and each member hashed it with a salt of its own: that
/// result cannot be reproduced.
fn hash(clear: &str, hash: &str) -> Result<Option<Bytes>, DecodeError> {
    if hash.is_empty() && !clear.is_empty() {
        let why = "it contains a plaintext password, which no etcd since 3.5 writes";
        return Err(DecodeError::Message(why.to_owned()));
    }
    let one_line: String = hash.chars().filter(|one| !matches!(one, '\r' | '\n')).collect();
    Ok(GO_BASE64.decode(one_line).ok().map(Bytes::from))
}

fn permission(from: authpb::Permission) -> Permission {
    let access = Access::of(from.perm_type);
    Permission { access, key: from.key, range_end: from.range_end }
}

/// A permission as etcd's message.
#[must_use]
pub fn permission_of(permission: &Permission) -> authpb::Permission {
    let perm_type = permission.access.number();
    let Permission { key, range_end, .. } = permission.clone();
    authpb::Permission { perm_type, key, range_end }
}

/// `authpb.User`, whose roles need not be UTF-8.
#[derive(Clone, PartialEq, Message)]
struct StoredUser {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(bytes = "vec", repeated, tag = "3")]
    roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    options: Option<authpb::UserAddOptions>,
}

/// A user as an item of etcd's bucket `authUsers`, keyed by name.
#[must_use]
pub fn user_item((name, user): (&String, &User)) -> (Bytes, Bytes) {
    let name = Bytes::from(unescape(name));
    let User { hash, no_password, roles } = user.clone();
    let options = no_password.map(|no_password| authpb::UserAddOptions { no_password });
    let mut roles: Vec<Vec<u8>> = roles.iter().map(|role| unescape(role)).collect();
    roles.sort();
    let user = StoredUser { name: name.clone(), password: hash, roles, options };
    (name, user.encode_to_vec().into())
}

/// Parses what [`user_item`] writes; `None` for anything else.
#[must_use]
pub fn read_user(key: &[u8], value: &[u8]) -> Option<(String, User)> {
    let user = StoredUser::decode(value).ok()?;
    let no_password = user.options.map(|options| options.no_password);
    let hash = Bytes::copy_from_slice(&user.password);
    let mut roles: Vec<String> = user.roles.iter().map(|role| escape(role)).collect();
    roles.sort();
    Some((escape(key), User { hash, no_password, roles }))
}

/// A role as an item of etcd's bucket `authRoles`, keyed by name.
#[must_use]
pub fn role_item((name, role): (&String, &Role)) -> (Bytes, Bytes) {
    let name = Bytes::from(unescape(name));
    let key_permission = role.iter().map(permission_of).collect();
    let role = authpb::Role { name: name.clone(), key_permission };
    (name, role.encode_to_vec().into())
}

/// Parses what [`role_item`] writes; `None` for anything else.
#[must_use]
pub fn read_role(key: &[u8], value: &[u8]) -> Option<(String, Role)> {
    let role = authpb::Role::decode(Bytes::copy_from_slice(value)).ok()?;
    Some((escape(key), role.key_permission.into_iter().map(permission).collect()))
}
