//! Tests of a single node: proposals, reads, leases, alarms, compaction and restarts.

use crate::lone_member::{ME, SECOND, World, config};
use bytes::Bytes;
use keel_core::command::{AlarmAction, AlarmKind, Command, Delete, Keys, Op, Put, Txn};
use keel_core::members::Member;
use keel_core::node::{AutoCompaction, Config};
use keel_core::raft::{Change, ChangeStep};
use keel_core::{
    EntryKind, Index, Input, LeaseId, NodeId, Note, Order, Output, Proposal, Refusal, Reply, Term,
    Ticket,
};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn large_entries_are_applied_and_answered_in_several_steps() {
    const KIB: usize = 1024;
    // The sizes of entries that are committed together, and how many each step answers.
    let table: [(&[usize], &[usize]); 4] = [
        (&[15 * KIB; 40], &[40]),
        (&[32 * KIB; 5], &[2, 2, 1]),
        (&[64 * KIB, 1024 * KIB, 64 * KIB], &[1, 1, 1]),
        (&[10, 40 * KIB, 10, 30 * KIB, 10, 16 * KIB, 10], &[4, 3]),
    ];
    for (sizes, expected) in table {
        let mut world = World::start(config());
        for size in sizes {
            let (ticket, bytes) = (world.ticket(), Bytes::from(vec![0; *size]));
            let command = Arc::new(Command::Put(Put { key: "k".into(), ..Put::default() }));
            world.step(Input::Propose { proposal: Proposal { bytes, ticket, command, by: None } });
        }
        world.sync();
        let mut answered = vec![std::mem::take(&mut world.replies).len()];
        while world.node.deadline().is_some_and(|due| due <= world.now) {
            world.step(Input::Tick);
            answered.push(std::mem::take(&mut world.replies).len());
        }
        assert_eq!(answered, expected, "{sizes:?}");
    }
}

#[test]
fn a_cluster_of_one_leads_at_once_and_publishes_itself() {
    let world = World::start(config());
    assert_eq!(world.node.status().leader, ME);
    assert!(world.notes.contains(&Note::Published));
    let view = world.node.view();
    assert_eq!(view.cluster.version, "3.7.0");
    assert_eq!(view.cluster.members[&ME].name, "default");
    assert_eq!(view.term, Term(2), "term 1 is the bootstrap's, as in etcd");
    assert_eq!(view.kv.revision(), 1);
}

#[test]
fn a_put_is_answered_after_its_write_is_durable_and_not_before() {
    let mut world = World::start(config());
    let put = Put { key: "k".into(), value: "v".into(), ..Put::default() };
    let ticket = world.propose(Command::Put(put));
    assert!(!world.writing.is_empty(), "the write is handed out at once");
    assert!(!world.replies.contains_key(&ticket));
    assert_eq!(world.keys(), 0, "and not visible either");
    world.settle();
    assert!(matches!(world.replies[&ticket], Ok(Reply::Put(_))));
    assert_eq!(world.keys(), 1);
}

#[test]
fn many_proposals_between_two_polls_are_one_write() {
    let mut world = World::start(config());
    for n in 0..100_u64 {
        let put = Put { key: format!("{n}").into(), ..Put::default() };
        let proposal = Proposal {
            bytes: Bytes::from_static(b"x"),
            ticket: Ticket(1000 + n),
            command: Arc::new(Command::Put(put)),
            by: None,
        };
        world.node.step(world.now, Input::Propose { proposal });
    }
    world.drain();
    assert_eq!(world.writing.len(), 1);
    assert_eq!(world.writing[0].1.entries.len(), 100);
    world.settle();
    assert_eq!(world.keys(), 100);
}

#[test]
fn a_crash_brings_back_what_was_durable_and_nothing_else() {
    let mut world = World::start(config());
    world.put("durable", 0).expect("a put");
    world.propose(Command::Put(Put { key: "lost".into(), ..Put::default() }));
    world.crash();
    assert_eq!(world.keys(), 1);
    assert_eq!(world.put("next", 0), Ok(3), "the lost put used no revision");
    assert!(world.log.iter().all(|entry| entry.payload.kind() != EntryKind::ChangeV2));
}

