//! The encodings of the checkpoint's parts other than the key space.
//!
//! Numbers are little-endian and have a fixed width; strings and lists start with their length.
//! Each encoding starts with its version. Every version must stay readable: `tests/files/codec.rs`
//! contains the bytes of each.

mod auth;
mod desired_membership;

pub use auth::{decode_auth, encode_auth};
pub(crate) use desired_membership::{decode_desired_membership, encode_desired_membership};

use super::LeaseRecord;
use crate::basics::{LeaseId, NodeId};
use crate::command::{AlarmKind, Member};
use crate::raft::Configuration;
use crate::store::Cluster;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

/// The version of most encodings.
const VERSION: u8 = 1;

/// The version of the membership's encoding. Version 2 added the removed members, version 3 the
/// downgrade's target.
const CLUSTER_VERSION: u8 = 3;

/// The encoded size of a lease.
const LEASE_BYTES: usize = 24;

/// The encoded size of an alarm.
const ALARM_BYTES: usize = 9;

/// Reads numbers and strings from untrusted bytes. `None` means that the bytes end too early.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldReader<'a> {
    rest: &'a [u8],
}

impl<'a> FieldReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> FieldReader<'a> {
        FieldReader { rest: bytes }
    }

    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(front)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        let (front, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*front)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        let (front, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u32::from_le_bytes(*front))
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        let (front, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u64::from_le_bytes(*front))
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        let (front, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(i64::from_le_bytes(*front))
    }

    /// Reads the number of items in a list. Fails if that many items of at least `least` bytes
    /// cannot follow.
    fn count(&mut self, least: usize) -> Option<usize> {
        let count = usize::try_from(self.u32()?).ok()?;
        (count.checked_mul(least)? <= self.rest.len()).then_some(count)
    }

    fn string(&mut self) -> Option<String> {
        let len = self.count(1)?;
        core::str::from_utf8(self.take(len)?).ok().map(String::from)
    }

    fn strings(&mut self) -> Option<Vec<String>> {
        let count = self.count(4)?;
        (0..count).map(|_| self.string()).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = u32::try_from(count).expect("lists of leases, alarms and members fit 32 bits");
    out.extend_from_slice(&count.to_le_bytes());
}

fn put_string(out: &mut Vec<u8>, string: &str) {
    put_count(out, string.len());
    out.extend_from_slice(string.as_bytes());
}

fn put_strings(out: &mut Vec<u8>, strings: &[String]) {
    put_count(out, strings.len());
    for string in strings {
        put_string(out, string);
    }
}

/// Encodes leases: version, count, then the id, the time to live and the remaining time of each.
#[must_use]
pub fn encode_leases(leases: &[LeaseRecord]) -> Vec<u8> {
    let mut out = begin_leases(leases.len());
    append_leases(leases, &mut out);
    out
}

/// What precedes so many leases, with room for them.
pub(super) fn begin_leases(count: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(5 + count * LEASE_BYTES);
    out.push(VERSION);
    put_count(&mut out, count);
    out
}

pub(super) fn append_leases(leases: &[LeaseRecord], out: &mut Vec<u8>) {
    for lease in leases {
        out.extend_from_slice(&lease.lease.0.to_le_bytes());
        out.extend_from_slice(&lease.ttl.to_le_bytes());
        out.extend_from_slice(&lease.remaining.to_le_bytes());
    }
}

/// Decodes the output of [`encode_leases`]; `None` for anything else.
#[must_use]
pub fn decode_leases(bytes: &[u8]) -> Option<Vec<LeaseRecord>> {
    let mut reader = versioned(bytes)?;
    let count = reader.count(LEASE_BYTES)?;
    let mut leases = Vec::with_capacity(count);
    for _ in 0..count {
        let lease = LeaseId(reader.i64()?);
        leases.push(LeaseRecord { lease, ttl: reader.i64()?, remaining: reader.i64()? });
    }
    reader.is_empty().then_some(leases)
}

/// Encodes alarms: version, count, then the member and the type (etcd's `AlarmType`) of each.
#[must_use]
pub fn encode_alarms(alarms: &[(NodeId, AlarmKind)]) -> Vec<u8> {
    let mut out = Vec::with_capacity(5 + alarms.len() * ALARM_BYTES);
    out.push(VERSION);
    put_count(&mut out, alarms.len());
    for (member, kind) in alarms {
        out.extend_from_slice(&member.0.to_le_bytes());
        out.push(match kind {
            AlarmKind::NoSpace => 1,
            AlarmKind::Corrupt => 2,
        });
    }
    out
}

