//! The records of a response, which are read from a view as its client takes them. So a response costs
//! the memory of one piece, whatever its size. The pieces are copies, so one that is never read keeps no file mapped.

use super::history::VersionRef;
use super::range::passes_filters;
use super::read_ahead::ReadWindow;
use super::record;
use super::state::State;
use super::view::KvView;
use super::visit::Moment;
use crate::basics::limits::{LARGE_ENTRY_BYTES, STEP_KEYS};
use crate::basics::varint;
use crate::command::{Keys, OpReply, Range, RangeReply, Record, TxnReply};
use crate::store::Reply;
use alloc::boxed::Box;
use alloc::vec::{self, Vec};
use bytes::Bytes;

/// A response without the records of its ranges and the previous versions of its deletions.
#[derive(Clone, Debug)]
pub struct Outline<T> {
    /// The response.
    pub reply: T,
    /// The records of each range and each deletion, in the order in which the response has these.
    pub lists: Vec<RecordList>,
}

/// Records that were not read yet.
#[derive(Clone, Debug)]
pub struct RecordList(Stock);

#[derive(Clone, Debug)]
enum Stock {
    Selected(KvView, Box<Selection>),
    Shared(vec::IntoIter<Record>),
}

/// Records that keep no view in memory. They are read from the one that had them, or from a later one of
/// [its generation](KvView::is_in_generation_of).
#[derive(Debug)]
pub struct DetachedList {
    selection: Box<Selection>,
    /// The revision of the view that had them.
    revision: i64,
}

/// Versions of some state.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    range: Range,
    pub(super) source: Source,
    /// How many are left.
    len: usize,
    /// The size of all their fields in a response.
    bytes: u64,
    /// The last key, if they are in key order and the limit has left out some.
    pub(super) last_key: Option<Bytes>,
    window: ReadWindow,
    /// The position of a large record that a piece has begun, and how many of its bytes are encoded.
    begun: Option<(u64, usize)>,
}

/// Where the versions of a selection are.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// They are the next ones in key order that pass the range's filters.
    Index { moment: Moment, after: Option<Bytes> },
    /// At these positions, the next one last.
    Positions(Vec<u64>),
}

impl Default for Source {
    fn default() -> Source {
        Source::Positions(Vec::new())
    }
}

impl Default for Selection {
    fn default() -> Selection {
        Selection::of(&Range::of(Keys::All), Source::default())
    }
}

impl Selection {
    /// An empty selection.
    pub(super) fn of(range: &Range, source: Source) -> Selection {
        let (range, window) = (range.clone(), ReadWindow::default());
        Selection { range, source, len: 0, bytes: 0, last_key: None, window, begun: None }
    }

    pub(super) fn len(&self) -> usize {
        self.len + usize::from(self.begun.is_some())
    }

    /// Counts a version that the source has.
    pub(super) fn add(&mut self, found: &VersionRef<'_>) {
        self.len += 1;
        self.bytes += field_bytes(match self.range.keys_only {
            true => record::without_value(found.record, true).len(),
            false => found.record.len(),
        });
    }

