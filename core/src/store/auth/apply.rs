//! Applies committed requests to users and roles, with etcd's order of checks.
//!
//! Users and roles keep copies of a request's bytes. Those of a replayed entry are slices of its mapped segment.

use super::{Auth, ROOT, User, sorting};
use crate::command::auth::{Access, AuthReply, Denial, Permission, Request};
use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

#[doc(hidden)]
impl Auth {
    /// Applies a request. The caller has checked the permission, and manages the tokens. Clones of
    /// `auth` do not change.
    ///
    /// # Errors
    ///
    /// The first violated rule; nothing has changed then.
    pub fn apply(auth: &mut Arc<Auth>, request: &Request) -> Result<AuthReply, Denial> {
        match request {
            Request::Status => {
                Ok(AuthReply::Status { enabled: auth.is_enabled(), revision: auth.revision })
            }
            Request::Authenticate { user, .. } => auth.authenticate(user),
            Request::GetUser { user } => {
                let user = auth.users.get(user).ok_or(Denial::UserNotFound)?;
                Ok(AuthReply::Names(user.roles.clone()))
            }
            Request::ListUsers => Ok(AuthReply::Names(auth.users.keys().cloned().collect())),
            Request::GetRole { role } => auth.permissions(role),
            Request::ListRoles => Ok(AuthReply::Names(auth.roles.keys().cloned().collect())),
            change => Arc::make_mut(auth).change(change),
        }
    }

    /// The users or roles that a request goes through, besides those that it names.
    pub(crate) fn visited_by(&self, request: &Request) -> u64 {
        match request {
            Request::ListUsers
            | Request::AddRole { .. }
            | Request::DeleteRole { .. }
            | Request::GrantPermission { .. }
            | Request::RevokePermission { .. } => self.users.len() as u64,
            Request::ListRoles => self.roles.len() as u64,
            _ => 0,
        }
    }

    fn change(&mut self, request: &Request) -> Result<AuthReply, Denial> {
        match request {
            Request::Enable => self.enable(),
            Request::Disable => Ok(self.disable()),
            Request::AddUser { user, hash, no_password } => {
                self.add_user(user, hash.as_ref(), *no_password)
            }
            Request::DeleteUser { user } => self.delete_user(user),
            Request::ChangePassword { user, hash } => self.change_password(user, hash.as_ref()),
            Request::GrantRole { user, role } => self.grant_role(user, role),
            Request::RevokeRole { user, role } => self.revoke_role(user, role),
            Request::AddRole { role } => self.add_role(role),
            Request::DeleteRole { role } => self.delete_role(role),
            Request::GrantPermission { role, permission } => {
                self.grant_permission(role, permission.as_ref())
            }
            Request::RevokePermission { role, key, range_end } => {
                self.revoke_permission(role, key, range_end)
            }
            Request::Status
            | Request::Authenticate { .. }
            | Request::GetUser { .. }
            | Request::ListUsers
            | Request::GetRole { .. }
            | Request::ListRoles => unreachable!("{request:?} changes nothing"),
        }
    }

