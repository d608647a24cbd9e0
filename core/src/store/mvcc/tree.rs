//! The index: a copy-on-write B+tree from keys to their newest versions.
//!
//! A node that no view shares is changed in place; a shared one is copied first. Inner nodes store
//! the number of live keys below each child, so keys are counted in O(log n).

mod load;

use super::history::History;
use super::leaf::{LEAF_KEYS_MAX, Leaf, Slot, common_prefix_len};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The maximum number of children of an inner node.
const FANOUT: usize = 16;
/// Two neighbouring nodes are merged if they fill at most this many eighths of one together. So however keys are
/// deleted, nodes stay nearly half full on average, and a node that was just split is not merged at once.
const MERGED_EIGHTHS_MAX: usize = 7;

/// The index. Clones share its data until one of them changes.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    root: TreeNode,
}

#[derive(Clone, Debug)]
enum TreeNode {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
}

#[derive(Clone, Debug)]
struct Inner {
    len: usize,
    /// Separator `n` is between child `n` and child `n + 1`: keys from the separator on belong to
    /// the right.
    separators: Separators,
    /// The number of live keys below each child.
    live: [u64; FANOUT],
    children: [Option<TreeNode>; FANOUT],
}

/// Up to 15 short byte strings. They change much less often than their node is copied, so the
/// copies share them. The buffer holds the end of each string in four bytes, followed by all
/// strings.
#[derive(Clone, Debug)]
struct Separators {
    count: usize,
    packed: Arc<[u8]>,
}

impl Separators {
    fn get(&self, nth: usize) -> &[u8] {
        let from = if nth == 0 { 4 * self.count } else { self.end(nth - 1) };
        &self.packed[from..self.end(nth)]
    }

    fn end(&self, nth: usize) -> usize {
        let (ends, _) = self.packed.as_chunks::<4>();
        u32::from_le_bytes(ends[nth]) as usize
    }

    fn to_vec(&self) -> Vec<Vec<u8>> {
        (0..self.count).map(|nth| self.get(nth).to_vec()).collect()
    }

    fn from_slice(all: &[Vec<u8>]) -> Separators {
        let mut packed = Vec::new();
        let mut end = 4 * all.len();
        for one in all {
            end += one.len();
            packed.extend_from_slice(&u32::try_from(end).expect("keys are short").to_le_bytes());
        }
        packed.extend(all.iter().flatten());
        Separators { count: all.len(), packed: Arc::from(packed) }
    }
}

/// The new right half of a node that was split, and its first separator.
struct Split {
    separator: Vec<u8>,
    right: TreeNode,
}

impl Tree {
    pub(super) fn new() -> Tree {
        Tree { root: TreeNode::Leaf(Arc::new(Leaf::empty())) }
    }

    /// The number of live keys.
    pub(super) fn live(&self) -> u64 {
        self.root.live()
    }

    /// The position of a key's newest version.
    pub(super) fn get(&self, history: &History, key: &[u8]) -> Option<Slot> {
        let leaf = self.leaf_for(key);
        leaf.search(history, key).ok().map(|nth| leaf.slot(nth))
    }

    /// The positions that a search for a key may read.
    pub(super) fn candidates(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let leaf = self.leaf_for(key);
        leaf.candidates(key).map(|nth| leaf.slot(nth).position)
    }

    fn leaf_for(&self, key: &[u8]) -> &Leaf {
        let mut node = &self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => node = inner.child(inner.child_index(key)),
                TreeNode::Leaf(leaf) => return leaf,
            }
        }
    }

    /// Sets the position of a key's newest version and returns the previous one. The new version
    /// need not be in the history yet. Doing both in one descent matters, since the descent is the
    /// most expensive part of a put.
    pub(super) fn set(&mut self, history: &History, key: &[u8], slot: Slot) -> Option<Slot> {
        let (before, split) = self.root.set(history, key, slot);
        if let Some(split) = split {
            let left = core::mem::replace(&mut self.root, TreeNode::Leaf(Arc::new(Leaf::empty())));
            self.root = TreeNode::pair(left, split);
        }
        before
    }

    pub(super) fn remove(&mut self, history: &History, key: &[u8]) {
        self.root.remove(history, key);
        while let TreeNode::Inner(inner) = &self.root
            && inner.len == 1
        {
            self.root = inner.child(0).clone();
        }
    }

    /// The number of live keys before `key`.
    pub(super) fn rank(&self, history: &History, key: &[u8]) -> u64 {
        let mut before = 0;
        let mut node = &self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let nth = inner.child_index(key);
                    before += inner.live[..nth].iter().sum::<u64>();
                    node = inner.child(nth);
                }
                TreeNode::Leaf(leaf) => {
                    let nth = leaf.search(history, key).unwrap_or_else(|nth| nth);
                    return before + leaf.live_before(nth) as u64;
                }
            }
        }
    }

    /// The newest versions of all keys from `start` on, in key order, including tombstones.
    pub(super) fn iter<'a>(&'a self, history: &History, start: &[u8]) -> Iter<'a> {
        let mut above = Vec::new();
        let mut node = &self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let nth = inner.child_index(start);
                    above.push((inner.as_ref(), nth + 1));
                    node = inner.child(nth);
                }
                TreeNode::Leaf(leaf) => {
                    let nth = leaf.search(history, start).unwrap_or_else(|nth| nth);
                    return Iter { ancestors: above, leaf, nth, skips_tombstones: false };
                }
            }
        }
    }
}

