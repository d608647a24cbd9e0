//! Reads a log without holding it: one pass checks it and notes where its entries lie.

use super::scan::{RecordPlace, ScanEnd, log_files, scan};
use super::{Snapshot, Wal, WalDamage, WalRecord, WalTail, frame, parse_name};
use crate::messages::convert::decode_entry;
use bytes::{Bytes, BytesMut};
use keel_core::rollback::{before_voiding, issues_token};
use keel_core::{HardState, Index, NodeId, RawEntry, Term};

/// The most entries in a run, which a reader may have to skip.
const RUN_ENTRIES: u64 = 1024;

/// Consecutive entries of one term in one file.
#[derive(Clone, Copy, Debug)]
struct EntryRun {
    place: RecordPlace,
    first: Index,
    last: Index,
    term: Term,
}

/// A log, which may be damaged. Its entries are parsed when they are asked for.
#[derive(Debug, Default)]
pub struct WalStream {
    files: Vec<(String, Bytes)>,
    /// The entries that were not replaced, ascending.
    runs: Vec<EntryRun>,
    /// The entry that would continue the last run.
    next: Option<(Index, Term)>,
    owner: Option<(u64, NodeId)>,
    hard: HardState,
    /// Those whose entries are committed.
    snapshots: Vec<Snapshot>,
    damage: Vec<WalDamage>,
    /// Whether the newest hard state may be lost in the damage.
    is_hard_in_doubt: bool,
    /// The same for the last entry.
    is_last_in_doubt: bool,
    end: ScanEnd,
}

impl WalStream {
    /// Reads the files of a log, by name.
    pub fn read(files: impl IntoIterator<Item = (String, Bytes)>) -> WalStream {
        let (files, mut log) = (log_files(files), WalStream::default());
        let end = scan(&files, |found| match found {
            Ok((place, record)) => log.add(&files[place.file].0, place, record),
            Err(damage) => {
                // The lost records may have replaced any entry that was not committed.
                log.cut_after(log.hard.commit);
                (log.is_hard_in_doubt, log.is_last_in_doubt) = (true, true);
                log.damage.push(damage);
            }
        });
        log.snapshots.retain(|snapshot| snapshot.index <= log.hard.commit);
        WalStream { files, end, ..log }
    }

    /// A log whose records are in memory.
    pub(crate) fn of(wal: &Wal) -> WalStream {
        let (mut files, mut crc) = (vec![BytesMut::new(); wal.files.len()], 0);
        for (file, _, record) in &wal.records {
            crc = frame::write(record, crc, &mut files[*file]);
        }
        WalStream::read(wal.files.iter().cloned().zip(files.into_iter().map(BytesMut::freeze)))
    }

    fn add(&mut self, name: &str, place: RecordPlace, record: WalRecord) {
        if place.at == 0 {
            // etcd does not look for later entries in earlier files: a received snapshot has made them void.
            self.cut_after(Index(parse_name(name).unwrap_or_default().1));
        }
        match record {
            WalRecord::Entry(RawEntry { index, term, .. }) => {
                let continues = self.next == Some((index, term));
                match self.runs.last_mut() {
                    Some(run) if continues && index.0 - run.first.0 < RUN_ENTRIES => {
                        run.last = index
                    }
                    _ => {
                        self.cut_after(index.prev());
                        self.runs.push(EntryRun { place, first: index, last: index, term });
                    }
                }
                (self.next, self.is_last_in_doubt) = (Some((index.next(), term)), false);
            }
            WalRecord::State(hard) => (self.hard, self.is_hard_in_doubt) = (hard, false),
            WalRecord::Snapshot(snapshot) => self.snapshots.push(snapshot),
            WalRecord::Metadata { node, cluster } => {
                self.owner.get_or_insert((cluster, NodeId(node)));
            }
            WalRecord::Checksum(_) => {}
        }
    }

    fn cut_after(&mut self, index: Index) {
        self.next = None;
        self.runs.truncate(self.runs.partition_point(|run| run.first <= index));
        if let Some(run) = self.runs.last_mut() {
            run.last = run.last.min(index);
        }
    }

    /// All damage.
    #[must_use]
    pub fn damage(&self) -> &[WalDamage] {
        &self.damage
    }

    /// Whether the last entry and the newest hard state lie behind all damage.
    #[must_use]
    pub fn is_end_intact(&self) -> bool {
        !self.is_hard_in_doubt && !self.is_last_in_doubt
    }

    /// The ids of the cluster and the member.
    #[must_use]
    pub fn owner(&self) -> Option<(u64, NodeId)> {
        self.owner
    }

    /// The newest hard state.
    #[must_use]
    pub fn hard(&self) -> HardState {
        self.hard
    }

