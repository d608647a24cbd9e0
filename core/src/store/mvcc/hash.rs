//! etcd's HashKV. The result must equal etcd's, because members compare their hashes.
//!
//! It reads and verifies every version, and trusts no digest: operators ask for it to find corruption.

use super::digest::VersionHasher;
use super::positions::Positions;
use super::verify::VerifyingCursor;
use super::view::KvView;

/// A verified version counts as one more visited record for each of these bytes, so that a step takes
/// equally long whether values are small or large.
pub(super) const BYTES_PER_VISIT: usize = 4096;

/// A hash of the key space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    /// The CRC-32C of the records in etcd's encoding.
    pub hash: u32,
    /// The revision up to which records are included.
    pub revision: i64,
    /// The compacted revision at that time; -1 if there was no compaction.
    pub compacted: i64,
}

/// Computes a hash in bounded steps.
///
/// Of the versions up to the compacted revision, only those are included that are current at the
/// hashed revision. If no key exists at the hashed revision, etcd includes all versions that its
/// database still has: those that are current at the compacted revision. The hash of a compaction
/// is an exception, because etcd then keeps the newest tombstones.
///
/// A first pass finds the versions that are superseded. It reads only the changes since the last finished
/// compaction, which has removed what earlier ones superseded.
#[derive(Clone)]
pub struct Hasher {
    view: KvView,
    revision: i64,
    compacted: i64,
    /// The revision whose current versions are included.
    current_at: i64,
    /// Whether the hash starts again for the compacted revision, unless a current version is found.
    may_repeat: bool,
    superseded: Positions,
    /// Whether this is the first pass.
    marking: bool,
    /// Where the first pass is. It reads only headers, in chunks that the second one verifies.
    position: u64,
    cursor: VerifyingCursor,
    has_met_damage: bool,
    digest: VersionHasher,
}

impl core::fmt::Debug for Hasher {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Hasher { revision, compacted, position: at, marking, .. } = self;
        write!(f, "Hasher({revision}, {compacted}, at {at}, marking {marking})")
    }
}

impl Hasher {
    /// Hashes everything up to a readable revision.
    pub(super) fn new(view: KvView, revision: i64) -> Hasher {
        let compacted = view.compacted();
        let may_repeat = compacted > 0 && revision > compacted;
        Hasher { may_repeat, ..Hasher::start(view, compacted, revision, revision) }
    }

    fn start(view: KvView, compacted: i64, revision: i64, current_at: i64) -> Hasher {
        // Before the first compaction, all versions are included and no first pass is needed.
        let marking = compacted > 0;
        let finished = view.unfinished_compaction().map_or(compacted, |it| it.previous);
        Hasher {
            position: if marking { view.state().history.position_of(finished) } else { 0 },
            cursor: VerifyingCursor::default(),
            has_met_damage: false,
            view,
            revision,
            compacted,
            current_at,
            may_repeat: false,
            superseded: Positions::default(),
            marking,
            digest: VersionHasher::of_bucket(),
        }
    }

    /// Processes about `max` records, fewer if their values are large, but at least a chunk. Returns `true` when the
    /// hash is complete, or at a [damaged chunk](KvView::damage), after which it must not be used.
    pub fn step(&mut self, max: usize) -> bool {
        let mut visits = 0;
        while visits < max {
            let visited = if self.marking { self.mark_next() } else { self.hash_next_chunk() };
            if self.has_met_damage || visited.is_none() && self.end_pass() {
                return true;
            }
            visits += visited.unwrap_or(1);
        }
        false
    }

    /// Continues the first pass. Returns the number of visited records, or `None` at its end.
    fn mark_next(&mut self) -> Option<usize> {
        let next = self.view.state().history.scan(self.position).next();
        let found = next.filter(|it| it.link.main <= self.current_at)?;
        self.position = found.position + 1;
        if let Some(prev) = found.prev() {
            self.superseded.insert(prev);
        }
        Some(1)
    }

    /// Continues the second pass. Returns the work in visited records, or `None` at its end.
    fn hash_next_chunk(&mut self) -> Option<usize> {
        let versions = self.cursor.next(&self.view.state().history);
        let versions = versions.inspect_err(|_| self.has_met_damage = true).ok()?;
        let mut visits = 0;
        for found in versions.iter().take_while(|it| it.link.main <= self.revision) {
            let is_current = !found.link.tombstone && !self.superseded.contains(found.position);
            self.may_repeat &= !is_current;
            if is_current || found.link.main > self.compacted {
                self.digest.add(&found.link, found.record);
                if mutant!(HashesPlaces) {
                    self.digest.update(&found.position.to_be_bytes());
                }
            }
            visits += 1 + found.record.len() / BYTES_PER_VISIT;
        }
        (visits > 0).then_some(visits)
    }

    /// Starts the next pass. Returns `true` if there is none.
    fn end_pass(&mut self) -> bool {
        if self.marking {
            self.marking = false;
        } else if self.may_repeat {
            *self = Hasher::start(self.view.clone(), self.compacted, self.revision, self.compacted);
        } else {
            return true;
        }
        false
    }

    pub(super) fn has_met_damage(&self) -> bool {
        self.has_met_damage
    }

    /// The hash. It is complete only after `step` returned `true`.
    #[must_use]
    pub fn hash(&self) -> Hash {
        Hash { hash: self.digest.crc(), revision: self.revision, compacted: self.compacted }
    }
}
