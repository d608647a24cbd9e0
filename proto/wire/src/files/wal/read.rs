//! Reads a log into memory, and derives the raft configuration from it.

use super::scan::{ScanEnd, log_files, scan};
use super::{Snapshot, WalDamage, WalRecord, WalTail, parse_name};
use crate::messages::convert::decode_change;
use bytes::Bytes;
use keel_core::members::Cluster;
use keel_core::mutant::{Mutant, is_active};
use keel_core::raft::{Change, ChangeStep, Configuration};
use keel_core::store::minor;
use keel_core::{EntryKind, HardState, Index, NodeId, RawEntry};
use prost::Message;

/// The only field of an entry that states the oldest version able to read it.
#[derive(Clone, PartialEq, Message)]
struct DowngradeTest {
    #[prost(message, optional, tag = "9900")]
    test: Option<DowngradeTo>,
}

/// `DowngradeVersionTestRequest`.
#[derive(Clone, PartialEq, Message)]
struct DowngradeTo {
    #[prost(string, tag = "1")]
    version: String,
}

/// The records of a log whose checksums are all valid.
#[derive(Clone, Debug, Default)]
pub struct Wal {
    /// Each record with the index of its file in `files` and its offset there.
    pub records: Vec<(usize, u64, WalRecord)>,
    /// The files' names, in order.
    pub files: Vec<String>,
    /// The offset in the last file at which a crash cut a write short.
    pub torn: Option<u64>,
}

impl Wal {
    /// Reads the files of a log, by name; files with other names are ignored, as in etcd.
    ///
    /// # Errors
    /// A record is damaged, or a file is missing.
    pub fn read(files: impl IntoIterator<Item = (String, Bytes)>) -> Result<Wal, WalDamage> {
        Wal::read_to_tail(files).map(|(wal, _)| wal)
    }

    /// The same, and where the next record belongs.
    ///
    /// # Errors
    /// As [`read`](Wal::read).
    pub fn read_to_tail(
        files: impl IntoIterator<Item = (String, Bytes)>,
    ) -> Result<(Wal, WalTail), WalDamage> {
        let (files, mut records, mut damage) = (log_files(files), Vec::new(), None);
        let ScanEnd { tail, is_torn, .. } = scan(&files, |found| match found {
            Ok((place, record)) => records.push((place.file, place.at as u64, record)),
            Err(found) => _ = damage.get_or_insert(found),
        });
        let files = files.into_iter().map(|(name, _)| name).collect();
        damage.map_or(Ok((Wal { records, files, torn: is_torn.then_some(tail.offset) }, tail)), Err)
    }

    fn damage(&self, file: usize, at: u64, why: &'static str) -> WalDamage {
        WalDamage { file: self.files[file].clone(), at, why }
    }

    /// The ids of the cluster and the member.
    #[must_use]
    pub fn owner(&self) -> Option<(u64, NodeId)> {
        self.records.iter().find_map(|(_, _, record)| match record {
            WalRecord::Metadata { node, cluster } => Some((*cluster, NodeId(*node))),
            _ => None,
        })
    }

    /// The newest hard state.
    #[must_use]
    pub fn hard(&self) -> HardState {
        let newest = self.records.iter().rev().find_map(|(_, _, record)| match record {
            WalRecord::State(hard) => Some(*hard),
            _ => None,
        });
        newest.unwrap_or_default()
    }

    /// The snapshots whose entries are known to be committed.
    pub fn snapshots(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        let commit = self.hard().commit;
        self.records.iter().filter_map(move |(_, _, record)| match record {
            WalRecord::Snapshot(snapshot) if snapshot.index <= commit => Some(snapshot),
            _ => None,
        })
    }

    /// The index of the last entry, or of the newest snapshot if that is higher.
    #[must_use]
    pub fn last(&self) -> Index {
        let newest = self.records.iter().rev().find_map(|(_, _, record)| match record {
            WalRecord::Entry(entry) => Some(entry.index),
            _ => None,
        });
        let snapshot = self.snapshots().map(|snapshot| snapshot.index).max();
        newest.max(snapshot).unwrap_or_default()
    }

