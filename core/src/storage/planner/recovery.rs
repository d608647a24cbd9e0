//! Reads a data directory, and finds the state from which a member continues.

use super::Planner;
use super::layout::FileOptions;
use crate::basics::{Index, NodeId, Term};
use crate::command::{HardState, RawEntry};
use crate::raft::Budget;
use crate::storage::disk::{Damage, DiskOp, File};
use crate::storage::state::{
    CheckpointScan, ManifestSlots, ReadCheckpoint, RestoredImage, ScannedFile, ScannedFiles,
    StateFiles, read_manifest, repair_manifest, resume,
};
use crate::storage::wal::{LogPlanner, MISSING, RecoveredLog, replay};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// The contents of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The ids of the cluster and the member that own the files, if there is a log.
    pub owner: Option<(u64, NodeId)>,
    /// The hard state.
    pub hard: HardState,
    /// The newest checkpoint that is undamaged.
    pub checkpoint: Option<RestoredImage>,
    /// The damage of the newest checkpoint if an older one was used. The log holds all entries
    /// between the two.
    pub passed_over: Option<Damage>,
    /// The unfinished write that was cut off the end of the log, if there was one. Nothing depended
    /// on it.
    pub unfinished: Option<Damage>,
    /// The log entries after the checkpoint, without a gap.
    pub entries: Vec<RawEntry>,
}

impl Recovered {
    /// Whether the member has neither voted nor stored an entry. It may have a file all the same, if it has
    /// crashed before its first write.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.checkpoint.is_none() && self.entries.is_empty() && self.hard == HardState::default()
    }

    /// Copies the entries that a member with this budget of memory keeps for its followers. They outlast the next
    /// checkpoint, and as slices they would keep the segments that it removes on the disk.
    #[doc(hidden)]
    pub fn copy_kept_entries(&mut self, memory_bytes: usize) {
        let mut left = Budget(memory_bytes).catch_up();
        for entry in self.entries.iter_mut().rev() {
            let Some(rest) = left.checked_sub(entry.bytes.len()) else { break };
            (entry.bytes, left) = (Bytes::copy_from_slice(&entry.bytes), rest);
        }
    }
}

/// Reads a data directory. Before the runtime lists the directory, it must unlink the files for
/// which [`File::is_temporary`] holds, and sync `member/log` and `member/state`, because a visible
/// rename may not be durable.
#[derive(Debug)]
pub struct Recovery {
    options: FileOptions,
    files: BTreeMap<File, u64>,
    manifest: Option<ManifestSlots>,
    /// The operations that repair the manifest.
    manifest_repairs: Vec<DiskOp>,
    states: ScannedFiles,
    segments: BTreeMap<u64, Bytes>,
}

impl Recovery {
    /// Starts with the files in the directory and their lengths in bytes.
    #[must_use]
    pub fn new(options: FileOptions, files: Vec<(File, u64)>) -> Recovery {
        let files = files.into_iter().collect();
        let (manifest, settle) = (None, Vec::new());
        let (states, segments) = Default::default();
        Recovery { options, files, manifest, manifest_repairs: settle, states, segments }
    }

    /// The next file to pass to [`feed`](Recovery::feed), or `None` if no more are needed.
    #[must_use]
    pub fn wants(&self) -> Option<File> {
        if self.manifest.is_none() && self.files.contains_key(&File::Manifest) {
            return Some(File::Manifest);
        }
        if let Some(ManifestSlots::Valid(scans)) = &self.manifest {
            let there = |number| self.files.contains_key(&File::State(number));
            let wanted = scans.iter().find_map(|scan| scan.wants(&self.states, there));
            if let Some(number) = wanted {
                return Some(File::State(number));
            }
        }
        let unfed = |file: &&File| match file {
            File::Segment(number) => !self.segments.contains_key(number),
            _ => false,
        };
        self.files.keys().find(unfed).copied()
    }

    /// Takes the contents of a file. The recovered data are slices of it.
    pub fn feed(&mut self, file: File, bytes: Bytes) -> Result<(), Damage> {
        match file {
            File::Manifest => {
                self.manifest = Some(read_manifest(&bytes, self.options.checkpoints_kept)?);
                self.manifest_repairs = repair_manifest(&bytes);
            }
            File::State(number) => {
                self.states.insert(number, ScannedFile::of(&bytes));
            }
            File::Segment(number) => {
                self.segments.insert(number, bytes);
            }
        }
        Ok(())
    }

