//! A start on a directory that has etcd's files, or is to get them. Each step is durable before the next one,
//! and a start goes on from any of them.
//!
//! ```text
//!   import   marker, unfinished ─► own files are removed ─► and written anew ─► marker
//!   open     stand-in ─► marker ─► new database, log ─► the database replaces the stand-in
//!   close    own files catch up ─► a stand-in replaces the database ─► the rest and the marker are removed
//! ```

use super::marker::{EtcdVersion, Marker, WayBackSetting};
use crate::member::config::Config;
use crate::member::recovery;
use bytes::Bytes;
use keel_core::planner::{FileOptions, Recovered};
use keel_core::way_back::{CatchUp, EtcdFile, EtcdFilesEnd, EtcdLog, catch_up};
use keel_core::{Mark, Planner, RawEntry, Write};
use keel_host::disk::{Disk, carry_out};
use keel_host::etcd_files::EtcdFiles;
use keel_host::{Failure, Logger, REPAIR_ADVICE};
use keel_wire::files::FileError;
use keel_wire::files::bbolt::Backend;
use keel_wire::files::import::{Imported, import, newer_database};
use keel_wire::files::names::file_name;
use keel_wire::files::restore::cluster;
use keel_wire::files::v2_data;
use keel_wire::files::wal::{Wal, WalTail};
use keel_wire::messages::convert::decode_entry;
use std::fmt::Display;
use std::sync::Arc;

/// The last transaction of a database that a member of ours has written.
pub(super) const OWN_TRANSACTION: u64 = 1;

/// Whether a disk has a member in etcd's files.
pub(in crate::member) fn has_etcd_files(disk: &impl Disk) -> Result<bool, Failure> {
    let Some(files) = disk.etcd_files() else { return Ok(false) };
    let listed = files.list()?;
    Ok(listed.contains(&EtcdFile::Database) || listed.contains(&EtcdFile::Marker))
}

/// The way back as a start has found it.
pub(in crate::member) struct FoundWayBack {
    pub(super) files: Option<Arc<dyn EtcdFiles>>,
    pub(super) marker: Option<Marker>,
    /// Where etcd's files stand, if they count.
    pub(super) end: Option<(EtcdFilesEnd, EtcdFile, WalTail)>,
}

/// Recovers the member's own files, after they have caught up with etcd's if those count.
pub(in crate::member) async fn recover<D: Disk>(
    disk: &mut D,
    options: FileOptions,
    config: &Config,
    logger: &Logger,
) -> Result<(Planner, Recovered, FoundWayBack), Failure> {
    let mut found = FoundWayBack { files: disk.etcd_files(), marker: None, end: None };
    if let Some(files) = &found.files {
        let listed = files.list()?;
        found.marker =
            listed.contains(&EtcdFile::Marker).then(|| Marker::read(&**files)).transpose()?;
        if listed.contains(&EtcdFile::Database) {
            let start = EtcdStart { files: &**files, options, config, logger };
            let (own, end) = start.run(disk, listed, found.marker.get_or_insert_default()).await?;
            return Ok((own.0, own.1, FoundWayBack { end: Some(end), ..found }));
        }
        if found.marker.is_some() && !files.is_barred() {
            return Err(damaged(files.path_of(EtcdFile::Database), "it is missing"));
        }
    }
    let (planner, recovered) = recovery::recover_member(disk, options, config).await?;
    Ok((planner, recovered, found))
}

fn damaged(path: String, why: impl Display) -> Failure {
    Failure::damage(format!("{path}: {why}; {REPAIR_ADVICE}"))
}

/// A start from etcd's files.
struct EtcdStart<'a> {
    files: &'a dyn EtcdFiles,
    options: FileOptions,
    config: &'a Config,
    logger: &'a Logger,
}

/// What they hold.
struct EtcdContents {
    wal: Wal,
    database: Bytes,
    /// The database that etcd would start from, which may not have taken its place yet.
    database_file: EtcdFile,
    transaction: u64,
    log: EtcdLog,
    end: EtcdFilesEnd,
    tail: (EtcdFile, WalTail),
    /// The bytes of an unfinished write behind that.
    unfinished: usize,
}