    /// The entries after an index, without a gap.
    ///
    /// # Errors
    /// Entries right after the index are missing.
    pub fn entries_after(&self, start: Index) -> Result<Vec<RawEntry>, WalDamage> {
        let mut entries: Vec<RawEntry> = Vec::new();
        // As in etcd. The files before may have entries that a received snapshot has made void.
        let begins_before = |name: &String| parse_name(name).is_some_and(|(_, it)| it <= start.0);
        let first = self.files.iter().rposition(begins_before).unwrap_or(0);
        for (file, at, record) in self.records.iter().filter(|(file, ..)| *file >= first) {
            let WalRecord::Entry(entry) = record else { continue };
            if entry.index <= start {
                // It replaces everything after its index.
                entries.clear();
                continue;
            }
            let place = usize::try_from(entry.index.0 - start.0 - 1).unwrap_or(usize::MAX);
            if place > entries.len() {
                return Err(self.damage(*file, *at, "entries before this one are missing"));
            }
            entries.truncate(place);
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    /// The oldest index after which entries follow without a gap up to the log's end.
    #[must_use]
    pub fn base(&self) -> Index {
        let (mut base, mut last) = (Index(0), Index(0));
        for (_, _, record) in &self.records {
            if let WalRecord::Entry(entry) = record {
                if entry.index > last.next() || entry.index <= base {
                    base = entry.index.prev();
                }
                last = entry.index;
            }
        }
        base
    }

    /// The oldest version of etcd that can read the entries, if one of them requires more than 3.5:
    /// only the test of downgrades does (field 9900 of `InternalRaftRequest`).
    #[must_use]
    pub fn minimal_version(entries: &[RawEntry]) -> Option<(u64, u64)> {
        let normal = entries.iter().filter(|entry| entry.kind == EntryKind::Normal);
        let asked =
            normal.filter_map(|entry| DowngradeTest::decode(entry.bytes.clone()).ok()?.test);
        asked.filter_map(|test| minor(&test.version)).max().map(|asked| asked.max((3, 6)))
    }

    /// The raft configuration as of a committed entry: that of the newest snapshot before it, with
    /// the changes between both. `None` if a version before 3.5 took that snapshot, since it did
    /// not log the configuration. The log alone does not tell which additions etcd has refused: see
    /// [`applied_config_at`](Wal::applied_config_at).
    ///
    /// # Errors
    /// Those entries are missing, or a change is invalid.
    pub fn config_at(&self, index: Index) -> Result<Option<Configuration>, WalDamage> {
        self.replay_changes(index, None)
    }

    /// The same without the changes that etcd has refused. `cluster` is the list of members in a
    /// database that ends at this entry.
    ///
    /// # Errors
    /// As [`config_at`](Wal::config_at).
    pub fn applied_config_at(
        &self,
        index: Index,
        cluster: &Cluster,
    ) -> Result<Option<Configuration>, WalDamage> {
        self.replay_changes(index, Some(cluster))
    }

    fn replay_changes(
        &self,
        index: Index,
        later: Option<&Cluster>,
    ) -> Result<Option<Configuration>, WalDamage> {
        let before = self.snapshots().filter(|snapshot| snapshot.index <= index);
        let from = before.max_by_key(|snapshot| snapshot.index).cloned().unwrap_or_default();
        let entries = self.entries_after(from.index)?.into_iter();
        let file = self.files.last().cloned().unwrap_or_default();
        applied_config(from, entries.take_while(|entry| entry.index <= index), later)
            .map_err(|why| WalDamage { file, at: 0, why })
    }
}

/// The raft configuration after a snapshot and the entries that follow it; `None` if the snapshot has none. With
/// the `later` list of members, the changes that etcd has refused do not count.
pub(crate) fn applied_config(
    from: Snapshot,
    entries: impl Iterator<Item = RawEntry>,
    later: Option<&Cluster>,
) -> Result<Option<Configuration>, &'static str> {
    let mut config = match from.config {
        Some(config) => config,
        None if from.index == Index(0) => Configuration::default(),
        None => return Ok(None),
    };
    for entry in entries.filter(|entry| entry.kind != EntryKind::Normal) {
        let change = decode_change(&entry.bytes, entry.kind == EntryKind::ChangeV2)
            .map_err(|_| "a change of the membership cannot be read")?;
        if later.is_none_or(|later| was_applied(&change, &config, later))
            || is_active(Mutant::ImportsRefusedChanges)
        {
            config = config.after(&change);
        }
    }
    Ok(Some(config))
}

/// Whether a change has left its mark. etcd logs a change before it checks it, by flags and peer
/// URLs of that time, so only the later list of members tells whether an addition has passed. One
/// whose member was removed since need not count.
fn was_applied(change: &Change, before: &Configuration, later: &Cluster) -> bool {
    change.steps.iter().all(|step| match *step {
        ChangeStep::AddVoter(id) if change.promote => before.learners.contains(&id),
        ChangeStep::AddVoter(id) => later.members.get(&id).is_some_and(|member| !member.learner),
        ChangeStep::AddLearner(id) => later.members.contains_key(&id) && !before.votes(id),
        ChangeStep::Remove(_) | ChangeStep::Update(_) => true,
    })
}