    /// The contents of the directory, and the planner that continues in a new log segment.
    pub fn finish(self) -> Result<(Planner, Recovered), Damage> {
        let Recovery { mut options, files, manifest, manifest_repairs: settle, states, segments } =
            self;
        if matches!(manifest, Some(ManifestSlots::Valid(_))) && segments.is_empty() {
            // The log is older than the first checkpoint and is never removed as a whole. If it is
            // missing, votes and acknowledged entries are lost.
            return Err(Damage { file: File::Manifest, at: 0, why: "its log is missing" });
        }
        let state = files.keys().copied().find(|file| matches!(file, File::State(_)));
        if let Some(file) = state.filter(|_| segments.is_empty()) {
            // A member writes its log first. Without an error, it would begin with an empty store.
            let why = "its log is missing: perhaps a restore was interrupted";
            return Err(Damage { file, at: 0, why });
        }
        let made = manifest.is_some();
        // A log that does not start at its first entry was truncated after a checkpoint, so that
        // checkpoint must exist.
        let lost = match &manifest {
            Some(ManifestSlots::Torn) => {
                Some("its only slot is damaged, and the log is not complete without a checkpoint")
            }
            None if state.is_some() => {
                Some("it is missing, and the log is not complete without a checkpoint")
            }
            _ => None,
        };
        let scans = match manifest {
            Some(ManifestSlots::Valid(scans)) => scans,
            Some(ManifestSlots::Empty | ManifestSlots::Torn) | None => Vec::new(),
        };
        let newest = scans.first();
        let stored = newest.map_or((Index(0), Term(0)), CheckpointScan::last_entry);
        let mut log = replay(&segments, stored).map_err(|damage| match lost {
            Some(why) if damage.why == MISSING => Damage { file: File::Manifest, at: 0, why },
            _ => damage,
        })?;
        let owner = log.owner.or(newest.map(CheckpointScan::owner));
        check_owner(&mut options, owner, &log, newest)?;
        let next_file = next_file(&files);
        let (mut checkpoint, mut named, mut passed_over) = (None, Vec::new(), None);
        let mut state = StateFiles::empty(options.clone(), made, next_file);
        if let Some(newest) = newest {
            let (nth, read) = match newest.read(&states) {
                Ok(read) => (0, read),
                Err(damage) => {
                    passed_over = Some(damage.clone());
                    let older =
                        find_older_checkpoint(&scans, &states, &segments, &log).ok_or(damage)?;
                    log = older.1;
                    (older.0, older.2)
                }
            };
            let (image, files, stay) =
                resume(&scans, nth, read, &states, options.clone(), next_file);
            (checkpoint, state, named) = (Some(image), files, stay);
        }
        let mut removals: VecDeque<File> = log.leftover.iter().copied().collect();
        let unnamed = |file: &&File| matches!(file, File::State(_)) && !named.contains(file);
        removals.extend(files.keys().filter(unnamed));
        let stored = checkpoint.as_ref().map_or(Index(0), |image| image.index);
        let checkpoint_bytes = checkpoint_bytes(&options, &files, &log);
        let resumed = LogPlanner::resume(options, &log, stored, settle);
        let startup_bytes = resumed.startup_bytes() + checkpoint_bytes;
        let (hard, entries, unfinished) = (log.hard, log.entries.into(), log.unfinished);
        let recovered = Recovered { owner, hard, checkpoint, passed_over, unfinished, entries };
        let mut planner = Planner { startup_bytes, ..Planner::with(resumed, state, removals) };
        planner.space.logged = recovered.entries.iter().map(|it| it.bytes.len() as u64).sum();
        Ok((planner, recovered))
    }
}

/// Finds the newest undamaged checkpoint besides the first one, which is damaged, and the log from
/// there on. It is usable only if the log holds every entry between the two, and ends like `log`,
/// which starts at the first.
fn find_older_checkpoint(
    scans: &[CheckpointScan],
    states: &ScannedFiles,
    segments: &BTreeMap<u64, Bytes>,
    log: &RecoveredLog,
) -> Option<(usize, RecoveredLog, ReadCheckpoint)> {
    let (index, term) = scans.first()?.last_entry();
    let mut older = scans.iter().enumerate().skip(1);
    older.find_map(|(nth, scan)| {
        let longer = replay(segments, scan.last_entry()).ok()?;
        let between = index.0.checked_sub(longer.base.0 + 1)?;
        let last = longer.entries.get(usize::try_from(between).ok()?)?;
        let same = last.index == index && last.term == term && longer.last() == log.last();
        let read = scan.read(states).ok()?;
        (same && !longer.entries_void && !log.entries_void).then_some((nth, longer, read))
    })
}

/// The space that the first checkpoint may take: the entries since the last one, and the rest of a new
/// state file.
fn checkpoint_bytes(options: &FileOptions, files: &BTreeMap<File, u64>, log: &RecoveredLog) -> u64 {
    let entries: u64 = log.entries.iter().map(|entry| entry.bytes.len() as u64).sum();
    let states = files.iter().filter(|(file, _)| matches!(file, File::State(_)));
    let state = entries + states.map(|(_, len)| len).sum::<u64>();
    entries + state.clamp(options.state_bytes / 32, options.state_bytes)
}

/// A number above those of all state files in the directory.
fn next_file(files: &BTreeMap<File, u64>) -> u64 {
    let number = |file: &File| match file {
        File::State(number) => Some(*number),
        File::Segment(_) | File::Manifest => None,
    };
    files.keys().filter_map(number).max().map_or(1, |number| number.saturating_add(1))
}

/// Checks that all files belong to one member, and to the one that the options name, if any.
fn check_owner(
    options: &mut FileOptions,
    owner: Option<(u64, NodeId)>,
    log: &RecoveredLog,
    scan: Option<&CheckpointScan>,
) -> Result<(), Damage> {
    let Some(owner) = owner else {
        return Ok(());
    };
    let why = "the file belongs to another member";
    if scan.is_some_and(|scan| scan.owner() != owner) {
        return Err(Damage { file: File::Manifest, at: 0, why });
    }
    if options.node != NodeId::NONE && (options.cluster, options.node) != owner {
        let file = log.segments.back().map_or(File::Manifest, |last| File::Segment(last.number));
        return Err(Damage { file, at: 0, why });
    }
    (options.cluster, options.node) = owner;
    Ok(())
}
