//! Compares two states, part by part.

use keel_core::Checkpoint;
use keel_core::command::{Keys, Range};
use keel_core::store::lease::LeaseRecord;
use keel_core::store::mvcc::{KvView, Store};
use std::fmt::Debug;

/// The shortest time to live with the default election timeout, in seconds. As in etcd, a member
/// raises a shorter one by its own timeout, which tools do not know.
const TTL_MIN: i64 = 2;

/// Compares every part of two states.
///
/// # Errors
///
/// The first part that differs.
pub(crate) fn same_state(expected: &Checkpoint, found: &Checkpoint) -> Result<(), String> {
    same_except_keys(expected, found)?;
    let (expected, found) = (compacted(&expected.kv)?, compacted(&found.kv)?);
    same_items("the history", expected.records(), found.records())?;
    same_items("the keys of leases", expected.leased(), found.leased())?;
    let all = Range::of(Keys::All);
    same("the keys", expected.range(&all), found.range(&all))?;
    // Sizes in bytes may differ: they include links between versions, which a way makes anew.
    let counts = |kv: &KvView| (kv.usage().keys, kv.usage().records);
    same("the numbers of keys and versions", counts(&expected), counts(&found))
}

/// Compares everything whose size does not follow that of the store.
pub(super) fn same_except_keys(expected: &Checkpoint, found: &Checkpoint) -> Result<(), String> {
    // Without `..`, so that a new part of the state has to be named here.
    let Checkpoint { index, term, lineage: _, kv, leases, alarms, cluster, auth, config } =
        expected;
    same("the last entry", (index, term), (&found.index, &found.term))?;
    same("the revision", kv.revision(), found.kv.revision())?;
    same("the compacted revision", kv.compacted(), found.kv.compacted())?;
    let raised = |lease: &LeaseRecord| LeaseRecord { ttl: lease.ttl.max(TTL_MIN), ..*lease };
    same_items("the leases", leases.iter().map(raised), found.leases.iter().map(raised))?;
    same("the alarms", alarms, &found.alarms)?;
    same("the members and versions", cluster, &found.cluster)?;
    same("the users and roles", auth, &found.auth)?;
    same("raft's configuration", config, &found.config)
}

/// A store after the end of its compactions: members remove old versions at their own pace.
fn compacted(kv: &KvView) -> Result<KvView, String> {
    if kv.unfinished_compaction().is_none() {
        return Ok(kv.clone());
    }
    let records = kv.records().map(|it| (it.revision, it.tombstone, it.record));
    Ok(Store::from_records(records, kv.revision(), kv.compacted())?.view())
}

pub(super) fn same<T: PartialEq + Debug>(part: &str, expected: T, found: T) -> Result<(), String> {
    match expected == found {
        true => Ok(()),
        false => Err(format!("{part}: {found:?}, not {expected:?}")),
    }
}

/// Names only the first item that differs.
fn same_items<T: PartialEq + Debug>(
    part: &str,
    expected: impl Iterator<Item = T>,
    mut found: impl Iterator<Item = T>,
) -> Result<(), String> {
    for item in expected {
        same(part, Some(item), found.next())?;
    }
    same(part, None, found.next())
}
