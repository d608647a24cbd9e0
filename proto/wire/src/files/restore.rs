//! Restores a member's state from an etcd database.

use super::bbolt::{Backend, strip};
use super::{FileError, Spill};
use futures_lite::future::yield_now;
use keel_core::members::Cluster;
use keel_core::store::mvcc::{Import, Store};
use keel_core::{Checkpoint, Restored, Revision};
use std::io;

/// How much is done at a time.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// Records that are read between two yields: see `runtime/yielding.rs`.
    step: usize,
    /// Bytes of the restored chunks that stay on the heap, at most, not counting the last chunk.
    heap_bytes: usize,
}

/// Records in a chunk.
const CHUNK_RECORDS: usize = 64;
/// Beside clients and peers.
const SERVING: Pace = Pace { step: 64, heap_bytes: 1024 * 1024 };
/// On a thread of its own. Every spill may wait for another thread, which takes long on a busy machine.
const ALONE: Pace = Pace { step: 1 << 14, heap_bytes: 8 * 1024 * 1024 };

/// Makes the list of members and the raft configuration agree. A database of an early 3.5 release may
/// still list removed members, and list promoted ones as learners: that release kept a second list
/// elsewhere, and read that one. But who is not in the list was never added.
pub fn reconcile_members(state: &mut Restored) {
    let (cluster, config) = (&mut state.cluster, &state.config);
    if config.voters.is_empty() {
        return;
    }
    let known = config.everybody();
    let gone = cluster.members.extract_if(.., |id, _| !known.contains(id)).map(|(id, _)| id);
    cluster.removed.extend(gone);
    for id in &config.voters {
        if let Some(member) = cluster.members.get_mut(id) {
            member.learner = false;
        }
    }
    state.config = state.cluster.mended(&state.config);
}

/// Restores the state from a file of `Maintenance.Snapshot`: a database and its hash.
///
/// # Errors
///
/// The file is damaged or cut short, or the spill fails.
pub async fn snapshot(
    cluster_id: u64,
    file: &[u8],
    spill: &mut dyn Spill,
) -> Result<Restored, FileError> {
    let database = strip(file)?;
    let database = database.ok_or("the snapshot is truncated")?;
    restore_database(cluster_id, database, 0, spill).await
}

/// Restores everything from a database, as [`restore_database`] does, on a thread that serves clients and
/// peers meanwhile: no step takes long, but all together take longer.
pub async fn restore_while_serving(
    cluster_id: u64,
    database: &[u8],
    spill: &mut dyn Spill,
) -> Result<Restored, FileError> {
    let import = (Import::new(), SERVING);
    restore(cluster_id, &Backend::open(database)?, 0, spill, import).await
}

/// Restores everything from a database without a trailer. With `raise` above zero the revision is
/// raised by that much and everything before is compacted, so that clients that have seen a later
/// state than this one never see a revision twice.
///
/// # Errors
///
/// The database is damaged, or the spill fails.
pub async fn restore_database(
    cluster_id: u64,
    database: &[u8],
    raise: u64,
    spill: &mut dyn Spill,
) -> Result<Restored, FileError> {
    let import = (Import::indexed_at_end(), ALONE);
    restore(cluster_id, &Backend::open(database)?, raise, spill, import).await
}

async fn restore(
    cluster_id: u64,
    backend: &Backend<'_>,
    raise: u64,
    spill: &mut dyn Spill,
    import: (Import, Pace),
) -> Result<Restored, FileError> {
    let records = backend.records()?.map(|record| Ok(record?));
    let revisions = (0, backend.finished_compaction()?.unwrap_or(-1), backend.compacted()?);
    let store = add(import, records, revisions, raise, spill).await?;
    // The database has negative ids last, and a checkpoint has them first.
    let mut leases = backend.leases()?;
    leases.sort_by_key(|record| record.lease);
    Ok(Restored {
        index: backend.index()?,
        term: backend.term()?,
        store,
        leases,
        alarms: backend.alarms()?,
        cluster: cluster(cluster_id, backend)?,
        auth: backend.auth()?,
        config: backend.conf_state()?.unwrap_or_default().config(),
    })
}

/// The members and versions in a database.
///
/// # Errors
///
/// The database is damaged.
pub fn cluster(id: u64, backend: &Backend<'_>) -> Result<Cluster, FileError> {
    let downgrade = backend.downgrade()?;
    Ok(Cluster {
        id,
        members: backend.members()?,
        removed: backend.removed()?.into_iter().collect(),
        version: backend.cluster_version()?,
        downgrade: downgrade.map(|job| if job.enabled { job.target } else { String::new() }),
        desired: None,
    })
}

/// The same state with a higher revision, before which everything is compacted, as
/// [`restore_database`] makes it.
///
/// # Errors
///
/// The revision would be too high, or the spill fails.
pub async fn raised(
    state: &Checkpoint,
    raise: u64,
    spill: &mut dyn Spill,
) -> Result<Checkpoint, FileError> {
    let records = state.kv.verified_records().map(|stored| {
        let stored = stored.map_err(|damage| damage.to_string())?;
        Ok((stored.revision, stored.tombstone, stored.record))
    });
    let (revision, compacted) = (state.kv.revision(), state.kv.compacted());
    let revisions = (revision, compacted, compacted);
    let store = add((Import::indexed_at_end(), ALONE), records, revisions, raise, spill).await?;
    Ok(Checkpoint { kv: store.view(), ..state.clone() })
}

/// Adds all records to an import, and ends it.
async fn add(
    (mut import, pace): (Import, Pace),
    records: impl Iterator<Item = Result<(Revision, bool, impl AsRef<[u8]>), FileError>>,
    (mut last, finished, mut compacted): (i64, i64, i64),
    raise: u64,
    spill: &mut dyn Spill,
) -> Result<Store, FileError> {
    spill.begin_state()?;
    for (nth, record) in records.enumerate() {
        let (at, tombstone, record) = record?;
        let pushed = import.push(at, tombstone, record.as_ref());
        pushed.map_err(|why| format!("bad database at revision {}/{}: {why}", at.main, at.sub))?;
        last = last.max(at.main);
        if import.unspilled() > pace.heap_bytes {
            spill_chunks(&mut import, pace, spill).await?;
        }
        if nth % pace.step == 0 {
            yield_now().await;
        }
    }
    if raise > 0 {
        compacted =
            last.checked_add_unsigned(raise).ok_or("the revision is too high to be increased")?;
        let mark = Revision { main: compacted, sub: 0 };
        import.push(mark, false, &[])?;
    }
    Ok(import.finish_compacting(1, finished, compacted))
}

/// Moves full chunks from the heap into the spill.
async fn spill_chunks(import: &mut Import, pace: Pace, spill: &mut dyn Spill) -> io::Result<()> {
    let chunks = import.take_sealed();
    for (nth, chunk) in chunks.iter().enumerate() {
        spill.append_chunk(chunk)?;
        if nth % pace.step.div_ceil(CHUNK_RECORDS) == 0 {
            yield_now().await;
        }
    }
    spill.share_chunks(chunks)?.iter().for_each(|chunk| import.adopt(chunk));
    Ok(())
}