    /// Passes on the next versions until `each` returns `false`, or a step's keys are visited.
    fn read(&mut self, state: &State, mut each: impl FnMut(&Range, &VersionRef<'_>) -> bool) {
        let Selection { range, source, len, window, .. } = self;
        match source {
            _ if *len == 0 => {}
            Source::Positions(positions) => {
                for _ in 0..STEP_KEYS.min(*len) {
                    let next = || positions.iter().rev().copied();
                    window.advance(&state.history, state.read_ahead, next);
                    let found = positions.pop().and_then(|at| state.history.get(at));
                    *len -= 1;
                    if !each(range, &found.expect("a view does not change")) {
                        break;
                    }
                }
            }
            Source::Index { moment, after } => {
                let (read, mut last) = (after.as_deref(), None);
                let mut unread = state.visit(&range.keys, read.unwrap_or(&[]), *moment);
                unread.window = *window;
                for key in unread.by_ref().filter(|key| Some(key.key) != read).take(STEP_KEYS) {
                    last = Some(key.key);
                    let Some(found) = key.version.filter(|it| passes_filters(range, it)) else {
                        continue;
                    };
                    *len -= 1;
                    if !each(range, &found) || *len == 0 {
                        break;
                    }
                }
                *window = unread.window;
                *after = Some(Bytes::copy_from_slice(last.expect("a view does not change")));
            }
        }
    }

    fn encode(
        &mut self,
        state: &State,
        number: u8,
        out: &mut Vec<u8>,
        enough: usize,
    ) -> Option<Record> {
        let mut piece = Piece { number, out, enough, large: None };
        if let Some((position, encoded)) = self.begun {
            let found = state.history.get(position).expect("a view does not change");
            self.begun = piece.append_part(&found, encoded);
            if !piece.has_room() {
                return None;
            }
        }
        let mut begun = None;
        self.read(state, |range, found| {
            if range.keys_only {
                return piece.append(&state.response_record(range, found));
            }
            piece.begin_field(found.record);
            begun = piece.append_part(found, 0);
            piece.has_room()
        });
        self.begun = begun;
        piece.large
    }

    /// All records at once.
    pub(super) fn into_records(mut self, state: &State) -> Vec<Record> {
        let mut records = Vec::with_capacity(self.len);
        while self.len > 0 {
            self.read(state, |range, found| {
                records.push(state.response_record(range, found));
                true
            });
        }
        records
    }
}

impl RecordList {
    /// A list of records that were read already.
    #[must_use]
    pub fn of(records: Vec<Record>) -> RecordList {
        RecordList(Stock::Shared(records.into_iter()))
    }

    pub(super) fn selected(view: &KvView, selection: Selection) -> RecordList {
        RecordList(Stock::Selected(view.clone(), Box::new(selection)))
    }

    /// The number of records that are left.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.0 {
            Stock::Selected(_, selection) => selection.len(),
            Stock::Shared(records) => records.len(),
        }
    }

    /// Whether all records were read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The size of the records as a repeated field, before any of them is read.
    #[must_use]
    pub fn encoded_len(&self) -> u64 {
        match &self.0 {
            Stock::Selected(_, selection) => selection.bytes,
            Stock::Shared(records) => {
                records.as_slice().iter().map(|it| field_bytes(it.len())).sum()
            }
        }
    }

    /// The last key, if the records are in key order and a limit has left out some.
    #[must_use]
    pub fn last_key(&self) -> Option<&Bytes> {
        match &self.0 {
            Stock::Selected(_, selection) => selection.last_key.as_ref(),
            Stock::Shared(_) => None,
        }
    }

    /// Appends the next records as a repeated field with this number, which is below 16. It stops when `out`
    /// has `enough` bytes, or after one step. A large record that is not read from a view is returned instead of
    /// being copied: it follows `out`.
    pub fn encode(&mut self, number: u8, out: &mut Vec<u8>, enough: usize) -> Option<Record> {
        match &mut self.0 {
            Stock::Shared(records) => {
                let mut piece = Piece { number, out, enough, large: None };
                _ = records.all(|record| piece.append(&record));
                piece.large
            }
            Stock::Selected(view, selection) => selection.encode(view.state(), number, out, enough),
        }
    }

    /// Turns records that were read already into a selection of a view, so that the list no longer keeps their
    /// memory. If a compaction may take one of them, it gets copies, which keep no file mapped. This visits each
    /// record's key.
    #[must_use]
    pub fn located_in(self, view: &KvView) -> RecordList {
        let Stock::Shared(records) = &self.0 else { return self };
        let (mut selection, mut positions) = (Selection::default(), Vec::new());
        for record in records.as_slice().iter().rev() {
            let Some(found) = locate(view, record) else {
                let copies = records.as_slice().iter().map(|it| Record::copy_from_slice(it));
                return RecordList::of(copies.collect());
            };
            selection.add(&found);
            positions.push(found.position);
        }
        selection.source = Source::Positions(positions);
        RecordList::selected(view, selection)
    }

    /// Separates the list from its view.
    ///
    /// # Errors
    ///
    /// Returns a list that has no view.
    pub fn detach(self) -> Result<(DetachedList, KvView), RecordList> {
        match self.0 {
            Stock::Selected(view, selection) => {
                Ok((DetachedList { selection, revision: view.revision() }, view))
            }
            Stock::Shared(_) => Err(self),
        }
    }

    /// All records that are left, at once.
    #[must_use]
    pub fn into_records(self) -> Vec<Record> {
        match self.0 {
            Stock::Selected(view, selection) => selection.into_records(view.state()),
            Stock::Shared(records) => records.collect(),
        }
    }
}

