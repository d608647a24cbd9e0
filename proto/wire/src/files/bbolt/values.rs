//! The encoding of the small values in etcd's buckets: integers, revisions, two messages, some
//! JSON.

use super::Damage;
use crate::messages::members;
use crate::messages::pb::etcdserverpb::{AlarmMember, AlarmType};
use crate::messages::pb::leasepb::Lease;
use bytes::{BufMut, Bytes, BytesMut};
use keel_core::command::AlarmKind;
use keel_core::members::Member;
use keel_core::raft::Configuration;
use keel_core::store::lease::LeaseRecord;
use keel_core::{LeaseId, NodeId, Revision};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The length of a revision's key, without and with the mark of a tombstone.
const REVISION_LEN: usize = 17;
const TOMBSTONE_LEN: usize = 18;
const SEPARATOR: u8 = b'_';
const TOMBSTONE: u8 = b't';

/// The key of the schema version in the bucket `meta`.
pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";

/// A revision as a key of the bucket `key`.
pub(super) fn revision_key(revision: Revision, tombstone: bool) -> Bytes {
    // With spare capacity, freezing would allocate again.
    let mut key = BytesMut::with_capacity(if tombstone { TOMBSTONE_LEN } else { REVISION_LEN });
    key.put_i64(revision.main);
    key.put_u8(SEPARATOR);
    key.put_i64(revision.sub);
    if tombstone {
        key.put_u8(TOMBSTONE);
    }
    key.freeze()
}

/// Parses a key of the bucket `key`.
pub(super) fn read_revision(key: &[u8]) -> Option<(Revision, bool)> {
    let tombstone = match (key.len(), key.last()) {
        (REVISION_LEN, _) => false,
        (TOMBSTONE_LEN, Some(&TOMBSTONE)) => true,
        _ => return None,
    };
    let main = i64::from_be_bytes(*key.first_chunk()?);
    let sub = i64::from_be_bytes(*key.get(9..)?.first_chunk()?);
    let sound = key[8] == SEPARATOR && main >= 0 && sub >= 0;
    sound.then_some((Revision { main, sub }, tombstone))
}

/// A lease as an item of the bucket `lease`.
pub(super) fn lease_item(record: &LeaseRecord) -> (Bytes, Bytes) {
    let key = Bytes::copy_from_slice(&record.lease.0.to_be_bytes());
    let lease = Lease { id: record.lease.0, ttl: record.ttl, remaining_ttl: record.remaining };
    (key, lease.encode_to_vec().into())
}

/// Parses a value of the bucket `lease`.
pub(super) fn read_lease(value: &[u8]) -> Option<LeaseRecord> {
    let lease = Lease::decode(value).ok()?;
    Some(LeaseRecord { lease: LeaseId(lease.id), ttl: lease.ttl, remaining: lease.remaining_ttl })
}

/// An alarm as a key of the bucket `alarm`.
pub(super) fn alarm_key(member: NodeId, kind: AlarmKind) -> Bytes {
    let alarm = match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    };
    AlarmMember { member_id: member.0, alarm: alarm.into() }.encode_to_vec().into()
}

/// Parses a key of the bucket `alarm`. The inner `None` is an alarm without a known type, which
/// etcd may store and which has no meaning.
pub(super) fn read_alarm(key: &[u8]) -> Option<Option<(NodeId, AlarmKind)>> {
    let alarm = AlarmMember::decode(key).ok()?;
    let member = NodeId(alarm.member_id);
    match alarm.alarm() {
        AlarmType::None => Some(None),
        AlarmType::Nospace => Some(Some((member, AlarmKind::NoSpace))),
        AlarmType::Corrupt => Some(Some((member, AlarmKind::Corrupt))),
    }
}

/// The raft configuration that etcd stores with the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfState {
    /// The voters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters: Vec<u64>,
    /// The learners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
    /// The voters before the change in progress (joint consensus).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voters_outgoing: Vec<u64>,
    /// Members that become learners once the change is complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners_next: Vec<u64>,
    /// Whether the leader completes the change by itself.
    #[serde(default)]
    pub auto_leave: bool,
}

impl ConfState {
    /// A configuration as etcd writes it.
    pub(super) fn of(config: &Configuration) -> ConfState {
        let ids = |ids: &BTreeSet<NodeId>| ids.iter().map(|id| id.0).collect();
        ConfState {
            voters: ids(&config.voters),
            learners: ids(&config.learners),
            voters_outgoing: ids(&config.outgoing),
            learners_next: ids(&config.learners_next),
            auto_leave: config.auto_leave,
        }
    }

    /// The raft configuration.
    #[must_use]
    pub fn config(&self) -> Configuration {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Configuration {
            voters: ids(&self.voters),
            learners: ids(&self.learners),
            outgoing: ids(&self.voters_outgoing),
            learners_next: ids(&self.learners_next),
            auto_leave: self.auto_leave,
        }
    }
}

/// A downgrade in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Downgrade {
    /// The target version.
    #[serde(rename = "target-version", default)]
    pub target: String,
    /// Whether it is enabled.
    #[serde(default)]
    pub enabled: bool,
}

/// A member's id as a key of `members` and `members_removed`.
pub(super) fn member_key(id: NodeId) -> Bytes {
    id.to_string().into()
}

/// Parses a member's id.
pub(super) fn read_member_key(key: &[u8]) -> Option<NodeId> {
    u64::from_str_radix(std::str::from_utf8(key).ok()?, 16).ok().map(NodeId)
}

/// A member as a value of the bucket `members`.
pub(super) fn member_value(id: NodeId, member: &Member) -> Bytes {
    members::member_json(id, member).into()
}

/// Parses a value of the bucket `members`.
pub(super) fn read_member(value: &[u8]) -> Option<(NodeId, Member)> {
    members::parse(value).map(|(id, member, _)| (id, member))
}

/// Encodes JSON as Go does.
pub(super) fn json(value: &impl Serialize) -> Bytes {
    members::json(value).into()
}

/// Parses a big-endian number.
pub(super) fn read_u64(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}

/// A value that must be valid: reports damage otherwise.
pub(super) fn require_readable<T>(
    value: Option<T>,
    at: u64,
    why: &'static str,
) -> Result<T, Damage> {
    value.ok_or(Damage { at, why })
}
