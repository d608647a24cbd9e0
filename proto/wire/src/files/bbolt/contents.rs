//! A member's state as etcd's buckets: the input of the writer.

use super::page::KEY_MAX;
use super::values::{
    ConfState, Downgrade, alarm_key, json, lease_item, member_key, member_value, revision_key,
};
use crate::messages::convert::auth::{role_item, user_item};
use bytes::Bytes;
use keel_core::command::AlarmKind;
use keel_core::members::Cluster;
use keel_core::store::auth::Auth;
use keel_core::store::lease::LeaseRecord;
use keel_core::store::{minor, mvcc};
use keel_core::{Checkpoint, Index, NodeId, Revision, Term};
use std::sync::Arc;

/// The version of the storage schema of these buckets.
const STORAGE_VERSION: &str = "3.7.0";
/// The version before, whose schema is the same.
const STORAGE_VERSION_BEFORE: &str = "3.6.0";
/// The last version that does not write its number into the database.
const STORAGE_VERSION_UNSTATED: &str = "3.5.0";

/// The version of the storage schema for a cluster: that of the cluster, if it is a known one.
#[must_use]
pub fn storage_version(cluster: &Cluster) -> &'static str {
    match minor(&cluster.version) {
        Some(version) if version < (3, 6) => STORAGE_VERSION_UNSTATED,
        Some((3, 6)) => STORAGE_VERSION_BEFORE,
        _ => STORAGE_VERSION,
    }
}

/// The version that a cluster's database states. There is none while a member may run 3.5: it would
/// keep the field, and the next version would refuse it or skip its migration.
#[must_use]
pub fn stated_version(cluster: &Cluster) -> Option<&'static str> {
    minor(&cluster.version).filter(|version| *version >= (3, 6)).map(|_| storage_version(cluster))
}

/// Checks that a database can hold all users and roles. Earlier releases took longer names.
///
/// # Errors
///
/// Names the command that makes snapshots possible again.
pub fn check_names(auth: &Auth) -> Result<(), String> {
    let users = auth.users().keys().map(|name| ("user", name));
    let mut all = users.chain(auth.roles().keys().map(|name| ("role", name)));
    let Some((kind, name)) = all.find(|(_, name)| name.len() > KEY_MAX) else { return Ok(()) };
    let (start, len) = (name.chars().take(16).collect::<String>(), name.len());
    Err(format!(
        "no snapshot can hold the {kind} {start:?}..., whose name has {len} bytes, more than \
         {KEY_MAX}: remove it with `etcdctl {kind} delete`"
    ))
}

/// The items of a bucket, in strictly ascending order of their keys.
pub type Items = Box<dyn Iterator<Item = (Bytes, Bytes)> + Send>;

/// A bucket to write.
pub struct Bucket {
    /// Its name.
    pub name: Bytes,
    /// Returns its items in strictly ascending order of their keys: called twice, with equal
    /// results.
    pub items: Box<dyn Fn() -> Items + Send>,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bucket").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A member's whole state as of one log entry.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The key-value store.
    pub kv: mvcc::KvView,
    /// The index of the last applied entry.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The raft configuration.
    pub conf_state: ConfState,
    /// The leases, in any order.
    pub leases: Vec<LeaseRecord>,
    /// The raised alarms.
    pub alarms: Arc<Vec<(NodeId, AlarmKind)>>,
    /// The members and the cluster version.
    pub cluster: Arc<Cluster>,
    /// The removed members, whose ids can never be used again.
    pub removed: Vec<NodeId>,
    /// The downgrade in progress.
    pub downgrade: Option<Downgrade>,
    /// Users and roles.
    pub auth: Arc<Auth>,
}

impl Contents {
    /// The state in a checkpoint.
    #[must_use]
    pub fn of(checkpoint: &Checkpoint) -> Contents {
        Contents {
            kv: checkpoint.kv.clone(),
            index: checkpoint.index,
            term: checkpoint.term,
            conf_state: ConfState::of(&checkpoint.config),
            leases: checkpoint.leases.clone(),
            alarms: checkpoint.alarms.clone(),
            cluster: checkpoint.cluster.clone(),
            removed: checkpoint.cluster.removed.iter().copied().collect(),
            downgrade: checkpoint
                .cluster
                .downgrade
                .as_ref()
                .map(|target| Downgrade { target: target.clone(), enabled: !target.is_empty() }),
            auth: checkpoint.auth.clone(),
        }
    }

    /// All of etcd's buckets, ordered by name. Empty ones are included. Unlike an [export](super::export), they
    /// do not verify the store's checksums.
    #[must_use]
    pub fn into_buckets(self) -> Vec<Bucket> {
        let kv = self.kv.clone();
        self.buckets_with(history(move || kv.records()))
    }