impl DetachedList {
    /// Whether all records were read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.selection.len() == 0
    }

    /// See [`RecordList::encoded_len`].
    #[must_use]
    pub fn encoded_len(&self) -> u64 {
        self.selection.bytes
    }

    /// [`RecordList::encode`] from a view, which is not older than that of the call before.
    pub fn encode(
        &mut self,
        view: &KvView,
        number: u8,
        out: &mut Vec<u8>,
        enough: usize,
    ) -> Option<Record> {
        assert!(view.revision() >= self.revision, "an earlier view lacks versions");
        if let Source::Index { moment: moment @ Moment::Now, .. } = &mut self.selection.source
            && view.revision() > self.revision
        {
            *moment = Moment::after(self.revision);
        }
        self.selection.encode(view.state(), number, out, enough)
    }
}

/// The arguments and the result of [`RecordList::encode`].
struct Piece<'a> {
    number: u8,
    out: &'a mut Vec<u8>,
    enough: usize,
    large: Option<Record>,
}

impl Piece<'_> {
    /// Returns whether there is room for another record.
    fn append(&mut self, record: &Record) -> bool {
        self.begin_field(record);
        match record.len() < LARGE_ENTRY_BYTES {
            true => self.out.extend_from_slice(record),
            false => self.large = Some(record.clone()),
        }
        self.has_room()
    }

    fn begin_field(&mut self, record: &[u8]) {
        self.out.push(self.number << 3 | 2);
        varint::put(self.out, record.len() as u64);
    }

    /// Appends a version from an offset on. If a large one does not fit, returns its position and the next offset.
    fn append_part(&mut self, found: &VersionRef<'_>, from: usize) -> Option<(u64, usize)> {
        let room = self.enough.saturating_sub(self.out.len()).max(LARGE_ENTRY_BYTES);
        let end = found.record.len().min(from.saturating_add(room));
        self.out.extend_from_slice(&found.record[from..end]);
        (end < found.record.len()).then_some((found.position, end))
    }

    fn has_room(&self) -> bool {
        self.large.is_none() && self.out.len() < self.enough
    }
}

/// The version with this record, if some readable revision has it. A record without its value is none.
fn locate<'a>(view: &'a KvView, record: &[u8]) -> Option<VersionRef<'a>> {
    let fields = record::decode(record)?;
    let moment = Moment::after(fields.modified.max(view.compacted()));
    let is_same = |found: &VersionRef<'_>| {
        found.link.main == fields.modified && found.record.len() == record.len()
    };
    view.state().version(fields.key, moment).filter(is_same)
}

/// The size of a record as a field with a number below 16.
fn field_bytes(record: usize) -> u64 {
    let length = (record | 1).ilog2() / 7 + 1;
    1 + u64::from(length) + record as u64
}

impl Outline<RangeReply> {
    /// The response with all its records.
    #[must_use]
    pub fn whole(self) -> RangeReply {
        RangeReply { records: next_records(&mut self.lists.into_iter()), ..self.reply }
    }
}

impl Outline<TxnReply> {
    /// The response with all its records.
    #[must_use]
    pub fn whole(mut self) -> TxnReply {
        fill(&mut self.reply, &mut self.lists.into_iter());
        self.reply
    }
}

impl Outline<Reply> {
    /// The response with all its records.
    #[must_use]
    pub fn whole(mut self) -> Reply {
        let lists = &mut self.lists.into_iter();
        match &mut self.reply {
            Reply::Txn(reply) => fill(reply, lists),
            Reply::Delete(reply) => reply.prevs = next_records(lists),
            _ => {}
        }
        self.reply
    }
}

fn fill(reply: &mut TxnReply, lists: &mut vec::IntoIter<RecordList>) {
    for reply in &mut reply.replies {
        match reply {
            OpReply::Range(reply) => reply.records = next_records(lists),
            OpReply::Delete(reply) => reply.prevs = next_records(lists),
            OpReply::Txn(reply) => fill(reply, lists),
            OpReply::Put(_) => {}
        }
    }
}

fn next_records(lists: &mut vec::IntoIter<RecordList>) -> Vec<Record> {
    lists.next().expect("a list for each range and each deletion").into_records()
}