    fn enable(&mut self) -> Result<AuthReply, Denial> {
        if self.is_enabled() {
            return Ok(AuthReply::Done);
        }
        let root = self.users.get(ROOT).ok_or(Denial::NoRootUser)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(Denial::NoRootRole);
        }
        self.enabled = Some(true);
        Ok(AuthReply::Done)
    }

    fn disable(&mut self) -> AuthReply {
        if self.is_enabled() {
            self.enabled = Some(false);
            self.revision += 1;
        }
        AuthReply::Done
    }

    /// Whether a user with a correct password may get a token.
    fn authenticate(&self, user: &str) -> Result<AuthReply, Denial> {
        if !self.is_enabled() {
            return Err(Denial::NotEnabled);
        }
        match self.users.get(user) {
            Some(user) if user.no_password != Some(true) => Ok(AuthReply::Done),
            _ => Err(Denial::WrongPassword),
        }
    }

    fn add_user(
        &mut self,
        name: &str,
        hash: Option<&Bytes>,
        no_password: bool,
    ) -> Result<AuthReply, Denial> {
        if name.is_empty() {
            return Err(Denial::NoUserName);
        }
        if self.users.contains_key(name) {
            return Err(Denial::UserExists);
        }
        let hash = match hash {
            _ if no_password => Bytes::new(),
            Some(hash) => Bytes::copy_from_slice(hash),
            None => return Err(Denial::PasswordNotWanted),
        };
        let user = User { hash, no_password: Some(no_password), roles: Vec::new() };
        Arc::make_mut(&mut self.users).insert(name.to_owned(), user);
        Ok(self.changed(&[name]))
    }

    fn delete_user(&mut self, name: &str) -> Result<AuthReply, Denial> {
        if self.is_enabled() && name == ROOT {
            return Err(Denial::InvalidManagement);
        }
        Arc::make_mut(&mut self.users).remove(name).ok_or(Denial::UserNotFound)?;
        Ok(self.changed(&[name]))
    }

    fn change_password(&mut self, name: &str, hash: Option<&Bytes>) -> Result<AuthReply, Denial> {
        let user = Arc::make_mut(&mut self.users).get_mut(name).ok_or(Denial::UserNotFound)?;
        user.hash = match hash {
            _ if user.no_password == Some(true) => Bytes::new(),
            Some(hash) => Bytes::copy_from_slice(hash),
            None => return Err(Denial::PasswordNotWanted),
        };
        Ok(self.changed(&[name]))
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<AuthReply, Denial> {
        let known = role == ROOT || self.roles.contains_key(role);
        let user = Arc::make_mut(&mut self.users).get_mut(name).ok_or(Denial::UserNotFound)?;
        if !known {
            return Err(Denial::RoleNotFound);
        }
        match user.roles.binary_search_by(|one| one.as_str().cmp(role)) {
            Ok(_) => Ok(AuthReply::Done),
            Err(at) => {
                user.roles.insert(at, role.to_owned());
                Ok(self.changed(&[name]))
            }
        }
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<AuthReply, Denial> {
        if self.is_enabled() && name == ROOT && role == ROOT {
            return Err(Denial::InvalidManagement);
        }
        let user = Arc::make_mut(&mut self.users).get_mut(name).ok_or(Denial::UserNotFound)?;
        if !remove_role(&mut user.roles, role) {
            return Err(Denial::RoleNotGranted);
        }
        Ok(self.changed(&[name]))
    }

    fn add_role(&mut self, role: &str) -> Result<AuthReply, Denial> {
        if role.is_empty() {
            return Err(Denial::NoRoleName);
        }
        if self.roles.contains_key(role) {
            return Err(Denial::RoleExists);
        }
        Arc::make_mut(&mut self.roles).insert(role.to_owned(), Vec::new());
        Ok(self.changed(&self.holders(role)))
    }

    fn permissions(&self, role: &str) -> Result<AuthReply, Denial> {
        let granted = self.roles.get(role).ok_or(Denial::RoleNotFound)?;
        if role == ROOT {
            // The root role permits everything, whatever permissions it was granted.
            let (key, range_end) = (Bytes::new(), Bytes::from_static(&[0]));
            let access = Access::ReadWrite;
            return Ok(AuthReply::Permissions(alloc::vec![Permission { access, key, range_end }]));
        }
        Ok(AuthReply::Permissions(granted.clone()))
    }

    fn delete_role(&mut self, role: &str) -> Result<AuthReply, Denial> {
        if self.is_enabled() && role == ROOT {
            return Err(Denial::InvalidManagement);
        }
        Arc::make_mut(&mut self.roles).remove(role).ok_or(Denial::RoleNotFound)?;
        let holders = self.holders(role);
        for user in Arc::make_mut(&mut self.users).values_mut() {
            remove_role(&mut user.roles, role);
        }
        Ok(self.changed(&holders))
    }

    fn grant_permission(
        &mut self,
        role: &str,
        permission: Option<&Permission>,
    ) -> Result<AuthReply, Denial> {
        let new = permission.ok_or(Denial::NoPermission)?;
        if !has_valid_range(new) {
            return Err(Denial::InvalidManagement);
        }
        let granted = Arc::make_mut(&mut self.roles).get_mut(role).ok_or(Denial::RoleNotFound)?;
        match replaced_by(granted, new) {
            Some(at) => granted[at].access = new.access,
            None => {
                let [key, range_end] =
                    [&new.key, &new.range_end].map(|it| Bytes::copy_from_slice(it));
                granted.push(Permission { access: new.access, key, range_end });
                sorting::sort(granted);
            }
        }
        Ok(self.changed(&self.holders(role)))
    }

    fn revoke_permission(
        &mut self,
        role: &str,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<AuthReply, Denial> {
        let granted = Arc::make_mut(&mut self.roles).get_mut(role).ok_or(Denial::RoleNotFound)?;
        let before = granted.len();
        granted.retain(|one| one.key != *key || one.range_end != *range_end);
        if granted.len() == before {
            return Err(Denial::PermissionNotGranted);
        }
        Ok(self.changed(&self.holders(role)))
    }

    /// Whether a role would keep some access to the permission's range that a grant of it should take away.
    #[must_use]
    pub fn grant_keeps_access(&self, role: &str, new: &Permission) -> bool {
        let Some(granted) = self.roles.get(role) else { return false };
        let replaced = replaced_by(granted, new);
        let exceeds = |old: &Permission| {
            [Access::Read, Access::Write]
                .into_iter()
                .any(|it| old.access.permits(it) && !new.access.permits(it))
        };
        let mut kept = granted.iter().enumerate().filter(|(at, _)| Some(*at) != replaced);
        kept.any(|(_, old)| has_same_range(old, new) && exceeds(old))
    }

    /// The names of the users with a role.
    fn holders(&self, role: &str) -> Vec<String> {
        let holders = self.users.iter().filter(|(_, user)| user.roles.iter().any(|it| it == role));
        holders.map(|(name, _)| name.clone()).collect()
    }

    /// Completes a change that concerns these users.
    fn changed(&mut self, users: &[impl AsRef<str>]) -> AuthReply {
        self.revision += 1;
        self.derive_rights(users.iter().map(AsRef::as_ref));
        AuthReply::Done
    }
}

/// The permission that a grant replaces. If several have its key, etcd compares only the first with the new one,
/// and may add a duplicate of another.
fn replaced_by(granted: &[Permission], new: &Permission) -> Option<usize> {
    let first = granted.partition_point(|one| one.key < new.key);
    has_same_range(granted.get(first)?, new).then_some(first)
}

fn has_same_range(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.range_end == other.range_end
}

/// Removes a role from the list. Returns whether it was there.
fn remove_role(roles: &mut Vec<String>, role: &str) -> bool {
    let before = roles.len();
    roles.retain(|one| one != role);
    roles.len() < before
}

/// Whether the permission's range can contain a key.
fn has_valid_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || key < range_end || range_end[..] == [0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_a_role_combines_permissions_once_for_all_users_with_the_same_roles() {
        let user = |roles: &[&str]| User {
            roles: roles.iter().copied().map(String::from).collect(),
            ..User::default()
        };
        let users = [("ann", user(&["a"])), ("bob", user(&["a", "b"])), ("cy", user(&["a"]))];
        let users = users.map(|(name, user)| (name.into(), user));
        let mut auth = Arc::new(Auth::new(None, 1, users.into(), Default::default()));
        Auth::apply(&mut auth, &Request::AddRole { role: "a".into() }).expect("it is new");
        let shares = |other| Arc::ptr_eq(&auth.rights["ann"], &auth.rights[other]);
        assert_eq!(["bob", "cy"].map(shares), [false, true]);
    }
}