#[test]
fn a_read_sees_everything_that_was_answered() {
    let mut world = World::start(config());
    world.put("k", 0).expect("a put");
    let ticket = world.ticket();
    world.step(Input::Read { ticket });
    let Some(Ok(Reply::Point(view))) = world.replies.remove(&ticket) else {
        panic!("a lone leader's reads wait for nobody");
    };
    assert_eq!(view.kv.revision(), 2);
}

/// The commit index is not synced with each entry. So after a crash, the log may contain
/// acknowledged writes that are not known to be committed.
#[test]
fn a_read_right_after_a_crash_waits_for_everything_that_was_answered() {
    let mut world = World::start(config());
    world.grant(7, 60).expect("a lease");
    world.put("k", 7).expect("a put");
    world.crash_to_first_write();
    world.sync();
    assert_eq!(world.node.status().leader, ME, "its vote is durable, its first entry not yet");
    assert!(world.node.status().commit < Index(world.log.len() as u64), "else nothing is tested");
    let (read, life) = (world.ticket(), world.ticket());
    world.step(Input::Read { ticket: read });
    let order = Order::TimeToLive { lease: LeaseId(7), keys: true };
    world.step(Input::Admin { ticket: life, order });
    assert!(world.replies.is_empty(), "the leader's first entry is not durable yet");
    world.settle();
    let Some(Ok(Reply::Point(view))) = world.replies.remove(&read) else {
        panic!("the read is answered once that is committed");
    };
    assert_eq!(view.kv.revision(), 2);
    let Some(Ok(Reply::TimeToLive(Some(life)))) = world.replies.remove(&life) else {
        panic!("and so is the question for the lease");
    };
    assert_eq!(life.keys, ["k"]);
}

/// While a member is the only voter, reads of its view need no confirmation once it contains an
/// entry of the member's own term. Before that, writes that were acknowledged before a crash may
/// not be applied yet.
#[test]
fn a_member_alone_needs_no_round_until_somebody_else_votes() {
    let mut world = World::start(config());
    let certain = |world: &World| {
        let status = world.node.status();
        status.alone && world.node.view().term == status.term
    };
    world.settle();
    assert!(certain(&world));
    world.put("a", 0).expect("it leads");
    world.crash_to_first_write();
    assert!(!certain(&world), "what was answered is not applied again yet");
    world.settle();
    assert!(certain(&world));
    assert_eq!(world.node.view().kv.revision(), 2);
    let ticket = world.ticket();
    let steps = vec![ChangeStep::AddVoter(NodeId(7))];
    let change = Change { ticket, steps, member: Some(Member::default()), ..Change::default() };
    let input = Input::Reconfigure {
        ticket,
        bytes: Bytes::from_static(b"seven"),
        change: Arc::new(change),
    };
    world.node.step(world.now, input);
    while world.node.status().alone {
        let mark = std::iter::from_fn(|| world.node.poll()).find_map(|output| match output {
            Output::Persist { mark, .. } => Some(mark),
            _ => None,
        });
        let mark = mark.expect("the change is written, and committed by this member alone");
        world.node.step(world.now, Input::Persisted { mark });
    }
}

#[test]
fn a_lease_takes_its_keys_with_it() {
    let mut world = World::start(config());
    assert_eq!(world.grant(7, 5), Ok(Reply::Grant { lease: LeaseId(7), ttl: 5, revision: 1 }));
    assert_eq!(world.grant(7, 5), Err(Refusal::LeaseExists));
    assert_eq!(world.grant(8, 1), Ok(Reply::Grant { lease: LeaseId(8), ttl: 2, revision: 1 }));
    assert_eq!(world.put("lost", 99), Err(Refusal::LeaseNotFound));
    world.put("b", 7).expect("a put");
    world.put("a", 7).expect("a put");
    world.put("moved", 7).expect("a put");
    world.put("moved", 0).expect("a put");
    let reply = world.order(Order::TimeToLive { lease: LeaseId(7), keys: true });
    let Ok(Reply::TimeToLive(Some(life))) = reply else { panic!("{reply:?}") };
    assert_eq!((life.granted, life.keys), (5, vec![Bytes::from("a"), Bytes::from("b")]));

    world.pass(3 * SECOND);
    let ticket = world.renew(7);
    assert!(matches!(world.replies[&ticket], Ok(Reply::Renew { ttl: 5, .. })));
    world.pass(4 * SECOND);
    assert_eq!(world.keys(), 3, "renewed at 3 s, it lives until 8 s");
    world.events.clear();
    world.pass(4 * SECOND);
    assert_eq!(world.keys(), 1);
    let gone: Vec<_> =
        world.events.iter().map(|event| (event.key.clone(), event.revision.sub)).collect();
    assert_eq!(gone, [(Bytes::from("a"), 0), (Bytes::from("b"), 1)], "one revision, in key order");
    let ticket = world.renew(7);
    assert!(matches!(world.replies[&ticket], Ok(Reply::Renew { ttl: 0, .. })));
}

