//! Compaction. It takes effect for readers at once, and removes old versions in bounded steps.
//!
//! A compaction from revision P to C processes the changes between the two. Each change makes the
//! key's previous version dead. A tombstone before C is dead, too, and its key is removed from the
//! index if it has no newer version. A tombstone at C is kept for watches that start at C, and is
//! removed by the next compaction. Chunks that are half dead are rewritten at the end: until then, many
//! of them lose the other half, too.
//!
//! Before that, the records are hashed as etcd hashes them during a compaction, so that members can
//! compare the results.
//!
//! A checkpoint names the oldest unfinished compaction with its hash, so a member that restarts
//! continues it and comes to the same hash as its peers.

use super::compaction_hash::CompactionHasher;
use super::hash::Hash;
use super::history::History;
use super::record;
use super::state::State;
use super::store::Store;
use super::tree::Tree;
use super::verify::DamagedChunk;
use crate::basics::code::{Code, Reader, Writer};
use crate::command::Refusal;
use alloc::collections::VecDeque;

/// The number of compaction hashes to keep, as in etcd.
const HASHES_KEPT: usize = 10;

/// The first byte of a recorded [`CompactionStep::Trimming`].
const TRIMMING: u8 = 2;

/// The result of a compaction step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// No compaction is pending.
    Idle,
    /// There is more work.
    Working,
    /// A compaction was completed.
    Finished {
        /// The oldest revision that is still readable.
        revision: i64,
        /// The hash of the records that it scanned. Zero if an earlier compaction was pending when
        /// this one was requested.
        hash: u32,
        /// The previous compacted revision.
        previous: i64,
    },
}

/// A compaction that has taken effect for readers, but has not removed all dead versions yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnfinishedCompaction {
    /// The previous compacted revision.
    pub previous: i64,
    /// The revision that it compacts to. Later compactions may wait for its end.
    pub revision: i64,
    /// The state of its hash.
    pub hash: CompactionHash,
}

/// The state of a compaction's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionHash {
    /// It has to be computed before the first version is removed.
    Pending,
    /// There will be none, since an earlier compaction was pending when this one was requested.
    Omitted,
    /// The hash.
    Computed(u32),
}

/// The pending compactions, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct CompactionQueue {
    queue: VecDeque<CompactionJob>,
}

code!(struct CompactionQueue { queue });

#[derive(Clone, Debug)]
struct CompactionJob {
    previous: i64,
    revision: i64,
    step: CompactionStep,
}

code!(struct CompactionJob { previous, revision, step });

#[derive(Clone, Debug)]
enum CompactionStep {
    /// Not started. `hashed` says whether the records must be hashed.
    Waiting { hashed: bool },
    /// Hashing the records before any is removed.
    Hashing(CompactionHasher),
    /// Removing versions, from this position on.
    Trimming { at: u64, hash: Option<Hash> },
}

impl CompactionQueue {
    /// The compactions of a restored state: the unfinished one, then what was requested since.
    pub(super) fn resume(unfinished: UnfinishedCompaction, state: &State) -> CompactionQueue {
        let UnfinishedCompaction { previous, revision, hash } = unfinished;
        let step = match hash {
            CompactionHash::Pending => CompactionStep::Waiting { hashed: true },
            CompactionHash::Omitted => CompactionStep::Waiting { hashed: false },
            CompactionHash::Computed(hash) => {
                trimming(state, previous, Some(Hash { hash, revision, compacted: previous }))
            }
        };
        let mut queue = VecDeque::from([CompactionJob { previous, revision, step }]);
        if revision < state.compacted {
            let step = CompactionStep::Waiting { hashed: false };
            queue.push_back(CompactionJob { previous: revision, revision: state.compacted, step });
        }
        CompactionQueue { queue }
    }

    /// The oldest pending compaction.
    pub(super) fn unfinished(&self) -> Option<UnfinishedCompaction> {
        let CompactionJob { previous, revision, step } = self.queue.front()?;
        let hash = match step {
            CompactionStep::Waiting { hashed: true } | CompactionStep::Hashing(_) => {
                CompactionHash::Pending
            }
            CompactionStep::Waiting { hashed: false }
            | CompactionStep::Trimming { hash: None, .. } => CompactionHash::Omitted,
            CompactionStep::Trimming { hash: Some(hash), .. } => {
                CompactionHash::Computed(hash.hash)
            }
        };
        Some(UnfinishedCompaction { previous: *previous, revision: *revision, hash })
    }

    /// Whether a hash is being computed.
    pub(super) fn is_hashing(&self) -> bool {
        self.queue.front().is_some_and(|job| matches!(job.step, CompactionStep::Hashing(_)))
    }
}

/// A hash in progress cannot be recorded: the store is not at rest then.
impl Code for CompactionStep {
    fn encode(&self, out: &mut Writer) {
        match self {
            CompactionStep::Waiting { hashed } => hashed.encode(out),
            CompactionStep::Hashing(_) => unreachable!("a store at rest computes no hash"),
            CompactionStep::Trimming { at, hash } => {
                out.u8(TRIMMING);
                at.encode(out);
                hash.encode(out);
            }
        }
    }

    fn decode(from: &mut Reader) -> Option<CompactionStep> {
        Some(match from.u8()? {
            0 => CompactionStep::Waiting { hashed: false },
            1 => CompactionStep::Waiting { hashed: true },
            TRIMMING => {
                CompactionStep::Trimming { at: Code::decode(from)?, hash: Code::decode(from)? }
            }
            _ => return None,
        })
    }
}