/// Decodes the output of [`encode_alarms`]; `None` for anything else.
#[must_use]
pub fn decode_alarms(bytes: &[u8]) -> Option<Vec<(NodeId, AlarmKind)>> {
    let mut reader = versioned(bytes)?;
    let count = reader.count(ALARM_BYTES)?;
    let mut alarms = Vec::with_capacity(count);
    for _ in 0..count {
        let member = NodeId(reader.u64()?);
        let kind = match reader.u8()? {
            1 => AlarmKind::NoSpace,
            2 => AlarmKind::Corrupt,
            _ => return None,
        };
        alarms.push((member, kind));
    }
    reader.is_empty().then_some(alarms)
}

/// Encodes the membership: version, cluster id, cluster version; count and members, ordered by id;
/// count and ids of the removed members; then the downgrade's target, if there ever was a
/// downgrade.
#[must_use]
pub fn encode_cluster(cluster: &Cluster) -> Vec<u8> {
    let mut out = Vec::new();
    out.push(CLUSTER_VERSION);
    out.extend_from_slice(&cluster.id.to_le_bytes());
    put_string(&mut out, &cluster.version);
    put_count(&mut out, cluster.members.len());
    for (id, member) in &cluster.members {
        out.extend_from_slice(&id.0.to_le_bytes());
        out.push(u8::from(member.learner));
        put_string(&mut out, &member.name);
        put_strings(&mut out, &member.peer_urls);
        put_strings(&mut out, &member.client_urls);
    }
    put_count(&mut out, cluster.removed.len());
    for id in &cluster.removed {
        out.extend_from_slice(&id.0.to_le_bytes());
    }
    put_count(&mut out, usize::from(cluster.downgrade.is_some()));
    if let Some(target) = &cluster.downgrade {
        put_string(&mut out, target);
    }
    out
}

/// Decodes the output of [`encode_cluster`] in any version; `None` for anything else.
#[must_use]
pub fn decode_cluster(bytes: &[u8]) -> Option<Cluster> {
    let mut reader = FieldReader::new(bytes);
    let version = reader.u8().filter(|version| matches!(version, 1..=CLUSTER_VERSION))?;
    let id = reader.u64()?;
    let mut cluster = Cluster { id, version: reader.string()?, ..Cluster::default() };
    for _ in 0..reader.count(21)? {
        let id = NodeId(reader.u64()?);
        let learner = match reader.u8()? {
            0 => false,
            1 => true,
            _ => return None,
        };
        let name = reader.string()?;
        let peer_urls = reader.strings()?;
        let client_urls = reader.strings()?;
        cluster.members.insert(id, Member { name, peer_urls, client_urls, learner });
    }
    if version > 1 {
        for _ in 0..reader.count(8)? {
            cluster.removed.insert(NodeId(reader.u64()?));
        }
    }
    if version > 2 {
        cluster.downgrade = match reader.count(4)? {
            0 => None,
            1 => Some(reader.string()?),
            _ => return None,
        };
    }
    reader.is_empty().then_some(cluster)
}

/// Encodes raft's configuration: version, whether a joint configuration is left automatically, then
/// the voters, the outgoing voters, the learners and the next learners, each as a list of ids.
#[must_use]
pub fn encode_config(config: &Configuration) -> Vec<u8> {
    let Configuration { voters, outgoing, learners, learners_next, auto_leave } = config;
    let mut out = Vec::new();
    out.push(VERSION);
    out.push(u8::from(*auto_leave));
    for ids in [voters, outgoing, learners, learners_next] {
        put_count(&mut out, ids.len());
        for id in ids {
            out.extend_from_slice(&id.0.to_le_bytes());
        }
    }
    out
}

/// Decodes the output of [`encode_config`]; `None` for anything else.
#[must_use]
pub fn decode_config(bytes: &[u8]) -> Option<Configuration> {
    let mut reader = versioned(bytes)?;
    let auto_leave = match reader.u8()? {
        0 => false,
        1 => true,
        _ => return None,
    };
    let mut ids = || -> Option<BTreeSet<NodeId>> {
        let count = reader.count(8)?;
        (0..count).map(|_| reader.u64().map(NodeId)).collect()
    };
    let (voters, outgoing, learners, learners_next) = (ids()?, ids()?, ids()?, ids()?);
    reader.is_empty().then_some(Configuration {
        voters,
        outgoing,
        learners,
        learners_next,
        auto_leave,
    })
}

fn versioned(bytes: &[u8]) -> Option<FieldReader<'_>> {
    let mut reader = FieldReader::new(bytes);
    (reader.u8()? == VERSION).then_some(reader)
}
