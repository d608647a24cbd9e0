//! Packs sorted items into the pages of one tree, bottom up.
//!
//! A [`TreeSurvey`] sees only the sizes of the items. It chooses the leaves and counts the pages. A
//! [`TreeBuilder`] then follows that choice. It passes a page on as soon as it is complete, so it
//! holds only one open page per level of the tree, whatever the number of items.

use super::leaves::{LeafPlanner, PlannedLeaf};
use super::page::{
    BRANCH, ELEMENT, HEADER, Header, IS_BUCKET, KEY_MAX, LEAF, PAGE, VALUE_MAX, pages,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

/// A bucket up to this size is stored inline in its parent's leaf, as bbolt itself would do.
const INLINE_MAX: usize = PAGE / 4;

/// Values of at least this size are passed on as slices of the record instead of copies.
const SHARED_MIN: usize = PAGE;

/// The rest of a page, or a key of which only the length matters.
static ZEROS: [u8; KEY_MAX] = [0; KEY_MAX];

/// Receives finished pages.
#[derive(Debug)]
pub(super) struct PageSink {
    /// The next page's number.
    next: u64,
    /// The finished bytes; `None` if pages are only counted.
    out: Option<VecDeque<Bytes>>,
}

impl PageSink {
    /// Counts pages from number `next` on, without their bytes.
    pub(super) fn counted(next: u64) -> PageSink {
        PageSink { next, out: None }
    }

    /// Keeps the bytes of pages from number `next` on.
    pub(super) fn kept(next: u64) -> PageSink {
        PageSink { next, out: Some(VecDeque::new()) }
    }

    /// The number of the next page.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// The oldest bytes that were not taken yet.
    pub(super) fn take(&mut self) -> Option<Bytes> {
        self.out.as_mut()?.pop_front()
    }

    /// Assigns a number to a page of `size` bytes. `fill` writes the page, except for the zeros at
    /// its end.
    fn page(&mut self, size: usize, fill: impl FnOnce(u64, &mut VecDeque<Bytes>)) -> u64 {
        let id = self.next;
        self.next += pages(size);
        if let Some(out) = &mut self.out {
            fill(id, out);
            let rest = (PAGE - size % PAGE) % PAGE;
            if rest > 0 {
                out.push_back(Bytes::from_static(&ZEROS[..rest]));
            }
        }
        id
    }
}

/// A leaf page that still takes items.
#[derive(Debug)]
struct Leaf {
    items: Vec<(Bytes, Bytes)>,
    size: usize,
}

impl Leaf {
    fn new() -> Leaf {
        Leaf { items: Vec::new(), size: HEADER }
    }

    /// Writes the page: its table of elements, then keys and values back to back.
    fn put(&self, id: u64, flags: u32, out: &mut VecDeque<Bytes>) {
        let mut page = BytesMut::with_capacity(self.size.min(PAGE));
        header(id, LEAF, self.items.len(), self.size).put(&mut page);
        let mut data = ELEMENT * self.items.len();
        for (i, (key, value)) in self.items.iter().enumerate() {
            page.put_u32_le(flags);
            page.put_u32_le(narrow(data - ELEMENT * i));
            page.put_u32_le(narrow(key.len()));
            page.put_u32_le(narrow(value.len()));
            data += key.len() + value.len();
        }
        for (key, value) in &self.items {
            page.put_slice(key);
            if value.len() < SHARED_MIN {
                page.put_slice(value);
            } else {
                out.push_back(page.split().freeze());
                out.push_back(value.clone());
            }
        }
        if !page.is_empty() {
            out.push_back(page.freeze());
        }
    }
}

/// A branch page that still takes children.
#[derive(Debug)]
struct Branch {
    children: Vec<(Bytes, u64)>,
    size: usize,
}

impl Branch {
    fn new() -> Branch {
        Branch { children: Vec::new(), size: HEADER }
    }

    fn push(&mut self, key: Bytes, id: u64) {
        self.size += ELEMENT + key.len();
        self.children.push((key, id));
    }

    fn put(&self, id: u64, out: &mut VecDeque<Bytes>) {
        let mut page = BytesMut::with_capacity(self.size);
        header(id, BRANCH, self.children.len(), self.size).put(&mut page);
        let mut data = ELEMENT * self.children.len();
        for (i, (key, child)) in self.children.iter().enumerate() {
            page.put_u32_le(narrow(data - ELEMENT * i));
            page.put_u32_le(narrow(key.len()));
            page.put_u64_le(*child);
            data += key.len();
        }
        for (key, _) in &self.children {
            page.put_slice(key);
        }
        out.push_back(page.freeze());
    }
}

/// How many items each leaf of a tree has.
pub(super) type TreeLayout = Vec<u8>;

/// A tree whose pages are being counted.
#[derive(Debug)]
pub(super) struct TreeSurvey {
    planner: LeafPlanner,
    layout: TreeLayout,
    branches: Branches,
}

impl TreeSurvey {
    pub(super) fn new() -> TreeSurvey {
        TreeSurvey { planner: LeafPlanner::new(), layout: Vec::new(), branches: Branches::new() }
    }

    /// Adds the next item.
    pub(super) fn push(&mut self, key_len: usize, value_len: usize, sheets: &mut PageSink) {
        assert!((1..=KEY_MAX).contains(&key_len), "a key of {key_len} bytes");
        assert!(value_len <= VALUE_MAX, "a value of {value_len} bytes");
        let leaves = self.planner.push(key_len, value_len);
        self.layout.extend(leaves.iter().map(|leaf| leaf.items));
        self.branches.count(&leaves, sheets);
    }

    /// Ends the tree as [`TreeBuilder::finish`] will, except that an inline page is blank.
    pub(super) fn finish(self, inline: bool, sheets: &mut PageSink) -> (FinishedTree, TreeLayout) {
        let TreeSurvey { planner, mut layout, mut branches } = self;
        let leaves = planner.finish();
        layout.extend(leaves.iter().map(|leaf| leaf.items));
        if inline && layout.len() == 1 && leaves[0].size <= INLINE_MAX {
            return (FinishedTree::Inline(Bytes::from_static(&ZEROS[..leaves[0].size])), layout);
        }
        branches.count(&leaves, sheets);
        (FinishedTree::Page(branches.finish(sheets)), layout)
    }
}

/// A tree under construction.
#[derive(Debug)]
pub(super) struct TreeBuilder {
    /// The flags of all items: whether values are buckets.
    flags: u32,
    /// The open leaf and those after it.
    layout: VecDeque<u8>,
    leaf: Leaf,
    branches: Branches,
}

/// A finished tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FinishedTree {
    /// The number of its root page.
    Page(u64),
    /// It is small enough to be stored in its parent: the bytes of its only page.
    Inline(Bytes),
}

