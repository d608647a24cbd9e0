//! Permission checks.

use super::rights::{Rights, Spans};
use super::{Auth, ROOT};
use crate::basics::LeaseId;
use crate::basics::limits::STEP_KEYS;
use crate::basics::steps::Pace;
use crate::command::auth::{Denial, Identity, Request};
use crate::command::{Command, Delete, Keys, Op, Put, Txn};
use crate::store::lease::Lessor;
use crate::store::mvcc::LeasedKeys;
use alloc::string::String;
use bytes::Bytes;

/// A client's use of leases that is not replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Renew a lease. Requires write permission for its keys.
    Renew(LeaseId),
    /// List the keys of a lease. Requires read permission for them.
    Keys(LeaseId),
    /// List all leases. Requires read permission for the keys of all leases.
    List,
}

code!(enum Use { 1 Renew(lease), 2 Keys(lease), 3 List });

/// The identity of requests without authentication. An identity with revision zero is treated like
/// this one.
static ANONYMOUS: Identity = Identity { user: String::new(), revision: 0 };

impl Auth {
    /// Checks the permission for a command when its entry is applied.
    ///
    /// # Errors
    ///
    /// The reason for the denial.
    #[doc(hidden)]
    pub fn permit(
        &self,
        by: Option<&Identity>,
        command: &Command,
        leases: &Lessor,
    ) -> Result<(), Denial> {
        if !self.is_enabled() {
            return Ok(());
        }
        let by = by.unwrap_or(&ANONYMOUS);
        match command {
            Command::Put(put) => self.permit_put(by, put, leases),
            Command::Delete(delete) => {
                self.permit_write(by, &delete.keys)?;
                if delete.prev_kv { self.permit_read(by, &delete.keys) } else { Ok(()) }
            }
            Command::Txn(txn) => self.permit_txn(by, txn, leases),
            Command::Revoke { lease } => self.permit_lease(by, *lease, leases),
            Command::Range(range) => self.permit_read(by, &range.keys),
            Command::Auth(request) => self.permit_request(by, request),
            // Either the member that received the request has checked it, or a member proposes the
            // command itself.
            Command::Compact { .. }
            | Command::Grant { .. }
            | Command::Checkpoint(_)
            | Command::Alarm { .. }
            | Command::Publish { .. }
            | Command::ClusterVersion(_)
            | Command::Downgrade { .. } => Ok(()),
        }
    }

    /// Checks the permission to read a range.
    ///
    /// # Errors
    ///
    /// The reason for the denial.
    pub fn permit_range(&self, by: Option<&Identity>, keys: &Keys) -> Result<(), Denial> {
        if self.is_enabled() { self.permit_read(by.unwrap_or(&ANONYMOUS), keys) } else { Ok(()) }
    }

    /// Checks the permission for a read-only transaction.
    ///
    /// # Errors
    ///
    /// The reason for the denial.
    pub fn permit_reads(&self, by: Option<&Identity>, txn: &Txn) -> Result<(), Denial> {
        if !self.is_enabled() {
            return Ok(());
        }
        // A read-only transaction attaches no keys to leases, so an empty lessor suffices.
        self.permit_txn(by.unwrap_or(&ANONYMOUS), txn, &Lessor::new(0, false))
    }

    /// Checks that the user has the root role.
    ///
    /// # Errors
    ///
    /// The reason for the denial.
    #[doc(hidden)]
    pub fn permit_all(&self, by: Option<&Identity>) -> Result<(), Denial> {
        if self.is_enabled() { self.permit_root(by.unwrap_or(&ANONYMOUS)) } else { Ok(()) }
    }

    pub(crate) fn permit_use(
        &self,
        by: Option<&Identity>,
        what: Use,
        leases: &Lessor,
    ) -> Result<(), Denial> {
        let Some(by) = self.user_to_check(by)? else { return Ok(()) };
        match what {
            Use::Renew(lease) => self.permit_lease(by, lease, leases),
            Use::Keys(lease) => self.permit_keys_of(by, lease, leases, |rights| &rights.read),
            Use::List => unreachable!("a list is checked in steps"),
        }
    }

    /// Checks [`Use::List`], which needs the permission to read the keys of all leases.
    pub(crate) async fn permit_list(
        &self,
        by: Option<&Identity>,
        keys: &LeasedKeys,
        pace: &mut Pace,
    ) -> Result<(), Denial> {
        /// A check costs about a quarter of a visit to a version.
        const KEYS_PER_STEP: usize = 4 * STEP_KEYS;
        let Some(by) = self.user_to_check(by)? else { return Ok(()) };
        for (key, nth) in keys.all().zip(1_usize..) {
            self.permit_read(by, &single_key(key))?;
            if nth.is_multiple_of(KEYS_PER_STEP) {
                pace.end_step().await;
            }
        }
        Ok(())
    }