impl TreeNode {
    fn live(&self) -> u64 {
        match self {
            TreeNode::Leaf(leaf) => leaf.live() as u64,
            TreeNode::Inner(inner) => inner.live[..inner.len].iter().sum(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            TreeNode::Leaf(leaf) => leaf.len() == 0,
            TreeNode::Inner(inner) => inner.len == 1 && inner.child(0).is_empty(),
        }
    }

    /// The parent of the two halves of a split node.
    fn pair(left: TreeNode, split: Split) -> TreeNode {
        let mut inner = Inner::empty();
        inner.put(0, left);
        inner.put(1, split.right);
        inner.separators = Separators::from_slice(&[split.separator]);
        TreeNode::Inner(Arc::new(inner))
    }

    fn set(&mut self, history: &History, key: &[u8], slot: Slot) -> (Option<Slot>, Option<Split>) {
        match self {
            TreeNode::Leaf(leaf) => set_in_leaf(Arc::make_mut(leaf), history, key, slot),
            TreeNode::Inner(inner) => Arc::make_mut(inner).set(history, key, slot),
        }
    }

    fn remove(&mut self, history: &History, key: &[u8]) {
        match self {
            TreeNode::Leaf(leaf) => {
                if let Ok(nth) = leaf.search(history, key) {
                    Arc::make_mut(leaf).remove(nth);
                }
            }
            TreeNode::Inner(inner) => Arc::make_mut(inner).remove(history, key),
        }
    }
}

fn set_in_leaf(
    leaf: &mut Leaf,
    history: &History,
    key: &[u8],
    slot: Slot,
) -> (Option<Slot>, Option<Split>) {
    match leaf.search(history, key) {
        Ok(nth) => {
            let before = leaf.slot(nth);
            leaf.replace(nth, slot);
            (Some(before), None)
        }
        Err(nth) if leaf.len() < LEAF_KEYS_MAX => {
            leaf.insert(nth, key, slot);
            (None, None)
        }
        Err(nth) => (None, Some(split_leaf(leaf, history, nth, key, slot))),
    }
}

/// Splits a full leaf and inserts a key at `nth`.
fn split_leaf(leaf: &mut Leaf, history: &History, nth: usize, key: &[u8], slot: Slot) -> Split {
    // Keys inserted in ascending order leave full leaves behind.
    let middle = if nth == LEAF_KEYS_MAX { LEAF_KEYS_MAX - 1 } else { LEAF_KEYS_MAX / 2 };
    let mut right = leaf.split(history, middle);
    let last = history.key(leaf.slot(leaf.len() - 1).position).to_vec();
    let first = history.key(right.slot(0).position).to_vec();
    if nth <= middle && nth != LEAF_KEYS_MAX {
        leaf.insert(nth, key, slot);
    } else {
        right.insert(nth - middle, key, slot);
    }
    // The new key may be the last one of the left leaf or the first one of the right leaf.
    let last = if last.as_slice() < key && nth == middle { key } else { &last };
    let separator = first[..=common_prefix_len(last, &first)].to_vec();
    Split { separator, right: TreeNode::Leaf(Arc::new(right)) }
}

impl Inner {
    fn empty() -> Inner {
        Inner {
            len: 0,
            separators: Separators::from_slice(&[]),
            live: [0; FANOUT],
            children: [const { None }; FANOUT],
        }
    }

    fn child(&self, nth: usize) -> &TreeNode {
        self.children[nth].as_ref().expect("an inner node has as many children as its length")
    }

    /// The index of the child that a key belongs to.
    fn child_index(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.separators.count);
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.separators.get(middle) <= key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    fn set(&mut self, history: &History, key: &[u8], slot: Slot) -> (Option<Slot>, Option<Split>) {
        let nth = self.child_index(key);
        let child = self.children[nth].as_mut().expect("a search path leads to existing children");
        let (before, split) = child.set(history, key, slot);
        self.live[nth] = child.live();
        (before, split.and_then(|split| self.insert_split(nth, split)))
    }

    /// Adds the right half of a split child.
    fn insert_split(&mut self, nth: usize, split: Split) -> Option<Split> {
        let mut separators = self.separators.to_vec();
        separators.insert(nth, split.separator);
        if self.len < FANOUT {
            self.children[nth + 1..=self.len].rotate_right(1);
            self.live[nth + 1..=self.len].rotate_right(1);
            self.put(nth + 1, split.right);
            self.separators = Separators::from_slice(&separators);
            return None;
        }
        Some(self.split(nth + 1, split.right, separators))
    }

