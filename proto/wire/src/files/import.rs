//! Turns an etcd member's files into a state that this server goes on from.
//!
//! The database holds the state up to its consistent index. The log holds the member's id, its
//! vote, the raft configuration and the entries after that index: committed ones are applied at the
//! start as usual, the others stay the log's tail.

use crate::files::bbolt::Backend;
use crate::files::restore::{reconcile_members, restore_database};
use crate::files::wal::{Wal, WalStream, applied_config};
use crate::files::{FileError, Spill, SpilledReplay};
use crate::messages::convert::decode_entry;
use futures_lite::future::yield_now;
use keel_core::members::Cluster;
use keel_core::node::EntryReplay;
use keel_core::raft::Configuration;
use keel_core::storage::disk_budget::Demand;
use keel_core::storage::planner::FileOptions;
use keel_core::{Boot, Config, Entry, HardState, Index, NodeId, RawEntry, Restored, Write};

/// The memory that committed entries after the database may take. More of them are applied during the import.
const TAIL_BYTES_MAX: usize = 4 * 1024 * 1024;
/// About what a parsed entry takes besides its bytes.
const ENTRY_OVERHEAD: usize = 256;
const ENTRIES_PER_YIELD: usize = 1024;
/// About what a chunk adds to each of its records.
#[doc(hidden)]
pub const RECORD_OVERHEAD: u64 = 24;

/// The content of an etcd member's files.
#[derive(Debug)]
pub struct Imported {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub node: NodeId,
    /// The state in the database; `None` if no entry is applied in it yet.
    pub state: Option<Restored>,
    /// The hard state, and the entries after the database's index.
    pub write: Write,
}

impl Imported {
    /// What a node would start from.
    #[must_use]
    pub fn boot(self) -> Boot {
        let hard = self.write.hard.unwrap_or_default();
        Boot { hard, checkpoint: self.state, entries: self.write.entries, unwritten: None }
    }
}

/// The disk space that an import of so many bytes needs. The last state file may stay nearly empty. A first import
/// also needs the next one, or the member would begin on a full disk.
#[doc(hidden)]
#[must_use]
pub fn import_demand(bytes: u64, is_first: bool, options: &FileOptions) -> Demand {
    let spare_files: u64 = if is_first { 2 } else { 1 };
    Demand::state(bytes + spare_files * bytes.min(options.state_bytes))
}

/// The index of a snapshot that the member has received but not installed, if there is one: it is
/// in a file of its own, which etcd was about to rename to the database.
#[must_use]
pub fn newer_database(wal: &Wal, database: Index) -> Option<Index> {
    let newest = wal.snapshots().map(|snapshot| snapshot.index).max()?;
    (newest > database).then_some(newest)
}

/// Combines a member's log and database, and lets other tasks run meanwhile. Records go into the
/// spill.
///
/// # Errors
///
/// The log or the database is damaged, they do not fit together, or they hold something that this
/// version does not know.
pub async fn import(
    wal: &Wal,
    database: &[u8],
    spill: &mut dyn Spill,
) -> Result<Imported, FileError> {
    import_stream(&WalStream::of(wal), database, spill, None).await
}

/// The same for a log that is not in memory. With the `member`'s configuration, a long log is applied to the state,
/// and so is never held.
///
/// # Errors
///
/// As [`import`].
#[doc(hidden)]
pub async fn import_stream(
    log: &WalStream,
    database: &[u8],
    spill: &mut dyn Spill,
    member: Option<&Config>,
) -> Result<Imported, FileError> {
    log.owner().ok_or("the log does not name its member")?;
    check_fit(log, Backend::open(database)?.index()?)?;
    salvage_stream(log, database, spill, member).await
}

/// Checks that a log continues a database that ends at this entry.
///
/// # Errors
///
/// What is missing.
#[doc(hidden)]
pub fn check_fit(log: &WalStream, Index(index): Index) -> Result<(), String> {
    let (snapshot, base, commit) = (log.snapshot().index.0, log.base().0, log.hard().commit.0);
    let (Index(last), _) = log.last();
    Err(if snapshot > index {
        format!(
            "the database ends at entry {index}, but the log needs a snapshot of entry {snapshot}"
        )
    } else if index > last {
        format!(
            "the database ends at entry {index}, but the log at entry {last}: the log lost its end, or the \
             two are of different times"
        )
    } else if base > snapshot {
        format!("the log lacks entry {base}")
    } else if commit > last {
        format!("the log ends at entry {last}, before its commit index {commit}")
    } else {
        return Ok(());
    })
}

