//! Measures what a compaction would free, in bounded steps from the oldest revision on.

use super::record;
use super::store::Store;
use crate::basics::Revision;

/// A measurement in progress. It holds until the next compaction, and goes on as the store grows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionGain {
    /// The compacted revision at which it began.
    compacted: i64,
    /// The next change to measure.
    next: Revision,
    /// The bytes of the tombstones in the last measured revision, which only a later compaction removes.
    pub(crate) tombstones: i64,
    /// The oldest revision at which a compaction frees all of `bytes`.
    pub(crate) revision: i64,
    pub(crate) bytes: i64,
}

code!(struct CompactionGain { compacted, next, tombstones, revision, bytes });

impl CompactionGain {
    pub(crate) fn new(store: &Store) -> CompactionGain {
        let compacted = store.compacted();
        let next = Revision { main: compacted, sub: 0 };
        CompactionGain { compacted, next, tombstones: 0, revision: compacted, bytes: 0 }
    }

    /// Whether it has measured the whole history.
    pub(crate) fn is_complete(&self, store: &Store) -> bool {
        self.next.main > store.revision()
    }

    /// Measures up to `max` changes, until `wanted` bytes are found. No compaction may be pending.
    pub(crate) fn measure(&mut self, store: &Store, wanted: i64, max: usize) {
        if self.compacted != store.compacted() {
            *self = CompactionGain::new(store);
        }
        if self.is_complete(store) || self.bytes >= wanted || max == 0 {
            return;
        }
        let history = &store.state.history;
        let len = |at| history.len_at(at).map_or(0, |len| (len as u64).cast_signed());
        let changes = history.scan(history.position_within(self.next));
        if let Some(read_ahead) = store.read_ahead() {
            // Superseded versions may be anywhere. Their sizes stand at the fronts of their chunks.
            read_ahead(
                &mut changes.clone().take(max).filter_map(|it| history.front_at(it.prev()?)),
            );
        }
        for (nth, found) in changes.enumerate() {
            if nth == max || self.bytes >= wanted {
                return;
            }
            let Revision { main, sub } = found.revision();
            // A tombstone counts by itself, also if its key is created again.
            let creates = !found.link.tombstone && record::fields(found.record).version == 1;
            let mut freed = found.prev().filter(|_| !creates).map_or(0, len);
            if main > self.next.main || self.next.sub == 0 {
                freed += core::mem::take(&mut self.tombstones);
            }
            if found.link.tombstone {
                self.tombstones += len(found.position);
            }
            if freed > 0 && main > self.compacted {
                (self.revision, self.bytes) = (main, self.bytes + freed);
            }
            self.next = Revision { main, sub: sub + 1 };
        }
        self.next = Revision { main: store.revision() + 1, sub: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Rng;
    use crate::command::{Delete, Keys, Put};
    use std::vec;

    #[test]
    fn a_compaction_frees_what_was_measured_whatever_the_steps() {
        let (mut store, mut rng) = (Store::new(), Rng::new(1));
        let mut below = |bound: u8| rng.next_u64().to_le_bytes()[3] % bound;
        let mut gain = CompactionGain::new(&store);
        for _ in 0..50 {
            for _ in 0..below(100) {
                let (key, value) = (vec![below(9)].into(), vec![0; below(200).into()].into());
                if below(5) == 0 {
                    store.delete(&Delete { keys: Keys::From(key), prev_kv: false });
                } else {
                    store
                        .put(&Put { key, value, ..Put::default() }, &|_| false)
                        .expect("a plain put");
                }
                gain.measure(&store, i64::MAX, below(4).into());
            }
            gain.measure(&store, i64::MAX, usize::MAX);
            let before = store.usage().in_use;
            assert_eq!(store.compact(gain.revision).is_ok(), gain.bytes > 0);
            while store.compacting() {
                store.compact_step(100);
            }
            assert_eq!(before - store.usage().in_use, gain.bytes);
        }
    }
}
