//! Seeded logs go every way, and the comparison misses no part.

use super::*;
use crate::machine::random::Random;
use keel_core::command::AlarmKind;
use keel_core::members::{Cluster, Member};
use keel_core::raft::ChangeStep;
use keel_core::store::lease::LeaseRecord;
use keel_core::{EntryKind, Index, LeaseId, Term, Ticket};
use keel_wire::messages::convert::{bootstrap, change, decode_entry};
use keel_wire::messages::members::member_json;
use keel_wire::messages::pb::{etcdserverpb as pb, membershippb};
use prost::Message;

const MEMBERS: [u64; 3] = [0x7f, 0x80, u64::MAX];

fn member(id: u64) -> Member {
    Member { peer_urls: vec![format!("http://m{id}")], ..Member::default() }
}

/// A request of any kind that leaves a mark in the state, or is refused.
fn request(random: &mut Random, revision: i64) -> pb::InternalRaftRequest {
    let key = format!("k{}", random.below(9));
    let (name, id) = (format!("u{}", random.below(3)), random.below(4).cast_signed() - 1);
    let mut request = pb::InternalRaftRequest { id: 1, ..Default::default() };
    match random.below(24) {
        0 => request.lease_grant = Some(pb::LeaseGrantRequest { ttl: 60, id: id * 2 + 1 }),
        1 => request.lease_revoke = Some(pb::LeaseRevokeRequest { id }),
        2 => {
            let revision = revision - random.below(5).cast_signed();
            request.compaction = Some(pb::CompactionRequest { revision, physical: false });
        }
        3 => {
            let (action, member_id) = (*random.pick(&[1, 2, 2]), MEMBERS[2]);
            request.alarm = Some(pb::AlarmRequest { action, member_id, alarm: 1 });
        }
        4 => request.auth_role_add = Some(pb::AuthRoleAddRequest { name }),
        5 => request.auth_role_delete = Some(pb::AuthRoleDeleteRequest { role: name }),
        6 => {
            let ver = String::from(*random.pick(&["3.5.0", "3.6.0", "3.7.0"]));
            request.cluster_version_set = Some(membershippb::ClusterVersionSetRequest { ver });
        }
        7..=10 => {
            let delete = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
            request.delete_range = Some(delete);
        }
        _ => {
            let (key, value) = (key.into(), name.into());
            request.put = Some(pb::PutRequest { key, value, lease: id, ..Default::default() });
        }
    }
    request
}

/// A seed's entries, and the state before each of them and after the last.
fn run(seed: u64, length: u64) -> (Vec<Arc<Checkpoint>>, Vec<Entry>) {
    let members = MEMBERS.map(|id| (NodeId(id), member(id))).into();
    let founded = still(NodeId::NONE, 7, bootstrap(&Cluster { members, ..Cluster::default() }));
    let mut replay = EntryReplay::new(copy(&founded).expect("it is empty"));
    let (mut random, mut states, mut entries) =
        (Random::stream(seed, "ways"), vec![founded], vec![]);
    for _ in 0..length {
        let (kind, bytes) = if random.happens(40) {
            let id = NodeId(random.between(1, 4));
            let step = *random.pick(&[ChangeStep::AddLearner(id), ChangeStep::Remove(id)]);
            (EntryKind::Change, change(Ticket(1), step, &member_json(id, &member(id.0))).0)
        } else {
            (EntryKind::Normal, request(&mut random, replay.revision()).encode_to_vec().into())
        };
        let raw = RawEntry { term: Term(2), index: replay.index().next(), kind, bytes };
        let entry = decode_entry(raw).expect("it is well-formed");
        replay.apply(entry.clone());
        entries.push(entry);
        states.push(replay.state());
    }
    (states, entries)
}

#[test]
fn every_way_keeps_a_state() {
    for seed in 0..8 {
        let (states, entries) = run(seed, 240);
        for (from, to) in [(0, 20), (30, 30), (100, 140), (200, 240)] {
            let (following, after) = (&entries[from..to], Some(&*states[to]));
            for way in Way::ALL {
                let checked = check(way, Sample { state: &states[from], following, after });
                assert_eq!(checked, Ok(()), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_difference_in_any_part_is_seen() {
    type Harm = fn(&mut Checkpoint);
    const LEASE: LeaseRecord = LeaseRecord { lease: LeaseId(99), ttl: 5, remaining: 0 };
    let harms: [(&str, Harm); 7] = [
        ("the last entry", |it| it.index = Index(1)),
        ("the revision", |it| it.kv = Store::new().view()),
        ("the leases", |it| it.leases.push(LEASE)),
        ("the alarms", |it| Arc::make_mut(&mut it.alarms).push((NodeId(1), AlarmKind::Corrupt))),
        ("the members", |it| Arc::make_mut(&mut it.cluster).downgrade = Some(String::new())),
        ("the users", |it| it.auth = Arc::default()),
        ("raft's configuration", |it| it.config.voters.clear()),
    ];
    let (states, entries) = run(1, 120);
    let history: (&str, Harm) = ("the history", |it| {
        let records = it.kv.records().skip(1).map(|it| (it.revision, it.tombstone, it.record));
        let store = Store::from_records(records, it.kv.revision(), it.kv.compacted());
        it.kv = store.expect("they are in order").view();
    });
    for (part, harm) in harms.into_iter().chain([history]) {
        let mut after = (*states[120]).clone();
        harm(&mut after);
        let sample =
            Sample { state: &states[100], following: &entries[100..], after: Some(&after) };
        let violation = check(Way::Files, sample).expect_err(part);
        assert!(violation.to_string().contains(part), "{part}: {violation}");
    }
}