impl TreeBuilder {
    /// A tree of plain values.
    pub(super) fn values(layout: TreeLayout) -> TreeBuilder {
        let layout = layout.into();
        TreeBuilder { flags: 0, layout, leaf: Leaf::new(), branches: Branches::new() }
    }

    /// A tree of buckets.
    pub(super) fn buckets(layout: TreeLayout) -> TreeBuilder {
        TreeBuilder { flags: IS_BUCKET, ..TreeBuilder::values(layout) }
    }

    /// Adds the next item. Keys must ascend strictly, which is checked.
    pub(super) fn push(&mut self, key: Bytes, value: Bytes, sheets: &mut PageSink) {
        if let Some((last, _)) = self.leaf.items.last() {
            assert!(last < &key, "keys of a bucket rise: {last:?} before {key:?}");
        }
        let held = self.leaf.items.len();
        if self.layout.pop_front_if(|items| usize::from(*items) == held).is_some() {
            self.close_leaf(sheets);
        }
        assert!(!self.layout.is_empty(), "the survey has seen every item");
        self.leaf.size += ELEMENT + key.len() + value.len();
        self.leaf.items.push((key, value));
    }

    /// Ends the tree. A small one becomes an inline page if that is allowed.
    pub(super) fn finish(&mut self, inline: bool, sheets: &mut PageSink) -> FinishedTree {
        if inline && self.branches.levels.is_empty() && self.leaf.size <= INLINE_MAX {
            let mut image = VecDeque::new();
            self.leaf.put(0, self.flags, &mut image);
            let image = image.pop_front().unwrap_or_default();
            assert_eq!(image.len(), self.leaf.size, "an inline page is one piece");
            return FinishedTree::Inline(image);
        }
        self.close_leaf(sheets);
        FinishedTree::Page(self.branches.finish(sheets))
    }

