//! A member's disk, simulated as a device with sectors of 4 KiB. Synced data survives a power failure; each
//! sector that was not synced may afterwards be old, new, torn or garbage.
//!
//! The device knows nothing of logs and checkpoints: it carries out the operations of the core's
//! planner, and fails as real devices do.

mod mappings;
mod quarantine;

use crate::machine::etcd_device::EtcdDevice;
use crate::machine::faults::MemberFaults;
use crate::machine::random::Random;
use bytes::Bytes;
use keel_core::storage::disk::{DiskOp, File, SEGMENT_ZEROS};
use keel_core::storage::planner::{FileOptions, Recovered, Recovery};
use mappings::Mappings;
use quarantine::DeviceQuarantine;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The unit in which a write can be torn: also the bytes of it that the write has not touched.
const SECTOR: usize = keel_core::limits::PAGE;

/// Bytes at the end of a state file or manifest in which no bits are flipped.
const PROTECTED_TAIL: usize = 8 << 10;

#[derive(Clone, Debug, Default)]
struct Image {
    len: usize,
    /// The contents as a reader sees them, up to the last sector that was ever written; zeros
    /// follow. Readers of a whole file share this memory, since such a file is hardly ever written
    /// again.
    visible_bytes: Arc<Vec<u8>>,
    /// Sectors that were written since the last sync, with the contents that the device has of
    /// each. For all other sectors the device has what readers see.
    dirty: BTreeMap<usize, Box<[u8]>>,
    /// Where the writes to this file end. What follows is of a removed one.
    written: usize,
    /// Where the data begins that the last sync made durable, or the writes that it overlapped.
    last_synced: usize,
    /// For the offset of a write that began beside others, the offset of the oldest of them.
    overlapped: BTreeMap<usize, usize>,
}

