//! What the log has decided stays decided, and a replay has no effect that the first apply had not.

use crate::lone_member::{ME, World, config};
use bytes::Bytes;
use keel_core::command::{AlarmAction, AlarmKind, Command, Put};
use keel_core::limits::NAME_BYTES_MAX;
use keel_core::members::DesiredMembership;
use keel_core::node::{Boot, Config, still, with_desired_membership};
use keel_core::raft::{Change, ChangeStep};
use keel_core::storage::state::codec::{decode_auth, encode_auth};
use keel_core::store::auth::{ROOT, Request, Token};
use keel_core::store::mvcc::Chunk;
use keel_core::{Auth, Entry, Input, Mark, NodeId, Payload, Refusal, Reply};
use std::sync::Arc;

fn put(value_bytes: usize) -> Command {
    Command::Put(Put { key: "k".into(), value: vec![b'v'; value_bytes].into(), ..Put::default() })
}

fn auth(request: Request) -> Command {
    Command::Auth(Box::new(request))
}

fn alarm(action: AlarmAction, member: NodeId) -> Command {
    Command::Alarm { action, member, kind: Some(AlarmKind::NoSpace) }
}

fn compact(world: &mut World) {
    let revision = world.node.view().kv.revision();
    world.ask(Command::Compact { revision, physical: true }).expect("a compaction");
}

fn change(world: &mut World, step: ChangeStep) -> Result<Reply, Refusal> {
    let ticket = world.ticket();
    let change = Arc::new(Change { ticket, steps: vec![step], ..Change::default() });
    world.node.step(world.now, Input::Reconfigure { ticket, bytes: Bytes::new(), change });
    world.settle();
    world.replies.remove(&ticket).expect("every ticket is answered")
}

#[test]
fn a_replay_that_outruns_its_compactions_raises_no_alarm() {
    let mut world = World::start(Config { quota_bytes: 50_000, ..config() });
    for _ in 0..20 {
        world.ask(put(10_000)).expect("there is room");
        compact(&mut world);
    }
    world.crash_to_first_write();
    let early = world.propose(put(10_000));
    world.settle();
    assert!(matches!(world.replies[&early], Ok(Reply::Put(_))), "{:?}", world.replies[&early]);
    assert_eq!(**world.node.view().alarms, []);
}

#[test]
fn a_replay_through_a_full_store_raises_no_alarm_again() {
    let mut world = World::start(Config { quota_bytes: 50_000, ..config() });
    // All are proposed before the first is applied, so the store grows beyond its quota.
    for _ in 0..10 {
        world.propose(put(10_000));
    }
    world.settle();
    assert_eq!(**world.node.view().alarms, [(ME, AlarmKind::NoSpace)]);
    compact(&mut world);
    world.ask(alarm(AlarmAction::Deactivate, ME)).expect("it is disarmed");
    world.crash();
    assert_eq!(**world.node.view().alarms, []);
}

#[test]
fn a_store_that_is_above_a_lowered_quota_raises_the_alarm_after_its_replay() {
    let mut world = World::start(config());
    for _ in 0..10 {
        world.ask(put(10_000)).expect("there is room");
    }
    world.config.quota_bytes = 50_000;
    world.crash();
    assert_eq!(**world.node.view().alarms, [(ME, AlarmKind::NoSpace)]);
}

#[test]
fn a_replay_issues_no_token() {
    let mut world = World::start(config());
    let (user, role) = (String::from(ROOT), String::from(ROOT));
    let hash = Some(Bytes::from_static(b"hash"));
    let login = auth(Request::Authenticate { user: user.clone(), prefix: "abc".into() });
    for command in [
        auth(Request::AddUser { user: user.clone(), hash, no_password: false }),
        auth(Request::GrantRole { user, role }),
        auth(Request::Enable),
        login.clone(),
    ] {
        world.ask(command).expect("root logs in");
    }
    let issued = |world: &World| {
        world.tokens.iter().filter(|token| matches!(token, Token::Issued { .. })).count()
    };
    assert_eq!(issued(&world), 1);
    world.crash();
    assert_eq!(issued(&world), 1);
    world.ask(login).expect("root logs in again");
    assert_eq!(issued(&world), 2);
}

#[test]
fn a_learner_is_refused_or_taken_for_good_whatever_flag_or_tool_reads_the_log() {
    for (first, later) in [(1, 2), (2, 1)] {
        let mut world = World::start(Config { learners_max: first, ..config() });
        change(&mut world, ChangeStep::AddLearner(NodeId(2))).expect("one is allowed");
        let second = change(&mut world, ChangeStep::AddLearner(NodeId(3)));
        assert_eq!(second.err(), (first == 1).then_some(Refusal::TooManyLearners));
        let members = world.node.view().cluster;
        world.config.learners_max = later;
        world.crash();
        assert_eq!(world.node.view().cluster, members);
        let boot = Boot { hard: world.hard, entries: world.log.clone(), ..Boot::default() };
        assert_eq!(still(ME, members.id, boot).cluster, members);
    }
}

