//! Reads the checkpoint that the newest manifest refers to and detects damage.

use super::RestoredImage;
use super::codec::{decode_alarms, decode_auth, decode_cluster, decode_config, decode_leases};
use super::files::StateFiles;
use super::frame::{FrameKind, FrameRef, VERSION};
use super::manifest::{ListedFile, MANIFEST_BYTES, Manifest, decode_list};
use super::retention::{FIRST_SLOT, RetainedCheckpoint, RetainedCheckpoints};
use super::scan::{ScannedFile, ScannedFiles};
use super::usage::SpaceUsage;
use crate::basics::limits::PAGE;
use crate::basics::{Index, NodeId, Term};
use crate::storage::disk::{Damage, DiskOp, File};
use crate::storage::planner::layout::FileOptions;
use crate::store::Cluster;
use crate::store::mvcc::Chunk;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

/// The contents of the manifest file.
#[derive(Debug)]
pub(crate) enum ManifestSlots {
    /// No slot was ever written.
    Empty,
    /// Only the first slot was ever written, and it is invalid. That is the result of a crash if
    /// the log still holds all entries; otherwise it is damage.
    Torn,
    /// The newest retained checkpoints, newest first.
    Valid(Vec<CheckpointScan>),
}

/// Reads the slots. `kept` is the number of retained checkpoints; zero means all.
pub(crate) fn read_manifest(bytes: &[u8], kept: usize) -> Result<ManifestSlots, Damage> {
    let damage = |why| Damage { file: File::Manifest, at: 0, why };
    if (bytes.len() as u64) < MANIFEST_BYTES {
        return Err(damage("the manifest is too short"));
    }
    let slots = || bytes.chunks(PAGE).zip(0..);
    let good = slots().filter_map(|(slot, place)| Some((Manifest::decode(slot)?, place)));
    let mut good: Vec<CheckpointScan> =
        good.map(|(manifest, place)| CheckpointScan { manifest, manifest_slot: place }).collect();
    if good.is_empty() {
        let written = slots().filter(|(slot, _)| slot.iter().any(|&byte| byte != 0));
        return match written.map(|(_, place)| place).collect::<Vec<u64>>().as_slice() {
            [] => Ok(ManifestSlots::Empty),
            [FIRST_SLOT] => Ok(ManifestSlots::Torn),
            _ => Err(damage("all slots of the manifest are bad")),
        };
    }
    good.sort_unstable_by_key(|scan| core::cmp::Reverse(scan.manifest.sequence));
    // A rewrite publishes the same checkpoint again, with newer files.
    good.dedup_by_key(|scan| scan.manifest.index);
    if kept > 0 {
        good.truncate(kept);
    }
    Ok(ManifestSlots::Valid(good))
}

/// The operations that repair the manifest after a restart. A half-written slot is cleared:
/// otherwise the next write to it could be interrupted, too, and the remains of both writes could
/// form a valid slot of the first one, whose data is overwritten by then.
pub(crate) fn repair_manifest(bytes: &Bytes) -> Vec<DiskOp> {
    let file = File::Manifest;
    let torn = bytes
        .chunks(PAGE)
        .enumerate()
        .filter(|(_, slot)| Manifest::decode(slot).is_none() && slot.iter().any(|&byte| byte != 0));
    let wipe = torn.map(|(nth, _)| DiskOp::Write {
        file,
        at: (nth * PAGE) as u64,
        bytes: vec![Bytes::from_static(&[0; PAGE])],
    });
    wipe.chain([DiskOp::Sync { file }]).collect()
}

/// The result of reading one checkpoint.
pub(crate) struct ReadCheckpoint {
    image: RestoredImage,
    usage: SpaceUsage,
    /// The length of the newest file, if it can be appended to.
    appendable_len: Option<u64>,
}

impl ReadCheckpoint {
    pub(crate) fn into_image(self) -> RestoredImage {
        self.image
    }
}

/// A checkpoint whose files are being read.
#[derive(Debug)]
pub(crate) struct CheckpointScan {
    pub(super) manifest: Manifest,
    /// The position of its slot in the manifest.
    manifest_slot: u64,
}

impl CheckpointScan {
    /// The last entry that it covers, and the term of that entry.
    pub(crate) fn last_entry(&self) -> (Index, Term) {
        (self.manifest.index, self.manifest.term)
    }

    /// The ids of the cluster and the member that own it.
    pub(crate) fn owner(&self) -> (u64, NodeId) {
        (self.manifest.cluster, self.manifest.node)
    }

    /// The next existing file that is needed. A file that lists the others comes first.
    pub(crate) fn wants(&self, fed: &ScannedFiles, there: impl Fn(u64) -> bool) -> Option<u64> {
        let listed = self.listed(fed).ok()?;
        let mut numbers = listed.iter().rev().map(|file| file.number);
        numbers.find(|number| !fed.contains_key(number) && there(*number))
    }

    /// The files of the checkpoint, as far as they are known.
    fn listed(&self, fed: &ScannedFiles) -> Result<Vec<ListedFile>, Damage> {
        let mut files = self.manifest.files.clone();
        let Some(last) = files.last().copied().filter(|_| self.manifest.listing) else {
            return Ok(files);
        };
        let Some(scanned) = fed.get(&last.number) else {
            return Ok(files);
        };
        let mut list = None;
        scanned.read(last, |FrameRef { frame, .. }| {
            if frame.kind == FrameKind::Listing {
                list = Some(decode_list(&frame.body)?);
            }
            Some(())
        })?;
        let why = "the list of state files is missing";
        let mut before = list.ok_or(Damage { file: File::State(last.number), at: 0, why })?;
        before.append(&mut files);
        Ok(before)
    }