/// Owner of the bytes that a reader holds.
struct Shared(Arc<Vec<u8>>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Image {
    fn of_zeros(len: u64) -> Image {
        let len = usize::try_from(len).expect("a simulated file fits into memory");
        Image { len, ..Image::default() }
    }

    /// A new segment in the blocks of a removed one.
    fn recycle(self, len: u64) -> Image {
        let mut image = Image::of_zeros(len);
        let mut bytes = Arc::unwrap_or_clone(self.visible_bytes);
        bytes.truncate(image.len);
        let blank = bytes.len().min(SEGMENT_ZEROS);
        bytes[..blank].fill(0);
        image.visible_bytes = Arc::new(bytes);
        image
    }

    /// The contents, extended to the end of the sector that contains `end`.
    fn upto(&mut self, end: usize) -> &mut Vec<u8> {
        assert!(end <= self.len, "{end} lies past the file's end");
        let seen = Arc::make_mut(&mut self.visible_bytes);
        if seen.len() < end {
            seen.resize(end.next_multiple_of(SECTOR).min(self.len), 0);
        }
        seen
    }

    fn write(&mut self, at: u64, pieces: &[Bytes]) {
        let mut at = usize::try_from(at).expect("it is within the file");
        for piece in pieces.iter().filter(|piece| !piece.is_empty()) {
            let end = at + piece.len();
            self.upto(end);
            for sector in at / SECTOR..=(end - 1) / SECTOR {
                let held = &self.visible_bytes[range(sector, &self.visible_bytes)];
                self.dirty.entry(sector).or_insert_with(|| held.into());
            }
            self.upto(end)[at..end].copy_from_slice(piece);
            at = end;
            self.written = self.written.max(end);
        }
    }

    /// Drops all dirty sectors, from the page cache as well.
    fn drop_dirty(&mut self) {
        for (sector, held) in std::mem::take(&mut self.dirty) {
            self.put(sector, &held);
        }
    }

    fn put(&mut self, sector: usize, held: &[u8]) {
        let seen = Arc::make_mut(&mut self.visible_bytes);
        let range = range(sector, seen);
        seen[range].copy_from_slice(held);
    }

    fn sync(&mut self) {
        if let Some((first, _)) = std::mem::take(&mut self.dirty).first_key_value() {
            let at = first * SECTOR;
            self.last_synced = self.overlapped.remove(&at).unwrap_or(at);
        }
    }

    /// The device writes one dirty sector by itself.
    fn write_back_early(&mut self, random: &mut Random) {
        let nth = usize::try_from(random.below(self.dirty.len() as u64)).expect("it is an index");
        if let Some((sector, held)) = self.dirty.iter_mut().nth(nth) {
            held.copy_from_slice(&self.visible_bytes[range(*sector, &self.visible_bytes)]);
        }
    }

    /// Power failure: each dirty sector independently becomes old, new, torn or garbage.
    fn lose_power(&mut self, random: &mut Random) {
        for (sector, mut held) in std::mem::take(&mut self.dirty) {
            let range = range(sector, &self.visible_bytes);
            match random.below(8) {
                0..3 => {}
                3..5 => continue,
                // The device's own sectors may be smaller.
                5 => {
                    let new = self.visible_bytes[range].chunks(SECTOR / 8);
                    for (old, new) in held.chunks_mut(SECTOR / 8).zip(new) {
                        if random.happens(500) {
                            old.copy_from_slice(new);
                        }
                    }
                }
                6 => {
                    let torn = usize::try_from(random.below(range.len() as u64)).expect("small");
                    let part = range.start..range.start + torn;
                    held[..torn].copy_from_slice(&self.visible_bytes[part]);
                }
                _ => held.chunks_mut(8).for_each(|word| {
                    word.copy_from_slice(&random.number().to_le_bytes()[..word.len()]);
                }),
            }
            self.put(sector, &held);
        }
    }

    /// Flips one bit, in the page cache and on the device. Returns false past the file's end.
    fn rot(&mut self, at: usize, bit: u8) -> bool {
        if at >= self.len {
            return false;
        }
        let byte = &mut self.upto(at + 1)[at];
        *byte ^= 1 << bit;
        let byte = *byte;
        if let Some(held) = self.dirty.get_mut(&(at / SECTOR)) {
            held[at % SECTOR] = byte;
        }
        true
    }

    /// The offset of the last written byte that is not zero.
    fn last(&self) -> Option<usize> {
        let zeros = |sector: &&[u8]| sector.iter().fold(0_u8, |all, byte| all | byte) == 0;
        let written = &self.visible_bytes[..self.written];
        let blank = written.rchunks(SECTOR).take_while(zeros).map(<[u8]>::len).sum::<usize>();
        written[..written.len() - blank].iter().rposition(|byte| *byte != 0)
    }
}

/// The first half of a write, apart from the zeros at its end, which nobody would miss.
fn half(pieces: &[Bytes]) -> Vec<Bytes> {
    let last = pieces.concat().iter().rposition(|byte| *byte != 0);
    let mut left = last.map_or(0, |last| last + 1) / 2;
    let part = |piece: &Bytes| {
        let part = piece.slice(..piece.len().min(left));
        left -= part.len();
        part
    };
    pieces.iter().map(part).collect()
}

/// The byte range of a sector. The last one of a file may be short.
fn range(sector: usize, seen: &[u8]) -> std::ops::Range<usize> {
    sector * SECTOR..((sector + 1) * SECTOR).min(seen.len())
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The device has no space left.
    Full,
    /// The device fails permanently.
    Broken,
}

/// One member's disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Device {
    files: BTreeMap<File, Image>,
    /// Unpublished files, under their temporary names. They are lost with the process.
    unpublished: BTreeMap<File, Image>,
    /// The segment that was removed last, whose blocks the next one gets.
    recycled: Option<Image>,
    /// etcd's files, for the way back. Of the faults below, only a lack of space hits them.
    pub etcds: EtcdDevice,
    /// The autopilot's note, which is replaced at once.
    pub note: Option<String>,
    /// The times of the member's starts, which are replaced at once.
    pub(crate) start_times: String,
    pub(crate) deployment_stamp: Option<u64>,
    pub(crate) quarantine: DeviceQuarantine,
    pub(crate) mappings: Mappings,
    /// The size of a flight recording on the same disk.
    pub(crate) recorded_bytes: u64,
    /// Whether allocations fail.
    pub full: bool,
    /// The size of the disk, unless it is endless.
    pub(crate) size: Option<u64>,
    /// Whether syncs fail.
    pub broken: bool,
    /// Whether syncs report success without writing anything.
    pub ignores_syncs: bool,
    /// Whether the next write fails after its first half.
    pub truncates_next_write: bool,
}

impl Device {
    /// Ends all faults except ignored syncs.
    pub(crate) fn clear_faults(&mut self) {
        (self.broken, self.truncates_next_write) = (false, false);
        self.etcds.cancel_power_loss();
        self.free();
    }

    /// Makes the disk endless.
    pub(crate) fn free(&mut self) {
        (self.full, self.size) = (false, None);
    }

    /// Takes over the size and the speed that a scenario gives the disk.
    pub(crate) fn set_faults(&mut self, faults: MemberFaults) {
        (self.full, self.size) = (faults.is_disk_full, faults.disk_size);
        self.etcds.set_faults(faults);
        self.share_usage();
    }

