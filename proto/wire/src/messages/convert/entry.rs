//! Log entries: built from requests, parsed when they are read back.

use super::change::decode_change;
use super::{known_fields, names, request, v2};
use crate::messages::DecodeError;
use crate::messages::refusal::BadRequest;
use crate::messages::wire::etcdserverpb as pb;
use bytes::Bytes;
use keel_core::auth::Identity;
use keel_core::command::{Command, Range};
use keel_core::entry::{Entry, EntryKind, Payload, RawEntry};
use keel_core::{LeaseId, NodeId, Proposal, Ticket};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, key_len};
use std::sync::Arc;

/// The size from which on a proposal's command is parsed again from its entry. It then shares that
/// memory, and the request's own is free at once instead of when the entry leaves the log.
const SHARED_FROM_BYTES: usize = 16 * 1024;

/// Bytes behind a request that its entry's header takes, unless a user's name is very long.
pub const ENTRY_HEADER_ROOM: usize = 128;

/// The bytes that precede a message of gRPC.
const GRPC_PREFIX: usize = 5;

/// The fields of `InternalRaftRequest` that may be large.
const PUT_FIELD: u32 = 4;
const TXN_FIELD: u32 = 6;

/// The content of an entry, without its header.
#[derive(Debug)]
pub struct Operation {
    request: pb::InternalRaftRequest,
    /// The field of a large request, and the buffer in which that has arrived.
    received: Option<(u32, Bytes)>,
}

impl From<pb::InternalRaftRequest> for Operation {
    fn from(request: pb::InternalRaftRequest) -> Operation {
        Operation { request, received: None }
    }
}

impl Operation {
    /// A put. If `framed` has the bytes from which it was decoded, with gRPC's prefix, that buffer may
    /// become the entry.
    #[must_use]
    pub fn put(put: pb::PutRequest, framed: Option<Bytes>) -> Operation {
        let framed = framed.filter(|framed| suits_entry(framed, &put));
        let received = framed.map(|framed| (PUT_FIELD, framed));
        let request = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
        Operation { request, received }
    }

    /// The same for a transaction.
    #[must_use]
    pub fn txn(txn: pb::TxnRequest, framed: Option<Bytes>) -> Operation {
        let framed = framed.filter(|framed| suits_entry(framed, &txn) && !has_negative_enum(&txn));
        let received = framed.map(|framed| (TXN_FIELD, framed));
        let request = pb::InternalRaftRequest { txn: Some(txn), ..Default::default() };
        Operation { request, received }
    }

    /// Whether it asks for a token.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.request.authenticate.is_some()
    }
}

/// Whether a request's buffer is worth using again, and can be: the key and length of a field fit where
/// its prefix is, and the client's encoding is as short as ours. So it has no unknown or repeated field,
/// which members of etcd might read differently.
fn suits_entry(framed: &Bytes, request: &impl Message) -> bool {
    framed.len() >= SHARED_FROM_BYTES
        && prost::length_delimiter_len(framed.len()) < GRPC_PREFIX
        && framed.len() == GRPC_PREFIX + request.encoded_len()
}

/// Whether a client may have used fewer bytes for a number than we do, which would hide further fields.
fn has_negative_enum(txn: &pb::TxnRequest) -> bool {
    use pb::request_op::Request;
    let mut ops = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
    txn.compare.iter().any(|compare| compare.result < 0 || compare.target < 0)
        || ops.any(|op| match op {
            Request::RequestTxn(nested) => has_negative_enum(nested),
            Request::RequestRange(range) => range.sort_order < 0 || range.sort_target < 0,
            Request::RequestPut(_) | Request::RequestDeleteRange(_) => false,
        })
}

/// Makes a proposal of a command and its operation, on behalf of the user `by`.
///
/// # Errors
///
/// The encoded entry is larger than `bytes_max`, or it would name a user or role that is not UTF-8.
pub fn propose(
    ticket: Ticket,
    command: Command,
    operation: impl Into<Operation>,
    by: Option<Identity>,
    bytes_max: usize,
) -> Result<Proposal, BadRequest> {
    if names::has_escapes(&command, by.as_ref()) {
        return Err(BadRequest::NameNotUtf8);
    }
    let Operation { mut request, received } = operation.into();
    let (username, auth_revision) =
        by.as_ref().map(|by| (by.user.clone(), by.revision)).unwrap_or_default();
    request.header = Some(pb::RequestHeader { id: ticket.0, username, auth_revision });
    if request.encoded_len() > bytes_max {
        return Err(BadRequest::RequestTooLarge);
    }
    if let Some((field, framed)) = received {
        let header = request.header.take();
        // They are slices of the buffer, which is copied unless this is its only owner.
        drop((command, request));
        let bytes = encode_in_place(field, framed, header);
        return Ok(proposal(bytes).expect("a valid request is valid inside an entry"));
    }
    let bytes = Bytes::from(request.encode_to_vec());
    if bytes.len() >= SHARED_FROM_BYTES
        && let Ok(shared) = proposal(bytes.clone())
    {
        return Ok(shared);
    }
    Ok(Proposal { bytes, ticket, command: Arc::new(command), by: by.map(Arc::new) })
}

