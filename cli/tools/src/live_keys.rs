//! Reads the keys of a stored state.

use crate::exit::ExitError;
use keel_core::command::Range;
use keel_core::store::mvcc::KvView;
use keel_core::{Keys, Refusal};

/// The keys that exist at a revision, in order, read page by page.
pub struct LiveKeys<'a> {
    view: &'a KvView,
    range: Range,
    page: std::vec::IntoIter<bytes::Bytes>,
    last: Option<bytes::Bytes>,
    begun: bool,
}

impl<'a> LiveKeys<'a> {
    /// The keys in a range; revision 0 means the newest.
    pub fn new(view: &'a KvView, keys: Keys, revision: i64) -> LiveKeys<'a> {
        let range = Range { revision, ..Range::of(keys) };
        LiveKeys { view, range, page: Vec::new().into_iter(), last: None, begun: false }
    }

    /// The next record.
    pub fn next_record(&mut self) -> Result<Option<bytes::Bytes>, ExitError> {
        loop {
            if let Some(record) = self.page.next() {
                return Ok(Some(record));
            }
            if self.begun && self.last.is_none() {
                return Ok(None);
            }
            self.begun = true;
            let page = self.view.page(&self.range, self.last.as_deref(), 1024);
            let page = page.map_err(|refusal| ExitError::new(revision_error(&refusal)))?;
            self.page = page.records.into_iter();
            self.last = page.last;
        }
    }
}

/// etcd's error for a revision that cannot be read.
pub fn revision_error(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Compacted => "mvcc: required revision has been compacted",
        _ => "mvcc: required revision is a future revision",
    }
}
