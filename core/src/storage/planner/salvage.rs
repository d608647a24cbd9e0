//! Finds the newest state that damaged files still hold, for a member that has no peer to take it from.

use super::Recovered;
use crate::basics::{Index, NodeId, Term};
use crate::command::HardState;
use crate::storage::disk::{Damage, File};
use crate::storage::state::{CheckpointScan, ManifestSlots, ScannedFile, read_manifest};
use crate::storage::wal::salvage_log;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// What is sound in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Salvaged {
    /// A state that the member once had. It lacks the member's vote and may lack entries that the member
    /// has acknowledged, so it may found a new cluster, but never rejoin its own.
    pub recovered: Recovered,
    /// The highest index that any sound part of the files names.
    pub last_known: Index,
    /// The damage that was passed over.
    pub damage: Vec<Damage>,
}

/// Reads the newest checkpoint that is whole, and the log after it up to the first entry that is lost.
#[must_use]
pub fn salvage(files: &BTreeMap<File, Bytes>) -> Salvaged {
    salvage_files(files, false)
}

/// The same from the newest checkpoint that can be read without its damaged frames. This is not a state that the
/// member has had: what those frames held is missing, or has an older value.
#[must_use]
pub fn salvage_skipping_damage(files: &BTreeMap<File, Bytes>) -> Salvaged {
    salvage_files(files, true)
}

fn salvage_files(files: &BTreeMap<File, Bytes>, skips_damage: bool) -> Salvaged {
    let (mut segments, mut states) = (BTreeMap::new(), BTreeMap::new());
    let (mut scans, mut damage) = (Vec::new(), Vec::new());
    for (file, bytes) in files {
        match *file {
            File::Segment(number) => drop(segments.insert(number, bytes.clone())),
            File::State(number) if skips_damage => {
                let why = "a bad frame, whose data is left out";
                let skipped = |at| damage.push(Damage { file: *file, at, why });
                states.insert(number, ScannedFile::skipping_damage(bytes, skipped));
            }
            File::State(number) => drop(states.insert(number, ScannedFile::of(bytes))),
            File::Manifest => match read_manifest(bytes, 0) {
                Ok(ManifestSlots::Valid(all)) => scans = all,
                Ok(ManifestSlots::Empty | ManifestSlots::Torn) => {}
                Err(found) => damage.push(found),
            },
        }
    }
    let read = |scan: &CheckpointScan| scan.read(&states).map_err(|it| damage.push(it)).ok();
    let checkpoint = scans.iter().find_map(read).map(|read| read.into_image());
    let stored = checkpoint.as_ref().map_or((Index(0), Term(0)), |image| (image.index, image.term));
    let mut log = salvage_log(&segments, stored.0, scans.first().map(CheckpointScan::owner));
    // Such entries are of another history, which a snapshot has replaced.
    log.entries.truncate(log.entries.iter().take_while(|entry| entry.term >= stored.1).count());
    let (last, term) = log.entries.last().map_or(stored, |entry| (entry.index, entry.term));
    let hard = HardState { term, vote: NodeId::NONE, commit: log.commit.min(last) };
    let newest = scans.first().map_or(Index(0), |scan| scan.last_entry().0);
    damage.append(&mut log.damage);
    let (owner, entries) = (log.owner, log.entries);
    let recovered =
        Recovered { owner, hard, checkpoint, passed_over: None, unfinished: None, entries };
    Salvaged { recovered, last_known: log.last_logged.max(newest), damage }
}
