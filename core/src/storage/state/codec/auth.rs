//! The encoding of users and roles. The desired membership follows them in the same frame.

use super::desired_membership::{decode_desired_membership, encode_desired_membership};
use super::{FieldReader, VERSION, put_count, put_string, put_strings, versioned};
use crate::store::DesiredMembership;
use crate::store::auth::{Access, Auth, Permission, Role, User};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// Encodes users and roles: version, whether authentication is enabled, the auth revision; count
/// and users, ordered by name, with password hash and roles; count and roles, ordered by name, with
/// their permissions; then the desired membership, if there is one.
#[must_use]
pub fn encode_auth(auth: &Auth, desired: Option<&DesiredMembership>) -> Vec<u8> {
    let mut out = Vec::new();
    out.push(VERSION);
    put_optional_bool(&mut out, auth.enabled());
    out.extend_from_slice(&auth.revision().to_le_bytes());
    put_count(&mut out, auth.users().len());
    for (name, user) in auth.users() {
        put_string(&mut out, name);
        put_bytes(&mut out, &user.hash);
        put_optional_bool(&mut out, user.no_password);
        put_strings(&mut out, &user.roles);
    }
    put_count(&mut out, auth.roles().len());
    for (name, role) in auth.roles() {
        put_string(&mut out, name);
        put_count(&mut out, role.len());
        for Permission { access, key, range_end } in role {
            out.extend_from_slice(&access.number().to_le_bytes());
            put_bytes(&mut out, key);
            put_bytes(&mut out, range_end);
        }
    }
    out.extend(desired.into_iter().flat_map(encode_desired_membership));
    out
}

/// Decodes the output of [`encode_auth`]; `None` for anything else.
#[must_use]
pub fn decode_auth(bytes: &[u8]) -> Option<(Auth, Option<DesiredMembership>)> {
    let mut reader = versioned(bytes)?;
    let enabled = read_optional_bool(&mut reader)?;
    let revision = reader.u64()?;
    let mut users = BTreeMap::new();
    for _ in 0..reader.count(13)? {
        let name = reader.string()?;
        let hash = bytes_of(&mut reader)?;
        let no_password = read_optional_bool(&mut reader)?;
        users.insert(name, User { hash, no_password, roles: reader.strings()? });
    }
    let mut roles = BTreeMap::new();
    for _ in 0..reader.count(8)? {
        let name = reader.string()?;
        let count = reader.count(12)?;
        let role: Option<Role> = (0..count).map(|_| permission(&mut reader)).collect();
        roles.insert(name, role?);
    }
    let desired =
        if reader.is_empty() { None } else { Some(decode_desired_membership(reader.rest)?) };
    Some((Auth::new(enabled, revision, users, roles), desired))
}

fn permission(reader: &mut FieldReader<'_>) -> Option<Permission> {
    let access = Access::of(reader.u32()?.cast_signed());
    Some(Permission { access, key: bytes_of(reader)?, range_end: bytes_of(reader)? })
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn bytes_of(reader: &mut FieldReader<'_>) -> Option<Bytes> {
    let len = reader.count(1)?;
    reader.take(len).map(Bytes::copy_from_slice)
}

fn put_optional_bool(out: &mut Vec<u8>, value: Option<bool>) {
    out.push(value.map_or(0, |value| 1 + u8::from(value)));
}

fn read_optional_bool(reader: &mut FieldReader<'_>) -> Option<Option<bool>> {
    match reader.u8()? {
        0 => Some(None),
        1 => Some(Some(false)),
        2 => Some(Some(true)),
        _ => None,
    }
}
