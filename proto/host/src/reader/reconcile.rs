//! Compares etcd's files with the member's own, and says how to get the newest state from them.

use super::etcd_copy::EtcdCopy;
use crate::Failure;
use bytes::Bytes;
use keel_core::node::{EntryReplay, idle_config};
use keel_core::rollback::{
    CopyChoice, DatabaseOutline, Divergence, EtcdOutline, NewestCopy, choose_copy, compare_overlap,
};
use keel_core::storage::planner::Recovered;
use keel_core::store::mvcc::ReadAhead;
use keel_core::{Checkpoint, Entry, HardState, Index, RawEntry, Restored};
use keel_wire::files::FileError;
use keel_wire::files::bbolt::{Backend, Damage};
use keel_wire::files::import::decode;
use std::fmt::Display;
use std::sync::Arc;

/// How to get a state that has all that the member has acknowledged.
#[derive(Debug)]
pub enum Reconciled {
    /// From its own files and the rest of etcd's log.
    CatchUp(LogRest),
    /// From its own files alone, with this hard state: their log is the longer one.
    Own(HardState),
    /// From etcd's files, with this hard state.
    Import(HardState),
}

/// What the member's own log lacks.
#[derive(Debug)]
pub struct LogRest {
    /// The hard state.
    pub hard: HardState,
    /// They replace the member's own from their first index on, and do not refer to etcd's files.
    pub entries: Vec<RawEntry>,
}

impl LogRest {
    /// Adds it to what was read from the member's own files.
    pub fn append_to(self, own: &mut Recovered) {
        if let Some(first) = self.entries.first() {
            own.entries.retain(|entry| entry.index < first.index);
        }
        own.entries.extend(self.entries);
        own.hard = self.hard;
    }
}

impl EtcdCopy {
    /// Chooses between these files and the member's own, as those were read. Damage in one copy is passed over if
    /// nothing is lost by that, or if the member has no peer to get it from.
    ///
    /// # Errors
    ///
    /// Names all damage if something may be lost. If committed data differs, the failure is no
    /// [damage](Failure::is_damage), so that no repair touches either copy.
    pub fn reconcile(&mut self, own: Result<&Recovered, &Failure>) -> Result<Reconciled, Failure> {
        let applied = self.database.as_ref().map_or(Index(0), |database| database.last.0);
        let hard = HardState { commit: self.log.hard().commit.max(applied), ..self.log.hard() };
        let own = match own {
            Ok(own) if own.owner.is_some() => own,
            Ok(_) => return self.import_if_intact(hard, None),
            Err(why) => {
                return self.import_if_intact(hard, Some(&why.clone().into_damage()?.cause));
            }
        };
        if !self.log.is_end_intact() {
            return Err(self.refusal(None));
        }
        let choice = self.choose(own);
        let is_alone = choice.as_ref().is_ok_and(|it| it.newest == NewestCopy::OwnAlone);
        if hard.commit > self.log.last().0 && !is_alone {
            return Err(self.refusal(None));
        }
        let CopyChoice { newest, shared, hard } = choice?;
        match newest {
            NewestCopy::OwnCaughtUp => {
                let copy = |entry: RawEntry| RawEntry {
                    bytes: Bytes::copy_from_slice(&entry.bytes),
                    ..entry
                };
                let entries = self.log.entries_after(shared).map(copy).collect();
                Ok(Reconciled::CatchUp(LogRest { hard, entries }))
            }
            NewestCopy::Etcd => {
                self.compare_results(own, shared)?;
                self.import_if_intact(hard, None)
            }
            NewestCopy::OwnAhead => Err(self.refusal(Some(&self.lost_end()))),
            NewestCopy::OwnAlone => {
                let doubt =
                    "as in a copy of a running member, the very last writes may be in neither log";
                self.damage.push(format!("{}; {doubt}", self.lost_end()));
                Ok(Reconciled::Own(hard))
            }
        }
    }

    fn lost_end(&self) -> String {
        let (dir, (Index(last), _)) = (&self.dir, self.log.last());
        format!("{dir}: etcd's log lacks an end that this member has written, after entry {last}")
    }

    fn import_if_intact(&self, hard: HardState, own: Option<&str>) -> Result<Reconciled, Failure> {
        if self.damage.is_empty() { Ok(Reconciled::Import(hard)) } else { Err(self.refusal(own)) }
    }

    fn choose(&self, own: &Recovered) -> Result<CopyChoice, Failure> {
        let owner = self.log.owner().ok_or_else(|| self.refusal(None))?;
        let members = self.database.iter().flat_map(|it| it.cluster.members.keys());
        let outline = EtcdOutline {
            owner,
            is_sole_member: members.copied().eq([owner.1]),
            hard: self.log.hard(),
            database: self.database.as_ref().map(|database| database.last),
            base: self.log.base(),
            last: self.log.last(),
            has_etcd_run: self.has_etcd_run(),
        };
        let stored = own.checkpoint.as_ref().map_or(0, |image| image.index.0);
        let entries = self.log.entries_after(outline.base.max(Index(stored.saturating_sub(1))));
        choose_copy(own, &outline, entries).map_err(|divergence| self.diverged(divergence))
    }

