//! Log matching (Raft §5.3): if two logs have an entry with the same index and term, the entries
//! are equal. Checked when entries are written, before members' states differ.

use super::Violation;
use crate::run::Trace;
use keel_core::{Index, Term, Write};
use std::collections::BTreeMap;

/// A digest of every entry that any member has written.
#[derive(Clone, Debug, Default)]
pub struct Logs(BTreeMap<(Index, Term), u64>);

impl Logs {
    /// Records the entries that a member writes.
    ///
    /// # Errors
    ///
    /// If another member has written a different entry with the same index and term.
    pub fn record_entries(&mut self, write: &Write) -> Result<(), Violation> {
        for entry in &write.entries {
            let mut digest = Trace::default();
            digest.bytes(entry.payload.bytes());
            let known = *self.0.entry((entry.index, entry.term)).or_insert(digest.0);
            if known != digest.0 {
                let what = format!("two entries {} of {:?} differ", entry.index.0, entry.term);
                return Err(Violation::new("log-matching", what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Entry, Payload};
    use std::sync::Arc;

    #[test]
    fn two_entries_at_one_place_and_of_one_term_are_seen() {
        let write = |term, bytes: &'static [u8]| {
            let payload = Payload::Change { bytes: bytes.into(), change: Arc::default() };
            let entry = Entry { term: Term(term), index: Index(3), payload };
            Write { entries: vec![entry], ..Write::default() }
        };
        let mut logs = Logs::default();
        logs.record_entries(&write(1, b"one")).expect("the first");
        logs.record_entries(&write(1, b"one")).expect("the same");
        logs.record_entries(&write(2, b"two")).expect("of another leader");
        assert!(logs.record_entries(&write(1, b"two")).is_err());
    }
}
