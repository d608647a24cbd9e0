//! Carries out operations on etcd's files. It blocks.

use super::marker::Marker;
use crate::member::config::EtcdVersion;
use keel_core::mutant::{Mutant, is_active};
use keel_core::rollback::{EtcdFile, EtcdOp, JobOutcome, RollbackJob, WriteLimits};
use keel_core::{Checkpoint, Index, NodeId};
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::OWN_TRANSACTION;
use keel_wire::files::bbolt::{Contents, Export, check_names, survey};
use keel_wire::files::wal::{WalTail, snap_file};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The bytes of a database that are written at a time, and the records that are measured at a time.
const PIECE_BYTES: usize = 2 * 1024 * 1024;
const SURVEY_ITEMS: usize = 1024;

pub(super) struct EtcdWriter {
    pub(super) files: Arc<dyn EtcdFiles>,
    /// The ids of the cluster and the member.
    pub(super) owner: (u64, NodeId),
    pub(super) version: EtcdVersion,
    /// The last file of the log, and its end. Only the log's lane uses them.
    pub(super) tail: Mutex<Option<(EtcdFile, WalTail)>>,
    /// Ends the writing of a database.
    pub(super) is_cancelled: AtomicBool,
}

impl EtcdWriter {
    /// A full disk is an outcome. Any other failure ends the member.
    pub(super) fn run(&self, job: RollbackJob) -> Result<JobOutcome, DiskFailure> {
        let result = match job {
            RollbackJob::Write(ops, limits) => self.write(ops, limits),
            RollbackJob::Open(ops, limits) => {
                *self.tail() = None;
                let (version, imported) = (Some(self.version), Some((OWN_TRANSACTION, 0)));
                let marker = Marker { version, imported, is_restored: false };
                marker.write(&*self.files).and_then(|()| self.write(ops, limits))
            }
            RollbackJob::Verify(state) => {
                state.kv.verified_records().for_each(drop);
                Ok(JobOutcome::Done)
            }
            RollbackJob::Bar => self.files.bar().map(|()| JobOutcome::Done),
            RollbackJob::Clear => clear(&*self.files).map(|()| JobOutcome::Done),
        };
        match result {
            Err(failure) if failure.is_out_of_space() => Ok(JobOutcome::NoSpace),
            result => result,
        }
    }

    fn tail(&self) -> MutexGuard<'_, Option<(EtcdFile, WalTail)>> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, ops: Vec<EtcdOp>, limits: WriteLimits) -> Result<JobOutcome, DiskFailure> {
        let (files, mut outcome) = (&*self.files, JobOutcome::Done);
        for op in ops {
            match op {
                EtcdOp::BeginLog(file, records) => {
                    let mut tail = self.tail();
                    let mut end = tail.map(|(_, end)| end).unwrap_or_default();
                    let bytes = end.begin_file(self.owner, records);
                    *tail = Some((file, end));
                    put(files, file, limits.log_file_bytes, &bytes)?;
                }
                EtcdOp::Append(records) => {
                    let mut tail = self.tail();
                    let (file, end) = tail.as_mut().expect("a log begins with a file");
                    files.write(*file, end.offset, &end.append(records))?;
                    if !is_active(Mutant::EtcdLogUnsynced) {
                        files.sync(*file)?;
                    }
                }
                EtcdOp::WriteDatabase(state) => {
                    outcome = self.write_database(&state, limits.database_bytes_max)?;
                    if !matches!(outcome, JobOutcome::Wrote(_)) {
                        break;
                    }
                }
                EtcdOp::UseDatabase(index) => {
                    files.use_as_database(EtcdFile::NewDatabase(index))?
                }
                EtcdOp::Remove(file) => files.remove(file)?,
            }
        }
        Ok(outcome)
    }

    fn write_database(
        &self,
        state: &Checkpoint,
        bytes_max: u64,
    ) -> Result<JobOutcome, DiskFailure> {
        let file = EtcdFile::NewDatabase(state.index);
        check_names(&state.auth).map_err(|why| DiskFailure {
            action: "write",
            path: self.files.path_of(file),
            source: io::Error::other(why),
        })?;
        let mut survey = survey(Contents::of(state));
        while !survey.step(SURVEY_ITEMS) {
            if self.is_cancelled.load(Relaxed) {
                return Ok(JobOutcome::Abandoned);
            }
        }
        let database = survey.finish();
        if database.total_len() > bytes_max {
            return Ok(JobOutcome::TooLarge(database.total_len()));
        }
        let outcome = self.write_pages(state, database);
        self.files.discard(file);
        outcome
    }

    fn write_pages(
        &self,
        state: &Checkpoint,
        mut database: Export,
    ) -> Result<JobOutcome, DiskFailure> {
        let Checkpoint { index, term, .. } = *state;
        let (files, file, mut at) = (&*self.files, EtcdFile::NewDatabase(index), 0);
        files.create(file, database.total_len())?;
        while let Some(piece) = database.try_next_piece(PIECE_BYTES).transpose() {
            // The node learns of damage from its store.
            let Some(piece) = piece.ok().filter(|_| !self.is_cancelled.load(Relaxed)) else {
                return Ok(JobOutcome::Abandoned);
            };
            files.write(file, at, &piece)?;
            at += piece.len() as u64;
        }
        files.sync(file)?;
        if index > Index(0) {
            put(files, EtcdFile::Snap { term, index }, 0, &snap_file(state).1)?;
        }
        files.publish(file)?;
        Ok(JobOutcome::Wrote(at))
    }
}

/// Bars etcd, and removes all of its files. The marker stays.
pub(super) fn clear(files: &dyn EtcdFiles) -> Result<(), DiskFailure> {
    files.bar()?;
    let mut rest = files.list()?.into_iter().filter(|file| *file != EtcdFile::Marker);
    rest.try_for_each(|file| files.remove(file))?;
    // The log's stand-in may not have fitted before.
    files.bar()
}

/// Creates a file of at least this length, which gets its name when its content is durable.
pub(super) fn put(
    files: &dyn EtcdFiles,
    file: EtcdFile,
    len: u64,
    bytes: &[u8],
) -> Result<(), DiskFailure> {
    let write = || {
        files.create(file, len)?;
        files.write(file, 0, bytes)?;
        files.sync(file)?;
        files.publish(file)
    };
    write().inspect_err(|_| files.discard(file))
}