impl EtcdStart<'_> {
    async fn run<D: Disk>(
        &self,
        disk: &mut D,
        listed: Vec<EtcdFile>,
        marker: &mut Marker,
    ) -> Result<((Planner, Recovered), (EtcdFilesEnd, EtcdFile, WalTail)), Failure> {
        let contents = self.read(listed)?;
        self.refuse_v2_data(&contents)?;
        let found = (contents.transaction, contents.end.database.0);
        let has_etcd_run =
            marker.imported.is_none_or(|it| it != found && found.0 != OWN_TRANSACTION);
        let caught_up =
            if has_etcd_run { None } else { self.catch_up(disk, &contents.log).await? };
        let own = match caught_up {
            Some(own) => own,
            None => {
                // Which etcd it was, only the cluster's version tells.
                let version = marker.version.filter(|_| !has_etcd_run);
                self.import(disk, &contents, version).await?;
                *marker = Marker { version, imported: Some(found) };
                marker.write(self.files)?;
                recovery::recover_member(disk, self.options.clone(), self.config).await?
            }
        };
        let EtcdContents { wal, database, log, database_file, mut end, tail, unfinished, .. } =
            contents;
        drop((wal, database, log));
        // What is left of it could pass for a part of a later write.
        self.files.write(tail.0, tail.1.offset, &vec![0; unfinished])?;
        self.files.sync(tail.0)?;
        if database_file != EtcdFile::Database {
            self.files.use_as_database(database_file)?;
            end.files.remove(&database_file);
        }
        Ok((own, (end, tail.0, tail.1)))
    }

    fn read(&self, listed: Vec<EtcdFile>) -> Result<EtcdContents, Failure> {
        let logs: Vec<_> =
            listed.iter().filter(|file| matches!(file, EtcdFile::Log { .. })).collect();
        let Some(&&last_log) = logs.last() else {
            let any = self.files.path_of(EtcdFile::Log { sequence: 0, index: Default::default() });
            let home = any.rsplit_once('/').map_or("", |(home, _)| home);
            return Err(Failure::damage(format!(
                "{home} holds no log of etcd's: name its place with --wal-dir; if it is lost, {REPAIR_ADVICE}"
            )));
        };
        let in_log = |why: &dyn Display| damaged(self.files.path_of(last_log), why);
        let read = |file: &&EtcdFile| Ok((file_name(**file), self.files.read(**file)?));
        let named = logs.iter().map(read).collect::<Result<Vec<_>, Failure>>()?;
        let last_bytes = named.last().map(|(_, bytes)| bytes.clone()).unwrap_or_default();
        let (wal, tail) =
            Wal::read_to_tail(named).map_err(|why| self.damaged_log(last_log, why))?;
        let owner = wal.owner().ok_or_else(|| in_log(&"the log does not name its member"))?;
        let (database_file, database) = self.newest_database(&wal, &listed)?;
        let read_database = || -> Result<_, FileError> {
            let backend = Backend::open(&database)?;
            let last = (backend.index()?, backend.term()?);
            let (cluster, alarms) = (cluster(owner.0, &backend)?, backend.alarms()?);
            Ok((last, backend.db().transaction(), Arc::new(cluster), Arc::new(alarms)))
        };
        let (last, transaction, cluster, alarms) =
            read_database().map_err(|why| damaged(self.files.path_of(database_file), why))?;
        let entries = wal.entries_after(last.0).map_err(|why| self.damaged_log(last_log, why))?;
        let end = EtcdFilesEnd {
            files: listed.into_iter().collect(),
            hard: wal.hard(),
            last: entries.last().map_or(last.0, |entry| entry.index),
            file_bytes: tail.offset,
            log_bytes: entries.iter().map(|entry| entry.bytes.len() as u64).sum(),
            database: last.0,
            cluster,
            alarms,
        };
        if end.hard.commit > end.last {
            return Err(in_log(&"the log ends before its commit index"));
        }
        let behind = &last_bytes[usize::try_from(tail.offset).expect("it is within the file")..];
        let unfinished = written_len(behind);
        let log = EtcdLog { owner, hard: end.hard, database: last, entries };
        let tail = (last_log, tail);
        Ok(EtcdContents { wal, database, database_file, transaction, log, end, tail, unfinished })
    }

    /// Refuses data of the v2 API, as etcd 3.6 does: the next renewal of etcd's files would destroy it. Every start
    /// checks, since etcd 3.5 may have run in between. This is no damage, which a repair would quarantine.
    fn refuse_v2_data(&self, EtcdContents { wal, end, .. }: &EtcdContents) -> Result<(), Failure> {
        let is_beyond_v2 =
            EtcdVersion::of_cluster(&end.cluster.version) > Some(EtcdVersion::OLDEST);
        if is_beyond_v2 || self.config.way_back == Some(WayBackSetting::Off) {
            return Ok(());
        }
        let snaps =
            wal.snapshots().map(|it| (it.index, EtcdFile::Snap { term: it.term, index: it.index }));
        let (index, snap) = snaps.filter(|(_, file)| end.files.contains(file)).max().unzip();
        let stored =
            snap.map(|file| self.files.read(file)).transpose()?.and_then(v2_data::in_snap_file);
        let Some(path) = stored.or_else(|| v2_data::in_log(wal, index.unwrap_or_default())) else {
            return Ok(());
        };
        Err(Failure::new(format!(
            "{} holds data of the v2 API, such as {path:?}, which cannot be migrated: delete it with etcd \
             3.5 and restart that once with --snapshot-count=1, or give it up with --way-back=off",
            self.config.data_dir.display()
        )))
    }

    /// The error for damage that names its file, which lies beside this one.
    fn damaged_log(&self, beside: EtcdFile, why: impl Display) -> Failure {
        let home = self.files.path_of(beside).replace(&file_name(beside), "");
        Failure::damage(format!("{home}{why}; {REPAIR_ADVICE}"))
    }

    fn newest_database(
        &self,
        wal: &Wal,
        listed: &[EtcdFile],
    ) -> Result<(EtcdFile, Bytes), Failure> {
        let (file, bytes) = (EtcdFile::Database, self.files.read(EtcdFile::Database)?);
        let index = Backend::open(&bytes).and_then(|backend| backend.index());
        let index = index.map_err(|why| damaged(self.files.path_of(file), why))?;
        let Some(newer) = newer_database(wal, index) else { return Ok((file, bytes)) };
        let waiting = EtcdFile::NewDatabase(newer);
        if !listed.contains(&waiting) {
            let why = format!(
                "the database ends at entry {}, but the log needs a snapshot of entry {}",
                index.0, newer.0
            );
            return Err(damaged(self.files.path_of(file), why));
        }
        Ok((waiting, self.files.read(waiting)?))
    }

    /// The member's own files with the rest of etcd's log; `None` if they are of no use.
    async fn catch_up<D: Disk>(
        &self,
        disk: &mut D,
        log: &EtcdLog,
    ) -> Result<Option<(Planner, Recovered)>, Failure> {
        let own = recovery::recover_member(disk, self.options.clone(), self.config).await;
        let (mut planner, mut own) = match own {
            Ok(own) => own,
            Err(failure) if failure.is_damage() => {
                let text = "this member's own files are damaged; etcd's replace them";
                self.logger.warn(text, &[("error", failure.to_string().into())]);
                return Ok(None);
            }
            Err(failure) => return Err(failure),
        };
        let (hard, entries) = match catch_up(&own, log) {
            CatchUp::Write { hard, entries } => (hard, entries),
            CatchUp::Import => return Ok(None),
            CatchUp::Lost => {
                let at = self.config.data_dir.display().to_string();
                return Err(damaged(at, "etcd's log lacks an end that this member has written"));
            }
        };
        // The files are about to be written and removed.
        let copy =
            |entry: &RawEntry| RawEntry { bytes: Bytes::copy_from_slice(&entry.bytes), ..*entry };
        let entries: Vec<RawEntry> = entries.iter().map(copy).collect();
        let cut_from = entries.first().map(|entry| entry.index);
        own.entries.retain(|entry| cut_from.is_none_or(|from| entry.index < from));
        own.entries.extend(entries.iter().cloned());
        own.hard = hard;
        let entries = entries.into_iter().map(decode_entry).collect::<Result<_, _>>();
        let entries =
            entries.map_err(|why| damaged(self.config.data_dir.display().to_string(), why))?;
        planner.persist(Mark(0), Write { hard: Some(hard), cut_from, entries });
        recovery::write_log(disk, &mut planner).await?;
        Ok(Some((planner, own)))
    }

    async fn import<D: Disk>(
        &self,
        disk: &mut D,
        contents: &EtcdContents,
        version: Option<EtcdVersion>,
    ) -> Result<(), Failure> {
        let shown = self.config.data_dir.display().to_string();
        self.logger.info("importing etcd's data directory", &[("data-dir", shown.as_str().into())]);
        let unwritable = |error| Failure::new(format!("cannot write to {shown}: {error}"));
        let mut spill = disk.spill().map_err(unwritable)?;
        let imported = import(&contents.wal, &contents.database, &mut *spill).await;
        let Imported { cluster, node, state, write } = imported.map_err(|why| match why {
            FileError::Spill(error) => unwritable(error),
            FileError::Content(why) => Failure::new(format!("{shown}: {why}")),
            why => damaged(self.files.path_of(contents.database_file), why),
        })?;
        let (index, revision) =
            state.as_ref().map_or((0, 1), |it| (it.index.0, it.store.revision()));
        let fields = [
            ("index", index.into()),
            ("revision", revision.into()),
            ("entries", write.entries.len().into()),
        ];
        Marker { version, imported: None }.write(self.files)?;
        disk.remove_own_files()?;
        let mut planner = Planner::create(FileOptions { cluster, node, ..self.options.clone() });
        if let Some(state) = state {
            planner.store(Mark(1), Arc::new(state.checkpoint()));
        }
        planner.persist(Mark(1), write);
        carry_out(disk, &mut planner).await?;
        self.logger.info("imported etcd's data directory", &fields);
        Ok(())
    }
}

/// The length of bytes without the zeros at their end, of which there may be many.
fn written_len(bytes: &[u8]) -> usize {
    let is_blank = |block: &&[u8]| block.iter().fold(0, |all, byte| all | byte) == 0;
    let rest = &bytes
        [..bytes.len() - bytes.rchunks(4096).take_while(is_blank).map(<[u8]>::len).sum::<usize>()];
    rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
