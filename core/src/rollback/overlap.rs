//! Compares a member's state with etcd's database where their histories overlap. Equal logs do not prove equal
//! results: etcd may have executed an entry differently, and its database has no checksums.

use crate::basics::{Index, Revision};
use crate::store::Checkpoint;
use crate::store::auth::{Auth, Role};
use crate::store::lease::LeaseRecord;
use crate::store::mvcc::{KvView, Stored, record};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;

/// The first committed data in which two copies differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Divergence {
    /// They belong to different members or clusters.
    Member,
    /// An entry of the log.
    Entry(Index),
    /// The changes of keys at a revision.
    Revision(i64),
    /// Users or roles.
    Auth,
    /// The set of leases.
    Leases,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Divergence::Member => f.write_str("the id of the member or its cluster"),
            Divergence::Entry(index) => write!(f, "committed entry {}", index.0),
            Divergence::Revision(revision) => write!(f, "revision {revision}"),
            Divergence::Auth => f.write_str("users or roles"),
            Divergence::Leases => f.write_str("leases"),
        }
    }
}

/// What is compared of a database, besides the versions of its keys.
#[derive(Debug)]
pub struct DatabaseOutline {
    /// Its last entry, which may be before or after that of the other state.
    pub index: Index,
    /// The compacted revision.
    pub compacted: i64,
    /// Users and roles.
    pub auth: Auth,
    /// The leases.
    pub leases: Vec<LeaseRecord>,
}

/// Checks that a state and a database can be two points of one history. `versions` are the database's, in order:
/// the revision, whether it is a tombstone, and the record.
///
/// # Errors
///
/// Where they differ.
pub fn compare_overlap<'a>(
    own: &Checkpoint,
    database: &DatabaseOutline,
    versions: impl Iterator<Item = (Revision, bool, &'a [u8])>,
) -> Result<(), Divergence> {
    let age = own.index.cmp(&database.index);
    compare_keys(&own.kv, age, database.compacted, versions)?;
    let is_auth_consistent = match own.auth.revision().cmp(&database.auth.revision()) {
        Ordering::Equal => {
            has_same_grants(&own.auth, &database.auth)
                && has_same_passwords(&own.auth, &database.auth)
        }
        order => order == age,
    };
    if !is_auth_consistent || age.is_eq() && own.auth.is_enabled() != database.auth.is_enabled() {
        return Err(Divergence::Auth);
    }
    // Leases have no history, and their times depend on each member's flags.
    let ids = |leases: &[LeaseRecord]| leases.iter().map(|it| it.lease).collect::<BTreeSet<_>>();
    if age.is_eq() && ids(&own.leases) != ids(&database.leases) {
        return Err(Divergence::Leases);
    }
    Ok(())
}

/// Merges both histories. One may lack a version only if it has compacted that, or ends before it.
fn compare_keys<'a>(
    own: &KvView,
    age: Ordering,
    compacted: i64,
    versions: impl Iterator<Item = (Revision, bool, &'a [u8])>,
) -> Result<(), Divergence> {
    let require = |holds: bool, revision| holds.then_some(()).ok_or(Divergence::Revision(revision));
    // A compaction removes the oldest versions first. So once the database has shown one that it could remove, it
    // cannot lack a later one that is current here.
    let mut may_lack_current = compacted > own.revision();
    let is_compacted = |version: &Stored, may_lack_current: bool| {
        let is_current =
            || own.get(record::key_of(&version.record)).as_ref() == Some(&version.record);
        version.revision.main <= compacted && (may_lack_current || !is_current())
    };
    // An empty record only marks the revision to which a restore has raised the store.
    let mut ours = own.records().filter(|version| !version.record.is_empty()).peekable();
    let mut reached = compacted.max(1);
    for (at, tombstone, record) in versions.filter(|(.., record)| !record.is_empty()) {
        reached = reached.max(at.main);
        if at.main > own.revision() {
            break;
        }
        while let Some(version) = ours.next_if(|version| version.revision < at) {
            require(is_compacted(&version, may_lack_current), version.revision.main)?;
        }
        let is_equal = |version: Stored| version.tombstone == tombstone && version.record == record;
        let same = ours.next_if(|version| version.revision == at);
        may_lack_current &= same.is_some() || tombstone;
        require(same.map_or(at.main <= own.compacted(), is_equal), at.main)?;
    }
    for version in ours.take_while(|version| version.revision.main <= reached) {
        require(is_compacted(&version, may_lack_current), version.revision.main)?;
    }
    let order = own.revision().cmp(&reached);
    require(order.is_eq() || order == age, own.revision().min(reached).saturating_add(1))
}

