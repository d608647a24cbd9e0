//! `snapshot restore`: turns a snapshot of keel or etcd into a data directory on which both servers start.

use super::args::Restore;
use super::common::Common;
use super::new_member::NewMember;
use super::source::Source;
use bytes::Bytes;
use indicatif::ProgressBar;
use keel_core::Checkpoint;
use keel_storage::offline::NewDataDir;
use keel_tools::database_file::{ObservedSpill, check_version, compare_hash};
use keel_tools::exit::ExitError;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_wire::files::restore::restore_database;
use std::path::Path;
use std::thread::{self, JoinHandle};

pub(super) async fn run(common: &Common, restore: Restore) -> Result<(), ExitError> {
    let [from] = restore.words.as_slice() else {
        return Err(ExitError::arguments("snapshot restore requires exactly one argument"));
    };
    let from = SnapshotLocation::parse(from)?;
    let member = NewMember::check(restore.member).await?;
    let log = |msg: &str| {
        let logs = member.wal_dir.clone().unwrap_or_else(|| member.data_dir.join("member/wal"));
        let shown = |path: &Path| path.display().to_string().into();
        let fields = [
            ("path", from.to_string().into()),
            ("wal-dir", shown(&logs)),
            ("data-dir", shown(&member.data_dir)),
            ("snap-dir", shown(&member.data_dir.join("member/snap"))),
            ("initial-memory-map-size", restore.initial_memory_map_size.into()),
        ];
        common.logger.info(msg, &fields);
    };
    log("restoring snapshot");
    // The new directory's disk has room for the snapshot, or the command fails in any case.
    let unchecked = restore.skip_hash_check;
    let (snapshot, hash) = Source::snapshot(common, &from, member.disk(), unchecked).await?;
    let check = hash.map(|hash| spawn_check(common, snapshot.clone(), hash));
    let create = member.create(common, async |dir| {
        let state = state(&member, dir, &snapshot).await;
        if let Some(check) = check {
            // It says more than an error that follows from the damage.
            check
                .join()
                .map_err(|_| ExitError::new("the snapshot's hash cannot be computed"))??;
        }
        state
    });
    create.await?;
    log("restored snapshot");
    Ok(())
}

/// Checks the snapshot's hash on a thread, since that takes as long as much of the rest.
fn spawn_check(common: &Common, snapshot: Bytes, hash: Bytes) -> JoinHandle<Result<(), ExitError>> {
    let logger = common.logger.clone();
    thread::spawn(move || compare_hash(&logger, &snapshot, &hash, &ProgressBar::hidden()))
}

/// The state in a snapshot.
pub(super) async fn state(
    member: &NewMember,
    dir: &mut NewDataDir,
    snapshot: &[u8],
) -> Result<Checkpoint, ExitError> {
    check_version(snapshot)?;
    let spill = Box::new(dir.state_spill(member.files()));
    let mut spill = ObservedSpill::new(spill, snapshot.len());
    let state = restore_database(member.cluster.id, snapshot, member.raise, &mut spill).await?;
    Ok(state.checkpoint())
}
