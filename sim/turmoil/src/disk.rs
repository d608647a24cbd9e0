//! A disk in memory, which keeps across a crash exactly what was synced and published.

use bytes::Bytes;
use keel_core::Plan;
use keel_core::disk::{DiskOp, File, Lane};
use keel_host::disk::{Completion, Disk, DiskFailure};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// A member's files, which outlive its processes.
#[derive(Default)]
pub(crate) struct Volume(BTreeMap<File, StoredFile>);

#[derive(Default)]
struct StoredFile {
    bytes: Vec<u8>,
    is_published: bool,
    synced_len: usize,
    /// What the writes since the last sync have replaced, with its offset.
    overwritten: Vec<(usize, Vec<u8>)>,
}

impl Volume {
    fn execute(&mut self, op: DiskOp) {
        match op {
            DiskOp::Allocate { file, len } => {
                let (bytes, synced_len) = (vec![0; offset(len)], offset(len));
                self.0.insert(file, StoredFile { bytes, synced_len, ..StoredFile::default() });
            }
            DiskOp::Write { file, at, bytes } => self.file(file).write(offset(at), &bytes.concat()),
            DiskOp::Sync { file } => self.file(file).sync(),
            DiskOp::Publish { file } => self.file(file).is_published = true,
            DiskOp::Remove { file } => drop(self.0.remove(&file)),
        }
    }

    fn file(&mut self, file: File) -> &mut StoredFile {
        self.0.get_mut(&file).expect("a file is allocated before it is used")
    }

    fn lose_power(&mut self) {
        self.0.retain(|_, file| file.is_published);
        self.0.values_mut().for_each(StoredFile::lose_unsynced);
    }
}

impl StoredFile {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        self.bytes.resize(end.max(self.bytes.len()), 0);
        self.overwritten.push((at, self.bytes[at..end].to_vec()));
        self.bytes[at..end].copy_from_slice(bytes);
    }

    fn sync(&mut self) {
        self.synced_len = self.bytes.len();
        self.overwritten.clear();
    }

    fn lose_unsynced(&mut self) {
        while let Some((at, old)) = self.overwritten.pop() {
            self.bytes[at..][..old.len()].copy_from_slice(&old);
        }
        self.bytes.truncate(self.synced_len);
    }
}

/// One process's access to a volume.
pub(crate) struct MemoryDisk {
    volume: Rc<RefCell<Volume>>,
    sync_time: Duration,
    log: PlanQueue,
    bulk: PlanQueue,
}

/// The plans of a lane, each with the time at which it takes effect.
type PlanQueue = VecDeque<(Instant, Plan)>;

impl MemoryDisk {
    /// turmoil ends a process only by a crash, so each start follows a loss of power.
    pub(crate) fn mount(volume: Rc<RefCell<Volume>>, sync_time: Duration) -> MemoryDisk {
        volume.borrow_mut().lose_power();
        MemoryDisk { volume, sync_time, log: PlanQueue::new(), bulk: PlanQueue::new() }
    }

    fn queue(&mut self, lane: Lane) -> &mut PlanQueue {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

impl Disk for MemoryDisk {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        let volume = self.volume.borrow();
        let published = volume.0.iter().filter(|(_, stored)| stored.is_published);
        Ok(published.map(|(file, stored)| (*file, stored.bytes.len() as u64)).collect())
    }

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        let (volume, part) = (self.volume.borrow(), offset(part.start)..offset(part.end));
        let bytes = volume.0.get(&file).and_then(|stored| stored.bytes.get(part));
        bytes.map(Bytes::copy_from_slice).ok_or_else(|| DiskFailure {
            action: "read",
            path: file.name(),
            source: io::ErrorKind::UnexpectedEof.into(),
        })
    }

    fn submit(&mut self, plan: Plan) {
        let syncs = plan.ops.iter().filter(|op| matches!(op, DiskOp::Sync { .. }));
        let takes: Duration = syncs.map(|_| self.sync_time).sum();
        let (queue, now) = (self.queue(plan.lane), Instant::now());
        let begins = queue.back().map_or(now, |(due, _)| now.max(*due));
        queue.push_back((begins + takes, plan));
    }

    async fn done(&mut self) -> Completion {
        let first = self.log.front().into_iter().chain(self.bulk.front());
        let Some(&(due, Plan { lane, .. })) = first.min_by_key(|(due, _)| *due) else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until(due).await;
        let (_, plan) = self.queue(lane).pop_front().expect("only this call takes plans");
        plan.ops.into_iter().for_each(|op| self.volume.borrow_mut().execute(op));
        Completion { plan: plan.id, lane, result: Ok(()) }
    }
}

fn offset(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the files fit in memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_published() {
        let file = File::Manifest;
        let write = |at, text: &'static str| DiskOp::Write { file, at, bytes: vec![text.into()] };
        let (sync, publish) = (|| DiskOp::Sync { file }, || DiskOp::Publish { file });
        for (ops, kept) in [
            (vec![write(0, "ab"), sync()], None),
            (vec![write(0, "ab"), publish()], Some("\0\0")),
            (vec![publish(), write(0, "abc"), sync()], Some("abc")),
            (vec![publish(), write(0, "ab"), sync(), write(1, "cd"), write(0, "ef")], Some("ab")),
            (vec![publish(), DiskOp::Remove { file }], None),
        ] {
            let mut volume = Volume::default();
            volume.execute(DiskOp::Allocate { file, len: 2 });
            ops.iter().for_each(|op| volume.execute(op.clone()));
            volume.lose_power();
            let found = volume.0.get(&file).map(|stored| &stored.bytes[..]);
            assert_eq!(found, kept.map(str::as_bytes), "{ops:?}");
        }
    }
}
