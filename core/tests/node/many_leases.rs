//! A node with more leases than one step takes: no step is long, and the results are those of one long step.

use crate::lone_member::{SECOND, World, config};
use keel_core::command::{Command, Put};
use keel_core::limits::STEP_WORK_MAX;
use keel_core::node::Config;
use keel_core::store::auth::{Access, Denial, Identity, Permission, Request, Use};
use keel_core::store::lease::Lessor;
use keel_core::{Input, LeaseId, Order, Reply, Ticket};

const LEASES: i64 = 20_000;

fn ttl_of(id: i64) -> i64 {
    [30, 5, 600][id as usize % 3]
}

/// A leader with these leases, the first of which has this many keys.
fn with_leases(keys: usize) -> World {
    let mut world = World::start(Config { snapshot_count: u64::MAX, ..config() });
    for id in 1..=LEASES {
        world.grant(id, ttl_of(id)).expect("a new lease");
    }
    for nth in 0..keys {
        let put = Put { key: format!("{nth:05}").into(), lease: LeaseId(1), ..Put::default() };
        world.ask(Command::Put(put)).expect("a put");
    }
    world
}

/// Restarts the node, up to the step in which it begins to lead.
fn promote(world: &mut World) {
    world.crash_to_first_write();
    while !world.writing.is_empty() || world.node.can_apply() {
        let (work, applied) = (world.node.work(), world.node.status().applied);
        if world.writing.is_empty() {
            world.step(Input::Tick)
        } else {
            world.sync()
        }
        let entries = world.node.status().applied.0 - applied.0;
        assert!(world.node.work() - work <= STEP_WORK_MAX + entries);
    }
}

/// Ticks while the node has work to do, and returns the number of steps.
fn short_steps(world: &mut World) -> usize {
    let mut steps = 0;
    while world.node.deadline().is_some_and(|due| due <= world.now) {
        let work = world.node.work();
        world.step(Input::Tick);
        assert!(world.node.work() - work <= STEP_WORK_MAX);
        steps += 1;
    }
    steps
}

/// The reply to an order, which must take several steps.
fn order_in_steps(world: &mut World, order: Order, meanwhile: impl FnOnce(&mut World)) -> Reply {
    let ticket = world.ticket();
    world.step(Input::Admin { ticket, order });
    assert!(!world.replies.contains_key(&ticket));
    meanwhile(world);
    short_steps(world);
    world.replies.remove(&ticket).expect("it is answered").expect("it succeeds")
}

fn seconds_left(world: &mut World, id: i64) -> Option<i64> {
    let order = Order::TimeToLive { lease: LeaseId(id), keys: false };
    let Ok(Reply::TimeToLive(life)) = world.order(order) else { panic!("a leader answers") };
    life.map(|life| life.remaining)
}

#[test]
fn a_promotion_in_steps_spreads_the_leases_as_one_at_once_does() {
    let mut world = with_leases(0);
    promote(&mut world);
    assert!(short_steps(&mut world) > 10);

    let mut at_once = Lessor::new(1, false);
    at_once.restore(&world.node.checkpoint().leases, std::iter::empty());
    at_once.promote(world.now, world.config.election);
    for id in (1..=LEASES).step_by(97) {
        let expected = at_once.life(world.now, LeaseId(id), false).map(|life| life.remaining);
        assert_eq!(seconds_left(&mut world, id), expected, "lease {id}");
    }
    assert!(seconds_left(&mut world, LEASES - 1) > Some(ttl_of(LEASES - 1) + 5), "it is spread");
    assert_eq!(order_in_steps(&mut world, Order::Leases, |_| {}), Reply::Leases(at_once.list()));
}

#[test]
fn a_lease_that_a_slow_promotion_has_not_reached_is_renewed_revoked_and_granted() {
    let mut world = with_leases(0);
    promote(&mut world);
    let (renewed, revoked) = (LEASES - 1, LEASES - 4);
    // In one jump, this time would be a pause of the process, which does not count.
    for _ in 0..2 {
        world.now = world.now.after(world.config.election * 3 / 4);
        world.step(Input::Tick);
    }
    let ticket = world.renew(renewed);
    assert!(matches!(world.replies[&ticket], Ok(Reply::Renew { ttl: 5, .. })));
    world.propose(Command::Revoke { lease: LeaseId(revoked) });
    world.propose(Command::Grant { lease: LeaseId(revoked), ttl: 77 });
    world.settle();
    assert_eq!([renewed, revoked].map(|id| seconds_left(&mut world, id)), [Some(5), Some(77)]);
}

