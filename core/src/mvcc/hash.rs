//! etcd's HashKV. The result must equal etcd's, because members compare their hashes.

use super::history::VersionRef;
use super::sparse::Positions;
use super::view::KvView;
use crc::{CRC_32_ISCSI, Crc, Digest, Table};

static CASTAGNOLI: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// A hashed version counts as one more visited record for each of these bytes, so that a step takes
/// equally long whether values are small or large.
const BYTES_PER_VISIT: usize = 4096;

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
/// is an exception, because etcd then keeps the newest tombstones. A first pass over the history
/// finds the versions to include.
#[derive(Clone)]
pub struct Hasher {
    view: KvView,
    revision: i64,
    compacted: i64,
    live_versions: LiveVersions,
    /// Whether this is the hash of a compaction.
    compacting: bool,
    position: u64,
    marking: bool,
    digest: Digest<'static, u32, Table<16>>,
}

/// The versions that are current at a revision.
#[derive(Clone)]
struct LiveVersions {
    revision: i64,
    positions: Positions,
    count: u64,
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
        Hasher::from_view(view, compacted, revision, false)
    }

    /// Hashes the records that a compaction to `revision` scans. `compacted` is the previous
    /// compacted revision.
    pub(super) fn compaction(view: KvView, compacted: i64, revision: i64) -> Hasher {
        Hasher::from_view(view, compacted, revision, true)
    }

    fn from_view(view: KvView, compacted: i64, revision: i64, compacting: bool) -> Hasher {
        let mut digest = CASTAGNOLI.digest();
        digest.update(b"key");
        // Before the first compaction, all versions are included and no first pass is needed.
        let marking = compacted > 0;
        Hasher {
            view,
            revision,
            compacted,
            live_versions: LiveVersions::at(revision),
            compacting,
            position: 0,
            marking,
            digest,
        }
    }

    /// Processes up to `max` records, fewer if their values are large. Returns `true` when the hash
    /// is complete.
    pub fn step(&mut self, max: usize) -> bool {
        let history = &self.view.state().history;
        let mut visits = 0;
        while visits < max {
            visits += 1;
            let next = history.scan(self.position).next();
            let Some(found) = next.filter(|found| found.link.main <= self.revision) else {
                if !self.marking {
                    return true;
                }
                self.position = 0;
                let is_empty =
                    self.live_versions.count == 0 && self.live_versions.revision > self.compacted;
                self.marking = is_empty && !self.compacting;
                if self.marking {
                    self.live_versions = LiveVersions::at(self.compacted);
                }
                continue;
            };
            self.position = found.position + 1;
            if self.marking {
                self.live_versions.mark(&found);
            } else if found.link.main > self.compacted
                || self.live_versions.positions.contains(found.position)
            {
                hash_version(&mut self.digest, &found);
                visits += found.record.len() / BYTES_PER_VISIT;
            }
        }
        false
    }

    /// The hash. It is complete only after `step` returned `true`.
    #[must_use]
    pub fn hash(&self) -> Hash {
        let hash = self.digest.clone().finalize();
        Hash { hash, revision: self.revision, compacted: self.compacted }
    }
}

impl LiveVersions {
    /// An empty set.
    fn at(revision: i64) -> LiveVersions {
        LiveVersions { revision, positions: Positions::default(), count: 0 }
    }

    /// Processes a version. Versions must be passed in the order of their positions.
    fn mark(&mut self, found: &VersionRef<'_>) {
        if found.link.main > self.revision {
            return;
        }
        if let Some(prev) = found.prev().filter(|prev| self.positions.contains(*prev)) {
            self.positions.remove(prev);
            self.count -= 1;
        }
        if !found.link.tombstone {
            self.positions.insert(found.position);
            self.count += 1;
        }
    }
}

/// Hashes the key and the value that etcd's database has for this version.
fn hash_version(digest: &mut Digest<'static, u32, Table<16>>, found: &VersionRef<'_>) {
    let mut key = [0; 18];
    key[..8].copy_from_slice(&found.link.main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&found.link.sub.to_be_bytes());
    key[17] = b't';
    digest.update(if found.link.tombstone { &key } else { &key[..17] });
    digest.update(found.record);
    if mutant!(HashesPlaces) {
        digest.update(&found.position.to_be_bytes());
    }
}
