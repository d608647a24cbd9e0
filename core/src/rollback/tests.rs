//! The plans of the way back, step by step.

use super::*;
use crate::basics::{Index, Instant, LeaseId, Mark, NodeId, Term, Ticket};
use crate::command::{AlarmKind, Command, Entry, HardState, Payload, Proposal, RawEntry, Write};
use crate::node::Output;
use crate::storage::disk::Lane;
use crate::store::auth::Request;
use crate::store::mvcc::Store;
use crate::store::{Checkpoint, Cluster, Restored, View};
use alloc::sync::Arc;
use core::time::Duration;
use std::format;
use std::prelude::v1::*;

fn state(index: u64, term: u64, lineage: u64) -> Arc<Checkpoint> {
    let (leases, alarms, cluster, auth, config) = Default::default();
    let (index, term, store) = (Index(index), Term(term), Store::new());
    let state = Restored { index, term, store, leases, alarms, cluster, auth, config }.checkpoint();
    Arc::new(Checkpoint { lineage, ..state })
}

fn view(index: u64) -> View {
    let Checkpoint { kv, index, term, alarms, cluster, auth, .. } =
        Arc::unwrap_or_clone(state(index, 1, 0));
    View { kv, index, term, alarms, cluster, auth }
}

fn write(mark: u64, term: u64, commit: u64, indexes: core::ops::RangeInclusive<u64>) -> Output {
    let term = Term(term);
    let entries = indexes.map(|index| Entry { term, index: Index(index), payload: Payload::Empty });
    let hard = Some(HardState { term, vote: NodeId(1), commit: Index(commit) });
    Output::Persist {
        mark: Mark(mark),
        write: Write { hard, cut_from: None, entries: entries.collect() },
    }
}

fn planner(options: RollbackOptions) -> RollbackPlanner {
    RollbackPlanner::new(options, opening(state(0, 0, 0), HardState::default(), &[]).1)
}

/// Carries out all plans. Returns them, and what they make durable and release, in words.
fn run(planner: &mut RollbackPlanner) -> Vec<String> {
    let record = |record: &EtcdRecord| match record {
        EtcdRecord::Entry(entry) => format!("e{}", entry.index.0),
        EtcdRecord::State(hard) => format!("t{}c{}", hard.term.0, hard.commit.0),
        EtcdRecord::Snapshot { index, .. } => format!("s{}", index.0),
    };
    let records = |all: &[EtcdRecord]| all.iter().map(record).collect::<Vec<_>>().join(" ");
    let file = |file: &EtcdFile| match file {
        EtcdFile::Log { sequence, index } => format!("log {sequence}-{}", index.0),
        EtcdFile::Snap { index, .. } => format!("snap {}", index.0),
        other => format!("{other:?}"),
    };
    let mut lines = Vec::new();
    loop {
        lines.extend(core::iter::from_fn(|| planner.release()).map(|output| match output {
            Output::Persist { mark, .. } => format!("release write {}", mark.0),
            _ => String::from("release checkpoint"),
        }));
        let next = [Lane::Log, Lane::Bulk].into_iter().find_map(|it| Some((it, planner.poll(it)?)));
        let Some((lane, ops)) = next else { return lines };
        lines.extend(ops.iter().map(|op| match op {
            EtcdOp::BeginLog(log, all) => format!("begin {}: {}", file(log), records(all)),
            EtcdOp::Append(all) => format!("append {}", records(all)),
            EtcdOp::WriteDatabase(state) => format!("write database {}", state.index.0),
            EtcdOp::UseDatabase(index) => format!("use database {}", index.0),
            EtcdOp::Remove(it) => format!("remove {}", file(it)),
        }));
        lines.extend(planner.done(lane).map(|mark| format!("durable {}", mark.0)));
    }
}

#[test]
fn the_members_own_files_get_only_what_etcds_have() {
    let mut planner = planner(RollbackOptions::default());
    planner.queue(write(1, 2, 0, 1..=2));
    planner.queue(write(2, 2, 2, 3..=3));
    planner.queue(Output::Store { mark: Mark(1), checkpoint: state(2, 2, 0) });
    assert!(planner.release().is_none());
    let released = ["release write 1", "release write 2", "release checkpoint"];
    assert_eq!(
        run(&mut planner),
        [&["append t2c0 e1 e2 e3 t2c2", "durable 2"], &released[..]].concat()
    );
}