/// The order of permissions with equal keys depends on the version of Go that etcd was built with.
fn has_same_grants(one: &Auth, other: &Auth) -> bool {
    let covers = |one: &Role, other: &Role| one == other || other.iter().all(|it| one.contains(it));
    let mut roles = one.roles().values().zip(other.roles().values());
    let [users, other_users] =
        [one, other].map(|auth| auth.users().iter().map(|(name, user)| (name, &user.roles)));
    users.eq(other_users)
        && one.roles().keys().eq(other.roles().keys())
        && roles.all(|(one, other)| covers(one, other) && covers(other, one))
}

/// Since etcd 3.5 an entry carries the hash, so members do not salt their own.
fn has_same_passwords(one: &Auth, other: &Auth) -> bool {
    let mut users = one.users().values().zip(other.users().values());
    users.all(|(one, other)| one.hash == other.hash || one.hash.is_empty() || other.hash.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{LeaseId, NodeId, Term, Ticket};
    use crate::command::{Command, Entry, Payload, Proposal, Put};
    use crate::node::{EntryReplay, idle_config};
    use crate::store::auth::Request;
    use alloc::boxed::Box;
    use alloc::string::String;
    use alloc::sync::Arc;
    use bytes::Bytes;

    /// A letter puts that key, a capital adds that role, `!` compacts, `+` grants a lease, and `-` is refused.
    /// A digit adds a user with that password.
    fn state(history: &str) -> Arc<Checkpoint> {
        let mut replay = EntryReplay::of_member(&idle_config(NodeId(1), 7), None);
        for (step, index) in history.chars().zip(1..) {
            let command = Arc::new(match step {
                '!' => Command::Compact { revision: replay.revision(), physical: false },
                '+' => Command::Grant { lease: LeaseId(1), ttl: 9 },
                '-' => Command::Revoke { lease: LeaseId(2) },
                'A'..='Z' => Command::Auth(Box::new(Request::AddRole { role: step.into() })),
                '0'..='9' => Command::Auth(Box::new(Request::AddUser {
                    user: "user".into(),
                    hash: Some(String::from(step).into()),
                    no_password: false,
                })),
                key => Command::Put(Put {
                    key: String::from(key).into(),
                    value: Bytes::new(),
                    lease: LeaseId::NONE,
                    prev_kv: false,
                    ignore_value: false,
                    ignore_lease: false,
                }),
            });
            let proposal =
                Proposal { bytes: Bytes::new(), ticket: Ticket(index), command, by: None };
            let payload = Payload::Command(proposal);
            replay.apply(Entry { term: Term(1), index: Index(index), payload });
        }
        replay.state()
    }

    #[test]
    fn only_later_writes_and_compactions_explain_a_difference() {
        for (one, other, expected) in [
            ("", "ab", None),
            ("abA+", "abA+", None),
            ("ab", "abcA+", None),
            ("aab", "aab!", None),
            ("aab", "aabab!c", None),
            ("aa!b", "aa!bb!", None),
            ("ab", "ac", Some(Divergence::Revision(3))),
            ("ab", "a-", Some(Divergence::Revision(3))),
            ("ab", "a--", Some(Divergence::Revision(3))),
            ("abc", "a-cde!", Some(Divergence::Revision(3))),
            ("ab", "bb!", Some(Divergence::Revision(2))),
            ("aa!", "aa!ab!", None),
            ("aa!", "a--bcb!", Some(Divergence::Revision(3))),
            ("A", "B-", Some(Divergence::Auth)),
            ("A", "--", Some(Divergence::Auth)),
            ("1", "1a", None),
            ("1", "2", Some(Divergence::Auth)),
            ("+", "-", Some(Divergence::Leases)),
        ] {
            assert_eq!(compare(one, other), expected, "{one} and {other}");
            assert_eq!(compare(other, one).is_some(), expected.is_some(), "{other} and {one}");
        }
    }

    fn compare(own: &str, database: &str) -> Option<Divergence> {
        let Checkpoint { index, kv, auth, leases, .. } = Arc::unwrap_or_clone(state(database));
        let (compacted, auth) = (kv.compacted(), Arc::unwrap_or_clone(auth));
        let stored: Vec<Stored> = kv.records().collect();
        let versions = stored.iter().map(|it| (it.revision, it.tombstone, &it.record[..]));
        compare_overlap(&state(own), &DatabaseOutline { index, compacted, auth, leases }, versions)
            .err()
    }
}