    /// Tells etcd's files, which are written without this type, how much the others take.
    fn share_usage(&self) {
        if self.size.is_some() {
            self.etcds.set_other_bytes(self.used_bytes() - self.etcds.used_bytes());
        }
    }

    /// The space for new files, in bytes.
    #[must_use]
    pub(crate) fn free_bytes(&self) -> u64 {
        match self.size {
            _ if self.full => 0,
            Some(size) => size.saturating_sub(self.used_bytes()),
            None => u64::MAX,
        }
    }

    fn used_bytes(&self) -> u64 {
        let images = self.files.values().chain(self.unpublished.values());
        let unlinked: u64 = self.mappings.unlinked().map(|(_, len)| len).sum();
        let held = self.quarantine.used_bytes() + unlinked + self.recorded_bytes;
        images.map(|image| image.len as u64).sum::<u64>() + self.etcds.used_bytes() + held
    }

    /// An empty disk that replaces this one. It stays full if this one is, so that a member may
    /// have to wait.
    #[must_use]
    pub(crate) fn emptied(&self) -> Device {
        let (etcds, note) = (self.etcds.emptied(), self.note.clone());
        Device { full: self.full, size: self.size, etcds, note, ..Device::default() }
    }

    /// Empties the disk, and keeps its files elsewhere.
    pub(crate) fn set_aside(&mut self) {
        let mut former = std::mem::replace(self, self.emptied());
        self.quarantine = std::mem::take(&mut former.quarantine);
        self.quarantine.add(former);
        self.share_usage();
    }

    /// Undoes that, unless the disk has files again.
    pub(crate) fn take_back(&mut self) {
        self.take_back_copy(self.quarantine.last_number());
    }

    /// The same for any copy that is still there.
    pub(crate) fn take_back_copy(&mut self, number: u32) {
        self.quarantine.drop_label();
        if self.files.is_empty()
            && let Some(copy) = self.quarantine.take(number)
        {
            (self.files, self.etcds) = (copy.files, copy.etcds);
            self.deployment_stamp = copy.deployment_stamp;
            self.share_usage();
        }
    }

    /// What a start would find in the member's own files; `None` if they are damaged.
    pub(crate) fn recover(&mut self) -> Option<Recovered> {
        let mut recovery = Recovery::new(FileOptions::default(), self.list());
        while let Some(file) = recovery.wants() {
            recovery.feed(file, self.read_whole(file)).ok()?;
        }
        recovery.finish().ok().map(|(_, recovered)| recovered)
    }

    /// Whether the files that it gives up, or has last quarantined, have no entry and no state. Their member has then
    /// acknowledged nothing, and cannot tell them from an old copy.
    pub(crate) fn has_given_up_empty_log(&self) -> bool {
        let files = match self.has_files() {
            true => Some(self.clone()),
            false => self.quarantine.copies().pop().map(|(_, files)| files),
        };
        let recovered = files.and_then(|mut it| it.recover());
        recovered.is_some_and(|it| it.checkpoint.is_none() && it.entries.is_empty())
    }

    /// Whether it has any files but etcd's.
    pub(crate) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Removes all files but etcd's.
    pub(crate) fn remove_own_files(&mut self) {
        for (file, image) in std::mem::take(&mut self.files) {
            self.mappings.unlink(file, image.len as u64);
        }
        // As a real start does. A new log repeats the seeds of the old, whose batches would pass as its own.
        self.recycled = None;
        self.share_usage();
    }

