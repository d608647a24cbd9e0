//! The writer: a whole database file as a stream.
//!
//! ```text
//!   0 meta │ 1 meta │ 2 freelist │ pages of each bucket, by name │ pages of the root
//! ```
//!
//! The root comes last and the metas point to it, so the buckets are read twice: a [`Survey`]
//! counts the pages, the [`Export`] writes them. Only the open pages and a byte for each leaf are
//! held in memory.

use super::contents::{Bucket, Contents, Items};
use super::load::{FinishedTree, PageSink, TreeBuilder, TreeLayout, TreeSurvey};
use super::page::{ELEMENT, FREELIST, HEADER, Header, META, Meta, PAGE};
use bytes::{BufMut, Bytes, BytesMut};
use keel_core::store::mvcc::{DamagedChunk, KvView};
use std::collections::VecDeque;

/// The first page of the buckets: two metas and the freelist precede it.
const FIRST: u64 = 3;
/// The freelist's page. It is empty, but present: a reader need not scan the file for free pages.
const FREE: u64 = 2;

/// Begins to write a member's state as an etcd database.
#[must_use]
pub fn survey(contents: Contents) -> Survey {
    let source = Some(contents.kv.clone());
    Survey { source, ..Survey::new(contents.into_verified_buckets()) }
}

/// Writes a member's state as an etcd database; the survey is done at once.
#[must_use]
pub fn export(contents: Contents) -> Export {
    let mut survey = survey(contents);
    while !survey.step(usize::MAX) {}
    survey.finish()
}

/// The first pass, which measures the file.
#[derive(Debug)]
pub struct Survey {
    walk: BucketWalk,
    /// The current bucket, and the tree of the buckets themselves.
    tree: TreeSurvey,
    names: TreeSurvey,
    /// Those of the finished buckets, and at last that of the names.
    layouts: VecDeque<TreeLayout>,
    sheets: PageSink,
    root: Option<u64>,
    /// The store from which the keys come, if they do.
    source: Option<KvView>,
}

impl Survey {
    /// Begins with buckets ordered by name.
    #[must_use]
    pub fn new(buckets: Vec<Bucket>) -> Survey {
        Survey {
            walk: BucketWalk::new(buckets),
            tree: TreeSurvey::new(),
            names: TreeSurvey::new(),
            layouts: VecDeque::new(),
            sheets: PageSink::counted(FIRST),
            root: None,
            source: None,
        }
    }

    /// Measures up to `items` more items, fewer if they are large. Returns whether the survey is complete.
    pub fn step(&mut self, mut items: usize) -> bool {
        while items > 0 && self.root.is_none() {
            // The values of a store are read, to verify them.
            items = items.saturating_sub(self.measure_next().div_ceil(PAGE).max(1));
        }
        self.root.is_some()
    }

    /// Measures one item, or ends a tree. Returns the bytes that it has read.
    fn measure_next(&mut self) -> usize {
        match self.walk.next() {
            Visit::Item(key, value) => {
                self.tree.push(key.len(), value.len(), &mut self.sheets);
                return value.len();
            }
            Visit::EndOf(name) => {
                let tree = std::mem::replace(&mut self.tree, TreeSurvey::new());
                let (tree, layout) = tree.finish(true, &mut self.sheets);
                self.layouts.push_back(layout);
                self.names.push(name.len(), bucket_value(tree).len(), &mut self.sheets);
            }
            Visit::End => {
                let names = std::mem::replace(&mut self.names, TreeSurvey::new());
                let (names, layout) = names.finish(false, &mut self.sheets);
                self.layouts.push_back(layout);
                self.root = Some(root_page(&names));
            }
        }
        0
    }

    /// Goes on to the second pass. The survey must be complete.
    #[must_use]
    pub fn finish(self) -> Export {
        let root = self.root.expect("only a survey that is done can be finished");
        let high_water = self.sheets.next();
        let run = Run::new(self.walk.buckets, self.layouts);
        let head = head(root, high_water, 1);
        let (head, left, buffer) = (head.freeze(), Bytes::new(), BytesMut::new());
        Export { run, source: self.source, root, high_water, done: false, head, left, buffer }
    }
}

/// The second pass, which returns the file's bytes.
#[derive(Debug)]
pub struct Export {
    run: Run,
    source: Option<KvView>,
    root: u64,
    high_water: u64,
    done: bool,
    /// The rest of the first pages.
    head: Bytes,
    /// The rest of the newest slice.
    left: Bytes,
    /// The memory of the last piece, which the next one takes if that was dropped. New memory would cost
    /// more than to fill it.
    buffer: BytesMut,
}

impl Export {
    /// The length of the whole file, in bytes.
    #[must_use]
    pub fn total_len(&self) -> u64 {
        self.high_water * PAGE as u64
    }

    /// Gives the file another last transaction than 1, before its first piece is taken.
    #[doc(hidden)]
    #[must_use]
    pub fn at_transaction(self, last: u64) -> Export {
        assert_eq!(self.head.len(), FIRST as usize * PAGE, "no piece was taken");
        assert!(last % 2 == 1, "bbolt has the odd transactions in the second meta");
        Export { head: head(self.root, self.high_water, last).freeze(), ..self }
    }

    /// The next `max` bytes of the file, fewer only at its end, and then `None`. The work of a call
    /// is bounded by `max` and one page, whatever the size of the file.
    ///
    /// # Errors
    /// The store is damaged. The file is then incomplete, and must not be used.
    pub fn try_next_piece(&mut self, max: usize) -> Result<Option<Bytes>, DamagedChunk> {
        self.check_source()?;
        assert!(max > 0, "a piece holds at least a byte");
        if !self.buffer.try_reclaim(max) {
            self.buffer = BytesMut::with_capacity(max);
        }
        while self.buffer.len() < max {
            let Some(mut slice) = self.next_slice()? else { break };
            let room = max - self.buffer.len();
            if slice.len() > room {
                self.left = slice.split_off(room);
            }
            self.buffer.put_slice(&slice);
        }
        Ok((!self.buffer.is_empty()).then(|| self.buffer.split().freeze()))
    }