/// The entries of etcd and of released versions do not state the limit.
#[test]
fn a_learner_that_the_own_flag_has_decided_on_is_in_a_checkpoint_at_once() {
    let mut world = World::start(config());
    let steps = vec![ChangeStep::AddLearner(NodeId(2))];
    let change = Arc::new(Change { steps, ..Change::default() });
    let last = world.log.last().expect("there are entries");
    let (term, index) = (last.term, last.index.next());
    world.log.push(Entry { term, index, payload: Payload::Change { bytes: Bytes::new(), change } });
    assert!(world.checkpoint.is_none());
    world.crash();
    assert!(world.checkpoint.is_some_and(|checkpoint| checkpoint.index >= index));
}

#[test]
fn the_leader_disarms_the_alarms_of_members_that_do_not_exist() {
    let mut world = World::start(config());
    let (learner, stranger) = (NodeId(2), NodeId(3));
    let alarmed = |world: &World| -> Vec<NodeId> {
        world.node.view().alarms.iter().map(|(member, _)| *member).collect()
    };
    change(&mut world, ChangeStep::AddLearner(learner)).expect("it is added");
    for member in [NodeId::NONE, learner, stranger, ME] {
        world.ask(alarm(AlarmAction::Activate, member)).expect("it is raised");
    }
    assert_eq!(alarmed(&world), [NodeId::NONE, learner, stranger, ME]);
    world.crash();
    assert_eq!(alarmed(&world), [NodeId::NONE, learner, ME], "as after a restore");
    change(&mut world, ChangeStep::Remove(learner)).expect("it is removed");
    assert_eq!(alarmed(&world), [NodeId::NONE, ME]);
    world.ask(alarm(AlarmAction::Activate, learner)).expect("its last proposal comes late");
    assert_eq!(alarmed(&world), [NodeId::NONE, ME]);
}

#[test]
fn a_name_that_no_snapshot_holds_does_not_reach_the_log() {
    let mut world = World::start(config());
    for (bytes, refusal) in [(NAME_BYTES_MAX, None), (NAME_BYTES_MAX + 1, Some(Refusal::TooLarge))]
    {
        let name = "n".repeat(bytes);
        let user = Request::AddUser { user: name.clone(), hash: None, no_password: true };
        for request in [user, Request::AddRole { role: name }] {
            let entries = world.log.len();
            assert_eq!(world.ask(auth(request)).err(), refusal);
            assert_eq!(world.log.len() - entries, usize::from(refusal.is_none()));
        }
    }
}

#[test]
fn the_only_voter_is_not_removed_even_without_the_strict_check() {
    let mut world = World::start(Config { strict_reconfig: false, ..config() });
    assert_eq!(change(&mut world, ChangeStep::Remove(ME)), Err(Refusal::NotEnoughStarted));
}

#[test]
fn the_desired_membership_survives_a_replay_and_a_checkpoint() {
    let mut world = World::start(config());
    let desired = DesiredMembership { peers: ["http://a".into()].into() };
    let (ticket, steps) = (world.ticket(), vec![ChangeStep::AddLearner(NodeId(2))]);
    let change = Arc::new(Change { ticket, steps, ..Change::default() });
    world.step(Input::Reconfigure {
        ticket,
        bytes: with_desired_membership(&[], &desired),
        change,
    });
    world.ask(auth(Request::AddRole { role: "role".into() })).expect("it is new");
    world.crash();
    let view = world.node.view();
    assert_eq!(view.cluster.desired.as_ref(), Some(&desired));
    let stored = encode_auth(&view.auth, Some(&desired));
    assert_eq!(decode_auth(&stored), Some((Auth::clone(&view.auth), Some(desired))));
}

#[test]
fn a_recorded_chunk_gets_its_bytes_although_it_was_thinned_since() {
    let mut world = World::start(config());
    world.put("kept", 0).expect("there is room");
    for _ in 0..200 {
        world.ask(put(100)).expect("there is room");
    }
    let first = |world: &World| world.node.view().kv.chunks_from(0).next().expect("it is sealed");
    let recorded = Chunk { bytes: Default::default(), ..first(&world) };
    compact(&mut world);
    world.defragment();
    let thinned = first(&world);
    assert!(thinned.number == recorded.number && thinned.version != recorded.version);
    let input = world.node.complete(Input::Stored { mark: Mark(1), chunks: vec![recorded] });
    assert!(matches!(input, Input::Stored { chunks, .. } if chunks == [thinned]));
}
