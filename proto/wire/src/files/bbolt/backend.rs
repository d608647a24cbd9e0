//! The meaning of etcd's buckets, for readers of a database.

use super::values::{
    ConfState, Downgrade, STORAGE_VERSION, read_alarm, read_lease, read_member, read_member_key,
    read_revision, read_u64, require_readable,
};
use super::{Damage, Db, Item, ItemIter, Tree};
use crate::messages::convert::auth::{read_role, read_user};
use bytes::Bytes;
use keel_core::command::AlarmKind;
use keel_core::members::Member;
use keel_core::store::auth::Auth;
use keel_core::store::lease::LeaseRecord;
use keel_core::store::mvcc::Store;
use keel_core::{Index, NodeId, Revision, Term};
use std::collections::BTreeMap;

/// A member's database, read by its meaning. A missing bucket counts as empty.
#[derive(Clone, Copy, Debug)]
pub struct Backend<'a> {
    db: Db<'a>,
}

impl<'a> Backend<'a> {
    /// Opens a database file without a trailer.
    ///
    /// # Errors
    /// The file is not a valid database.
    pub fn open(bytes: &'a [u8]) -> Result<Backend<'a>, Damage> {
        Ok(Backend { db: Db::open(bytes)? })
    }

    /// The file's pages and buckets.
    #[must_use]
    pub fn db(&self) -> Db<'a> {
        self.db
    }