#[test]
fn a_store_that_shrinks_does_not_wait_as_long_as_a_large_one() {
    let mut planner = planner(RollbackOptions::default());
    planner.queue(write(1, 1, 1, 1..=1));
    run(&mut planner);
    for (second, age_max, is_due) in
        [(0, 2000, false), (10, 5, false), (14, 5, false), (15, 5, true)]
    {
        planner.options.age_max = Duration::from_secs(age_max);
        planner.tick(Instant(0).after(Duration::from_secs(second)), Index(1));
        assert_eq!(planner.wants_database(&view(1)), is_due, "after {second} s");
    }
}

#[test]
fn a_received_snapshot_begins_a_file_and_holds_back_what_follows() {
    let mut planner = planner(RollbackOptions::default());
    planner.queue(write(1, 2, 1, 1..=9));
    run(&mut planner);
    planner.queue(Output::Store { mark: Mark(1), checkpoint: state(7, 3, 1) });
    planner.queue(write(2, 3, 7, 8..=8));
    let expected = [
        "write database 7",
        "begin log 1-7: t3c7 s7",
        "release checkpoint",
        "append t3c7 e8 t3c7",
        "durable 2",
        "release write 2",
        "use database 7",
        "remove log 0-0",
    ];
    assert_eq!(run(&mut planner), expected);
}

#[test]
fn a_new_database_follows_the_log_and_frees_the_files_before_it() {
    let mut planner = planner(RollbackOptions { file_bytes: 200, ..RollbackOptions::default() });
    planner.queue(write(1, 1, 0, 1..=5));
    run(&mut planner);
    planner.queue(write(2, 1, 5, 6..=7));
    planner.write_database(state(6, 1, 0));
    let expected = [
        "begin log 1-6: t1c0",
        "append e6 e7 t1c5",
        "durable 2",
        "release write 2",
        "write database 6",
        "append t1c6 s6",
        "use database 6",
        "remove log 0-0",
    ];
    assert_eq!(run(&mut planner), expected);
}

/// etcd would take the entries 5 to 9 of term 1 for the log after the database.
#[test]
fn a_database_at_the_end_of_the_log_leaves_replaced_entries_behind() {
    let mut planner = planner(RollbackOptions::default());
    planner.queue(write(1, 1, 2, 1..=9));
    planner.queue(write(2, 2, 4, 3..=4));
    run(&mut planner);
    planner.write_database(state(4, 2, 0));
    let expected =
        ["write database 4", "begin log 1-4: t2c4 s4", "use database 4", "remove log 0-0"];
    assert_eq!(run(&mut planner), expected);
}

#[test]
fn later_databases_need_no_new_file_and_may_keep_the_old_ones() {
    let mut planner = planner(RollbackOptions::default());
    planner.keeps_logs = true;
    let rounds = [
        (1, 1..=2, "begin log 1-2: t1c2 s2"),
        (1, 3..=4, "append t1c4 s4"),
        (2, 5..=6, "begin log 2-6: t2c6 s6"),
    ];
    for (term, indexes, record) in rounds {
        if term == 2 {
            planner.queue(write(5, 1, 4, 5..=9));
        }
        let last = *indexes.end();
        planner.queue(write(last, term, last, indexes));
        run(&mut planner);
        planner.write_database(state(last, term, 0));
        let steps = run(&mut planner);
        assert_eq!(steps[1], record);
        assert!(!steps.iter().any(|step| step.starts_with("remove log")), "{steps:?}");
    }
}

/// A login with this prefix of a simple token.
fn login(index: u64, prefix: &str) -> Entry {
    let request = Request::Authenticate { user: "ann".into(), prefix: prefix.into() };
    let command = Arc::new(Command::Auth(Box::new(request)));
    let login = Proposal { bytes: "login".into(), ticket: Ticket(1), command, by: None };
    Entry { term: Term(1), index: Index(index), payload: Payload::Command(login) }
}