    /// Compares the database with what a salvage finds in damaged own files, before an import replaces them.
    ///
    /// # Errors
    ///
    /// Committed data differs.
    pub fn compare_salvaged(&self, own: &Recovered) -> Result<(), Failure> {
        // Moving the state away is how an operator chooses etcd's data.
        if own.checkpoint.is_none() {
            return Ok(());
        }
        self.compare_results(own, own.hard.commit)
    }

    /// Compares the database with the nearest state that the member's own files give.
    fn compare_results(&self, own: &Recovered, shared: Index) -> Result<(), Failure> {
        let Some(database) = &self.database else { return Ok(()) };
        let damaged = |path: &str, why: &dyn Display| self.refusal(Some(&format!("{path}: {why}")));
        let stored = own.checkpoint.clone().map(Restored::of).transpose();
        let stored = stored.map_err(|why| damaged(&self.dir, &why))?;
        // An import follows, so no entry is left out, whatever memory it takes.
        let state = replay(own, stored, shared.min(database.last.0), |replay, entry| {
            replay.advance(entry);
            true
        });
        let state = state.map_err(|why| damaged(&self.dir, &why))?;
        let found = compare_database(&state, &database.bytes);
        let found = found.map_err(|why| damaged(&database.path, &why))?;
        found.map_or(Ok(()), |divergence| Err(self.diverged(divergence)))
    }

    /// Adds to the [damage](EtcdCopy::damage) if a database that no etcd has changed differs from the member's
    /// own files, which have caught up. It has no checksums, so nothing else shows a changed value.
    ///
    /// Returns the state of the member's checkpoint if it had to be read, which takes a pass over all of it.
    pub fn verify_database(
        &mut self,
        own: &Recovered,
        read_ahead: Option<ReadAhead>,
    ) -> Option<Restored> {
        let database = self.database.as_ref().filter(|_| !self.has_etcd_run())?;
        // Own files that give no state stop the start by themselves.
        let stored = own.checkpoint.clone().map(|image| Restored::read(image, read_ahead));
        let stored = stored.transpose().ok()?;
        let unreplayed = stored.as_ref().filter(|stored| stored.is_costly_to_replay());
        let until = unreplayed.map_or(database.last.0, |stored| stored.index);
        let state = replay(own, stored.clone(), until, EntryReplay::advance_for_check).ok()?;
        let why = match compare_database(&state, &database.bytes) {
            Ok(None) => return stored,
            Ok(Some(divergence)) => format!("it differs from keel's own files in {divergence}"),
            Err(damage) => damage.to_string(),
        };
        self.damage.push(format!("{}: {why}", database.path));
        stored
    }

    fn diverged(&self, divergence: Divergence) -> Failure {
        let dir = &self.dir;
        Failure::new(format!(
            "{dir}: keel's and etcd's files differ in {divergence}, and both are kept: save keel's data with \
             `etcdutl snapshot salvage`, then restore that snapshot, or move {dir}/member/state away to \
             continue with etcd's data"
        ))
    }
}

/// The state after the checkpoint and the entries up to an index, or before the first that `apply` declines.
fn replay(
    own: &Recovered,
    mut stored: Option<Restored>,
    until: Index,
    apply: fn(&mut EntryReplay, Entry) -> bool,
) -> Result<Arc<Checkpoint>, FileError> {
    // A replay would copy the keys of all leases.
    if let Some(reached) = stored.take_if(|stored| stored.index >= until) {
        return Ok(Arc::new(reached.checkpoint()));
    }
    let (cluster, me) = own.owner.unwrap_or_default();
    let mut replay = EntryReplay::of_member(&idle_config(me, cluster), stored);
    for entry in own.entries.iter().take_while(|entry| entry.index <= until) {
        if !apply(&mut replay, decode(entry.clone())?) {
            break;
        }
    }
    Ok(replay.state())
}

/// Where a state and a database differ, as far as their histories overlap. Either may be the later one.
///
/// # Errors
///
/// The database is damaged.
pub fn compare_database(state: &Checkpoint, database: &[u8]) -> Result<Option<Divergence>, Damage> {
    let backend = Backend::open(database)?;
    let outline = DatabaseOutline {
        index: backend.index()?,
        compacted: backend.compacted()?,
        auth: backend.auth()?,
        leases: backend.leases()?,
    };
    let mut damage = None;
    let versions = backend.records()?.map_while(|read| read.map_err(|why| damage = Some(why)).ok());
    let divergence = compare_overlap(state, &outline, versions).err();
    damage.map_or(Ok(divergence), Err)
}