/// Like [`import_stream`], with as much of the log as follows the database without a gap.
///
/// # Errors
///
/// The database is damaged, or the files hold something that this version does not know.
#[doc(hidden)]
pub async fn salvage_stream(
    log: &WalStream,
    database: &[u8],
    spill: &mut dyn Spill,
    member: Option<&Config>,
) -> Result<Imported, FileError> {
    let (cluster, node) = log.owner().unwrap_or_default();
    let mut state = restore_database(cluster, database, 0, spill).await?;
    let (mut index, hard, snapshot) = (state.index, log.hard(), log.snapshot());
    let applied = log.entries_after(snapshot.index).take_while(move |entry| entry.index <= index);
    let logged = applied_config(snapshot, applied, Some(&state.cluster))?;
    let logged = logged.filter(|_| check_fit(log, index).is_ok());
    state.config = logged.unwrap_or_else(|| config_of(&state.cluster));
    reconcile_members(&mut state);
    let mut state = (index > Index(0)).then_some(state);
    let committed = move || log.entries_after(index).take_while(move |it| it.index <= hard.commit);
    if let Some(member) = member
        && committed().map(|entry| memory(&entry)).sum::<usize>() > TAIL_BYTES_MAX
    {
        let replay =
            EntryReplay::of_member(&Config { cluster_id: cluster, ..member.clone() }, state.take());
        index = state.insert(apply(replay, committed(), spill).await?).index;
    }
    let entries = log.entries_after(index).map(decode).collect::<Result<Vec<_>, _>>()?;
    // etcd may store an applied entry before the commit index that includes it.
    let commit = hard.commit.clamp(index, entries.last().map_or(index, |entry| entry.index));
    let write = Write { hard: Some(HardState { commit, ..hard }), cut_from: None, entries };
    Ok(Imported { cluster, node, state, write })
}

/// Applies entries, and moves the versions that they write from the heap into the spill.
async fn apply(
    mut replay: EntryReplay,
    entries: impl Iterator<Item = RawEntry>,
    spill: &mut dyn Spill,
) -> Result<Restored, FileError> {
    let mut spilled = SpilledReplay::of(&replay);
    for (nth, entry) in entries.enumerate() {
        replay.advance(decode(entry)?);
        spilled.catch_up(&mut replay, spill)?;
        if nth % ENTRIES_PER_YIELD == 0 {
            yield_now().await;
        }
    }
    Ok(replay.finish())
}

fn memory(entry: &RawEntry) -> usize {
    entry.bytes.len() + ENTRY_OVERHEAD
}

/// Parses an entry of a log.
///
/// # Errors
///
/// Names the entry, if this version does not know its content.
#[doc(hidden)]
pub fn decode(entry: RawEntry) -> Result<Entry, String> {
    let (at, term) = (entry.index.0, entry.term.0);
    decode_entry(entry).map_err(|why| format!("entry {at} of term {term} in the log: {why}"))
}