    /// `None` if the caller may use all leases.
    fn user_to_check<'a>(&self, by: Option<&'a Identity>) -> Result<Option<&'a Identity>, Denial> {
        if !self.is_enabled() || self.permit_root(by.unwrap_or(&ANONYMOUS)).is_ok() {
            return Ok(None);
        }
        by.filter(|by| **by != ANONYMOUS).map(Some).ok_or(Denial::NoUserName)
    }

    fn permit_put(&self, by: &Identity, put: &Put, leases: &Lessor) -> Result<(), Denial> {
        let key = single_key(&put.key);
        self.permit_write(by, &key)?;
        // Attaching a key to a lease requires the same permission as revoking the lease.
        self.permit_lease(by, put.lease, leases)?;
        if put.prev_kv { self.permit_read(by, &key) } else { Ok(()) }
    }

    /// Both lists are checked, whichever is executed.
    fn permit_txn(&self, by: &Identity, txn: &Txn, leases: &Lessor) -> Result<(), Denial> {
        txn.compares.iter().try_for_each(|compare| self.permit_read(by, &compare.keys))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => self.permit_read(by, &range.keys),
            Op::Put(put) => self.permit_put(by, put, leases),
            Op::Delete(Delete { keys, prev_kv }) => {
                if *prev_kv {
                    self.permit_read(by, keys)?;
                }
                self.permit_write(by, keys)
            }
            Op::Txn(txn) => self.permit_txn(by, txn, leases),
        })
    }

    /// Using a lease requires write permission for all its keys.
    fn permit_lease(&self, by: &Identity, lease: LeaseId, leases: &Lessor) -> Result<(), Denial> {
        if self.permit_root(by).is_ok() {
            return Ok(());
        }
        self.permit_keys_of(by, lease, leases, |rights| &rights.write)
    }

    /// As in etcd, a lease without keys needs no valid identity.
    fn permit_keys_of(
        &self,
        by: &Identity,
        lease: LeaseId,
        leases: &Lessor,
        access: fn(&Rights) -> &Spans,
    ) -> Result<(), Denial> {
        if leases.count_keys(lease) == 0 {
            return Ok(());
        }
        let first_from = |from: &Bytes| leases.first_key_from(lease, from);
        self.permit_keys(by, |rights| access(rights).contains_each(first_from))
    }

    fn permit_request(&self, by: &Identity, request: &Request) -> Result<(), Denial> {
        match request {
            Request::Status | Request::Authenticate { .. } => Ok(()),
            Request::GetUser { user } if *user == by.user => Ok(()),
            Request::GetRole { role } if self.has_role(&by.user, role) => Ok(()),
            _ => self.permit_root(by),
        }
    }

    fn has_role(&self, user: &str, role: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.iter().any(|one| one == role))
    }

    /// As in etcd, the auth revision is not checked for the root role.
    fn permit_root(&self, by: &Identity) -> Result<(), Denial> {
        if by.user.is_empty() {
            return Err(Denial::NoUserName);
        }
        let user = self.users.get(&by.user).ok_or(Denial::UserNotFound)?;
        let root = user.roles.iter().any(|role| role == ROOT);
        if root { Ok(()) } else { Err(Denial::PermissionDenied) }
    }

    fn permit_read(&self, by: &Identity, keys: &Keys) -> Result<(), Denial> {
        self.permit_keys(by, |rights| rights.read.contains_all(keys))
    }

    fn permit_write(&self, by: &Identity, keys: &Keys) -> Result<(), Denial> {
        self.permit_keys(by, |rights| rights.write.contains_all(keys))
    }

    fn permit_keys(&self, by: &Identity, held: impl Fn(&Rights) -> bool) -> Result<(), Denial> {
        if by.revision == 0 {
            return Err(Denial::NoUserName);
        }
        if by.revision < self.revision {
            return Err(Denial::OldRevision);
        }
        let rights = self.rights.get(by.user.as_str());
        let permitted = rights.is_some_and(|rights| rights.root || held(rights));
        if permitted { Ok(()) } else { Err(Denial::PermissionDenied) }
    }
}

fn single_key(key: &Bytes) -> Keys {
    Keys::One(key.clone())
}
