//! Carries out operations on etcd's files. It blocks.

use keel_core::mutant::{Mutation, is_active};
use keel_core::state::Checkpoint;
use keel_core::way_back::{EtcdFile, EtcdOp};
use keel_core::{Index, NodeId};
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::EtcdFiles;
use keel_wire::files::bbolt::{Contents, check_names, export};
use keel_wire::files::wal::{WalTail, snap_file};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// The bytes of a database that are written at a time.
const PIECE_BYTES: usize = 2 * 1024 * 1024;

pub(super) struct EtcdWriter {
    pub(super) files: Arc<dyn EtcdFiles>,
    /// The ids of the cluster and the member.
    pub(super) owner: (u64, NodeId),
    pub(super) file_bytes: u64,
    /// The last file of the log, and its end. Only the log's lane uses them.
    pub(super) tail: Mutex<Option<(EtcdFile, WalTail)>>,
}

impl EtcdWriter {
    pub(super) fn carry_out(&self, ops: Vec<EtcdOp>) -> Result<(), DiskFailure> {
        let files = &*self.files;
        let tail = || self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        ops.into_iter().try_for_each(|op| match op {
            EtcdOp::BeginLog(file, records) => {
                let mut tail = tail();
                let mut end = tail.map(|(_, end)| end).unwrap_or_default();
                let bytes = end.begin_file(self.owner, records);
                *tail = Some((file, end));
                put(files, file, self.file_bytes, &bytes)
            }
            EtcdOp::Append(records) => {
                let mut tail = tail();
                let (file, end) = tail.as_mut().expect("a log begins with a file");
                files.write(*file, end.offset, &end.append(records))?;
                if is_active(Mutation::EtcdLogUnsynced) { Ok(()) } else { files.sync(*file) }
            }
            EtcdOp::WriteDatabase(state) => write_database(files, &state),
            EtcdOp::UseDatabase(index) => files.use_as_database(EtcdFile::NewDatabase(index)),
            EtcdOp::Remove(file) => files.remove(file),
        })
    }
}

fn write_database(files: &dyn EtcdFiles, state: &Checkpoint) -> Result<(), DiskFailure> {
    let Checkpoint { index, term, .. } = *state;
    let file = EtcdFile::NewDatabase(index);
    check_names(&state.auth).map_err(|why| DiskFailure {
        action: "write",
        path: files.path_of(file),
        source: io::Error::other(why),
    })?;
    let (mut database, mut at) = (export(Contents::of(state)), 0);
    files.create(file, database.total_len())?;
    while let Some(piece) = database.next_piece(PIECE_BYTES) {
        files.write(file, at, &piece)?;
        at += piece.len() as u64;
    }
    files.sync(file)?;
    files.publish(file)?;
    if index == Index(0) {
        return Ok(());
    }
    put(files, EtcdFile::Snap { term, index }, 0, &snap_file(state).1)
}

/// Creates a file of at least this length, which gets its name when its content is durable.
pub(super) fn put(
    files: &dyn EtcdFiles,
    file: EtcdFile,
    len: u64,
    bytes: &[u8],
) -> Result<(), DiskFailure> {
    files.create(file, len)?;
    files.write(file, 0, bytes)?;
    files.sync(file)?;
    files.publish(file)
}