    /// The snapshots whose entries are known to be committed.
    #[must_use]
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    /// The newest of these, from which etcd starts.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.snapshots.iter().max_by_key(|snapshot| snapshot.index).cloned().unwrap_or_default()
    }

    /// Where the next record belongs, and how many bytes of an unfinished write lie there.
    #[must_use]
    pub fn tail(&self) -> (WalTail, usize) {
        (self.end.tail, self.end.unfinished)
    }

    /// The last entry, or the newest snapshot if that is later.
    #[must_use]
    pub fn last(&self) -> (Index, Term) {
        let Snapshot { index, term, .. } = self.snapshot();
        self.runs.last().map_or((index, term), |run| (index.max(run.last), term.max(run.term)))
    }

    /// The oldest index after which the member's history follows without a gap, up to the last entry.
    #[must_use]
    pub fn base(&self) -> Index {
        let extend = |base, run: &EntryRun| if run.last == base { run.first.prev() } else { base };
        let base = self.runs.iter().rev().fold(self.last().0, extend);
        // Before a snapshot that the log does not lead to, it may have entries that were never committed.
        let received = self.snapshots.iter().filter(|it| self.term_at(it.index) != Some(it.term));
        received.map(|snapshot| snapshot.index).fold(base, Ord::max)
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let run = self.runs.get(self.runs.partition_point(|run| run.last < index))?;
        (run.first <= index).then_some(run.term)
    }

    /// The entries after an index, up to the first one that is missing. A login that rollback mode has made void is
    /// whole again.
    pub fn entries_after(&self, mut last: Index) -> impl Iterator<Item = RawEntry> {
        let runs = &self.runs[self.runs.partition_point(|run| run.last <= last)..];
        let entries = runs.iter().flat_map(|run| self.entries_of(run));
        entries.skip_while(move |entry| entry.index <= last).take_while(move |entry| {
            std::mem::replace(&mut last, entry.index) == entry.index.prev()
        })
    }

    fn entries_of(&self, run: &EntryRun) -> impl Iterator<Item = RawEntry> {
        let RecordPlace { file, mut at, mut crc } = run.place;
        (run.first.0..=run.last.0).map(move |_| {
            loop {
                let record;
                (record, crc, at) = frame::read(&self.files[file].1, at, crc)
                    .expect("a locked file does not change");
                if let WalRecord::Entry(entry) = record {
                    return before_voiding(&entry).filter(is_login).unwrap_or(entry);
                }
            }
        })
    }
}

fn is_login(entry: &RawEntry) -> bool {
    decode_entry(entry.clone()).is_ok_and(|entry| issues_token(&entry))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::wal::{WalWriter, name};
    use crate::messages::pb::etcdserverpb as pb;
    use keel_core::EntryKind;
    use keel_core::rollback::{EtcdOp, EtcdRecord, opening};
    use prost::Message;

    /// Reads a log of 100 entries in writes of `batch`, after sectors of it were zeroed.
    fn with_holes(batch: u64, sectors: &[usize]) -> WalStream {
        let (mut writer, term) = (WalWriter::new(7, NodeId(1)), Term(2));
        for index in (1..=100).map(Index) {
            writer.entry(&RawEntry {
                term,
                index,
                kind: EntryKind::Normal,
                bytes: vec![1; 200].into(),
            });
            if index.0 % batch == 0 {
                writer.record(&WalRecord::State(HardState {
                    term,
                    vote: NodeId(1),
                    commit: index,
                }));
            }
        }
        let mut bytes = writer.take().1.to_vec();
        sectors.iter().for_each(|sector| bytes[sector * 512..][..512].fill(0));
        WalStream::read([(name(0, 0), bytes.into())])
    }

    #[test]
    fn holes_before_later_writes_are_all_named_and_the_end_is_found() {
        for first in 1..20 {
            let log = with_holes(1, &[first, 30]);
            assert_eq!((log.damage().len(), log.last().0), (2, Index(100)), "{first}");
            assert!(log.is_end_intact() && log.base() > Index(50), "{first}");
            assert!(log.entries_after(Index(0)).count() < 50, "no reader passes a gap");
        }
    }

    #[test]
    fn a_void_login_is_nobodys_and_is_read_whole_but_a_value_is_left_alone() {
        let raw = |index, bytes: Vec<u8>| RawEntry {
            term: Term(1),
            index: Index(index),
            kind: EntryKind::Normal,
            bytes: bytes.into(),
        };
        let login = |id, name: &str, simple_token: &str| pb::InternalRaftRequest {
            header: Some(pb::RequestHeader { id, ..Default::default() }),
            authenticate: Some(pb::InternalAuthenticateRequest {
                name: name.into(),
                simple_token: simple_token.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let whole = raw(1, login(7, "ann", "secret").encode_to_vec());
        let state = keel_core::node::still(NodeId(1), 7, Default::default());
        let entries = [decode_entry(whole.clone()).unwrap()];
        let (ops, _) = opening(state, HardState::default(), &entries);
        let EtcdOp::BeginLog(_, records) = &ops[1] else { panic!("the log comes second") };
        let EtcdRecord::Entry(void) = &records[1] else { panic!("{records:?}") };
        assert_eq!(pb::InternalRaftRequest::decode(void.bytes.clone()), Ok(login(0, "", "")));

        let put = pb::PutRequest { value: void.bytes.clone(), ..Default::default() };
        let put = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
        let put = raw(2, put.encode_to_vec());
        assert!(before_voiding(&put).is_some(), "it ends like a void login");
        let mut writer = WalWriter::new(7, NodeId(1));
        writer.entry(void);
        writer.entry(&put);
        let log = WalStream::read([(name(0, 0), writer.take().1)]);
        assert_eq!(Vec::from_iter(log.entries_after(Index(0))), [whole, put]);
    }

    #[test]
    fn holes_in_the_last_write_are_a_crash() {
        let log = with_holes(50, &[30, 35]);
        assert_eq!((log.damage(), log.hard().commit, log.base()), (&[][..], Index(50), Index(0)));
        assert!(log.last().0 < Index(100) && log.tail().1 > 0);
    }
}
