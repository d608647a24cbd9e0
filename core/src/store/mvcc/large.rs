//! Which requests are too large for one step.

use super::range::{is_filtered, is_in_key_order, limit};
use super::state::State;
use super::store::Store;
use super::view::KvView;
use super::visit::Moment;
use crate::basics::limits::{SMALL_REQUEST_KEYS, STEP_BYTES_PER_KEY};
use crate::command::{Command, Keys, Op, Range, Txn};

/// Counts down the keys that a small request may visit. Each method returns `None` if there are more.
struct SmallRequest<'a> {
    state: &'a State,
    left: u64,
    /// The puts so far: later ranges may include their keys.
    puts: u64,
}

impl SmallRequest<'_> {
    fn spend(&mut self, keys: u64) -> Option<()> {
        self.left = self.left.checked_sub(keys)?;
        Some(())
    }

    fn keys(&mut self, keys: &Keys) -> Option<()> {
        match keys {
            Keys::One(_) => self.spend(1),
            _ => self.spend(1 + self.puts + self.state.count_now(keys)),
        }
    }

    fn range(&mut self, range: &Range) -> Option<()> {
        match range.keys {
            Keys::One(_) => self.spend(1),
            // At an older revision any number of keys may have come and gone.
            _ if range.revision > 0 => None,
            _ if range.count_only => self.spend(1),
            _ if is_in_key_order(range)
                && !is_filtered(range)
                && (limit(range) as u64) < self.left =>
            {
                self.spend(1 + limit(range) as u64)
            }
            _ => self.keys(&range.keys),
        }
    }

    fn txn(&mut self, txn: &Txn) -> Option<()> {
        txn.compares.iter().try_for_each(|compare| self.keys(&compare.keys))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => self.range(range),
            Op::Delete(delete) => self.keys(&delete.keys),
            Op::Txn(txn) => self.spend(1).and_then(|()| self.txn(txn)),
            Op::Put(put) => {
                self.puts += 1;
                let kept = put.ignore_value.then(|| self.state.version(&put.key, Moment::Now));
                let copied = kept.flatten().map_or(0, |found| found.record.len());
                self.spend(1 + (copied / STEP_BYTES_PER_KEY) as u64)
            }
        })
    }
}

impl State {
    /// The keys that a request visits at most, unless they are too many for one step.
    fn small_request(
        &self,
        count: impl FnOnce(&mut SmallRequest<'_>) -> Option<()>,
    ) -> Option<u64> {
        let mut request = SmallRequest { state: self, left: SMALL_REQUEST_KEYS, puts: 0 };
        count(&mut request).map(|()| SMALL_REQUEST_KEYS - request.left)
    }
}

#[doc(hidden)]
impl KvView {
    /// Whether [`range`](KvView::range) takes no longer than a step.
    #[must_use]
    pub fn is_small_range(&self, range: &Range) -> bool {
        self.state().small_request(|request| request.range(range)).is_some()
    }

    /// Whether [`txn`](KvView::txn) takes no longer than a step.
    #[must_use]
    pub fn is_small_txn(&self, txn: &Txn) -> bool {
        self.state().small_request(|request| request.txn(txn)).is_some()
    }
}

impl Store {
    /// The keys that a command and its response visit at most, unless it has to be a large write.
    pub(crate) fn small_write(&self, command: &Command) -> Option<u64> {
        self.state.small_request(|request| match command {
            Command::Delete(delete) => request.keys(&delete.keys),
            Command::Txn(txn) => request.txn(txn),
            _ => request.spend(1),
        })
    }

    /// The bytes that the puts of a transaction copy from current versions, at most.
    pub(crate) fn copied_bytes(&self, txn: &Txn) -> usize {
        let of_op = |op: &Op| match op {
            Op::Put(put) if put.ignore_value => {
                self.state.version(&put.key, Moment::Now).map_or(0, |found| found.record.len())
            }
            Op::Txn(inner) => self.copied_bytes(inner),
            Op::Put(_) | Op::Range(_) | Op::Delete(_) => 0,
        };
        let of_branch = |ops: &[Op]| ops.iter().map(of_op).sum::<usize>();
        of_branch(&txn.success).max(of_branch(&txn.failure))
    }
}