impl Store {
    /// Makes `revision` the oldest readable revision, with immediate effect for readers.
    pub fn compact(&mut self, revision: i64) -> Result<(), Refusal> {
        let state = &mut self.state;
        if revision <= state.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > state.revision {
            return Err(Refusal::FutureRevision);
        }
        let previous = core::mem::replace(&mut state.compacted, revision);
        let work = CompactionStep::Waiting { hashed: self.compactions.queue.is_empty() };
        self.compactions.queue.push_back(CompactionJob { previous, revision, step: work });
        self.state.unfinished = self.compactions.unfinished();
        Ok(())
    }

    /// Drops the pending compactions of a damaged store.
    pub(crate) fn abandon_compactions(&mut self) {
        self.compactions = CompactionQueue::default();
    }

    /// Whether a compaction is pending.
    #[must_use]
    pub fn compacting(&self) -> bool {
        !self.compactions.queue.is_empty()
    }

    /// Whether all compactions up to this revision have removed their versions.
    pub(crate) fn has_finished_compaction(&self, revision: i64) -> bool {
        self.compactions.queue.front().is_none_or(|job| job.revision > revision)
    }

    /// Whether the next step removes versions. The steps before prepare that.
    pub(crate) fn is_trimming(&self) -> bool {
        let job = self.compactions.queue.front();
        job.is_some_and(|job| matches!(job.step, CompactionStep::Trimming { .. }))
    }

    /// Runs one step of the oldest pending compaction, over about `max` records.
    pub fn compact_step(&mut self, max: usize) -> Compaction {
        let result = self.run_oldest_compaction(max);
        self.state.unfinished = self.compactions.unfinished();
        result
    }

    fn run_oldest_compaction(&mut self, max: usize) -> Compaction {
        let Some(job) = self.compactions.queue.front_mut() else { return Compaction::Idle };
        let state = &mut self.state;
        match &mut job.step {
            CompactionStep::Waiting { hashed: true } => {
                let hasher = CompactionHasher::new(&state.history, job.previous, job.revision);
                job.step = CompactionStep::Hashing(hasher);
            }
            CompactionStep::Waiting { hashed: false } => {
                job.step = trimming(state, job.previous, None)
            }
            CompactionStep::Hashing(hasher) => match hasher.step(state, max) {
                Ok(None) => {}
                Ok(hash) => job.step = trimming(state, job.previous, hash),
                // A wrong hash would raise CORRUPT, which stops the writes of all members.
                Err(DamagedChunk) => {
                    job.step = CompactionStep::Trimming { at: state.history.end(), hash: None }
                }
            },
            CompactionStep::Trimming { at, hash } => {
                if trim_versions(state, at, job.revision, max)
                    || state.history.rewrite_half_dead(max, state.read_ahead)
                {
                    return Compaction::Working;
                }
                if let Some(hash) = hash {
                    state.hashes.push(*hash);
                    if state.hashes.len() > HASHES_KEPT {
                        state.hashes.remove(0);
                    }
                }
                let hash = hash.map_or(0, |hash| hash.hash);
                let (revision, previous) = (job.revision, job.previous);
                self.compactions.queue.pop_front();
                return Compaction::Finished { revision, hash, previous };
            }
        }
        Compaction::Working
    }

    /// Releases the memory of dead records in up to `max` chunks, from `chunk` on. Returns the next
    /// chunk, or `None` after the last one.
    pub fn defragment_step(&mut self, chunk: u64, max: u64) -> Option<u64> {
        self.state.history.rewrite_chunks_from(chunk, max)
    }
}

fn trimming(state: &State, previous: i64, hash: Option<Hash>) -> CompactionStep {
    CompactionStep::Trimming { at: state.history.position_of(previous), hash }
}

/// Processes up to `max` changes from `at` on. Returns `false` when the compacted revision is
/// reached.
fn trim_versions(state: &mut State, at: &mut u64, revision: i64, max: usize) -> bool {
    if let Some(read_ahead) = state.read_ahead {
        // The size of a superseded version stands at the front of its chunk, which may be anywhere.
        let changes = state.history.scan(*at).take(max).take_while(|it| it.link.main <= revision);
        read_ahead(&mut changes.clone().filter_map(|found| state.history.front_at(found.prev()?)));
        // These leave the index, whose search reads keys.
        let tombstones = changes.filter(|found| found.link.tombstone && found.link.main < revision);
        state.announce(tombstones.map(|found| record::key_of(found.record)));
    }
    for _ in 0..max {
        let next = state.history.scan(*at).next().filter(|found| found.link.main <= revision);
        let Some(position) = next.map(|found| found.position) else { return false };
        trim(&mut state.tree, &mut state.history, position, revision);
        *at = position + 1;
    }
    true
}

/// Removes the versions that the change at `at` makes dead, given the compacted revision.
pub(super) fn trim(tree: &mut Tree, history: &mut History, at: u64, compacted: i64) {
    let Some(found) = history.get(at).filter(|found| found.link.main <= compacted) else { return };
    let superseded = found.prev();
    let below = compacted + i64::from(mutant!(CompactionTakesTombstone));
    let gone = found.link.tombstone && found.link.main < below;
    if gone {
        let key = record::key_of(found.record).to_vec();
        // The index must not point to a dead version.
        if tree.get(history, &key).is_some_and(|slot| slot.position == at) {
            tree.remove(history, &key);
        }
    }
    if let Some(prev) = superseded {
        history.mark_dead(if mutant!(CompactionTakesLiving) { at } else { prev });
    }
    if gone {
        history.mark_dead(at);
    }
}