    /// All versions of keys that are still stored, ordered by revision.
    ///
    /// # Errors
    /// The root is damaged; damage in the bucket itself is returned by the iterator.
    pub fn records(&self) -> Result<Records<'a>, Damage> {
        Ok(Records { items: self.db.bucket(b"key")?.map(|bucket| bucket.items()) })
    }

    /// The revision up to which the history is compacted, even if the compaction was not finished;
    /// -1 if there was none.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn compacted(&self) -> Result<i64, Damage> {
        Ok(self.scheduled_compaction()?.max(self.finished_compaction()?).unwrap_or(-1))
    }

    /// The key-value store. A compaction that etcd had scheduled and not finished is finished in
    /// it.
    ///
    /// # Errors
    /// A bucket is damaged, or its content is impossible in a store.
    pub fn store(&self) -> Result<Store, Damage> {
        let promised = self.compacted()?;
        let mut fault = None;
        let sound =
            self.records()?.map_while(|record| record.map_err(|why| fault = Some(why)).ok());
        let sound = sound.map(|(at, gone, bytes)| (at, gone, Bytes::copy_from_slice(bytes)));
        let store = Store::from_records(sound, 1, promised);
        match fault {
            Some(damage) => Err(damage),
            None => store.map_err(|why| Damage { at: 0, why }),
        }
    }

    /// The leases, ordered by the bytes of their ids.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn leases(&self) -> Result<Vec<LeaseRecord>, Damage> {
        self.all(b"lease", |item| {
            let lease = read_lease(item.value)?;
            (item.key == lease.lease.0.to_be_bytes()).then_some(lease)
        })
    }

    /// The raised alarms.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn alarms(&self) -> Result<Vec<(NodeId, AlarmKind)>, Damage> {
        let alarms = self.all(b"alarm", |item| read_alarm(item.key))?;
        Ok(alarms.into_iter().flatten().collect())
    }

    /// The members of the cluster.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn members(&self) -> Result<BTreeMap<NodeId, Member>, Damage> {
        let members = self.all(b"members", |item| {
            let (id, member) = read_member(item.value)?;
            (read_member_key(item.key) == Some(id)).then_some((id, member))
        })?;
        Ok(members.into_iter().collect())
    }

    /// The removed members of the cluster.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn removed(&self) -> Result<Vec<NodeId>, Damage> {
        self.all(b"members_removed", |item| read_member_key(item.key))
    }

    /// The cluster version; empty if it was not decided.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn cluster_version(&self) -> Result<String, Damage> {
        let read = |value: &[u8]| String::from_utf8(value.to_vec()).ok();
        Ok(self.one(b"cluster", b"clusterVersion", read)?.unwrap_or_default())
    }

    /// The downgrade in progress, if there is one.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn downgrade(&self) -> Result<Option<Downgrade>, Damage> {
        self.one(b"cluster", b"downgrade", |value| serde_json::from_slice(value).ok())
    }

    /// The index of the last log entry that is applied in the database; zero before the first.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn index(&self) -> Result<Index, Damage> {
        Ok(Index(self.one(b"meta", b"consistent_index", read_u64)?.unwrap_or(0)))
    }

    /// That entry's term; zero if a version before 3.5 wrote the file.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn term(&self) -> Result<Term, Damage> {
        Ok(Term(self.one(b"meta", b"term", read_u64)?.unwrap_or(0)))
    }

    /// The raft configuration, if the file has one. A file that was restored from a snapshot still
    /// has that of its original cluster, so the log's configuration takes precedence.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn conf_state(&self) -> Result<Option<ConfState>, Damage> {
        self.one(b"meta", b"confState", |value| serde_json::from_slice(value).ok())
    }

    /// The revision of the last scheduled compaction. If it is above
    /// [`finished_compaction`](Self::finished_compaction), some versions below it are still stored.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn scheduled_compaction(&self) -> Result<Option<i64>, Damage> {
        self.one(b"meta", b"scheduledCompactRev", read_main)
    }

    /// The revision of the last finished compaction.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn finished_compaction(&self) -> Result<Option<i64>, Damage> {
        self.one(b"meta", b"finishedCompactRev", read_main)
    }

    /// The version of the storage schema, which 3.6 and later write.
    ///
    /// # Errors
    /// The bucket is damaged.
    pub fn storage_version(&self) -> Result<Option<String>, Damage> {
        self.one(b"meta", STORAGE_VERSION, |value| String::from_utf8(value.to_vec()).ok())
    }

    /// Users and roles.
    ///
    /// # Errors
    /// A bucket is damaged.
    pub fn auth(&self) -> Result<Auth, Damage> {
        let enabled = |value: &[u8]| match value {
            [] | [0] => Some(false),
            [1] => Some(true),
            _ => None,
        };
        let enabled = self.one(b"auth", b"authEnabled", enabled)?;
        // Without a revision, etcd begins with the first.
        let revision = self.one(b"auth", b"authRevision", read_u64)?.unwrap_or_default().max(1);
        let users = self.all(b"authUsers", |item| read_user(item.key, item.value))?;
        let roles = self.all(b"authRoles", |item| read_role(item.key, item.value))?;
        let (users, roles) = (users.into_iter().collect(), roles.into_iter().collect());
        Ok(Auth::new(enabled, revision, users, roles))
    }

    /// All items of a bucket.
    fn all<T>(
        &self,
        bucket: &[u8],
        read: impl Fn(&Item<'a>) -> Option<T>,
    ) -> Result<Vec<T>, Damage> {
        let items = self.db.bucket(bucket)?.into_iter().flat_map(|bucket: Tree<'a>| bucket.items());
        items
            .map(|item| {
                let item = item?;
                require_readable(read(&item), item.at, "an item that etcd does not write")
            })
            .collect()
    }

    /// One item of a bucket.
    fn one<T>(
        &self,
        bucket: &[u8],
        key: &[u8],
        read: impl Fn(&'a [u8]) -> Option<T>,
    ) -> Result<Option<T>, Damage> {
        let Some(bucket) = self.db.bucket(bucket)? else { return Ok(None) };
        let Some(item) = bucket.find(key)? else { return Ok(None) };
        require_readable(read(item.value), item.at, "a value that etcd does not write").map(Some)
    }
}

fn read_main(value: &[u8]) -> Option<i64> {
    read_revision(value).map(|(revision, _)| revision.main)
}

/// The stored versions of keys, ordered by revision: the revision, whether it is a tombstone, and
/// the encoded `mvccpb.KeyValue`. Ends after the first damage.
///
/// A version without any bytes is no key: a restore with a raised revision writes one to mark that
/// revision, and it counts in hashes.
#[derive(Debug)]
pub struct Records<'a> {
    items: Option<ItemIter<'a>>,
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<(Revision, bool, &'a [u8]), Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        let read = |item: Item<'a>| {
            let revision = read_revision(item.key);
            let (revision, tombstone) =
                require_readable(revision, item.at, "a key that is not a revision")?;
            Ok((revision, tombstone, item.value))
        };
        let item = self.items.as_mut()?.next()?.and_then(read);
        if item.is_err() {
            self.items = None;
        }
        Some(item)
    }
}