    /// The same, but the keys end before a damaged chunk. The caller has to ask the store whether they have.
    pub(super) fn into_verified_buckets(self) -> Vec<Bucket> {
        let kv = self.kv.clone();
        self.buckets_with(history(move || kv.verified_records().map_while(Result::ok)))
    }

    fn buckets_with(self, history: Bucket) -> Vec<Bucket> {
        let meta = self.meta();
        let alarms = self.alarms.iter().map(|(member, kind)| (alarm_key(*member, *kind), EMPTY));
        let members = self.cluster.members.iter();
        let members = members.map(|(id, member)| (member_key(*id), member_value(*id, member)));
        let removed = self.removed.iter().map(|id| (member_key(*id), REMOVED));
        vec![
            listed("alarm", alarms.collect()),
            listed("auth", auth(&self.auth)),
            listed("authRoles", self.auth.roles().iter().map(role_item).collect()),
            listed("authUsers", self.auth.users().iter().map(user_item).collect()),
            listed("cluster", cluster(&self.cluster.version, self.downgrade.as_ref())),
            history,
            leases(self.leases),
            listed("members", members.collect()),
            listed("members_removed", removed.collect()),
            listed("meta", meta),
        ]
    }

    fn meta(&self) -> Vec<(Bytes, Bytes)> {
        let mut meta = vec![
            ("confState", json(&self.conf_state)),
            ("consistent_index", big_endian(self.index.0)),
            ("term", big_endian(self.term.0)),
        ];
        if let Some(version) = stated_version(&self.cluster) {
            meta.push(("storageVersion", Bytes::from_static(version.as_bytes())));
        }
        // etcd removes the versions between both, which this state still holds.
        let scheduled = self.kv.compacted();
        let finished = self.kv.unfinished_compaction().map_or(scheduled, |it| it.previous);
        for (name, main) in [("scheduledCompactRev", scheduled), ("finishedCompactRev", finished)] {
            if main >= 0 {
                meta.push((name, revision_key(Revision { main, sub: 0 }, false)));
            }
        }
        named(meta)
    }
}

const EMPTY: Bytes = Bytes::new();
const REMOVED: Bytes = Bytes::from_static(b"removed");

fn auth(auth: &Auth) -> Vec<(Bytes, Bytes)> {
    // etcd writes the revision from the start, but the flag only once auth was enabled.
    let mut items = vec![("authRevision", big_endian(auth.revision()))];
    if let Some(enabled) = auth.enabled() {
        items.push(("authEnabled", Bytes::copy_from_slice(&[u8::from(enabled)])));
    }
    named(items)
}

fn cluster(version: &str, downgrade: Option<&Downgrade>) -> Vec<(Bytes, Bytes)> {
    let mut items = Vec::new();
    if !version.is_empty() {
        items.push(("clusterVersion", Bytes::copy_from_slice(version.as_bytes())));
    }
    if let Some(downgrade) = downgrade {
        items.push(("downgrade", json(downgrade)));
    }
    named(items)
}

fn named(items: Vec<(&'static str, Bytes)>) -> Vec<(Bytes, Bytes)> {
    items.into_iter().map(|(key, value)| (Bytes::from_static(key.as_bytes()), value)).collect()
}

fn listed(name: &'static str, mut items: Vec<(Bytes, Bytes)>) -> Bucket {
    items.sort();
    let items: Arc<[(Bytes, Bytes)]> = items.into();
    let run = move || -> Items {
        let items = items.clone();
        Box::new((0..items.len()).map(move |i| items[i].clone()))
    };
    Bucket { name: Bytes::from_static(name.as_bytes()), items: Box::new(run) }
}

fn history<I>(records: impl Fn() -> I + Send + 'static) -> Bucket
where
    I: Iterator<Item = mvcc::Stored> + Send + 'static,
{
    let run = move || -> Items {
        Box::new(records().map(|one| (revision_key(one.revision, one.tombstone), one.record)))
    };
    Bucket { name: Bytes::from_static(b"key"), items: Box::new(run) }
}

fn leases(mut leases: Vec<LeaseRecord>) -> Bucket {
    // In the order of the keys' bytes: negative ids come last.
    leases.sort_by_key(|record| record.lease.0.to_be_bytes());
    let leases: Arc<[LeaseRecord]> = leases.into();
    let run = move || -> Items {
        let leases = leases.clone();
        Box::new((0..leases.len()).map(move |i| lease_item(&leases[i])))
    };
    Bucket { name: Bytes::from_static(b"lease"), items: Box::new(run) }
}

fn big_endian(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}