    fn close_leaf(&mut self, sheets: &mut PageSink) {
        let leaf = std::mem::replace(&mut self.leaf, Leaf::new());
        let first = leaf.items.first().map(|(key, _)| key.clone()).unwrap_or_default();
        let id = sheets.page(leaf.size, |id, out| leaf.put(id, self.flags, out));
        self.branches.adopt(0, first, id, sheets);
    }
}

/// The pages above the leaves.
#[derive(Debug)]
struct Branches {
    /// The open page of each level, lowest first.
    levels: Vec<Branch>,
}

impl Branches {
    fn new() -> Branches {
        Branches { levels: Vec::new() }
    }

    /// Adds leaves whose pages are only counted.
    fn count(&mut self, leaves: &[PlannedLeaf], sheets: &mut PageSink) {
        for leaf in leaves {
            let id = sheets.page(leaf.size, |_, _| unreachable!("a survey keeps no pages"));
            self.adopt(0, Bytes::from_static(&ZEROS[..leaf.first_key_len]), id, sheets);
        }
    }

    /// Closes all levels. Returns the root's page.
    fn finish(&mut self, sheets: &mut PageSink) -> u64 {
        let mut level = 0;
        loop {
            let top = level + 1 == self.levels.len();
            if let ([(_, only)], true) = (self.levels[level].children.as_slice(), top) {
                return *only;
            }
            let all = self.levels[level].children.len();
            self.close_branch(level, all, sheets);
            level += 1;
        }
    }

    /// Adds a page to the open branch page of a level.
    fn adopt(&mut self, level: usize, key: Bytes, id: u64, sheets: &mut PageSink) {
        if level == self.levels.len() {
            self.levels.push(Branch::new());
        }
        let branch = &self.levels[level];
        let held = branch.children.len();
        // bbolt's rebalancing fails on a branch page with one child. The last child is left for the
        // next page, so the open branch page never has fewer than two.
        if branch.size + ELEMENT + key.len() > PAGE && held > 2 {
            self.close_branch(level, held - 1, sheets);
        }
        self.levels[level].push(key, id);
    }

    /// Writes the first `count` children of a level as a page; the others stay in the open one.
    fn close_branch(&mut self, level: usize, count: usize, sheets: &mut PageSink) {
        let mut closed = std::mem::replace(&mut self.levels[level], Branch::new());
        for (key, id) in closed.children.split_off(count) {
            closed.size -= ELEMENT + key.len();
            self.levels[level].push(key, id);
        }
        assert!(closed.children.len() >= 2, "a branch has at least two children");
        let first = closed.children[0].0.clone();
        let id = sheets.page(closed.size, |id, out| closed.put(id, out));
        self.adopt(level + 1, first, id, sheets);
    }
}

/// The header of a page of `size` bytes.
fn header(id: u64, flags: u16, count: usize, size: usize) -> Header {
    let count = u16::try_from(count).expect("a page of 4 KiB holds fewer than 256 items");
    let overflow = u32::try_from(pages(size) - 1).expect("a value is below 2 GiB");
    Header { id, flags, count, overflow }
}

/// An offset or a length inside a page, whose items are smaller than 2 GiB.
fn narrow(size: usize) -> u32 {
    u32::try_from(size).expect("keys and values of a page stay below 4 GiB")
}
