//! Authentication and authorization: users, roles and permissions.
//!
//! ```text
//!   Request ──► apply ──► users, roles ──► rights, recomputed for the users concerned
//!                                            │
//!   Identity, Command ──────────────► permit ┴─► permitted or denied
//! ```
//!
//! Users, roles and the authentication setting are part of the replicated state. The permission for
//! a write is checked when its entry is applied, against the state at that entry and the user that
//! the entry names, so that all members reach the same decision. The permission for a read is
//! checked against the view that it reads. Passwords are verified outside the core: it receives
//! only hashes, and the names of users whose password was correct.

mod apply;
mod inverted;
mod permit;
mod rights;
mod sorting;
mod tokens;

pub use crate::command::auth::{
    Access, AuthReply, Denial, Identity, Permission, Request, SimpleToken,
};
pub use permit::Use;
pub use tokens::{Token, Tokens};

use crate::basics::code::{Code, Reader, Writer};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use rights::Rights;

/// The name of the user that must exist before authentication can be enabled, and of the role that
/// permits everything.
pub const ROOT: &str = "root";

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The bcrypt hash of the password; empty if there is none.
    pub hash: Bytes,
    /// Whether the user can authenticate only with a certificate. `None` in data from etcd before
    /// 3.4.
    pub no_password: Option<bool>,
    /// The names of the user's roles, ascending.
    pub roles: Vec<String>,
}

code!(struct User { hash, no_password, roles });

/// The permissions of a role, ordered by key.
pub type Role = Vec<Permission>;

/// Users, roles and the authentication setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    /// `None` until authentication was enabled for the first time.
    enabled: Option<bool>,
    /// The auth revision, which counts the changes. An identity that was established before the
    /// last change is no longer valid.
    revision: u64,
    users: Arc<BTreeMap<String, User>>,
    roles: Arc<BTreeMap<String, Role>>,
    /// The combined permissions of each user. They are derived from users and roles alone. If
    /// members cached them at different moments, they could decide differently about the same entry
    /// (etcd issue 14571).
    rights: BTreeMap<Arc<str>, Arc<Rights>>,
}

impl Default for Auth {
    /// etcd counts the creation of its empty buckets as the first change.
    fn default() -> Auth {
        Auth::new(None, 1, BTreeMap::new(), BTreeMap::new())
    }
}

impl Auth {
    /// Restores users and roles from their stored parts.
    #[doc(hidden)]
    #[must_use]
    pub fn new(
        enabled: Option<bool>,
        revision: u64,
        users: BTreeMap<String, User>,
        roles: BTreeMap<String, Role>,
    ) -> Auth {
        let rights = BTreeMap::new();
        let (users, roles) = (Arc::new(users), Arc::new(roles));
        let mut auth = Auth { enabled, revision, users: Arc::clone(&users), roles, rights };
        if !mutant!(RightsNotRestored) {
            auth.derive_rights(users.keys().map(String::as_str));
        }
        auth
    }

    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled == Some(true)
    }

    /// The authentication setting; `None` if authentication was never enabled.
    #[doc(hidden)]
    #[must_use]
    pub fn enabled(&self) -> Option<bool> {
        self.enabled
    }

    /// The auth revision, which counts the changes from 1.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The users, by name.
    #[must_use]
    pub fn users(&self) -> &BTreeMap<String, User> {
        &self.users
    }

    /// The roles, by name.
    #[must_use]
    pub fn roles(&self) -> &BTreeMap<String, Role> {
        &self.roles
    }

    /// Combines the permissions of these users anew. Users with the same roles share the result, since a role may have
    /// thousands of holders.
    fn derive_rights<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let mut by_roles = BTreeMap::new();
        for name in names {
            let Some(user) = self.users.get(name) else {
                self.rights.remove(name);
                continue;
            };
            let derive = || Arc::new(Rights::of(user, &self.roles));
            let rights = by_roles.entry(&user.roles).or_insert_with(derive);
            self.rights.insert(name.into(), Arc::clone(rights));
        }
    }
}

impl Code for Auth {
    fn encode(&self, out: &mut Writer) {
        let Auth { enabled, revision, users, roles, rights: _ } = self;
        enabled.encode(out);
        revision.encode(out);
        users.encode(out);
        roles.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<Auth> {
        let (enabled, revision) = Code::decode(from)?;
        let (users, roles) = Code::decode(from)?;
        Some(Auth::new(enabled, revision, users, roles))
    }
}
