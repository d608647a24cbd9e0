//! Log entries: built from requests, parsed when they are read back.

use super::change::decode_change;
use super::{empty_ranges, known_fields, names, range_checks, request, v2};
use crate::messages::DecodeError;
use crate::messages::refusal::BadRequest;
use crate::messages::wire::etcdserverpb as pb;
use bytes::Bytes;
use keel_core::command::{Command, Range};
use keel_core::limits::{LARGE_ENTRY_BYTES, REQUEST_BYTES_MAX, TXN_OPS_MAX};
use keel_core::store::auth::Identity;
use keel_core::{Entry, EntryKind, LeaseId, NodeId, Payload, Proposal, RawEntry, Ticket};
use prost::Message;
use std::sync::Arc;

/// Makes a proposal of a request that no user has made. Puts, deletions and transactions get etcd's checks, with its
/// default limits.
///
/// # Errors
///
/// The request is invalid or too large, or it has no operation.
pub fn propose_request(
    ticket: Ticket,
    logged: pb::InternalRaftRequest,
) -> Result<Proposal, DecodeError> {
    let command = match logged.txn.clone() {
        Some(txn) => Command::Txn(request::txn(txn, TXN_OPS_MAX)?),
        None => command(logged.clone())?,
    };
    Ok(propose(ticket, command, logged, None, REQUEST_BYTES_MAX)?)
}

/// Makes a proposal of a command and of the request that it was converted from, on behalf of the user `by`.
///
/// # Errors
///
/// The encoded entry is larger than `bytes_max`, or it would name a user or role that is not UTF-8.
pub fn propose(
    ticket: Ticket,
    command: Command,
    mut request: pb::InternalRaftRequest,
    by: Option<Identity>,
    bytes_max: usize,
) -> Result<Proposal, BadRequest> {
    if names::has_escapes(&command, by.as_ref()) {
        return Err(BadRequest::NameNotUtf8);
    }
    let (username, auth_revision) =
        by.as_ref().map(|by| (by.user.clone(), by.revision)).unwrap_or_default();
    request.header = Some(pb::RequestHeader { id: ticket.0, username, auth_revision });
    let is_rewritten = by.is_some() && request.txn.as_mut().is_some_and(empty_ranges::normalize);
    if request.encoded_len() > bytes_max {
        return Err(BadRequest::RequestTooLarge);
    }
    range_checks::add(&mut request);
    let bytes = Bytes::from(request.encode_to_vec());
    // A large command is parsed again, to share its entry's memory. The request's own is then free at once.
    if (is_rewritten || bytes.len() >= LARGE_ENTRY_BYTES)
        && let Ok(shared) = proposal(bytes.clone())
    {
        return Ok(shared);
    }
    Ok(Proposal { bytes, ticket, command: Arc::new(command), by: by.map(Arc::new) })
}

/// The same request as a new proposal, on behalf of the user `by`.
///
/// # Errors
///
/// The proposal has no entry that [`propose`] makes.
#[doc(hidden)]
pub fn propose_again(
    earlier: &Proposal,
    ticket: Ticket,
    by: Identity,
) -> Result<Proposal, DecodeError> {
    let mut request = pb::InternalRaftRequest::decode(earlier.bytes.clone())?;
    request.header =
        Some(pb::RequestHeader { id: ticket.0, username: by.user, auth_revision: by.revision });
    proposal(request.encode_to_vec().into())
}

/// Parses an entry from the disk or from a peer.
///
/// # Errors
///
/// The bytes are not an entry that an etcd member writes.
pub fn decode_entry(raw: RawEntry) -> Result<Entry, DecodeError> {
    let RawEntry { term, index, kind, bytes } = raw;
    let payload = match kind {
        EntryKind::Normal if bytes.is_empty() => Payload::Empty,
        EntryKind::Normal => Payload::Command(proposal(bytes)?),
        EntryKind::Change | EntryKind::ChangeV2 => {
            let change = decode_change(&bytes, kind == EntryKind::ChangeV2)?;
            Payload::Change { bytes, change: Arc::new(change) }
        }
    };
    Ok(Entry { term, index, payload })
}

/// Parses a normal entry, in the v3 format or that of the v2 API.
fn proposal(bytes: Bytes) -> Result<Proposal, DecodeError> {
    let normalized = || {
        let known = Bytes::from(known_fields::of_entry(&bytes)?);
        pb::InternalRaftRequest::decode(known).ok()
    };
    match pb::InternalRaftRequest::decode(bytes.clone()) {
        Ok(request) => {
            let proposal = proposal_of(request, bytes.clone())?;
            let has_escapes = names::has_escapes(&proposal.command, proposal.by.as_deref());
            match has_escapes.then(normalized).flatten() {
                Some(request) => proposal_of(request, bytes),
                None => Ok(proposal),
            }
        }
        Err(error) => match v2::bare(&bytes).transpose()? {
            Some((ticket, command)) => {
                Ok(Proposal { bytes, ticket, command: Arc::new(command), by: None })
            }
            None => proposal_of(normalized().ok_or(error)?, bytes),
        },
    }
}

