//! The limit of learners that holds for a membership change.
//!
//! etcd checks `--max-learners` when it applies the change, so the outcome depends on a flag that
//! may differ at the next replay, and that offline tools do not know. Here the member that proposes
//! a learner writes its limit into the entry, as a field of `ConfChange` that etcd skips. With equal
//! flags, which etcd requires, all members decide as etcd does.

use crate::raft::{Change, ChangeStep};
use crate::varint;
use alloc::vec::Vec;
use bytes::Bytes;

/// The key of the field: a number far from etcd's, and the wire type of a varint.
const KEY: u64 = 7001 << 3;

/// Whether the outcome of a change depends on the limit.
pub(super) fn applies_to(change: &Change) -> bool {
    change.steps.iter().any(|step| matches!(step, ChangeStep::AddLearner(_)))
}

/// An encoded change with the limit in it.
pub(super) fn append(change: &[u8], limit: usize) -> Bytes {
    let mut bytes = Vec::from(change);
    varint::put(&mut bytes, KEY);
    varint::put(&mut bytes, limit as u64);
    bytes.into()
}

/// The limit in an encoded change; `None` if etcd or a released version has proposed it.
pub(super) fn find(mut change: &[u8]) -> Option<usize> {
    loop {
        let (key, value) = (varint::take(&mut change)?, varint::take(&mut change)?);
        let value = usize::try_from(value).unwrap_or(usize::MAX);
        // A change has only varints and fields with a length.
        match key & 7 {
            0 if key == KEY => return Some(value),
            0 => {}
            2 => change = change.get(value..)?,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_reads_back_and_a_context_cannot_pass_for_it() {
        let lookalike = append(&[], 9);
        let mut change = alloc::vec![0x08, 0xac, 0x02, 0x22, lookalike.len() as u8];
        change.extend(&lookalike);
        assert_eq!(find(&change), None);
        for limit in [0, 1, usize::MAX] {
            assert_eq!(find(&append(&change, limit)), Some(limit));
        }
        assert_eq!(find(&change[..change.len() - 1]), None);
    }
}
