//! `role`: permissions to read and write keys.

use super::client::CtlClient;
use super::json::{JsonObject, names};
use super::keys::bytes;
use super::output::Output;
use clap::{Args as ClapArgs, Subcommand};
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_tools::key_levels::behind_prefix;
use keel_wire::messages::pb::authpb::Permission;
use keel_wire::messages::pb::authpb::permission::Type;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::ffi::OsString;

/// Subcommands of `role`.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    /// Adds a role
    Add {
        /// Name of the role
        words: Vec<String>,
    },
    /// Deletes a role
    Delete {
        /// Name of the role
        words: Vec<String>,
    },
    /// Shows a role's permissions
    Get {
        /// Name of the role
        words: Vec<String>,
    },
    /// Lists all roles
    List {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Grants a role a permission on keys
    GrantPermission {
        /// Name of the role
        role: Option<String>,
        /// Permission type: read, write or readwrite
        kind: Option<String>,
        #[command(flatten)]
        keys: PermissionKeys,
    },
    /// Revokes a role's permission on keys
    RevokePermission {
        /// Name of the role
        role: Option<String>,
        #[command(flatten)]
        keys: PermissionKeys,
    },
}

/// The keys of a permission.
#[derive(Debug, ClapArgs)]
pub(crate) struct PermissionKeys {
    /// Key, and optionally the end of the range
    keys: Vec<OsString>,
    /// Keys with a matching prefix
    #[arg(long)]
    prefix: bool,
    /// Keys greater than or equal to the given key
    #[arg(long)]
    from_key: bool,
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: Role,
) -> Result<(), ExitError> {
    match command {
        Role::Add { words } => add(client, output, &words).await,
        Role::Delete { words } => delete(client, output, &words).await,
        Role::Get { words } => show(client, output, name_of(&words, "get")?).await,
        Role::List { words } => list(client, output, &words).await,
        Role::GrantPermission { role, kind, keys } => {
            grant(client, output, (role, kind), &keys).await
        }
        Role::RevokePermission { role, keys } => revoke(client, output, role, &keys).await,
    }
}

/// The only argument, a role's name.
fn name_of<'a>(words: &'a [String], command: &str) -> Result<&'a str, ExitError> {
    let [name] = words else {
        let line = format!("role {command} command requires role name as its argument");
        return Err(ExitError::arguments(line));
    };
    Ok(name)
}

async fn add(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let name = name_of(words, "add")?;
    let request = pb::AuthRoleAddRequest { name: name.to_owned() };
    let added = client.auth().await?.role_add(request).await?.into_inner();
    output.done(&added, added.header.as_ref(), &format!("Role {name} created"))?;
    Ok(())
}

async fn delete(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    let name = name_of(words, "delete")?;
    let request = pb::AuthRoleDeleteRequest { role: name.to_owned() };
    let deleted = client.auth().await?.role_delete(request).await?.into_inner();
    output.done(&deleted, deleted.header.as_ref(), &format!("Role {name} deleted"))?;
    Ok(())
}

async fn list(client: &CtlClient, output: Output, words: &[String]) -> Result<(), ExitError> {
    if !words.is_empty() {
        return Err(ExitError::arguments("role list command requires no arguments"));
    }
    let list = client.auth().await?.role_list(pb::AuthRoleListRequest {}).await?.into_inner();
    output.message(
        &list,
        || names(list.header.as_ref(), "roles", &list.roles),
        |lines| {
            lines.header(list.header.as_ref());
            let roles: Vec<_> = list.roles.iter().map(|role| quoted(role.as_bytes())).collect();
            lines.line("Roles", roles.join(" "));
        },
        |out| list.roles.iter().for_each(|role| out.extend(format!("{role}\n").into_bytes())),
    )?;
    Ok(())
}