fn proposal_of(
    mut request: pb::InternalRaftRequest,
    bytes: Bytes,
) -> Result<Proposal, DecodeError> {
    range_checks::remove(&mut request);
    let header = request.header.as_ref().map_or(0, |header| header.id);
    let ticket = Ticket(if request.id == 0 { header } else { request.id });
    let by = request.header.as_ref().and_then(identity).map(Arc::new);
    let command = command(request).map(|command| (ticket, command));
    let (ticket, command) = command.or_else(|why| v2::wrapped(&bytes).unwrap_or(Err(why)))?;
    Ok(Proposal { bytes, ticket, command: Arc::new(command), by })
}

/// The user in an entry's header. Without authentication the name is empty.
fn identity(header: &pb::RequestHeader) -> Option<Identity> {
    let pb::RequestHeader { username, auth_revision, .. } = header.clone();
    let named = !username.is_empty() || auth_revision != 0;
    named.then_some(Identity { user: username, revision: auth_revision })
}

/// The command in an entry. The proposing member has validated it.
fn command(request: pb::InternalRaftRequest) -> Result<Command, DecodeError> {
    if let Some(put) = request.put {
        return Ok(Command::Put(request::put(put)?));
    }
    if let Some(delete) = request.delete_range {
        return Ok(Command::Delete(request::delete(delete)?));
    }
    if let Some(txn) = request.txn {
        return Ok(Command::Txn(request::txn_unchecked(txn)?));
    }
    if let Some(compaction) = request.compaction {
        let pb::CompactionRequest { revision, physical } = compaction;
        return Ok(Command::Compact { revision, physical });
    }
    if let Some(grant) = request.lease_grant {
        return Ok(Command::Grant { lease: LeaseId(grant.id), ttl: grant.ttl });
    }
    if let Some(revoke) = request.lease_revoke {
        return Ok(Command::Revoke { lease: LeaseId(revoke.id) });
    }
    if let Some(checkpoint) = request.lease_checkpoint {
        let left = checkpoint.checkpoints.iter();
        return Ok(Command::Checkpoint(
            left.map(|one| (LeaseId(one.id), one.remaining_ttl)).collect(),
        ));
    }
    if let Some(alarm) = request.alarm {
        return Ok(request::alarm(&alarm));
    }
    if let Some(version) = request.cluster_version_set {
        return Ok(Command::ClusterVersion(version.ver));
    }
    if let Some(downgrade) = request.downgrade_info_set {
        let target = if downgrade.enabled { downgrade.ver } else { String::new() };
        return Ok(Command::Downgrade { target });
    }
    if let Some(publish) = request.cluster_member_attr_set {
        let attributes = publish.member_attributes.unwrap_or_default();
        return Ok(Command::Publish {
            member: NodeId(publish.member_id),
            name: attributes.name,
            client_urls: attributes.client_urls,
        });
    }
    if let Some(range) = request.range {
        let keys = super::keys(range.key, range.range_end);
        return Ok(Command::Range(Box::new(Range::of(keys))));
    }
    if request.downgrade_version_test.is_some() {
        return Ok(request::no_effect());
    }
    match super::auth::request(request)? {
        Some(request) => Ok(Command::Auth(Box::new(request))),
        // Other members apply it: skipping it would make this member's state differ from theirs.
        None => Err(DecodeError::Message(String::from(
            "it contains an operation that this version does not know",
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_proposal_says_the_same_and_does_not_hold_its_request() {
        for (size, holds_request) in [(LARGE_ENTRY_BYTES / 2, true), (LARGE_ENTRY_BYTES, false)] {
            let value = Bytes::from(vec![7; size]);
            let (key, lease) = (Bytes::from_static(b"k"), 9);
            let put = pb::PutRequest { key, value: value.clone(), lease, ..Default::default() };
            let command = Command::Put(request::put(put.clone()).expect("it is valid"));
            let expected = format!("{command:?}");
            let operation = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
            let by = Identity { user: String::from("ann"), revision: 4 };
            let proposal = propose(Ticket(5), command, operation, Some(by.clone()), usize::MAX);
            let proposal = proposal.expect("it is within the limit");
            assert_eq!((proposal.ticket, proposal.by.as_deref()), (Ticket(5), Some(&by)));
            assert!(format!("{:?}", proposal.command) == expected, "{size} bytes");
            assert_eq!(!value.is_unique(), holds_request, "{size} bytes");
        }
    }
}