    /// Reads all files of the checkpoint.
    pub(crate) fn read(&self, fed: &ScannedFiles) -> Result<ReadCheckpoint, Damage> {
        let mut ledger = SpaceUsage::default();
        let mut bodies: BTreeMap<u64, Chunk> = BTreeMap::new();
        let listed = self.listed(fed)?;
        let mut open = None;
        for &file in &listed {
            let damage = |at, why| Damage { file: File::State(file.number), at, why };
            let scanned = fed.get(&file.number);
            let scanned =
                scanned.ok_or(damage(0, "a state file that the manifest names is missing"))?;
            let format = add_frames(&mut ledger, &mut bodies, file, scanned)?;
            // The file's header holds its format. Files in an older format are not appended to, so
            // that older programs recognize a new format. Nor is one that ends within a page, since a
            // torn write there would damage this checkpoint.
            let is_appendable = format == VERSION && file.len.is_multiple_of(PAGE as u64);
            open = is_appendable.then_some(scanned.len);
        }
        let newest = listed.last().map(|file| File::State(file.number));
        let chunks: Option<_> = ledger.live_from(0).map(|number| bodies.remove(&number)).collect();
        let image =
            chunks.and_then(|it| restored_image(&self.manifest, |kind| ledger.single(kind), it));
        let image = image.ok_or(Damage {
            file: newest.unwrap_or(File::Manifest),
            at: 0,
            why: "the state lacks its tail, leases, alarms or members",
        })?;
        Ok(ReadCheckpoint { image, usage: ledger, appendable_len: open })
    }
}

/// Continues from the `nth` of these checkpoints, which was read. Returns its image, the planner,
/// and the files to keep. `next_file` must be above the numbers of all existing state files.
pub(crate) fn resume(
    scans: &[CheckpointScan],
    nth: usize,
    read: ReadCheckpoint,
    fed: &ScannedFiles,
    options: FileOptions,
    next_file: u64,
) -> (RestoredImage, StateFiles, Vec<File>) {
    let stays = |scan: &CheckpointScan| {
        // A checkpoint that cannot be read is dropped together with its files.
        let listed = scan.listed(fed).unwrap_or_default();
        let files: BTreeSet<u64> = listed.iter().map(|file| file.number).collect();
        RetainedCheckpoint { manifest_slot: scan.manifest_slot, index: scan.manifest.index, files }
    };
    let stay: Vec<RetainedCheckpoint> = scans[nth..].iter().rev().map(stays).collect();
    let named: BTreeSet<u64> = stay.iter().flat_map(|stays| &stays.files).copied().collect();
    let kept = RetainedCheckpoints::new(options.checkpoints_kept, stay);
    // After an older checkpoint, its newest file may contain data of newer ones.
    let open = read.appendable_len.filter(|_| nth == 0);
    let sequence = scans[0].manifest.sequence;
    // Files that only older checkpoints use are removed with them.
    let older = named.iter().filter(|number| !read.usage.files.contains_key(number));
    let dropped = older.filter_map(|number| Some((*number, fed.get(number)?.len)));
    let kept = (kept, dropped.collect());
    let files = StateFiles::resume(options, read.usage, sequence, kept, next_file, open);
    (read.image, files, named.into_iter().map(File::State).collect())
}

/// Adds all frames of a file to `ledger` and its chunks to `bodies`. Returns the format's version.
fn add_frames(
    ledger: &mut SpaceUsage,
    bodies: &mut BTreeMap<u64, Chunk>,
    file: ListedFile,
    scanned: &ScannedFile,
) -> Result<u64, Damage> {
    let format = scanned.read(file, |found| {
        ledger.add_frame(file.number, &found.frame)?;
        if found.frame.kind == FrameKind::Chunk {
            bodies.insert(found.frame.number, scanned.chunk(found));
        }
        Some(())
    })?;
    ledger.close(file, scanned.len);
    Ok(format)
}

/// Decodes the parts of a checkpoint. `single` finds the newest frame of a kind.
pub(super) fn restored_image<'a>(
    manifest: &Manifest,
    single: impl Fn(FrameKind) -> Option<&'a Bytes>,
    chunks: Vec<Chunk>,
) -> Option<RestoredImage> {
    let (auth, desired) =
        single(FrameKind::Auth).map_or(Some(Default::default()), |auth| decode_auth(auth))?;
    Some(RestoredImage {
        index: manifest.index,
        term: manifest.term,
        revision: manifest.revision,
        compacted: manifest.compacted,
        chunks,
        tail: single(FrameKind::Tail)?.clone(),
        dead: single(FrameKind::Dead).cloned().unwrap_or_default(),
        leases: decode_leases(single(FrameKind::Leases)?)?,
        alarms: decode_alarms(single(FrameKind::Alarms)?)?,
        cluster: Cluster { desired, ..decode_cluster(single(FrameKind::Cluster)?)? },
        auth,
        config: decode_config(single(FrameKind::Config)?)?,
        compaction: manifest.compaction,
    })
}
