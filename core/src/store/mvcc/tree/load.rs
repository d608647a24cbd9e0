//! Builds the index from a complete list of keys, starting with the leaves.

use super::{FANOUT, Inner, Separators, Tree, TreeNode};
use crate::store::mvcc::leaf::{LEAF_KEYS_MAX, Leaf};
use crate::store::mvcc::newest::NewestVersion;
use crate::store::mvcc::runs::SortedKey;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The fill level of the new nodes. Full ones would all have to be split when the next keys are
/// inserted.
const LEAF_FILLED: usize = LEAF_KEYS_MAX * 7 / 8;
const FANOUT_FILLED: usize = FANOUT * 7 / 8;

/// A node and its first separator.
struct BuiltNode {
    separator: Vec<u8>,
    node: TreeNode,
}

impl Tree {
    /// Builds the index of these keys, which must be unique and in key order.
    pub(in crate::store::mvcc) fn of_sorted<'a>(
        mut keys: impl Iterator<Item = SortedKey<'a>>,
    ) -> Tree {
        let (mut parts, mut before) = (Vec::new(), None);
        loop {
            let mut run: Vec<_> = keys.by_ref().take(LEAF_FILLED).collect();
            let Some((first, last)) = run.first().zip(run.last()) else {
                return Tree::of_leaves(parts);
            };
            let separator_len = before.map_or(0, |before| first.common_prefix_len(&before) + 1);
            let head_end = first.common_prefix_len(last) + size_of::<u64>();
            let starts: Vec<_> = run
                .iter()
                .map(|key| NewestVersion::new(key.at_least(head_end), key.slot))
                .collect();
            parts.push(BuiltNode {
                separator: first.at_least(separator_len)[..separator_len].to_vec(),
                node: TreeNode::Leaf(Arc::new(Leaf::of(&starts))),
            });
            before = run.pop();
        }
    }

    fn of_leaves(mut parts: Vec<BuiltNode>) -> Tree {
        while parts.len() > 1 {
            parts = build_parents(parts);
        }
        parts.pop().map_or_else(Tree::new, |part| Tree { root: part.node })
    }
}

/// The parents of these nodes.
fn build_parents(parts: Vec<BuiltNode>) -> Vec<BuiltNode> {
    let runs = even_runs(parts.len(), FANOUT_FILLED);
    let mut parts = parts.into_iter();
    runs.map(|run| inner(parts.by_ref().take(run.len()))).collect()
}

fn inner(parts: impl Iterator<Item = BuiltNode>) -> BuiltNode {
    let mut inner = Inner::empty();
    let mut separators = Vec::with_capacity(FANOUT);
    for (nth, part) in parts.enumerate() {
        separators.push(part.separator);
        inner.put(nth, part.node);
    }
    let separator = separators.remove(0);
    inner.separators = Separators::from_slice(&separators);
    BuiltNode { separator, node: TreeNode::Inner(Arc::new(inner)) }
}