    fn put(&mut self, nth: usize, node: TreeNode) {
        self.live[nth] = node.live();
        self.children[nth] = Some(node);
        self.len += 1;
    }

    /// Splits the node and adds one more child at `nth`. Children added in ascending order leave
    /// full nodes behind.
    fn split(&mut self, nth: usize, node: TreeNode, separators: Vec<Vec<u8>>) -> Split {
        let mut children: Vec<TreeNode> =
            self.children.iter_mut().filter_map(Option::take).collect();
        children.insert(nth, node);
        let middle = if nth == FANOUT { FANOUT } else { FANOUT / 2 };
        let mut right = Inner::empty();
        right.separators = Separators::from_slice(&separators[middle..]);
        for (at, child) in children.split_off(middle).into_iter().enumerate() {
            right.put(at, child);
        }
        self.len = 0;
        for (at, child) in children.into_iter().enumerate() {
            self.put(at, child);
        }
        self.separators = Separators::from_slice(&separators[..middle - 1]);
        let separator = separators[middle - 1].clone();
        Split { separator, right: TreeNode::Inner(Arc::new(right)) }
    }

    fn remove(&mut self, history: &History, key: &[u8]) {
        let nth = self.child_index(key);
        let child = self.children[nth].as_mut().expect("a search path leads to existing children");
        child.remove(history, key);
        self.live[nth] = child.live();
        if child.is_empty() && self.len > 1 {
            self.drop_child(nth, nth.saturating_sub(1));
        }
        // The survivors of a queue lie to the left of the keys that go.
        self.merge(history, nth);
        if nth > 0 {
            self.merge(history, nth - 1);
        }
    }

    /// Removes a child and the separator between it and its neighbour.
    fn drop_child(&mut self, nth: usize, separator: usize) {
        self.children[nth] = None;
        self.children[nth..self.len].rotate_left(1);
        self.live[nth] = 0;
        self.live[nth..self.len].rotate_left(1);
        self.len -= 1;
        let mut separators = self.separators.to_vec();
        separators.remove(separator);
        self.separators = Separators::from_slice(&separators);
    }

    /// Merges a child with the next one, if there is one and both are small enough.
    fn merge(&mut self, history: &History, nth: usize) {
        let fits = |len: usize, most: usize| len * 8 <= most * MERGED_EIGHTHS_MAX;
        let Some([Some(left), Some(right)]) = self.children.get_mut(nth..nth + 2) else { return };
        match (&mut *left, &*right) {
            (TreeNode::Leaf(left), TreeNode::Leaf(right))
                if fits(left.len() + right.len(), LEAF_KEYS_MAX) =>
            {
                Arc::make_mut(left).merge(history, right);
            }
            (TreeNode::Inner(left), TreeNode::Inner(right))
                if fits(left.len + right.len, FANOUT) =>
            {
                Arc::make_mut(left).append(history, self.separators.get(nth), right);
            }
            _ => return,
        }
        self.live[nth] = left.live();
        self.drop_child(nth + 1, nth);
    }

    /// Adds the children of the next node to the right.
    fn append(&mut self, history: &History, separator: &[u8], right: &Inner) {
        let seam = self.len - 1;
        let separators =
            [self.separators.to_vec(), [separator.to_vec()].into(), right.separators.to_vec()];
        self.separators = Separators::from_slice(&separators.concat());
        for child in right.children.iter().flatten() {
            self.put(self.len, child.clone());
        }
        self.merge(history, seam);
    }
}

/// Iterates over the index in key order.
#[derive(Clone)]
pub(super) struct Iter<'a> {
    ancestors: Vec<(&'a Inner, usize)>,
    leaf: &'a Leaf,
    nth: usize,
    skips_tombstones: bool,
}

impl Iter<'_> {
    /// The same without tombstones. Parts of the index that have only those cost no time.
    pub(super) fn without_tombstones(self) -> Self {
        Iter { skips_tombstones: true, ..self }
    }

    /// Moves to the beginning of the next leaf.
    fn next_leaf(&mut self) -> Option<()> {
        loop {
            let (inner, nth) = self.ancestors.pop()?;
            if nth == inner.len {
                continue;
            }
            self.ancestors.push((inner, nth + 1));
            match inner.child(nth) {
                _ if self.skips_tombstones && inner.live[nth] == 0 => {}
                TreeNode::Inner(inner) => self.ancestors.push((inner, 0)),
                TreeNode::Leaf(leaf) => {
                    (self.leaf, self.nth) = (leaf, 0);
                    return Some(());
                }
            }
        }
    }
}

impl Iterator for Iter<'_> {
    type Item = Slot;

    fn next(&mut self) -> Option<Slot> {
        loop {
            while self.nth == self.leaf.len() {
                self.next_leaf()?;
            }
            let slot = self.leaf.slot(self.nth);
            self.nth += 1;
            if !(slot.tombstone && self.skips_tombstones) {
                return Some(slot);
            }
        }
    }
}