/// Turns a request's buffer into its entry: the key and length of its field replace the end of gRPC's
/// prefix, and the header follows.
fn encode_in_place(field: u32, framed: Bytes, header: Option<pb::RequestHeader>) -> Bytes {
    let mut bytes = Vec::from(framed);
    let len = bytes.len() - GRPC_PREFIX;
    let start = GRPC_PREFIX - key_len(field) - prost::length_delimiter_len(len);
    let mut front = &mut bytes[start..GRPC_PREFIX];
    encode_key(field, WireType::LengthDelimited, &mut front);
    encode_varint(len as u64, &mut front);
    let rest = pb::InternalRaftRequest { header, ..Default::default() };
    bytes.reserve_exact(rest.encoded_len());
    rest.encode_raw(&mut bytes);
    Bytes::from(bytes).slice(start..)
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

fn proposal_of(request: pb::InternalRaftRequest, bytes: Bytes) -> Result<Proposal, DecodeError> {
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
        for (size, holds_request) in [(SHARED_FROM_BYTES / 2, true), (SHARED_FROM_BYTES, false)] {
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

    fn large_put(size: usize) -> pb::PutRequest {
        pb::PutRequest { key: "k".into(), value: vec![7; size].into(), ..Default::default() }
    }

    fn txn_of(put: pb::PutRequest) -> pb::TxnRequest {
        let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
        pb::TxnRequest { success: vec![put], ..Default::default() }
    }

    /// A message as a connection collects it.
    fn framed(message: &[u8]) -> Bytes {
        let mut framed = Vec::with_capacity(GRPC_PREFIX + message.len() + ENTRY_HEADER_ROOM);
        framed.push(0);
        framed.extend((message.len() as u32).to_be_bytes());
        framed.extend(message);
        framed.into()
    }

    /// The proposal for a put or a transaction, which is given its buffer or not.
    fn proposal_for(is_txn: bool, framed: Bytes, is_given: bool, user: &str) -> Proposal {
        let (message, framed) = (framed.slice(GRPC_PREFIX..), Some(framed).filter(|_| is_given));
        let (command, operation) = if is_txn {
            let txn = pb::TxnRequest::decode(message).expect("a transaction");
            let command = Command::Txn(request::txn(txn.clone(), 128).expect("it is valid"));
            (command, Operation::txn(txn, framed))
        } else {
            let put = pb::PutRequest::decode(message).expect("a put");
            let command = Command::Put(request::put(put.clone()).expect("it is valid"));
            (command, Operation::put(put, framed))
        };
        let by = Identity { user: String::from(user), revision: u64::MAX };
        propose(Ticket(u64::MAX), command, operation, Some(by), usize::MAX).expect("it fits")
    }

    #[test]
    fn a_large_request_becomes_the_same_entry_in_its_own_buffer() {
        let unknown_field = [15 << 3, 1];
        // The size of the value, what follows the message, and whether the buffer is used. The lengths
        // of the messages take two, three and four bytes.
        let table: [(usize, &[u8], bool); 5] = [
            (SHARED_FROM_BYTES / 2, &[], false),
            (SHARED_FROM_BYTES - 10, &[], true),
            (64 << 10, &[], true),
            (2 << 20, &[], true),
            (64 << 10, &unknown_field, false),
        ];
        for (size, more, is_used) in table {
            let put = large_put(size);
            for (is_txn, message) in
                [(false, put.encode_to_vec()), (true, txn_of(put).encode_to_vec())]
            {
                let message = [&message, more].concat();
                let copied = proposal_for(is_txn, framed(&message), false, "ann");
                let buffer = framed(&message);
                let addresses = buffer.as_ptr_range();
                let made = proposal_for(is_txn, buffer, true, "ann");
                assert!(made == copied, "{size} bytes, {is_txn}");
                assert_eq!(addresses.contains(&made.bytes.as_ptr()), is_used, "{size}, {is_txn}");
            }
        }
    }

    #[test]
    fn a_short_negative_number_brings_no_unknown_field_into_the_log() {
        // A compare of the key `k` whose result is -1 in five bytes instead of ten, and five more bytes.
        let compare = [0x0a, 9, 0x08, 0xff, 0xff, 0xff, 0xff, 0x0f, 0x1a, 1, b'k'];
        let unknown_field = [15 << 3 | 2, 3, 1, 2, 3];
        let txn = txn_of(large_put(64 << 10)).encode_to_vec();
        let message = [&compare[..], &txn, &unknown_field].concat();
        let decoded = pb::TxnRequest::decode(&message[..]).expect("a transaction");
        assert_eq!(decoded.encoded_len(), message.len());
        let copied = proposal_for(true, framed(&message), false, "ann");
        assert!(proposal_for(true, framed(&message), true, "ann") == copied);
    }

    #[test]
    fn a_buffer_that_is_shared_or_too_short_gives_the_same_entry() {
        let message = large_put(64 << 10).encode_to_vec();
        let (shared, user) = (framed(&message), "a".repeat(2 * ENTRY_HEADER_ROOM));
        let copied = proposal_for(false, framed(&message), false, &user);
        assert!(proposal_for(false, framed(&message), true, &user) == copied);
        assert!(proposal_for(false, shared.clone(), true, &user) == copied);
        assert!(shared == framed(&message), "its other owner sees no change");
    }
}
