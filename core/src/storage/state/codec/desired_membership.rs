//! The encoding of the autopilot's desired membership.

use super::{VERSION, put_count, put_string, put_strings, versioned};
use crate::store::DesiredMembership;
use alloc::vec::Vec;

/// Encodes a declaration: version, count and peers, then count, URLs and digests of those that are outdated.
pub(crate) fn encode_desired_membership(declaration: &DesiredMembership) -> Vec<u8> {
    let mut out = Vec::from([VERSION]);
    put_strings(&mut out, &Vec::from_iter(declaration.peers.iter().cloned()));
    put_count(&mut out, declaration.outdated.len());
    for (url, digest) in &declaration.outdated {
        put_string(&mut out, url);
        out.extend_from_slice(&digest.to_le_bytes());
    }
    out
}

/// Decodes the output of [`encode_desired_membership`]; `None` for anything else.
pub(crate) fn decode_desired_membership(bytes: &[u8]) -> Option<DesiredMembership> {
    let mut reader = versioned(bytes)?;
    let peers = reader.strings()?.into_iter().collect();
    let outdated = (0..reader.count(8)?).map(|_| Some((reader.string()?, reader.u32()?)));
    let outdated = outdated.collect::<Option<_>>()?;
    reader.is_empty().then_some(DesiredMembership { peers, outdated })
}
