//! The writer: a whole database file as a stream.
//!
//! ```text
//!   0 meta │ 1 meta │ 2 freelist │ pages of each bucket, by name │ pages of the root
//! ```
//!
//! The root comes last and the metas point to it, so the buckets are read twice: a [`Survey`]
//! counts the pages, the [`Export`] writes them. Only the open pages are held in memory.

use super::contents::{Bucket, Contents, Items};
use super::load::{FinishedTree, PageSink, TreeBuilder};
use super::page::{ELEMENT, FREELIST, HEADER, Header, META, Meta, PAGE};
use bytes::{BufMut, Bytes, BytesMut};
use keel_core::mvcc::{DamagedChunk, KvView};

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
    run: Run,
    root: Option<u64>,
    /// The store from which the keys come, if they do.
    source: Option<KvView>,
}

impl Survey {
    /// Begins with buckets ordered by name.
    #[must_use]
    pub fn new(buckets: Vec<Bucket>) -> Survey {
        Survey { run: Run::new(buckets, PageSink::counted(FIRST)), root: None, source: None }
    }

    /// Measures up to `items` more items, fewer if they are large. Returns whether the survey is complete.
    pub fn step(&mut self, items: usize) -> bool {
        // The values of a store are read, to verify them.
        let last_page = self.run.sheets.next().saturating_add(items as u64);
        for _ in 0..items {
            if self.root.is_some() || self.run.sheets.next() > last_page {
                break;
            }
            self.root = self.run.step();
        }
        self.root.is_some()
    }

    /// Goes on to the second pass. The survey must be complete.
    #[must_use]
    pub fn finish(self) -> Export {
        let root = self.root.expect("only a survey that is done can be finished");
        let high_water = self.run.sheets.next();
        let run = Run::new(self.run.buckets, PageSink::kept(FIRST));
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
struct Run {
    buckets: Vec<Bucket>,
    /// The index of the current bucket.
    at: usize,
    /// Its remaining items; `None` before it has begun.
    items: Option<Items>,
    load: TreeBuilder,
    /// The tree of the buckets themselves.
    names: TreeBuilder,
    sheets: PageSink,
}

impl std::fmt::Debug for Run {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Run").field("buckets", &self.buckets).field("at", &self.at).finish()
    }
}

impl Run {
    fn new(buckets: Vec<Bucket>, sheets: PageSink) -> Run {
        let (load, names) = (TreeBuilder::values(), TreeBuilder::buckets());
        Run { buckets, at: 0, items: None, load, names, sheets }
    }

    /// Processes one item, or ends a bucket. Returns the root's page once all pages are assigned.
    fn step(&mut self) -> Option<u64> {
        let Some(bucket) = self.buckets.get(self.at) else {
            let names = std::mem::replace(&mut self.names, TreeBuilder::buckets());
            return match names.finish(false, &mut self.sheets) {
                FinishedTree::Page(root) => Some(root),
                FinishedTree::Inline(_) => unreachable!("the root is never inline"),
            };
        };
        let items = self.items.get_or_insert_with(|| (bucket.items)());
        if let Some((key, value)) = items.next() {
            self.load.push(key, value, &mut self.sheets);
            return None;
        }
        let load = std::mem::replace(&mut self.load, TreeBuilder::values());
        let value = bucket_value(load.finish(true, &mut self.sheets));
        self.names.push(bucket.name.clone(), value, &mut self.sheets);
        self.items = None;
        self.at += 1;
        None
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
