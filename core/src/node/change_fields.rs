//! Fields of a `ConfChange` that only keel writes. etcd skips them, and so do released versions.
//!
//! etcd checks `--max-learners` when it applies a change, so the outcome depends on a flag that
//! may differ at the next replay, and that offline tools do not know. Here the member that proposes
//! a learner writes its limit into the entry. With equal flags, which etcd requires, all members
//! decide as etcd does.
//!
//! The autopilot's declaration travels in a change that leaves the members as they are.

use crate::basics::varint;
use crate::raft::{Change, ChangeStep};
use crate::storage::state::codec::{decode_desired_membership, encode_desired_membership};
use crate::store::DesiredMembership;
use alloc::vec::Vec;
use bytes::Bytes;

/// The keys of the fields: numbers far from etcd's, and the wire types of a varint and of bytes.
const LEARNER_LIMIT: u64 = 7001 << 3;
const DESIRED_MEMBERSHIP: u64 = 7002 << 3 | 2;

/// Whether the outcome of a change depends on the limit of learners.
pub(super) fn needs_learner_limit(change: &Change) -> bool {
    change.steps.iter().any(|step| matches!(step, ChangeStep::AddLearner(_)))
}

/// An encoded change with the limit of learners in it.
pub(super) fn with_learner_limit(change: &[u8], limit: usize) -> Bytes {
    append(change, LEARNER_LIMIT, limit, &[])
}

/// The limit in an encoded change; `None` if etcd or a released version has proposed it.
pub(super) fn learner_limit(change: &[u8]) -> Option<usize> {
    find(change, LEARNER_LIMIT).map(|(limit, _)| limit)
}

/// An encoded change that also puts a desired membership in force.
#[must_use]
pub fn with_desired_membership(change: &[u8], declaration: &DesiredMembership) -> Bytes {
    let encoded = encode_desired_membership(declaration);
    append(change, DESIRED_MEMBERSHIP, encoded.len(), &encoded)
}

/// The declaration in an encoded change.
pub(super) fn declaration(change: &[u8]) -> Option<DesiredMembership> {
    let (len, rest) = find(change, DESIRED_MEMBERSHIP)?;
    decode_desired_membership(rest.get(..len)?)
}

fn append(change: &[u8], key: u64, value: usize, rest: &[u8]) -> Bytes {
    let mut bytes = Vec::from(change);
    varint::put(&mut bytes, key);
    varint::put(&mut bytes, value as u64);
    bytes.extend_from_slice(rest);
    bytes.into()
}

/// The number that follows a key, and the bytes behind it.
fn find(mut change: &[u8], wanted: u64) -> Option<(usize, &[u8])> {
    loop {
        let (key, value) = (varint::take(&mut change)?, varint::take(&mut change)?);
        let value = usize::try_from(value).unwrap_or(usize::MAX);
        // A change has only varints and fields with a length.
        match key & 7 {
            _ if key == wanted => return Some((value, change)),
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
        let lookalike = with_learner_limit(&[], 9);
        let mut change = alloc::vec![0x08, 0xac, 0x02, 0x22, lookalike.len() as u8];
        change.extend(&lookalike);
        assert_eq!(learner_limit(&change), None);
        for limit in [0, 1, usize::MAX] {
            assert_eq!(learner_limit(&with_learner_limit(&change, limit)), Some(limit));
        }
        assert_eq!(learner_limit(&change[..change.len() - 1]), None);
    }

    #[test]
    fn a_declaration_reads_back() {
        let declared = DesiredMembership { peers: ["a".into(), "b".into()].into() };
        let change = with_learner_limit(&with_desired_membership(&[0x08, 1], &declared), 1);
        assert_eq!((declaration(&change), learner_limit(&change)), (Some(declared), Some(1)));
        assert_eq!(declaration(&change[..change.len() - 5]), None);
    }
}
