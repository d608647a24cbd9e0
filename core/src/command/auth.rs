//! Requests about users, roles and authentication, and their responses.

use crate::command::Kind;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user's name.
    pub user: String,
    /// The [auth revision](crate::store::auth::Auth::revision) at which the user was authenticated.
    pub revision: u64,
}

code!(struct Identity { user, revision });

/// A simple token, or its random part. It cannot be printed. `secrecy`'s types cannot be compared, as all data of the
/// core must be.
#[derive(Clone, PartialEq, Eq)]
pub struct SimpleToken(String);

impl SimpleToken {
    /// Its text, which belongs in no log and no message.
    #[must_use]
    pub fn expose_secret(&self) -> &str {
        &self.0
    }
}

impl<T: Into<String>> From<T> for SimpleToken {
    fn from(text: T) -> SimpleToken {
        SimpleToken(text.into())
    }
}

impl fmt::Debug for SimpleToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimpleToken").finish_non_exhaustive()
    }
}

/// A request about users, roles or authentication. All of them are replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Enable authentication.
    Enable,
    /// Disable authentication.
    Disable,
    /// Return whether authentication is enabled.
    Status,
    /// Issue a token to a user whose password was correct.
    Authenticate {
        /// The user's name.
        user: String,
        /// The random first part of the token, chosen by the member that received the request.
        prefix: SimpleToken,
    },
    /// Add a user.
    AddUser {
        /// The user's name.
        user: String,
        /// The password's hash; `None` if the entry has no valid one.
        hash: Option<Bytes>,
        /// Whether the user can authenticate only with a certificate.
        no_password: bool,
    },
    /// Return a user's roles.
    GetUser {
        /// The user's name.
        user: String,
    },
    /// Return the names of all users.
    ListUsers,
    /// Delete a user.
    DeleteUser {
        /// The user's name.
        user: String,
    },
    /// Change a user's password.
    ChangePassword {
        /// The user's name.
        user: String,
        /// The new password's hash; `None` if the entry has no valid one.
        hash: Option<Bytes>,
    },
    /// Grant a role to a user.
    GrantRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Revoke a role from a user.
    RevokeRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Add a role without permissions.
    AddRole {
        /// The role's name.
        role: String,
    },
    /// Return a role's permissions.
    GetRole {
        /// The role's name.
        role: String,
    },
    /// Return the names of all roles.
    ListRoles,
    /// Delete a role and revoke it from all users.
    DeleteRole {
        /// The role's name.
        role: String,
    },
    /// Grant a permission to a role, or change its access type.
    GrantPermission {
        /// The role's name.
        role: String,
        /// The permission; `None` if the request has none.
        permission: Option<Permission>,
    },
    /// Revoke a permission from a role.
    RevokePermission {
        /// The role's name.
        role: String,
        /// The permission's key.
        key: Bytes,
        /// The permission's `range_end`.
        range_end: Bytes,
    },
}

impl Request {
    /// The request's kind.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Request::Enable => Kind::AuthEnable,
            Request::Disable => Kind::AuthDisable,
            Request::Status => Kind::AuthStatus,
            Request::Authenticate { .. } => Kind::Authenticate,
            Request::AddUser { .. } => Kind::AddUser,
            Request::GetUser { .. } => Kind::GetUser,
            Request::ListUsers => Kind::ListUsers,
            Request::DeleteUser { .. } => Kind::DeleteUser,
            Request::ChangePassword { .. } => Kind::ChangePassword,
            Request::GrantRole { .. } => Kind::GrantRole,
            Request::RevokeRole { .. } => Kind::RevokeRole,
            Request::AddRole { .. } => Kind::AddRole,
            Request::GetRole { .. } => Kind::GetRole,
            Request::ListRoles => Kind::ListRoles,
            Request::DeleteRole { .. } => Kind::DeleteRole,
            Request::GrantPermission { .. } => Kind::GrantPermission,
            Request::RevokePermission { .. } => Kind::RevokePermission,
        }
    }
}

/// A permission for a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The type of access.
    pub access: Access,
    /// The start of the range, as in a range request.
    pub key: Bytes,
    /// The end of the range, as in a range request: empty for a single key, one zero byte for no
    /// end.
    pub range_end: Bytes,
}

code!(struct Permission { access, key, range_end });

/// The types of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Both.
    ReadWrite,
    /// A value that etcd does not define: it is stored, but permits nothing.
    Unknown(i32),
}

code!(enum Access { 0 Read, 1 Write, 2 ReadWrite, 3 Unknown(number) });

impl Access {
    /// Converts etcd's value.
    #[must_use]
    pub fn of(number: i32) -> Access {
        match number {
            0 => Access::Read,
            1 => Access::Write,
            2 => Access::ReadWrite,
            other => Access::Unknown(other),
        }
    }

    /// The value that etcd uses.
    #[must_use]
    pub fn number(self) -> i32 {
        match self {
            Access::Read => 0,
            Access::Write => 1,
            Access::ReadWrite => 2,
            Access::Unknown(other) => other,
        }
    }

    /// Whether this type includes the wanted access.
    pub(crate) fn permits(self, wanted: Access) -> bool {
        self == wanted || self == Access::ReadWrite
    }
}

/// The response to a request about users, roles or authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthReply {
    /// The request succeeded and its response has no content.
    Done,
    /// The authentication status.
    Status {
        /// Whether authentication is enabled.
        enabled: bool,
        /// The auth revision.
        revision: u64,
    },
    /// A token that all members accept.
    Token(SimpleToken),
    /// The names of users or roles.
    Names(Vec<String>),
    /// The permissions of a role.
    Permissions(Vec<Permission>),
}

/// The errors of authentication, of permission checks, and of requests about users and roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The user `root` does not exist.
    NoRootUser,
    /// The user `root` does not have the role `root`.
    NoRootRole,
    /// The user already exists.
    UserExists,
    /// The user name is empty, or the request is not authenticated.
    NoUserName,
    /// The user does not exist.
    UserNotFound,
    /// The role already exists.
    RoleExists,
    /// The role name is empty.
    NoRoleName,
    /// The role does not exist.
    RoleNotFound,
    /// The user name or the password is wrong.
    WrongPassword,
    /// A password was given for a user without one, or its hash is invalid.
    PasswordNotWanted,
    /// No permission was given.
    NoPermission,
    /// The user does not have the permission.
    PermissionDenied,
    /// The role is not granted to the user.
    RoleNotGranted,
    /// The permission is not granted to the role.
    PermissionNotGranted,
    /// Authentication is not enabled.
    NotEnabled,
    /// The token is unknown or has expired.
    InvalidToken,
    /// The change would lock out all users, or the permission's range is empty.
    InvalidManagement,
    /// Users or roles have changed since the user was authenticated.
    OldRevision,
}
