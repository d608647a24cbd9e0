//! The store of an archive, which all members share. It fails, refuses kinds of requests, loses objects,
//! cuts them short, lists in any order or in pages, and seems empty while it is away. Another cluster with the
//! same id writes to it, too, and a copy of this one writes into its lines.

use crate::judge::invariants::archive::{place, run_of};
use crate::machine::member::CLUSTER;
use crate::machine::random::Random;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveTask, CheckpointFolder, CheckpointObject, RunMark, RunName, TaskResult, Timeline,
    encode_run,
};
use keel_core::storage::wal::LoggedEntry;
use keel_core::{EntryKind, Index, NodeId, RawEntry, Term};
use keel_storage::compression::{decompress, decompress_run};
use std::collections::{BTreeMap, BTreeSet};

/// The member that writes the other cluster's lines. Ids are equal in earnest; here it tells the lines apart.
pub(super) const STRANGER: NodeId = NodeId(0x7715);

/// The bit of `refuses` with which the store is like a file share that is not mounted.
const UNMOUNTED: u64 = 8;
/// The bit with which it keeps only half of a run, and does not say so.
const CUTS_RUNS: u64 = 16;

/// What a store does wrong; see the knobs of these names.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoreFaults {
    pub(super) faults: u64,
    pub(super) losses: u64,
    pub(super) refuses: u64,
    /// Whether a copy of the cluster is among the causes of losses.
    pub(super) copies: bool,
}

/// The store's response.
pub(super) enum Response {
    Result(TaskResult),
    /// The first objects of a listing.
    Page(Vec<(String, u64)>),
    /// An object of this size was created.
    Created(u64),
}

pub(super) struct ObjectStore {
    /// The objects as a reader gets them, after decompression.
    pub(super) objects: BTreeMap<String, Bytes>,
    /// The stored sizes of the objects that were compressed when they were last written.
    pub(super) compressed: BTreeMap<String, u64>,
    /// Objects that were deleted or lost, and the date at which they went.
    gone: BTreeMap<String, (u64, Bytes)>,
    /// Objects that were cut short, and their sizes. They are listed, and count as lost.
    cut: BTreeMap<String, u64>,
    /// The runs that a copy of the cluster has written into its lines, and the dates at which it did.
    pub(super) copied: BTreeMap<String, (u64, Bytes)>,
    /// Whether an object was lost, or not stored although the store seemed to have it.
    pub(super) has_lost: bool,
    /// The line that the other cluster writes, and its last entry.
    stranger: Option<(Timeline, Index)>,
    pub(super) random: Random,
}

impl ObjectStore {
    pub(super) fn new(seed: u64) -> ObjectStore {
        let (objects, gone, random) =
            (BTreeMap::new(), BTreeMap::new(), Random::stream(seed, "archive"));
        let (compressed, cut, copied) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        ObjectStore {
            objects,
            compressed,
            gone,
            cut,
            copied,
            has_lost: false,
            stranger: None,
            random,
        }
    }