/// Splits `len` items into the smallest number of runs of at most `max`, with nearly equal lengths.
fn even_runs(len: usize, max: usize) -> impl Iterator<Item = core::ops::Range<usize>> {
    let runs = len.div_ceil(max);
    (0..runs).map(move |nth| nth * len / runs..(nth + 1) * len / runs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Revision;
    use crate::store::mvcc::history::History;
    use crate::store::mvcc::leaf::Slot;
    use crate::store::mvcc::record::Fields;
    use crate::store::mvcc::survey::HistorySurvey;
    use std::collections::BTreeMap;
    use std::format;
    use std::string::String;

    /// A key space and the expected contents of its index.
    #[derive(Default)]
    struct Loaded {
        history: History,
        model: BTreeMap<String, Slot>,
    }

    impl Loaded {
        /// Appends a version of a key, in a revision of its own.
        fn write(&mut self, key: String, tombstone: bool) -> Slot {
            let slot = Slot { position: self.history.end(), tombstone };
            let before = self.model.get(&key).and_then(|slot| self.history.get(slot.position));
            let prev = before.map(|found| (found.position, found.link));
            let main = 2 + i64::try_from(slot.position).expect("a small history");
            let fields = Fields { key: key.as_bytes(), ..Fields::default() };
            self.history.append(Revision { main, sub: 0 }, tombstone, prev, &fields);
            self.model.insert(key, slot);
            slot
        }

        fn survey(&self) -> HistorySurvey {
            HistorySurvey::of(&self.history, i64::MAX, -1, None).expect("a history in order")
        }

        fn compare(&self, tree: &Tree) {
            let all: Vec<Slot> = tree.iter(&self.history, b"").collect();
            assert_eq!(all, self.model.values().copied().collect::<Vec<_>>());
            let mut before = 0;
            for (key, slot) in &self.model {
                assert_eq!(tree.get(&self.history, key.as_bytes()), Some(*slot), "{key}");
                assert_eq!(tree.rank(&self.history, key.as_bytes()), before, "{key}");
                before += u64::from(!slot.tombstone);
                let between = format!("{key}!");
                assert_eq!(tree.get(&self.history, between.as_bytes()), None);
                assert_eq!(tree.rank(&self.history, between.as_bytes()), before, "{between}");
            }
            assert_eq!(tree.live(), before);
        }
    }

    /// Keys in no particular order; some are written twice, and some are deleted.
    fn load_keys(keys: usize) -> Loaded {
        let mut both = Loaded::default();
        for nth in 0..keys {
            let key = format!("/pods/{}/name-{}", nth % 7, nth * 7_919 % keys.max(1));
            both.write(key.clone(), nth.is_multiple_of(5));
            if nth.is_multiple_of(3) {
                both.write(key, nth.is_multiple_of(2));
            }
        }
        both
    }

    #[test]
    fn an_index_of_known_keys_leads_to_the_newest_version_of_each() {
        let leaf = LEAF_FILLED;
        let inner = leaf * FANOUT_FILLED;
        for keys in [0, 1, 2, leaf, leaf + 1, inner, inner + 1, inner * FANOUT_FILLED + 1] {
            let both = load_keys(keys);
            let tree = both.survey().tree;
            both.compare(&tree);
        }
    }

    #[test]
    fn it_takes_and_loses_keys_as_any_index() {
        let mut both = load_keys(3_000);
        let mut tree = both.survey().tree;
        for nth in 0..3_000 {
            let key = format!("/pods/{}/new-{}", nth % 5, nth * 31 % 3_000);
            let slot = both.write(key.clone(), nth % 9 == 0);
            assert_eq!(tree.set(&both.history, key.as_bytes(), slot), None);
        }
        both.compare(&tree);
        let mut nth = 0;
        let gone = both.model.extract_if(.., |_, _| {
            nth += 1;
            nth % 4 > 0
        });
        let gone: Vec<_> = gone.collect();
        for (key, _) in gone {
            tree.remove(&both.history, key.as_bytes());
        }
        both.compare(&tree);
    }

    #[test]
    fn a_version_whose_follower_is_gone_gives_way_to_a_younger_one() {
        let mut both = Loaded::default();
        both.write(String::from("a"), false);
        let tombstone = both.write(String::from("a"), true);
        let newest_one = both.write(String::from("a"), false);
        both.history.mark_dead(tombstone.position);
        let slots: Vec<Slot> = both.survey().tree.iter(&both.history, b"").collect();
        assert_eq!(slots, [newest_one]);
    }

    #[test]
    fn a_history_beyond_its_revision_is_refused() {
        let both = load_keys(10);
        let last = 1 + i64::try_from(both.history.end()).expect("a small history");
        assert!(HistorySurvey::of(&both.history, last, -1, None).is_ok());
        assert!(HistorySurvey::of(&both.history, last - 1, -1, None).is_err());
    }
}
