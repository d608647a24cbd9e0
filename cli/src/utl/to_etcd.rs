//! Writes a keel data directory as one on which etcd starts.

use super::common::may_exist;
use super::database::write;
use super::directory::MemberData;
use super::source::contents;
use keel_core::store::minor;
use keel_core::{HardState, Index, RawEntry};
use keel_host::Logger;
use keel_storage::portable::{create_private_dir, private_file, sync_dir};
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_wire::files::bbolt::{Survey, at_version};
use keel_wire::files::wal::{Snapshot, WalRecord, WalWriter, snap_file};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Bytes of the log per write.
const PIECE: usize = 1024 * 1024;

/// What was written: the index and revision of the state, and the number of entries after it.
pub(super) struct WrittenDir {
    pub(super) index: Index,
    pub(super) entries: usize,
    pub(super) revision: i64,
}

/// Writes a member's state and the log after it as etcd's files. `version` is the schema version in
/// the database; `None` before 3.6.
pub(super) fn write_etcd(
    logger: &Logger,
    member: MemberData,
    out: &Path,
    target: (u64, u64),
    version: Option<&str>,
) -> Result<WrittenDir, ExitError> {
    let shown = out.display().to_string();
    if may_exist(out) && !fs::read_dir(out).is_ok_and(|mut all| all.next().is_none()) {
        return Err(ExitError::new(format!("output-dir {shown:?} not empty or could not be read")));
    }
    let MemberData { state, owner: (cluster, me), hard, pending, etcds, .. } =
        member.reported(logger);
    etcds.map_or(Ok(()), |etcds| etcds.refuse_v2_data())?;
    if state.index == Index(0) {
        return Err(ExitError::new(
            "the member has not applied any entry yet: start etcd with an empty directory",
        ));
    }
    let running = state.cluster.version.as_str();
    if minor(running).is_some_and(|running| running > target) {
        return Err(ExitError::new(format!(
            "the cluster runs at version {running}: downgrade it to the target version with \
             `etcdctl downgrade` first"
        )));
    }
    let buckets = at_version(contents(&state)?.into_buckets(), version);
    let cannot = |error: io::Error| go_errors::path("write", &shown, &error);
    let (snap, wal) = (out.join("member/snap"), out.join("member/wal"));
    for dir in [&snap, &wal] {
        create_private_dir(dir).map_err(cannot)?;
    }
    let mut survey = Survey::new(buckets);
    while !survey.step(usize::MAX) {}
    write(survey.finish(), &snap.join("db")).map_err(cannot)?;
    let (name, bytes) = snap_file(&state);
    put(&snap.join(name), &bytes).map_err(cannot)?;

    let mut files = LogFiles::begin(WalWriter::new(cluster, me), &wal);
    let (index, term) = (state.index, state.term);
    let config = Some(state.config.clone());
    files.writer.record(&WalRecord::Snapshot(Snapshot::default()));
    files.writer.record(&WalRecord::Snapshot(Snapshot { index, term, config }));
    pending.iter().try_for_each(|entry| files.entry(entry)).map_err(cannot)?;
    let hard = HardState { commit: hard.commit.max(index), ..hard };
    files.writer.record(&WalRecord::State(hard));
    files.finish().map_err(cannot)?;
    for dir in [&snap, &wal, &out.join("member"), out] {
        sync_dir(dir).map_err(cannot)?;
    }
    Ok(WrittenDir { index, entries: pending.len(), revision: state.kv.revision() })
}

/// The log files that are being written.
pub(super) struct LogFiles {
    pub(super) writer: WalWriter,
    dir: PathBuf,
}

impl LogFiles {
    /// Begins a log in a directory.
    pub(super) fn begin(writer: WalWriter, dir: &Path) -> LogFiles {
        LogFiles { writer, dir: dir.to_path_buf() }
    }

    /// Adds an entry.
    pub(super) fn entry(&mut self, entry: &RawEntry) -> io::Result<()> {
        self.writer.entry(entry);
        if self.writer.pending() < PIECE {
            return Ok(());
        }
        self.append(false)
    }

    /// Writes the rest and syncs it.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.append(true)
    }

    fn append(&mut self, last: bool) -> io::Result<()> {
        let (name, bytes) = self.writer.take();
        let name = name.to_owned();
        let mut options = private_file();
        let mut file = options.append(true).create(true).open(self.dir.join(&name))?;
        file.write_all(&bytes)?;
        self.writer.rotate_if_full();
        if last || self.writer.name() != name {
            file.sync_all()?;
        }
        Ok(())
    }
}

/// Writes and syncs a small file.
pub(super) fn put(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private_file().write(true).create_new(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}