    /// Carries out a request. It may fail without an effect, or look as if it had.
    pub(super) fn carry_out(
        &mut self,
        task: ArchiveTask,
        wrong: StoreFaults,
        date: u64,
    ) -> Response {
        let kind = match task {
            ArchiveTask::Put { .. } => 2,
            ArchiveTask::Delete { .. } => 4,
            _ => 1,
        };
        if wrong.refuses & UNMOUNTED != 0 {
            return Response::Result(match task {
                ArchiveTask::Folders { .. } => TaskResult::Names(Vec::new()),
                ArchiveTask::Objects { .. } => TaskResult::Objects(Vec::new()),
                _ => TaskResult::Failed,
            });
        }
        let fails = self.random.happens(wrong.faults);
        if wrong.refuses & kind != 0 || fails && self.random.happens(500) {
            return Response::Result(TaskResult::Failed);
        }
        if self.random.happens(wrong.losses) {
            match self.random.below(4) {
                0 => self.cut_short(date),
                1 if wrong.copies => self.let_copy_write(date),
                _ => self.lose(date),
            }
        }
        let response = match task {
            ArchiveTask::Folders { folder } => self.folders(&folder),
            ArchiveTask::Objects { folder, after, before } => self.list(&folder, &after, &before),
            // A conflict (409) that is taken for an object of this name.
            ArchiveTask::Put { .. } if self.random.happens(wrong.losses) => {
                self.has_lost = true;
                Response::Result(TaskResult::Done)
            }
            ArchiveTask::Put { name, .. } if self.below(&name).any(|(rest, _)| rest.is_empty()) => {
                Response::Result(TaskResult::Done)
            }
            ArchiveTask::Put { name, bytes }
                if wrong.refuses & CUTS_RUNS != 0 && run_of(&name, CLUSTER).is_some() =>
            {
                self.has_lost = true;
                self.cut.insert(name, bytes.len() as u64 / 2);
                Response::Created(bytes.len() as u64)
            }
            ArchiveTask::Put { name, bytes } => self.create(name, bytes),
            ArchiveTask::Delete { mut names } => {
                // A request that fails may have deleted any of them.
                names.retain(|_| !fails || self.random.happens(500));
                names.into_iter().for_each(|name| self.remove(name, date));
                Response::Result(TaskResult::Done)
            }
            other => unreachable!("{other:?} is not for the store"),
        };
        if fails { Response::Result(TaskResult::Failed) } else { response }
    }

    fn create(&mut self, name: String, stored: Bytes) -> Response {
        let size = stored.len() as u64;
        let plain = decompress(&stored).map_or_else(|| decompress_run(stored), Ok);
        let plain = plain.expect("a member compresses correctly");
        match plain.len() as u64 == size {
            true => self.compressed.remove(&name),
            false => self.compressed.insert(name.clone(), size),
        };
        self.objects.insert(name, plain);
        Response::Created(size)
    }

    fn stored_size(&self, name: &str, plain: &Bytes) -> u64 {
        self.compressed.get(name).copied().unwrap_or(plain.len() as u64)
    }

    fn folders(&mut self, folder: &str) -> Response {
        let inside = self.below(folder).filter_map(|(name, _)| Some(name.split_once('/')?.0));
        let folders: BTreeSet<&str> = inside.collect();
        let folders = folders.into_iter().map(str::to_owned).collect();
        Response::Result(TaskResult::Names(self.shuffled(folders)))
    }

    fn list(&mut self, folder: &str, after: &str, before: &str) -> Response {
        let is_between = |name: &str| name > after && (before.is_empty() || name < before);
        let inside = self.below(folder).filter(|(name, _)| is_between(name));
        let mut found: Vec<_> = inside.map(|(name, size)| (name.to_owned(), size)).collect();
        found.sort_unstable();
        let page = self.random.between(8, 100) as usize;
        if found.len() > page {
            found.truncate(page);
            return Response::Page(found);
        }
        Response::Result(TaskResult::Objects(self.shuffled(found)))
    }

    fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for at in 1..items.len() {
            items.swap(at, self.random.below(at as u64 + 1) as usize);
        }
        items
    }

    fn below<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        inside(&self.objects, folder)
            .map(move |(name, bytes)| (name, self.stored_size(&[folder, name].concat(), bytes)))
            .chain(inside(&self.cut, folder).map(|(name, size)| (name, *size)))
            .chain(inside(&self.copied, folder).map(|(name, (_, it))| (name, it.len() as u64)))
    }

    fn remove(&mut self, name: String, date: u64) {
        self.cut.remove(&name);
        self.copied.remove(&name);
        self.gone.extend(self.objects.remove(&name).map(|bytes| (name, (date, bytes))));
    }

    fn cut_short(&mut self, date: u64) {
        let filled: Vec<_> = self.objects.iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
        if filled.is_empty() {
            return;
        }
        let (name, bytes) = *self.random.pick(&filled);
        let whole = self.stored_size(name, bytes);
        let (name, size) = (name.clone(), self.random.below(whole));
        self.has_lost = true;
        self.remove(name.clone(), date);
        self.cut.insert(name, size);
    }

    /// A copy of the cluster adds a run with a command of its own, near the end of the newest line.
    fn let_copy_write(&mut self, date: u64) {
        let own = self.objects.keys().rev().filter(|name| !is_strangers(name));
        let Some((line, newest)) = own.filter_map(|name| run_of(name, CLUSTER)).max() else {
            return;
        };
        let index = Index(self.random.between(newest.first.0, newest.last.0 + 1));
        let bytes = Bytes::copy_from_slice(&self.random.number().to_le_bytes());
        let entry = RawEntry { term: Term(1), index, kind: EntryKind::Normal, bytes };
        let (run, bytes) = encode_run(CLUSTER, &[LoggedEntry { time: date, entry }]);
        self.has_lost = true;
        self.copied.insert(format!("{}{run}", line.log_folder(CLUSTER)), (date, bytes));
    }

    /// Loses an object, its folder, or everything.
    fn lose(&mut self, date: u64) {
        let own: Vec<String> =
            self.objects.keys().filter(|it| !is_strangers(it)).cloned().collect();
        if own.is_empty() {
            return;
        }
        let name = self.random.pick(&own);
        let prefix = match self.random.below(10) {
            0 => "",
            1 | 2 => name.rsplit_once('/').map_or("", |(folder, _)| folder),
            _ => name,
        };
        self.has_lost = true;
        own.iter().filter(|it| it.starts_with(prefix)).for_each(|it| self.remove(it.clone(), date));
    }

    /// The other cluster adds a run. Now and then it begins a line, and leaves the last one to grow old.
    pub(super) fn let_stranger_write(&mut self, date: u64) {
        let (line, last) = match self.stranger {
            Some(stranger) if !self.random.happens(30) => stranger,
            _ => self.begin_strangers_line(date),
        };
        let (first, last) = (last.next(), Index(last.0 + self.random.between(1, 30)));
        let mark = Some(RunMark { index: last, crc: self.random.number() as u32 });
        let run = RunName { first, last, mark, earliest: date, latest: date };
        self.objects.insert(format!("{}{run}", line.log_folder(CLUSTER)), Bytes::new());
        self.stranger = Some((line, last));
    }

    fn begin_strangers_line(&mut self, date: u64) -> (Timeline, Index) {
        let (line, index) = (Timeline { begun: date, member: STRANGER }, Index(3));
        let folder =
            CheckpointFolder { index, term: Term(2), revision: 1, time: date, member: STRANGER };
        for object in [CheckpointObject::Piece(0), CheckpointObject::Manifest] {
            self.objects.insert(format!("{}{folder}/{object}", line.folder(CLUSTER)), Bytes::new());
        }
        (line, index)
    }

    /// The objects of this cluster.
    pub(super) fn own(&self) -> BTreeMap<String, Bytes> {
        let own = self.objects.iter().filter(|(name, _)| !is_strangers(name));
        own.map(|(name, bytes)| (name.clone(), bytes.clone())).collect()
    }

    /// Those that it has had at any time since a date.
    pub(super) fn own_since(&self, date: u64) -> BTreeMap<String, Bytes> {
        let mut objects = self.own();
        let gone = self.gone.iter().filter(|(_, (went, _))| *went >= date);
        objects.extend(gone.map(|(name, (_, bytes))| (name.clone(), bytes.clone())));
        objects
    }
}

/// What has a name with a prefix, by the rest of that name.
fn inside<'a, T>(
    all: &'a BTreeMap<String, T>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a T)> {
    all.range(prefix.to_owned()..)
        .map_while(move |(name, it)| Some((name.strip_prefix(prefix)?, it)))
}

/// Whether an object is in a line of the other cluster.
pub(super) fn is_strangers(name: &str) -> bool {
    place(name, CLUSTER).is_some_and(|(line, _)| line.member == STRANGER)
}
