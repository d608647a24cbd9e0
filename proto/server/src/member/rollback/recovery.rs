//! A start on a directory that has etcd's files, or is to get them. Each step is durable before the next one,
//! and a start goes on from any of them.
//!
//! ```text
//!   import   marker, unfinished ─► own files are removed ─► and written anew ─► marker
//!   open     stand-in ─► marker ─► new database, log ─► the database replaces the stand-in
//!   close    own files catch up ─► a stand-in replaces the database ─► the rest and the marker are removed
//! ```
//!
//! A restored directory on which no etcd has run is imported and then closed, unless the operator asks for rollback.

use super::import::PendingImport;
use super::marker::Marker;
use crate::member::config::{Config, RollbackSetting};
use crate::member::storage;
use keel_core::rollback::{EtcdFile, EtcdFilesEnd};
use keel_core::storage::planner::{FileOptions, Recovered};
use keel_core::{Mark, Planner, Restored, Write};
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::{EtcdCopy, EtcdDatabase, LogRest, Reconciled};
use keel_host::storage::Storage;
use keel_host::{Failure, Logger};
use keel_wire::files::import::decode;
use keel_wire::files::wal::WalTail;
use std::sync::Arc;

/// Whether a disk has a member in etcd's files.
pub(in crate::member) fn has_etcd_files(disk: &dyn Storage) -> Result<bool, Failure> {
    let Some(files) = disk.etcd_files() else { return Ok(false) };
    let listed = files.list()?;
    Ok(listed.contains(&EtcdFile::Database) || listed.contains(&EtcdFile::Marker))
}

/// The way back as a start has found it.
pub(in crate::member) struct StoredRollback {
    pub(super) files: Option<Arc<dyn EtcdFiles>>,
    pub(super) marker: Option<Marker>,
    /// Where etcd's files stand, if they count and are intact.
    pub(super) end: Option<(EtcdFilesEnd, EtcdFile, WalTail)>,
    /// The member's checkpoint, if the comparison with etcd's database has read it.
    pub(in crate::member) restored: Option<Restored>,
}

/// What reading a directory leads to.
pub(in crate::member) enum Reading {
    /// The member's own files have everything.
    Ready(Box<(Planner, Recovered, StoredRollback)>),
    /// etcd's files have to replace them, after which the directory is read again. Nothing was written yet.
    NeedsImport(Box<PendingImport>),
}

/// Recovers the member's own files, after they have caught up with etcd's if those count.
pub(in crate::member) async fn recover(
    disk: &mut dyn Storage,
    options: FileOptions,
    config: &Config,
    logger: &Logger,
) -> Result<Reading, Failure> {
    let mut found =
        StoredRollback { files: disk.etcd_files(), marker: None, end: None, restored: None };
    if let Some(files) = found.files.clone() {
        let listed = files.list()?;
        found.marker =
            listed.contains(&EtcdFile::Marker).then(|| Marker::read(&*files)).transpose()?;
        if listed.contains(&EtcdFile::Database) || found.marker.is_some() && !files.is_barred() {
            let marker = found.marker.unwrap_or_default();
            return EtcdStart { files, listed, marker, config, logger }.run(disk, options).await;
        }
    }
    let (planner, recovered) = storage::recover_member(disk, options, config).await?;
    Ok(Reading::Ready(Box::new((planner, recovered, found))))
}

/// A start on a directory that has etcd's files.
struct EtcdStart<'a> {
    files: Arc<dyn EtcdFiles>,
    listed: Vec<EtcdFile>,
    marker: Marker,
    config: &'a Config,
    logger: &'a Logger,
}

impl EtcdStart<'_> {
    async fn run(self, disk: &mut dyn Storage, options: FileOptions) -> Result<Reading, Failure> {
        let mut etcds = self.read()?;
        let own = storage::read_member(disk, options.clone(), self.config);
        let rest = match etcds.reconcile(own.as_ref().map(|(_, own)| own))? {
            Reconciled::CatchUp(rest) => rest,
            Reconciled::Own(hard) => LogRest { hard, entries: Vec::new() },
            Reconciled::Import(hard) => {
                if let Err(failure) = own {
                    etcds.compare_salvaged(&storage::salvage_member(disk)?)?;
                    let text = "this member's own files are damaged; etcd's replace them";
                    self.logger.warn(text, &[("error", failure.to_string().into())]);
                }
                // Which etcd it was, only the cluster's version tells.
                let version = self.marker.version.filter(|_| !etcds.has_etcd_run());
                let import = PendingImport { files: self.files, etcds, hard, version, options };
                return Ok(Reading::NeedsImport(Box::new(import)));
            }
        };
        let (mut planner, mut own) = own?;
        storage::write_log(disk, &mut planner).await?;
        planner.persist(Mark(0), self.write_of(&rest)?);
        storage::write_log(disk, &mut planner).await?;
        rest.append_to(&mut own);
        let restored = etcds.verify_database(&own, disk.read_ahead());
        for damage in etcds.damage() {
            let text = "etcd's files are damaged; this member's own replace them";
            self.logger.warn(text, &[("error", damage.into())]);
        }
        let is_intact = etcds.damage().next().is_none();
        let end = is_intact.then(|| self.resume(etcds)).transpose()?;
        let found =
            StoredRollback { files: Some(self.files), marker: Some(self.marker), end, restored };
        Ok(Reading::Ready(Box::new((planner, own, found))))
    }

    fn read(&self) -> Result<EtcdCopy, Failure> {
        let EtcdStart { files, listed, config, .. } = self;
        let read = |file| Ok(files.read(file)?);
        let etcds = EtcdCopy::read(&config.data_dir, listed, &|file| files.path_of(file), &read)?;
        // Every start checks, since etcd 3.5 may have run in between.
        if config.way_back != Some(RollbackSetting::Off) {
            etcds.refuse_v2_data()?;
        }
        Ok(etcds)
    }

    fn write_of(&self, LogRest { hard, entries }: &LogRest) -> Result<Write, Failure> {
        let cut_from = entries.first().map(|entry| entry.index);
        let unknown = |why| Failure::new(format!("{}: {why}", self.config.data_dir.display()));
        let entries = entries.iter().cloned().map(decode).collect::<Result<_, _>>();
        Ok(Write { hard: Some(*hard), cut_from, entries: entries.map_err(unknown)? })
    }

    /// Completes what a crash has interrupted in files that are intact. Returns where they stand.
    fn resume(&self, etcds: EtcdCopy) -> Result<(EtcdFilesEnd, EtcdFile, WalTail), Failure> {
        let both = etcds.database.as_ref().zip(etcds.last_log_file());
        let (database, last_log) = both.expect("intact files have a database and a log");
        let EtcdDatabase { file, last: (index, _), .. } = *database;
        let (tail, unfinished) = etcds.log.tail();
        let mut end = EtcdFilesEnd {
            files: self.listed.iter().copied().collect(),
            hard: etcds.log.hard(),
            last: etcds.log.last().0,
            file_bytes: tail.offset,
            log_bytes: etcds.log.entries_after(index).map(|entry| entry.bytes.len() as u64).sum(),
            database: index,
            cluster: Arc::new(database.cluster.clone()),
            alarms: Arc::new(database.alarms.clone()),
        };
        // No file is written while it is mapped.
        drop(etcds);
        // What is left of it could pass for a part of a later write.
        self.files.write(last_log, tail.offset, &vec![0; unfinished])?;
        self.files.sync(last_log)?;
        if file != EtcdFile::Database {
            self.files.use_as_database(file)?;
            end.files.remove(&file);
        }
        Ok((end, last_log, tail))
    }
}