/// The raft configuration by the list of members.
fn config_of(cluster: &Cluster) -> Configuration {
    let ids = |learner: bool| {
        let members = cluster.members.iter().filter(move |(_, member)| member.learner == learner);
        members.map(|(id, _)| *id).collect()
    };
    Configuration { voters: ids(false), learners: ids(true), ..Configuration::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::MemorySpill;
    use crate::files::bbolt::strip;
    use crate::files::wal::{Snapshot, WalRecord, WalWriter};
    use crate::messages::convert::change;
    use crate::messages::members::promotion;
    use bytes::Bytes;
    use keel_core::raft::ChangeStep;
    use keel_core::{EntryKind, Term, Ticket};
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// Its consistent index is 81; it has a voter and a learner.
    const DATABASE: &[u8] = include_bytes!("../../tests/formats/bbolt/etcd_3_7_3.snapshot");
    const VOTER: NodeId = NodeId(0xbe2d_219f_31d8_3897);
    const LEARNER: NodeId = NodeId(0x4702_a66a_b7f7_6020);

    /// Imports it with a log that begins at entry 51.
    fn imported(config: Option<Configuration>, last: u64) -> Result<Restored, FileError> {
        imported_with(config, &[], last)
    }

    /// The same, with changes as the log's first entries, and whether each is a promotion.
    fn imported_with(
        config: Option<Configuration>,
        changes: &[(ChangeStep, bool)],
        last: u64,
    ) -> Result<Restored, FileError> {
        let mut writer = WalWriter::new(7, VOTER);
        let (index, term) = (Index(50), Term(2));
        writer.record(&WalRecord::Snapshot(Snapshot { index, term, config }));
        let mut changes = changes.iter().map(|(step, promotes)| {
            let context = if *promotes { promotion(NodeId::NONE) } else { String::new() };
            (EntryKind::Change, change(Ticket::default(), *step, &context).0)
        });
        for index in (51..=last).map(Index) {
            let (kind, bytes) = changes.next().unwrap_or((EntryKind::Normal, Bytes::new()));
            writer.entry(&RawEntry { term, index, kind, bytes });
        }
        writer.record(&WalRecord::State(HardState { term, vote: VOTER, commit: Index(last) }));
        let (name, bytes) = writer.take();
        let wal = Wal::read([(name.to_owned(), bytes)]).expect("it is sound");
        let database = strip(DATABASE).expect("it is sound").expect("it is whole");
        let mut spill = MemorySpill::default();
        let mut work = pin!(import(&wal, database, &mut spill));
        loop {
            if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return done.map(|imported| imported.state.expect("it holds entries"));
            }
        }
    }

    fn config(voters: &[NodeId]) -> Configuration {
        Configuration { voters: voters.iter().copied().collect(), ..Configuration::default() }
    }

    #[test]
    fn a_database_ahead_of_its_log_is_refused_with_both_indexes() {
        assert!(imported(Some(config(&[VOTER])), 81).is_ok());
        let why =
            imported(Some(config(&[VOTER])), 80).expect_err("an entry is missing").to_string();
        assert!(why.contains("entry 81") && why.contains("entry 80"), "{why}");
    }

    #[test]
    fn the_members_say_who_votes_where_the_log_is_too_old_to() {
        let state = imported(None, 90).expect("all is there");
        assert_eq!(state.config, Configuration { learners: [LEARNER].into(), ..config(&[VOTER]) });
    }

    #[test]
    fn changes_that_etcd_has_refused_do_not_count() {
        use ChangeStep::{AddLearner, AddVoter, Remove};
        let (stranger, added) = (NodeId(9), (AddLearner(LEARNER), false));
        let expected = Configuration { learners: [LEARNER].into(), ..config(&[VOTER]) };
        for (changes, why) in [
            ([added, (AddVoter(stranger), false)], "its peer URL exists"),
            ([added, (AddLearner(stranger), false)], "there are too many learners"),
            ([added, (AddVoter(LEARNER), false)], "its id exists"),
            ([added, (AddLearner(VOTER), false)], "its id exists"),
            ([added, (AddVoter(stranger), true)], "there is no such learner"),
            ([(AddVoter(LEARNER), true), added], "there is no such learner yet"),
            ([(Remove(LEARNER), false), added], "there is no such member yet"),
        ] {
            let state = imported_with(Some(config(&[VOTER])), &changes, 90).expect("all is there");
            assert_eq!(state.config, expected, "{changes:?}: {why}");
            assert_eq!(config_of(&state.cluster), expected, "{changes:?}: {why}");
        }
    }

    #[test]
    fn a_voter_that_an_earlier_release_has_invented_does_not_return_through_etcd() {
        let state = imported(Some(config(&[VOTER, NodeId(9)])), 90).expect("all is there");
        assert_eq!(state.config, config(&[VOTER]));
    }

    #[test]
    fn raft_has_the_last_word_on_who_was_promoted_or_removed() {
        let promoted = imported(Some(config(&[VOTER, LEARNER])), 90).expect("all is there");
        assert!(!promoted.cluster.members[&LEARNER].learner);
        let removed = imported(Some(config(&[VOTER])), 90).expect("all is there");
        assert!(removed.cluster.removed.contains(&LEARNER));
        assert_eq!(removed.cluster.members.len(), 1);
    }
}