/// Prints a role's permissions.
pub(super) async fn show(client: &CtlClient, output: Output, name: &str) -> Result<(), ExitError> {
    let request = pb::AuthRoleGetRequest { role: name.to_owned() };
    let role = client.auth().await?.role_get(request).await?.into_inner();
    output.message(
        &role,
        || {
            let permissions = role.perm.iter().map(|one| {
                JsonObject::new()
                    .int("permType", i64::from(one.perm_type))
                    .bytes("key", &one.key)
                    .bytes("range_end", &one.range_end)
                    .done()
            });
            let header = JsonObject::new().header("header", role.header.as_ref());
            header.list("perm", permissions.collect()).done()
        },
        |lines| {
            lines.header(role.header.as_ref());
            for one in &role.perm {
                // Two spaces, as in etcd.
                lines.line("PermType", format_args!(" {}", one.perm_type().as_str_name()));
                lines.line("Key", quoted(&one.key));
                lines.line("RangeEnd", quoted(&one.range_end));
            }
        },
        |out| {
            out.extend(format!("Role {name}\n").into_bytes());
            for (head, other) in [("KV Read:\n", Type::Write), ("KV Write:\n", Type::Read)] {
                out.extend(head.bytes());
                for one in role.perm.iter().filter(|one| one.perm_type() != other) {
                    out.extend([b"\t", &span(&one.key, &one.range_end)[..], b"\n"].concat());
                }
            }
        },
    )?;
    Ok(())
}

/// The keys of a permission in readable form.
fn span(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    if range_end.is_empty() {
        return key.to_vec();
    }
    let mut text = range(key, range_end);
    if !key.is_empty() && range_end == behind_prefix(key) {
        text.extend([b" (prefix ", key, b")"].concat());
    }
    text
}

fn range(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        b"\0" => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", range_end, b")"].concat(),
    }
}

async fn grant(
    client: &CtlClient,
    output: Output,
    (role, kind): (Option<String>, Option<String>),
    keys: &PermissionKeys,
) -> Result<(), ExitError> {
    let (Some(role), Some(kind), [_, ..]) = (role, kind, &keys.keys[..]) else {
        return Err(ExitError::arguments(
            "role grant command requires role name, permission type, and key [endkey] as its \
             argument",
        ));
    };
    let Some(perm_type) = Type::from_str_name(&kind.to_uppercase()) else {
        return Err(ExitError::arguments(format!("invalid permission type: {kind}")));
    };
    let (key, range_end) = keys.span()?;
    let perm =
        Permission { perm_type: perm_type.into(), key: key.into(), range_end: range_end.into() };
    let request = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
    let granted = client.auth().await?.role_grant_permission(request).await?.into_inner();
    output.done(&granted, granted.header.as_ref(), &format!("Role {role} updated"))?;
    Ok(())
}

async fn revoke(
    client: &CtlClient,
    output: Output,
    role: Option<String>,
    keys: &PermissionKeys,
) -> Result<(), ExitError> {
    let (Some(role), [first_key, ..]) = (role, &keys.keys[..]) else {
        return Err(ExitError::arguments(
            "role revoke-permission command requires role name and key [endkey] as its argument",
        ));
    };
    let (key, range_end) = keys.span()?;
    let request = pb::AuthRoleRevokePermissionRequest {
        role: role.clone(),
        key: key.into(),
        range_end: range_end.clone().into(),
    };
    let revoked = client.auth().await?.role_revoke_permission(request).await?.into_inner();
    output.message(
        &revoked,
        || JsonObject::new().header("header", revoked.header.as_ref()).done(),
        |lines| lines.header(revoked.header.as_ref()),
        |out| {
            let (what, keys) = match range_end.is_empty() {
                true => ("key", bytes(first_key)),
                false => ("range", range(&bytes(first_key), &range_end)),
            };
            out.extend(format!("Permission of {what} ").into_bytes());
            out.extend(keys);
            out.extend(format!(" is revoked from role {role}\n").into_bytes());
        },
    )?;
    Ok(())
}

impl PermissionKeys {
    /// The key and the range end. A permission's key cannot be empty: a range from the empty key
    /// begins with `\0`, the smallest key.
    fn span(&self) -> Result<(Vec<u8>, Vec<u8>), ExitError> {
        let key = bytes(&self.keys[0]);
        let end = self.keys.get(1).filter(|_| !key.is_empty());
        let range_end = match (end, self.prefix, self.from_key) {
            (None, true, true) => {
                let line = "--from-key and --prefix flags are mutually exclusive";
                return Err(ExitError::arguments(line));
            }
            (Some(_), true, _) => {
                return Err(ExitError::arguments("unexpected endkey argument with --prefix flag"));
            }
            (Some(_), _, true) => {
                return Err(ExitError::arguments(
                    "unexpected endkey argument with --from-key flag",
                ));
            }
            (Some(end), ..) => bytes(end),
            (None, true, _) => behind_prefix(&key),
            (None, _, true) => vec![0],
            (None, ..) => Vec::new(),
        };
        Ok((if key.is_empty() { vec![0] } else { key }, range_end))
    }
}