    /// Carries out one operation.
    ///
    /// # Errors
    ///
    /// The injected fault. The data that a failed sync covered is lost, in the page cache as well:
    /// kernels that keep showing it are not simulated.
    pub(crate) fn execute_op(&mut self, op: &DiskOp) -> Result<(), Fault> {
        match op {
            DiskOp::Allocate { len, .. } if *len > self.free_bytes() => return Err(Fault::Full),
            DiskOp::Allocate { file, len } => {
                let image = match self.recycled.take_if(|_| matches!(file, File::Segment(_))) {
                    Some(removed) => removed.recycle(*len),
                    None => Image::of_zeros(*len),
                };
                self.unpublished.insert(*file, image);
            }
            DiskOp::Write { file, at, bytes } if std::mem::take(&mut self.truncates_next_write) => {
                self.image(*file).write(*at, &half(bytes));
                return Err(Fault::Broken);
            }
            // It gains slots when a start retains more checkpoints than the one before.
            DiskOp::Write { file: File::Manifest, at, bytes } => {
                let image = self.image(File::Manifest);
                let start = usize::try_from(*at).expect("a simulated file fits into memory");
                image.len = image.len.max(start + op.written());
                image.write(*at, bytes);
            }
            DiskOp::Write { file, at, bytes } => self.image(*file).write(*at, bytes),
            DiskOp::Sync { file } if self.broken => {
                self.image(*file).drop_dirty();
                return Err(Fault::Broken);
            }
            DiskOp::Sync { .. } if self.ignores_syncs => {}
            DiskOp::Sync { file } => self.image(*file).sync(),
            DiskOp::Publish { file } => {
                let image = self.unpublished.remove(file).expect("published after it was made");
                self.files.insert(*file, image);
            }
            DiskOp::Remove { file } => {
                let removed = self.files.remove(file).expect("only what is there is removed");
                self.mappings.unlink(*file, removed.len as u64);
                if let File::Segment(_) = file {
                    self.recycled = Some(removed);
                }
            }
        }
        self.share_usage();
        Ok(())
    }

    /// The contents of a file. While a file is being replaced, this is the new one.
    fn image(&mut self, file: File) -> &mut Image {
        self.unpublished
            .get_mut(&file)
            .or_else(|| self.files.get_mut(&file))
            .expect("the file was created")
    }

    /// The process ends: the page cache survives.
    pub(crate) fn lose_process(&mut self) {
        self.unpublished.clear();
        self.mappings = Mappings::default();
        self.etcds.lose_process();
    }

    /// The power fails while `under_way` is being carried out.
    pub(crate) fn lose_power(&mut self, under_way: &[DiskOp], random: &mut Random) {
        // A directory entry that is being changed is afterwards the old one or the new one.
        let renames = |op: &&DiskOp| matches!(op, DiskOp::Publish { .. } | DiskOp::Remove { .. });
        for op in under_way.iter().filter(renames) {
            if random.happens(500) {
                self.execute_op(op).expect("names change even on a device that fails");
            }
        }
        self.unpublished.clear();
        self.mappings = Mappings::default();
        for image in self.files.values_mut() {
            image.lose_power(random);
        }
        self.etcds.lose_power(random);
    }

    /// Notes that a write begins while those from `oldest` on are in flight, so it cannot prove their syncs.
    pub(crate) fn note_overlap(&mut self, file: File, at: u64, oldest: u64) {
        let [at, oldest] =
            [at, oldest].map(|at| usize::try_from(at).expect("it is within the file"));
        self.image(file).overlapped.insert(at, oldest);
    }

    /// A write that has overtaken earlier ones when its process ends.
    pub(crate) fn write_out_of_order(&mut self, write: &DiskOp) {
        let DiskOp::Write { file, at, bytes } = write else {
            unreachable!("{write:?} is no write")
        };
        if let Some(image) = self.files.get_mut(file) {
            image.write(*at, bytes);
        }
    }

    /// The device writes dirty sectors by itself, as real ones may at any time.
    pub(crate) fn write_back_early(&mut self, random: &mut Random) {
        for image in self.files.values_mut().filter(|image| !image.dirty.is_empty()) {
            image.write_back_early(random);
        }
    }

    /// Flips one bit of old data; returns false if there is none. What the last sync of a segment has
    /// covered is left alone: damage there cannot be distinguished from a torn write. In an idle log
    /// that is only the seal.
    pub(crate) fn rot_somewhere(&mut self, random: &mut Random) -> bool {
        let old = |(file, image): (&File, &Image)| {
            let end = match file {
                File::Segment(_) => image.last_synced,
                File::State(_) | File::Manifest => image.last()?.checked_sub(PROTECTED_TAIL)?,
            };
            // Most zeros only fill a sector.
            let data = (0..end).filter(|at| image.visible_bytes[*at] != 0).collect::<Vec<_>>();
            (!data.is_empty()).then_some((*file, data))
        };
        let files: Vec<(File, Vec<usize>)> = self.files.iter().filter_map(old).collect();
        if files.is_empty() {
            return false;
        }
        let (file, data) = random.pick(&files);
        let at = *random.pick(data);
        self.rot(*file, at, random.number().to_le_bytes()[0] % 8)
    }

    /// Flips one bit of a published file; returns false if there is no such file.
    pub(crate) fn rot(&mut self, file: File, at: usize, bit: u8) -> bool {
        self.files.get_mut(&file).is_some_and(|image| image.rot(at, bit))
    }