#[test]
fn leases_that_were_all_renewed_hide_none_that_has_expired() {
    let mut world = with_leases(0);
    world.pass(SECOND * 9 / 2);
    let forgotten = LEASES - 1;
    for id in (1..=LEASES).filter(|id| *id != forgotten) {
        world.renew(id);
    }
    world.now = world.now.after(SECOND / 2);
    assert!(short_steps(&mut world) > 10);
    world.settle();
    assert_eq!(seconds_left(&mut world, forgotten), None);
    assert_eq!(world.node.checkpoint().leases.len(), LEASES as usize - 1);
}

#[test]
fn a_state_has_the_leases_of_its_moment() {
    let mut world = with_leases(0);
    let before = world.node.checkpoint();
    let revoke = |world: &mut World| {
        world.propose(Command::Revoke { lease: LeaseId(LEASES) });
        world.sync();
        assert!(world.node.status().applied > before.index);
    };
    let Reply::Export(state) = order_in_steps(&mut world, Order::Export, revoke) else { panic!() };
    assert!(state.index == before.index && state.leases == before.leases);

    assert_eq!(order_in_steps(&mut world, Order::Checkpoint, |_| {}), Reply::Done);
    let stored = world.checkpoint.expect("one was written");
    assert!(stored.leases == before.leases[..LEASES as usize - 1]);
}

#[test]
fn the_many_keys_of_a_lease_are_those_of_one_moment() {
    let mut world = with_leases(10_000);
    let order = Order::TimeToLive { lease: LeaseId(1), keys: true };
    let detach = |world: &mut World| {
        world.propose(Command::Put(Put { key: "09999".into(), ..Put::default() }));
        world.sync();
    };
    let Reply::TimeToLive(Some(life)) = order_in_steps(&mut world, order, detach) else { panic!() };
    assert!(life.keys.into_iter().eq((0..10_000).map(|nth| format!("{nth:05}"))));
}

#[test]
fn neither_newer_checkpoints_nor_exports_keep_a_checkpoint_from_being_written() {
    let requests: [fn(Ticket) -> Input; 2] = [
        |ticket| Input::Defragment { ticket },
        |ticket| Input::Admin { ticket, order: Order::Export },
    ];
    let mut world = with_leases(0);
    for request in requests {
        world.put("k", 0).expect("a put");
        world.checkpoint = None;
        for order in (0..50).map(|_| Order::Export).chain([Order::Checkpoint]) {
            let ticket = world.ticket();
            world.step(Input::Admin { ticket, order });
        }
        for _ in 0..10 {
            let ticket = world.ticket();
            world.step(request(ticket));
            world.step(Input::Tick);
        }
        assert!(world.checkpoint.is_some());
        world.settle();
    }
}

#[test]
fn the_permission_to_list_leases_is_checked_in_steps_up_to_the_last_key() {
    let mut world = with_leases(3000);
    let name = || String::from("reader");
    let permission =
        Permission { access: Access::Read, key: "0".into(), range_end: "02999".into() };
    let user = |user| Request::AddUser { user, hash: Some(Default::default()), no_password: true };
    for request in [
        user(name()),
        Request::AddRole { role: name() },
        Request::GrantPermission { role: name(), permission: Some(permission) },
        Request::GrantRole { user: name(), role: name() },
        user("root".into()),
        Request::GrantRole { user: "root".into(), role: "root".into() },
        Request::Enable,
    ] {
        world.ask(Command::Auth(request.into())).expect("it is in order");
    }
    let by = Some(Identity { user: name(), revision: world.node.view().auth.revision() });
    let ticket = world.ticket();
    world.step(Input::Admin { ticket, order: Order::Permit { by, what: Use::List } });
    assert!(short_steps(&mut world) > 1);
    assert_eq!(world.replies[&ticket], Err(Denial::PermissionDenied.into()));
}
