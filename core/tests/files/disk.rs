//! A simulated disk: after a crash, sectors that were written but not synced may hold the old data,
//! the new data, a mixture, or garbage.

use bytes::Bytes;
use keel_core::storage::disk::{Damage, DiskOp, File, Lane, SEGMENT_ZEROS};
use keel_core::storage::planner::{
    Done, FileOptions, Plan, Planner, Recovered, Recovery, Salvaged, salvage,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The unit in which a write can be torn: also the bytes of it that the write has not touched.
pub(crate) const SECTOR: usize = 4096;

/// A small generator with a fixed seed: the only randomness in these tests.
#[derive(Clone, Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new(seed: u64) -> Dice {
        Dice(seed ^ 0x9e37_79b9_7f4a_7c15)
    }

    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }
}

/// What a crash leaves in the sectors that were not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Old,
    New,
    /// The first ones hold the new data, the rest the old.
    First(usize),
    /// Each sector independently holds the old data, the new data, a mixture, or garbage.
    Any,
}

#[derive(Clone, Debug, Default)]
struct Image {
    /// The synced data.
    durable: Vec<u8>,
    /// The data that a reader gets.
    seen: Vec<u8>,
    dirty: BTreeSet<usize>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    files: BTreeMap<File, Image>,
    made: BTreeMap<File, Image>,
    /// What the segment held that was removed last. New segments begin with it.
    recycled: Vec<u8>,
}

impl Disk {
    pub(crate) fn carry_out(&mut self, op: &DiskOp) {
        match op {
            DiskOp::Allocate { file, len } => {
                let mut bytes = match file {
                    File::Segment(_) => self.recycled.clone(),
                    File::State(_) | File::Manifest => Vec::new(),
                };
                bytes.resize(*len as usize, 0);
                bytes.iter_mut().take(SEGMENT_ZEROS).for_each(|byte| *byte = 0);
                let image = Image { durable: bytes.clone(), seen: bytes, dirty: BTreeSet::new() };
                self.made.insert(*file, image);
            }
            DiskOp::Publish { file } => {
                let image = self.made.remove(file).expect("published after it was made");
                self.files.insert(*file, image);
            }
            DiskOp::Remove { file } => {
                let removed = self.files.remove(file).expect("only what is there is removed");
                if let File::Segment(_) = file {
                    self.recycled = removed.seen;
                }
            }
            DiskOp::Sync { file } => {
                let image = self.image(*file);
                for &sector in &image.dirty {
                    let range = sector * SECTOR..(sector + 1) * SECTOR;
                    image.durable[range.clone()].copy_from_slice(&image.seen[range]);
                }
                image.dirty.clear();
            }
            DiskOp::Write { file, at, bytes } => {
                let image = self.image(*file);
                let bytes: Vec<u8> = bytes.concat();
                let at = *at as usize;
                let is_whole = at.is_multiple_of(SECTOR) && bytes.len().is_multiple_of(SECTOR);
                assert!(is_whole || matches!(file, File::State(_)), "{file:?}: a part of a sector");
                assert!(at + bytes.len() <= image.seen.len(), "{file:?}: written past its end");
                image.seen[at..at + bytes.len()].copy_from_slice(&bytes);
                image.dirty.extend(at / SECTOR..(at + bytes.len()).div_ceil(SECTOR));
            }
        }
    }

    /// The file to write to. If it is being created again, that is the new one.
    fn image(&mut self, file: File) -> &mut Image {
        let made = self.made.get_mut(&file).or_else(|| self.files.get_mut(&file));
        made.expect("only what is there is written and synced")
    }

    /// A power failure.
    pub(crate) fn crash(&mut self, keep: Keep, dice: &mut Dice) {
        self.made.clear();
        let mut seen = 0;
        for image in self.files.values_mut() {
            for &sector in &image.dirty {
                let range = sector * SECTOR..(sector + 1) * SECTOR;
                let how = match keep {
                    Keep::Old => 0,
                    Keep::New => 1,
                    Keep::First(count) => u64::from(seen < count),
                    Keep::Any => dice.below(5),
                };
                seen += 1;
                let cut = match how {
                    0 | 4 => 0,
                    1 => SECTOR,
                    _ => dice.below(SECTOR as u64) as usize,
                };
                let (from, to) = (range.start, range.start + cut);
                image.durable[from..to].copy_from_slice(&image.seen[from..to]);
                // The device's own sectors may be smaller.
                for from in range.clone().step_by(512).filter(|_| how == 4 && dice.below(2) == 0) {
                    image.durable[from..from + 512].copy_from_slice(&image.seen[from..from + 512]);
                }
                if how == 3 {
                    for word in image.durable[to..range.end].chunks_mut(8) {
                        word.copy_from_slice(&dice.roll().to_le_bytes()[..word.len()]);
                    }
                }
            }
            image.dirty.clear();
            image.seen = image.durable.clone();
        }
    }