/// Another member renews leases for its clients. A lease that cannot be renewed at once must be
/// requested separately.
#[test]
fn many_leases_are_kept_alive_at_once() {
    let mut world = World::start(config());
    world.settle();
    for id in [1, 2] {
        world.grant(id, 60).expect("it leads");
    }
    world.pass(SECOND * 50);
    let ticket = world.ticket();
    let leases = [1, 3].map(LeaseId).to_vec();
    world.step(Input::RenewAll { ticket, leases });
    assert_eq!(world.replies[&ticket], Ok(Reply::RenewAll(vec![60, 0])));
    world.pass(SECOND * 20);
    let lives = |world: &mut World, id| {
        let order = Order::TimeToLive { lease: LeaseId(id), keys: false };
        match world.order(order) {
            Ok(Reply::TimeToLive(life)) => life.map(|life| life.remaining),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(lives(&mut world, 1), Some(40));
    assert_eq!(lives(&mut world, 2), None, "nobody kept this one alive");
}

#[test]
fn a_crash_keeps_leases_and_their_keys() {
    let mut world = World::start(config());
    world.grant(7, 5).expect("a lease");
    world.put("k", 7).expect("a put");
    world.crash();
    assert_eq!(world.keys(), 1);
    world.pass(10 * SECOND);
    assert_eq!(world.keys(), 0);
}

#[test]
fn a_full_quota_raises_the_alarm_and_only_deletes_go_on() {
    let quota = Config { quota_bytes: 12_000, ..config() };
    let mut world = World::start(quota);
    let mut put = 0;
    while world.put(&format!("key{put}"), 0).is_ok() {
        put += 1;
        assert!(put < 500, "the quota must stop it");
    }
    assert_eq!(world.node.view().alarms[..], [(ME, AlarmKind::NoSpace)]);
    assert_eq!(world.put("more", 0), Err(Refusal::NoSpace));
    assert_eq!(world.grant(1, 10), Err(Refusal::NoSpace));
    let all = Command::Delete(Delete { keys: Keys::All, prev_kv: false });
    assert!(world.ask(all).is_ok());
    let revision = world.node.view().kv.revision();
    assert!(world.ask(Command::Compact { revision, physical: true }).is_ok());
    assert_eq!(world.put("still", 0), Err(Refusal::NoSpace), "nothing clears it by itself");
    let disarm = Command::Alarm {
        action: AlarmAction::Deactivate,
        member: ME,
        kind: Some(AlarmKind::NoSpace),
    };
    assert_eq!(world.ask(disarm), Ok(Reply::Alarms(vec![(ME, AlarmKind::NoSpace)])));
    assert!(world.put("again", 0).is_ok());
}

/// Dead versions in the tail and next to large values do not count against the quota.
#[test]
fn a_full_store_takes_puts_again_after_a_compaction_whatever_its_quota() {
    for (quota_bytes, value) in [(30_000, 100), (60_000, 3000)] {
        let mut world = World::start(Config { quota_bytes, ..config() });
        let value = Bytes::from(vec![b'v'; value]);
        let put = |key: String| {
            Command::Put(Put { key: key.into(), value: value.clone(), ..Put::default() })
        };
        let fill = |world: &mut World| {
            let full = (0..500).find(|_| world.ask(put("one".into())).is_err());
            full.expect("the quota must stop it")
        };
        let first = fill(&mut world);
        for _ in 0..3 {
            let revision = world.node.view().kv.revision();
            let compact = Command::Compact { revision, physical: false };
            world.ask(compact).expect("a compaction");
            world.defragment();
            let usage = world.node.view().kv.usage();
            assert!(usage.total - usage.in_use <= usage.total / 20 + 64 * 6, "{usage:?}");
            let disarm = Command::Alarm {
                action: AlarmAction::Deactivate,
                member: ME,
                kind: Some(AlarmKind::NoSpace),
            };
            world.ask(disarm).expect("an alarm is taken back");
            let again = fill(&mut world);
            assert!(again + 2 + first / 20 >= first, "{again} puts fit after {first}");
        }
    }
}

/// Every second key is deleted, so that each chunk of the history keeps its dead versions.
#[test]
fn room_that_a_compaction_made_is_there_without_a_defragmentation() {
    let mut world = World::start(Config { quota_bytes: 1 << 17, ..config() });
    let put = |nth: u32| {
        let value = Bytes::from(vec![b'v'; 1000]);
        Command::Put(Put { key: format!("{nth:04}").into(), value, ..Put::default() })
    };
    for nth in 0..110 {
        world.ask(put(nth)).expect("there is room for 110");
    }
    for nth in (0..110).step_by(3) {
        let keys = Keys::One(format!("{nth:04}").into());
        world.ask(Command::Delete(Delete { keys, prev_kv: false })).expect("a deletion");
    }
    let revision = world.node.view().kv.revision();
    world.ask(Command::Compact { revision, physical: true }).expect("a compaction");
    for nth in 110..140 {
        world.ask(put(nth)).expect("there is room for those that went");
        assert!(world.node.view().kv.usage().total < (1 << 17) + (1 << 13));
    }
}

#[test]
fn a_corrupt_cluster_takes_no_writes() {
    let mut world = World::start(config());
    world.put("k", 0).expect("a put");
    let alarm = Command::Alarm {
        action: AlarmAction::Activate,
        member: NodeId(5),
        kind: Some(AlarmKind::Corrupt),
    };
    world.ask(alarm).expect("an alarm");
    assert_eq!(world.put("k", 0), Err(Refusal::Corrupt));
    let all = Command::Delete(Delete { keys: Keys::All, prev_kv: false });
    assert_eq!(world.ask(all), Err(Refusal::Corrupt));
    assert_eq!(world.keys(), 1, "reads go on");
}

#[test]
fn a_physical_compaction_is_answered_when_it_is_done() {
    let mut world = World::start(config());
    for _ in 0..2000 {
        world.put("k", 0).expect("a put");
    }
    let ticket = world.propose(Command::Compact { revision: 2001, physical: true });
    let mut steps = 0;
    while !world.writing.is_empty() {
        let last = world.writing.iter().map(|(mark, _)| *mark).max().expect("a write");
        world.writing.clear();
        world.step(Input::Persisted { mark: last });
    }
    while !world.replies.contains_key(&ticket) {
        assert!(world.node.deadline().is_some_and(|due| due <= world.now), "work is due at once");
        world.step(Input::Tick);
        steps += 1;
        assert!(steps < 1000, "it ends");
    }
    assert!(steps > 1, "it took bounded steps");
    assert!(world.notes.iter().any(|note| matches!(note, Note::CompactionFinished { .. })));
    assert_eq!(
        world.ask(Command::Compact { revision: 2001, physical: true }),
        Err(Refusal::Compacted)
    );
    assert_eq!(
        world.ask(Command::Compact { revision: 9999, physical: false }),
        Err(Refusal::FutureRevision)
    );
}

/// A step may wait for the disk, so one for each request would hold a batch of them up for seconds.
#[test]
fn inputs_that_come_together_share_the_steps_of_a_compaction() {
    let mut world = World::start(config());
    for _ in 0..5000 {
        world.put("k", 0).expect("a put");
    }
    world.propose(Command::Compact { revision: 5001, physical: false });
    world.sync();
    let steps_run = |world: &World| {
        world.notes.iter().filter(|it| matches!(it, Note::CompactionStep { .. })).count()
    };
    // The microseconds since the batch before, its inputs, and the steps that run with them.
    for (later, inputs, steps) in [(1, 1, 1), (1, 64, 1), (1, 65, 2), (1, 1024, 16), (0, 1, 1)] {
        world.now = world.now.after(Duration::from_micros(later));
        world.notes.clear();
        for _ in 0..inputs {
            world.renew(7);
        }
        assert_eq!(steps_run(&world), steps, "{inputs} inputs");
    }
    // Otherwise the history would grow faster than it is compacted.
    world.now = world.now.after(SECOND / 1000);
    world.notes.clear();
    for _ in 0..8 {
        let success = vec![Op::Put(Put { key: "k".into(), ..Put::default() }); 32];
        world.propose(Command::Txn(Txn { success, ..Txn::default() }));
    }
    assert_eq!(steps_run(&world), 4, "each operation of a transaction counts");
}

#[test]
fn requests_and_compactions_announce_the_old_versions_that_they_read() {
    use std::cell::RefCell;
    thread_local!(static ANNOUNCED: RefCell<Vec<Vec<Vec<u8>>>> = RefCell::default());
    let mut world = World::start(config());
    for nth in 0..640 {
        world.put(&format!("key{nth:03}"), 0).expect("a put");
    }
    world.node.set_read_ahead(Some(|slices| {
        ANNOUNCED.with_borrow_mut(|calls| calls.push(slices.map(<[u8]>::to_vec).collect()));
    }));
    let put = |key: &'static str| Put { key: key.into(), ..Put::default() };
    world.propose(Command::Put(put("key007")));
    world.propose(Command::Put(put("new")));
    world.propose(Command::Txn(Txn { success: vec![Op::Put(put("key100"))], ..Txn::default() }));
    world.propose(Command::Delete(Delete { keys: Keys::One("key500".into()), prev_kv: false }));
    world.settle();
    let [fronts, versions] = ANNOUNCED.take().try_into().expect("two calls for the whole batch");
    assert_eq!((fronts.len(), versions.len()), (3, 3));
    for (version, key) in versions.iter().zip([b"key007", b"key100", b"key500"]) {
        assert!(version.windows(key.len()).any(|part| part == key), "{version:?}");
    }
    world.ask(Command::Compact { revision: 645, physical: true }).expect("a compaction");
    assert_eq!(ANNOUNCED.take().concat(), fronts);
    let get = keel_core::command::Range::of(Keys::One("key200".into()));
    let found = world.node.view().kv.range(&get).expect("a range").records;
    assert!(ANNOUNCED.take()[1][0].ends_with(&found[0]), "a read of one key does, too");
}

#[test]
fn a_physical_compaction_may_take_longer_than_the_timeout_of_requests() {
    let mut world = World::start(config());
    world.step(Input::CompactionPace { versions: 10, pause: SECOND * 10 });
    for _ in 0..50 {
        world.put("k", 0).expect("a put");
    }
    let begun = world.now;
    let ticket = world.propose(Command::Compact { revision: 51, physical: true });
    while !world.replies.contains_key(&ticket) {
        assert!(world.now < begun.after(SECOND * 600), "it ends");
        world.pass(SECOND);
    }
    assert!(world.replies[&ticket].is_ok(), "{:?}", world.replies[&ticket]);
    assert!(world.now > begun.after(SECOND * 30), "it has paused several times");
}

/// etcd's `--compaction-batch-limit` and `--compaction-sleep-interval`.
#[test]
fn a_compaction_pauses_as_often_as_the_operator_wants() {
    let mut world = World::start(config());
    world.step(Input::CompactionPace { versions: 10, pause: SECOND * 60 });
    for _ in 0..49 {
        world.put("k", 0).expect("a put");
    }
    world.ask(Command::Compact { revision: 50, physical: false }).expect("a compaction");
    let versions = |world: &World| world.node.view().kv.usage().records;
    assert_eq!(versions(&world), 40, "the first version has none before it");
    world.defragment();
    world.pass(SECOND * 59);
    assert_eq!(versions(&world), 40);
    world.pass(SECOND);
    assert_eq!(versions(&world), 30);
    world.pass(SECOND * 60 * 4);
    assert_eq!(versions(&world), 1);
    assert!(world.notes.iter().any(|note| matches!(note, Note::CompactionFinished { .. })));
}

#[test]
fn old_history_goes_by_itself() {
    let revision = AutoCompaction::Revision(10);
    let mut world = World::start(Config { auto_compaction: revision, ..config() });
    for _ in 0..50 {
        world.put("k", 0).expect("a put");
    }
    world.pass(301 * SECOND);
    assert_eq!(world.node.view().kv.compacted(), 41);
}

/// Kubernetes' API server compacts every five minutes.
#[test]
fn old_history_goes_by_itself_while_somebody_compacts_by_hand() {
    let hour = AutoCompaction::Periodic(SECOND * 3600);
    let mut world = World::start(Config { auto_compaction: hour, ..config() });
    for n in 0..50 {
        world.put(&format!("k{n}"), 0).expect("a put");
    }
    for revision in 2..13 {
        world.pass(SECOND * 600);
        world.ask(Command::Compact { revision, physical: true }).expect("a compaction by hand");
    }
    world.pass(SECOND * 1200);
    assert_eq!(world.node.view().kv.compacted(), 51, "what an hour ago was the newest revision");
}

#[test]
fn a_checkpoint_is_written_when_enough_was_logged() {
    let mut world = World::start(Config { snapshot_count: 20, catch_up_entries: 5, ..config() });
    for _ in 0..50 {
        world.put("k", 0).expect("a put");
    }
    let finished = |note: &&Note| matches!(note, Note::CheckpointFinished { .. });
    assert_eq!(world.notes.iter().filter(finished).count(), 2);
    let Ok(Reply::Export(state)) = world.order(Order::Export) else { panic!("an export") };
    assert_eq!(state.kv.revision(), 51);
}

#[test]
fn a_forgotten_ticket_gets_no_reply() {
    let mut world = World::start(config());
    let ticket = world.propose(Command::Put(Put { key: "k".into(), ..Put::default() }));
    world.step(Input::Forget { ticket });
    world.settle();
    assert!(!world.replies.contains_key(&ticket));
    assert_eq!(world.keys(), 1, "what it asked for still happens");
}

#[test]
fn equal_inputs_give_equal_outputs_and_digests() {
    let run = || {
        let mut world = World::start(config());
        world.trace = Some(String::new());
        world.grant(7, 3).expect("a lease");
        for n in 0..200 {
            world.put(&format!("key{}", n % 17), if n % 3 == 0 { 7 } else { 0 }).expect("a put");
            world.pass(Duration::from_millis(10));
        }
        world.pass(10 * SECOND);
        (world.node.digest(), world.trace)
    };
    let (one, other) = (run(), run());
    assert_eq!(one.0, other.0);
    assert_eq!(one.1, other.1);
}

#[test]
fn a_downgrade_lowers_the_version_and_ends_when_everybody_speaks_it() {
    let mut world = World::start(config());
    let version = |world: &World| world.node.view().cluster.version.clone();
    assert_eq!(version(&world), "3.7.0");
    let to = |target: &str| Command::Downgrade { target: target.into() };
    assert!(world.ask(to("3.6.0")).is_ok());
    world.settle();
    assert_eq!(version(&world), "3.6.0", "it goes back though this member speaks a newer one");
    assert_eq!(world.node.view().cluster.target(), Some("3.6.0"));
    // After the downgrade is canceled, the version rises again.
    assert!(world.ask(to("")).is_ok());
    world.settle();
    assert_eq!(version(&world), "3.7.0");
    assert_eq!(world.node.view().cluster.target(), None);
    // The older program is started, which completes the downgrade.
    assert!(world.ask(to("3.6.0")).is_ok());
    world.settle();
    world.config.version = "3.6.0".into();
    world.crash();
    assert_eq!(version(&world), "3.6.0");
    assert_eq!(world.node.view().cluster.target(), None);
    // The newer program is started again.
    world.config.version = "3.7.0".into();
    world.crash();
    assert_eq!(version(&world), "3.7.0");
}

#[test]
fn a_version_that_is_not_one_back_is_not_gone_to() {
    let mut world = World::start(config());
    let target = "3.5.0".into();
    assert!(world.ask(Command::Downgrade { target }).is_ok());
    world.settle();
    assert_eq!(world.node.view().cluster.version, "3.7.0");
}
