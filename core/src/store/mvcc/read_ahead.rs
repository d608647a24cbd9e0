//! Tells a runtime which versions a read, a batch of writes or a compaction is about to visit.
//!
//! The history is in the order of revisions, so a range finds its versions all over the state files. If those
//! are not in memory, a device delivers many at once several times faster than one after the other. What is
//! read in the order of the files is not announced: the kernel follows that twice as fast by itself.

use super::history::History;
use super::state::State;
use super::store::Store;
use crate::basics::limits::{APPLY_MAX, STEP_KEYS};
use crate::command::{Command, Delete, Keys, Op, Put, Range};

/// Gets the bytes that will be read soon. It returns nothing, so no result depends on it, and it need not
/// take any item.
pub type ReadAhead = fn(&mut dyn Iterator<Item = &[u8]>);

/// The versions that a read visits before it announces any: many reads want only the first.
const UNANNOUNCED: usize = 2;

/// What is announced of a version that a search finds. Most writes need only its key.
const SEARCHED_BYTES: usize = 16 * 1024;

/// How far a read has announced its versions. The window doubles, so a read that ends early has announced at
/// most twice as many as it has visited.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadWindow {
    len: usize,
    /// Those that were not visited yet.
    left: usize,
}

impl Default for ReadWindow {
    fn default() -> ReadWindow {
        ReadWindow { len: UNANNOUNCED, left: UNANNOUNCED }
    }
}

impl ReadWindow {
    /// To be called before each version, with the positions from that one on.
    pub(super) fn advance<I: Iterator<Item = u64>>(
        &mut self,
        history: &History,
        read_ahead: Option<ReadAhead>,
        positions: impl Fn() -> I,
    ) {
        let Some(read_ahead) = read_ahead else { return };
        if self.left == 0 {
            self.len = STEP_KEYS.min(self.len * 2);
            self.left = self.len;
            // Where a version is stands at the front of its chunk.
            read_ahead(&mut positions().take(self.len).filter_map(|at| history.front_at(at)));
            read_ahead(&mut positions().take(self.len).filter_map(|at| history.bytes_at(at)));
        }
        self.left -= 1;
    }
}

impl Store {
    /// Announces the newest versions of the keys that commands name, as far as one step applies them.
    pub(crate) fn announce_writes<'a>(&self, commands: impl Iterator<Item = &'a Command> + Clone) {
        self.state.announce(commands.flat_map(named_keys).take(APPLY_MAX));
    }
}

impl State {
    /// Announces what a search for each of these keys reads.
    pub(super) fn announce<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone) {
        let State { tree, history, read_ahead: Some(read_ahead), .. } = self else { return };
        let positions = || keys.clone().flat_map(|key| tree.candidates(key)).take(APPLY_MAX);
        history.announce_keys(*read_ahead, positions);
    }
}

impl History {
    /// Announces that the keys at these positions are read.
    pub(super) fn announce_keys<I: Iterator<Item = u64>>(
        &self,
        read_ahead: ReadAhead,
        positions: impl Fn() -> I,
    ) {
        read_ahead(&mut positions().filter_map(|at| self.front_at(at)));
        let versions = positions().filter_map(|at| self.bytes_at(at));
        read_ahead(&mut versions.map(|bytes| &bytes[..bytes.len().min(SEARCHED_BYTES)]));
    }
}

/// The single keys of a write, except those in nested transactions.
fn named_keys(command: &Command) -> impl Iterator<Item = &[u8]> + Clone {
    let (key, txn) = match command {
        Command::Put(Put { key, .. }) | Command::Delete(Delete { keys: Keys::One(key), .. }) => {
            (Some(key), None)
        }
        Command::Txn(txn) => (None, Some(txn)),
        _ => (None, None),
    };
    let compares = txn.into_iter().flat_map(|txn| &txn.compares);
    let compared = compares.filter_map(|compare| match &compare.keys {
        Keys::One(key) => Some(key),
        _ => None,
    });
    let ops = txn.into_iter().flat_map(|txn| txn.success.iter().chain(&txn.failure));
    let used = ops.filter_map(|op| match op {
        Op::Put(Put { key, .. })
        | Op::Delete(Delete { keys: Keys::One(key), .. })
        | Op::Range(Range { keys: Keys::One(key), .. }) => Some(key),
        _ => None,
    });
    key.into_iter().chain(compared).chain(used).map(|key| &key[..])
}
