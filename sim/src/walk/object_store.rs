//! The store of an archive, which all members share. It fails, refuses kinds of requests, loses objects,
//! lists in any order or in pages, and another cluster with the same id writes to it, too.

use crate::member::CLUSTER;
use crate::random::Random;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveLine, ArchiveTask, CheckpointFolder, CheckpointObject, RunMark, RunName, TaskResult,
    cluster_folder,
};
use keel_core::{Index, NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};

/// The member that writes the other cluster's lines. Ids are equal in earnest; here it tells the lines apart.
pub(super) const STRANGER: NodeId = NodeId(0x7715);

/// What a store does wrong; see the knobs of these names.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoreFaults {
    pub(super) faults: u64,
    pub(super) losses: u64,
    pub(super) refuses: u64,
}

/// The store's response.
pub(super) enum Response {
    Result(TaskResult),
    /// The first objects of a listing.
    Page(Vec<(String, u64)>),
}

pub(super) struct ObjectStore {
    pub(super) objects: BTreeMap<String, Bytes>,
    /// Objects that were deleted or lost, and the date at which they went.
    gone: BTreeMap<String, (u64, Bytes)>,
    /// Whether an object was lost, or not stored although the store seemed to have it.
    pub(super) has_lost: bool,
    /// The line that the other cluster writes, and its last entry.
    stranger: Option<(ArchiveLine, Index)>,
    pub(super) random: Random,
}

impl ObjectStore {
    pub(super) fn new(seed: u64) -> ObjectStore {
        let (objects, gone, random) =
            (BTreeMap::new(), BTreeMap::new(), Random::stream(seed, "archive"));
        ObjectStore { objects, gone, has_lost: false, stranger: None, random }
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
        let fails = self.random.happens(wrong.faults);
        if wrong.refuses & kind != 0 || fails && self.random.happens(500) {
            return Response::Result(TaskResult::Failed);
        }
        if self.random.happens(wrong.losses) {
            self.lose(date);
        }
        let response = match task {
            ArchiveTask::Folders { folder } => self.folders(&folder),
            ArchiveTask::Objects { folder, after, before } => self.list(&folder, &after, &before),
            // A conflict (409) that is taken for an object of this name.
            ArchiveTask::Put { .. } if self.random.happens(wrong.losses) => {
                self.has_lost = true;
                Response::Result(TaskResult::Done)
            }
            ArchiveTask::Put { name, bytes } => {
                self.objects.entry(name).or_insert(bytes);
                Response::Result(TaskResult::Done)
            }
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
        let from = self.objects.range(folder.to_owned()..);
        from.map_while(move |(name, bytes)| Some((name.strip_prefix(folder)?, bytes.len() as u64)))
    }

    fn remove(&mut self, name: String, date: u64) {
        self.gone.extend(self.objects.remove(&name).map(|bytes| (name, (date, bytes))));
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

    fn begin_strangers_line(&mut self, date: u64) -> (ArchiveLine, Index) {
        let (line, index) = (ArchiveLine { begun: date, member: STRANGER }, Index(3));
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

/// Whether an object is in a line of the other cluster.
pub(super) fn is_strangers(name: &str) -> bool {
    let line = name.strip_prefix(&cluster_folder(CLUSTER)).and_then(|it| it.split('/').next());
    line.and_then(ArchiveLine::parse).is_some_and(|line| line.member == STRANGER)
}