    /// The published files and their lengths.
    #[must_use]
    pub(crate) fn list(&self) -> Vec<(File, u64)> {
        self.files.iter().map(|(file, image)| (*file, image.len as u64)).collect()
    }

    /// The contents of a whole published file, as a reader sees them.
    ///
    /// # Panics
    ///
    /// If the file does not exist: readers must list the files first.
    #[must_use]
    pub(crate) fn read_whole(&mut self, file: File) -> Bytes {
        let image = self.files.get_mut(&file).expect("only listed files are read");
        image.upto(image.len);
        Bytes::from_owner(Shared(Arc::clone(&image.visible_bytes)))
    }

    /// A part of a published file, as a reader sees it.
    ///
    /// # Panics
    ///
    /// If the file does not exist: readers must list the files first.
    #[must_use]
    pub(crate) fn read(&self, file: File, from: u64, len: u64) -> Bytes {
        let image = &self.files[&file];
        let from = usize::try_from(from).expect("it is within the file");
        let end = from + usize::try_from(len).expect("it is within the file");
        assert!(end <= image.len, "a read ends past the file's end");
        let there = image.visible_bytes.len().clamp(from, end);
        let mut bytes = image.visible_bytes.get(from..there).unwrap_or_default().to_vec();
        bytes.resize(end - from, 0);
        Bytes::from(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const LOG: File = File::Segment(1);

    fn device(len: u64) -> Device {
        let mut device = Device::default();
        for op in [DiskOp::Allocate { file: LOG, len }, DiskOp::Publish { file: LOG }] {
            device.execute_op(&op).expect("nothing is planted");
        }
        device
    }

    fn write(at: u64, byte: u8) -> DiskOp {
        DiskOp::Write { file: LOG, at, bytes: vec![Bytes::from(vec![byte; SECTOR])] }
    }

    #[test]
    fn what_was_synced_outlives_the_power_and_what_was_not_may_be_anything() {
        let mut fates = BTreeSet::new();
        for seed in 0..200 {
            let mut device = device(2 * SECTOR as u64);
            device.execute_op(&write(0, 1)).expect("ok");
            device.execute_op(&DiskOp::Sync { file: LOG }).expect("ok");
            device.execute_op(&write(SECTOR as u64, 2)).expect("ok");
            device.lose_power(&[], &mut Random::stream(seed, "disk"));
            let bytes = device.read(LOG, 0, 2 * SECTOR as u64);
            assert!(bytes[..SECTOR].iter().all(|byte| *byte == 1), "it was durable");
            let (first, last) = (bytes[SECTOR], bytes[2 * SECTOR - 1]);
            fates.insert(match (first, last) {
                (0, 0) => "old",
                (2, 2) => "new",
                (2, 0) | (0, 2) => "torn",
                _ => "garbage",
            });
        }
        assert_eq!(fates, ["garbage", "new", "old", "torn"].into());
    }

    #[test]
    fn the_page_cache_outlives_the_process_but_not_the_power() {
        let mut device = device(SECTOR as u64);
        device.execute_op(&write(0, 3)).expect("ok");
        device.lose_process();
        assert_eq!(device.read(LOG, 0, 1)[0], 3);
        let lost = (0..100).any(|seed| {
            let mut device = device.clone();
            device.lose_power(&[], &mut Random::stream(seed, "disk"));
            device.read(LOG, 0, 1)[0] != 3
        });
        assert!(lost, "it was never synced");
    }

    #[test]
    fn a_short_write_leaves_its_first_half_and_fails_once() {
        let mut device = device(SECTOR as u64);
        device.truncates_next_write = true;
        assert_eq!(device.execute_op(&write(0, 3)), Err(Fault::Broken));
        let bytes = device.read(LOG, 0, SECTOR as u64);
        assert_eq!((bytes[SECTOR / 2 - 1], bytes[SECTOR / 2]), (3, 0));
        device.execute_op(&write(0, 3)).expect("only one was");
    }

    #[test]
    fn a_failed_sync_loses_what_it_covered_and_a_full_disk_makes_no_file() {
        let mut device = device(SECTOR as u64);
        device.execute_op(&write(0, 3)).expect("ok");
        device.broken = true;
        assert_eq!(device.execute_op(&DiskOp::Sync { file: LOG }), Err(Fault::Broken));
        device.lose_power(&[], &mut Random::stream(1, "disk"));
        assert_eq!(device.read(LOG, 0, 1)[0], 0);
        device.full = true;
        let more = DiskOp::Allocate { file: File::Segment(2), len: 1 };
        assert_eq!(device.execute_op(&more), Err(Fault::Full));
    }
}