    /// Like [`try_next_piece`](Export::try_next_piece), but damage only ends the file before its length.
    pub fn next_piece(&mut self, max: usize) -> Option<Bytes> {
        self.try_next_piece(max).ok()?
    }

    fn check_source(&self) -> Result<(), DamagedChunk> {
        self.source.as_ref().and_then(KvView::damage).map_or(Ok(()), Err)
    }

    /// The next bytes, of any number.
    fn next_slice(&mut self) -> Result<Option<Bytes>, DamagedChunk> {
        if !self.head.is_empty() {
            return Ok(Some(std::mem::take(&mut self.head)));
        }
        if !self.left.is_empty() {
            return Ok(Some(std::mem::take(&mut self.left)));
        }
        loop {
            if let Some(slice) = self.run.sheets.take() {
                return Ok(Some(slice));
            }
            if self.done {
                return Ok(None);
            }
            let root = self.run.step();
            self.check_source()?;
            if let Some(root) = root {
                let same = (root, self.run.sheets.next()) == (self.root, self.high_water);
                assert!(same, "the second run through the buckets gave other items");
                self.done = true;
            }
        }
    }
}

/// One pass over all buckets.
struct BucketWalk {
    buckets: Vec<Bucket>,
    /// The index of the current bucket.
    at: usize,
    /// Its remaining items; `None` before it has begun.
    items: Option<Items>,
}

/// What a pass meets next.
enum Visit {
    /// A key and its value.
    Item(Bytes, Bytes),
    /// The end of the bucket with this name.
    EndOf(Bytes),
    End,
}

impl std::fmt::Debug for BucketWalk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BucketWalk").field("buckets", &self.buckets).field("at", &self.at).finish()
    }
}

impl BucketWalk {
    fn new(buckets: Vec<Bucket>) -> BucketWalk {
        BucketWalk { buckets, at: 0, items: None }
    }

    fn next(&mut self) -> Visit {
        let Some(bucket) = self.buckets.get(self.at) else { return Visit::End };
        if let Some((key, value)) = self.items.get_or_insert_with(|| (bucket.items)()).next() {
            return Visit::Item(key, value);
        }
        (self.at, self.items) = (self.at + 1, None);
        Visit::EndOf(bucket.name.clone())
    }
}

/// The pass that writes the pages.
#[derive(Debug)]
struct Run {
    walk: BucketWalk,
    /// The current bucket, and the tree of the buckets themselves.
    tree: TreeBuilder,
    names: TreeBuilder,
    /// Those of the later buckets.
    layouts: VecDeque<TreeLayout>,
    sheets: PageSink,
}

impl Run {
    fn new(buckets: Vec<Bucket>, mut layouts: VecDeque<TreeLayout>) -> Run {
        let names = TreeBuilder::buckets(layouts.pop_back().expect("the survey has the root"));
        let tree = TreeBuilder::values(layouts.pop_front().unwrap_or_default());
        Run { walk: BucketWalk::new(buckets), tree, names, layouts, sheets: PageSink::kept(FIRST) }
    }

    /// Processes one item, or ends a bucket. Returns the root's page once all pages are assigned.
    fn step(&mut self) -> Option<u64> {
        match self.walk.next() {
            Visit::Item(key, value) => self.tree.push(key, value, &mut self.sheets),
            Visit::EndOf(name) => {
                let value = bucket_value(self.tree.finish(true, &mut self.sheets));
                self.names.push(name, value, &mut self.sheets);
                self.tree = TreeBuilder::values(self.layouts.pop_front().unwrap_or_default());
            }
            Visit::End => return Some(root_page(&self.names.finish(false, &mut self.sheets))),
        }
        None
    }
}

fn root_page(names: &FinishedTree) -> u64 {
    match names {
        FinishedTree::Page(root) => *root,
        FinishedTree::Inline(_) => unreachable!("the root is never inline"),
    }
}

/// A bucket as its parent stores it: the root page and an unused sequence number, then the page
/// itself if it is inline.
fn bucket_value(loaded: FinishedTree) -> Bytes {
    let (root, image) = match loaded {
        FinishedTree::Page(root) => (root, Bytes::new()),
        FinishedTree::Inline(image) => (0, image),
    };
    let mut value = BytesMut::with_capacity(ELEMENT + image.len());
    value.put_u64_le(root);
    value.put_u64_le(0);
    value.put_slice(&image);
    value.freeze()
}

/// The first three pages. Both metas are equal, so that the file survives the loss of one.
fn head(root: u64, high_water: u64, last_transaction: u64) -> BytesMut {
    let mut head = BytesMut::with_capacity(3 * PAGE);
    for txid in [last_transaction - 1, last_transaction] {
        Header { id: txid % 2, flags: META, count: 0, overflow: 0 }.put(&mut head);
        let page_size = u32::try_from(PAGE).expect("a page is 4 KiB");
        Meta { page_size, root, freelist: FREE, high_water, txid }.put(&mut head);
        head.put_bytes(0, PAGE - head.len() % PAGE);
    }
    Header { id: FREE, flags: FREELIST, count: 0, overflow: 0 }.put(&mut head);
    head.put_bytes(0, PAGE - HEADER);
    head
}

/// Both passes may be suspended on one thread and continued on another.
const _: () = {
    const fn may_travel<T: Send>() {}
    may_travel::<Survey>();
    may_travel::<Export>();
};
