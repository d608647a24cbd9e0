//! The encoding of the autopilot's desired membership.

use super::{VERSION, put_count, put_strings, versioned};
use crate::store::DesiredMembership;
use alloc::vec::Vec;

/// Encodes the version, the count and the peers, then an empty list. Stored data may have URLs with digests in
/// that list, which mean nothing.
pub(crate) fn encode_desired_membership(desired: &DesiredMembership) -> Vec<u8> {
    let mut out = Vec::from([VERSION]);
    put_strings(&mut out, &Vec::from_iter(desired.peers.iter().cloned()));
    put_count(&mut out, 0);
    out
}

/// Decodes the output of [`encode_desired_membership`]; `None` for anything else.
pub(crate) fn decode_desired_membership(bytes: &[u8]) -> Option<DesiredMembership> {
    let mut reader = versioned(bytes)?;
    let peers = reader.strings()?.into_iter().collect();
    for _ in 0..reader.count(8)? {
        reader.string()?;
        reader.u32()?;
    }
    reader.is_empty().then_some(DesiredMembership { peers })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_digests_are_passed_over() {
        let desired = DesiredMembership { peers: ["a".into()].into() };
        let mut stored = encode_desired_membership(&desired);
        stored.truncate(stored.len() - 4);
        put_strings(&mut stored, &["b".into()]);
        assert_eq!(decode_desired_membership(&stored), None, "the digest is missing");
        stored.extend([1, 2, 3, 4]);
        assert_eq!(decode_desired_membership(&stored), Some(desired));
    }
}