    /// The process is killed but the machine continues: all written data can still be read.
    pub(crate) fn kill(&mut self) {
        self.made.clear();
    }

    pub(crate) fn files(&self) -> Vec<(File, u64)> {
        self.files.iter().map(|(&file, image)| (file, image.seen.len() as u64)).collect()
    }

    pub(crate) fn read(&self, file: File) -> Bytes {
        Bytes::from(self.files[&file].seen.clone())
    }

    pub(crate) fn flip(&mut self, file: File, at: usize, bit: u8) {
        let image = self.files.get_mut(&file).expect("there");
        image.seen[at] ^= 1 << bit;
        image.durable[at] ^= 1 << bit;
    }

    /// Replaces the contents of a file.
    pub(crate) fn replace(&mut self, file: File, bytes: Vec<u8>) {
        let image = Image { durable: bytes.clone(), seen: bytes, dirty: BTreeSet::new() };
        self.files.insert(file, image);
    }

    pub(crate) fn remove(&mut self, file: File) {
        self.files.remove(&file);
    }
}

/// Reads the data directory.
pub(crate) fn recover(disk: &Disk, options: &FileOptions) -> Result<(Planner, Recovered), Damage> {
    let mut recovery = Recovery::new(options.clone(), disk.files());
    while let Some(file) = recovery.wants() {
        recovery.feed(file, disk.read(file))?;
    }
    recovery.finish()
}

/// Reads what is sound in the data directory.
pub(crate) fn salvaged(disk: &Disk) -> Salvaged {
    salvage(&disk.files().into_iter().map(|(file, _)| (file, disk.read(file))).collect())
}

/// A planner with its disk. It executes the plans of both lanes operation by operation, so that
/// they can be interleaved in any order and a crash can happen between any two operations.
#[derive(Debug)]
pub(crate) struct Runner {
    pub(crate) planner: Planner,
    pub(crate) disk: Disk,
    flights: [Option<(Plan, usize)>; 2],
    /// Commits that overlap the log's plan in flight.
    overlapping: VecDeque<Plan>,
    /// The number of executed operations.
    pub(crate) steps: usize,
}

impl Runner {
    pub(crate) fn new(planner: Planner, disk: Disk) -> Runner {
        Runner { planner, disk, flights: [None, None], overlapping: VecDeque::new(), steps: 0 }
    }

    /// Begins a plan of the log beside those in flight. Returns whether there was one.
    pub(crate) fn overlap(&mut self) -> bool {
        let Some(plan) = self.planner.poll_overlapping() else { return false };
        match self.flights[0] {
            None => self.flights[0] = Some((plan, 0)),
            Some(_) => self.overlapping.push_back(plan),
        }
        true
    }

    /// Before a crash: some of the overlapping writes have overtaken the plan in flight.
    pub(crate) fn overtake(&mut self, dice: &mut Dice) {
        for plan in self.overlapping.iter().filter(|_| dice.below(3) > 0) {
            self.disk.carry_out(&plan.ops[0]);
        }
    }

    /// Executes the next operation of a lane. Returns the result of the plan if this was its last
    /// operation, and `None` if the lane has nothing to do.
    pub(crate) fn step(&mut self, lane: Lane) -> Option<Done> {
        let at = if lane == Lane::Log { 0 } else { 1 };
        if self.flights[at].is_none() {
            self.flights[at] = Some((self.planner.poll(lane)?, 0));
        }
        let (plan, next) = self.flights[at].as_mut().expect("just filled");
        if let Some(op) = plan.ops.get(*next) {
            self.disk.carry_out(op);
            self.steps += 1;
            *next += 1;
        }
        if *next < plan.ops.len() {
            return Some(Done::default());
        }
        let id = plan.id;
        self.flights[at] =
            self.overlapping.pop_front_if(|_| lane == Lane::Log).map(|plan| (plan, 0));
        Some(self.planner.done(id))
    }
}