#[test]
fn a_login_with_a_simple_token_is_void_and_still_the_same_entry() {
    let entries = [login(1, "secret"), login(2, "")];
    let (ops, _) = opening(state(0, 0, 0), HardState::default(), &entries);
    let EtcdOp::BeginLog(_, records) = &ops[1] else { unreachable!("the log comes second") };
    let [_, EtcdRecord::Entry(void), EtcdRecord::Entry(jwt), _] = &records[..] else {
        unreachable!("{records:?}")
    };
    let own = RawEntry::from(&entries[0]);
    assert_eq!((before_voiding(void), jwt), (Some(own.clone()), &RawEntry::from(&entries[1])));
    assert!(super::login::is_same_entry(&own, void) && super::login::is_same_entry(void, &own));
    assert!(!super::login::is_same_entry(&RawEntry { term: Term(2), ..own }, void));
}

#[test]
fn an_idle_log_gets_the_commit_index() {
    let mut planner = planner(RollbackOptions::default());
    planner.queue(write(1, 1, 0, 1..=5));
    run(&mut planner);
    let due = planner.tick(Instant(0), Index(5)).expect("something is due");
    assert!(run(&mut planner).is_empty());
    planner.tick(due, Index(5));
    assert_eq!(run(&mut planner), ["append t1c5"]);
}

#[test]
fn the_commit_of_a_membership_change_does_not_wait_for_an_idle_log() {
    let mut running = planner(RollbackOptions::default());
    let payload = Payload::Change { bytes: Default::default(), change: Arc::default() };
    let entries = std::vec![Entry { term: Term(1), index: Index(5), payload }];
    running.queue(write(1, 1, 0, 1..=4));
    running.queue(Output::Persist { mark: Mark(2), write: Write { entries, ..Write::default() } });
    run(&mut running);
    let restarted = RollbackPlanner::new(RollbackOptions::default(), running.end.clone());
    for mut planner in [running, restarted] {
        planner.tick(Instant(0), Index(4));
        assert!(run(&mut planner).is_empty());
        planner.tick(Instant(0), Index(5));
        assert_eq!(run(&mut planner), ["append t1c5"]);
    }
}

#[test]
fn the_database_is_due_by_bytes_entries_age_and_members() {
    let usual = RollbackOptions::default();
    let minute = Duration::from_secs(60);
    let other = Arc::new(Cluster { version: "3.6.0".into(), ..Cluster::default() });
    let piloted = Arc::new(Cluster { desired: Some(Default::default()), ..Cluster::default() });
    for (why, options, waits, cluster, is_due) in [
        ("nothing", usual.clone(), 29 * minute, None, false),
        ("age", usual.clone(), 30 * minute, None, true),
        ("entries", RollbackOptions { entries_max: 500, ..usual.clone() }, minute, None, true),
        ("bytes", RollbackOptions { file_bytes: 1, ..usual.clone() }, minute, None, true),
        ("version", usual.clone(), minute, Some(other), true),
        ("desired membership", usual.clone(), minute, Some(piloted), false),
    ] {
        let mut planner = planner(options);
        planner.queue(write(1, 1, 500, 1..=500));
        run(&mut planner);
        let view = View { cluster: cluster.unwrap_or_default(), ..view(500) };
        planner.tick(Instant(0), view.index);
        planner.tick(Instant(0).after(waits), view.index);
        assert_eq!(planner.wants_database(&view), is_due, "{why}");
        planner.postpone();
        assert!(!planner.wants_database(&view), "{why}");
    }
}

#[test]
fn the_database_is_due_before_etcd_would_have_to_sync_for_thousands_of_leases() {
    for (count, is_due) in [(1000, false), (2000, true)] {
        let (mut planner, mut output) =
            (planner(RollbackOptions::default()), write(1, 1, count, 1..=count));
        let Output::Persist { write, .. } = &mut output else { unreachable!("it is a write") };
        let command = Arc::new(Command::Revoke { lease: LeaseId(1) });
        let revocation =
            Proposal { bytes: Default::default(), ticket: Ticket(1), command, by: None };
        write.entries.iter_mut().for_each(|it| it.payload = Payload::Command(revocation.clone()));
        planner.queue(output);
        run(&mut planner);
        assert_eq!(planner.wants_database(&view(count)), is_due, "after {count}");
    }
}

#[test]
fn the_database_is_due_when_the_alarms_change() {
    let alarms = Arc::new([(NodeId(1), AlarmKind::NoSpace)].into());
    assert!(planner(RollbackOptions::default()).wants_database(&View { alarms, ..view(500) }));
}
