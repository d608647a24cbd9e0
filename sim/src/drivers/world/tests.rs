//! Cuts a member's power at every transition of its start.

use super::flags::first_cluster;
use super::machine::Machine;
use super::on_a_thread;
use crate::language::{Knobs, Scenario};
use keel_core::NodeId;
use keel_core::membership::autopilot::empty_state;
use keel_core::membership::startup::{StartStage, Transition, Vacancy};
use keel_core::node::begin_anew;
use keel_core::rollback::EtcdFile;
use keel_wire::files::restored_dir::RestoredFiles;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A transition in a directory with this kind of record, after the one before it in the same process.
type Edge = (Option<Transition>, (&'static str, Transition));
/// Does to a directory, before a transition, what no action of a scenario can.
type Meddle = fn(&Machine, Transition);

/// The transitions of a start, by the record that the directory has before them.
const TRANSITIONS: [(&str, &str); 7] = [
    ("none", "inspect read import ask survey record run"),
    ("vacant", "inspect survey record read"),
    ("place", "inspect ask survey record"),
    ("void", "inspect record quarantine install"),
    ("recovering", "inspect quarantine record unquarantine"),
    ("recovering, void", "inspect install record discard"),
    ("other", "inspect read survey record"),
];

const WORLD: &str = "miniature 1\nclients 1\nwatchers 0";
const AUTOPILOT: &str = "level autopilot\nminiature 1\nmay-lose-writes 1";

/// The level, the seconds of the run, and its other lines. All members are started again at its end.
const STORIES: [(&str, u64, &str, Meddle); 9] = [
    (WORLD, 6, "at 3s wipe-disk n2\nat 3s kill n3\nat 3s start n2", |_, _| {}),
    (WORLD, 4, "members 1\nrollback 1000\nat 1s start n1\nat 2s kill n1", let_etcd_run),
    (AUTOPILOT, 8, "at 7s wipe-disk n2", |_, _| {}),
    // Under a leader without the autopilot, a member replaces its id itself.
    (
        AUTOPILOT,
        16,
        "at 6s toggle-autopilot n1\nat 6s toggle-autopilot n3\nat 9s wipe-disk n2\nat 11s start n2\nat 13s start n2",
        |_, _| {},
    ),
    (AUTOPILOT, 6, "at 5s kill n2", put_files_back),
    (AUTOPILOT, 7, "archive 1s\nat 6s wipe-disk all", |_, _| {}),
    (AUTOPILOT, 6, "members 2\nat 5s wipe-disk n2", |_, _| {}),
    (AUTOPILOT, 22, "at 5s kill n2\nat 5s kill n3\nat 9s recover\nat 17s start n2", |_, _| {}),
    // A replaced member returns to a single voter, and records its fence.
    (
        AUTOPILOT,
        18,
        "at 5s copy-disk n3\nat 6s wipe-disk n3\nat 6s start n3\nat 13s kill n1\nat 13s revert-disk n3\nat 13s start n3",
        |_, _| {},
    ),
];

fn let_etcd_run(machine: &Machine, transition: Transition) {
    if transition == "inspect" {
        machine.device.borrow().etcds.forget_import();
        // With this mark and no peers, the first start is refused.
        machine.unsettled.set(machine.boots.get() == 1);
    }
}

/// As if an operator had copied the files into a vacant directory.
fn put_files_back(machine: &Machine, transition: Transition) {
    if transition == "inspect" && machine.has_log() {
        let vacancy = Vacancy { has_served: true, ..Vacancy::new(NodeId(1)) };
        let mut device = machine.device.borrow_mut();
        device.note = device.note.take().or(StartStage::Vacant(vacancy).encode());
    }
}

fn kind_of_record(machine: &Machine) -> &'static str {
    match StartStage::decode(machine.device.borrow().note.as_deref(), false) {
        Some(StartStage::Settled) => "none",
        Some(StartStage::Vacant(Vacancy { has_void_files: true, .. })) => "void",
        Some(StartStage::Vacant(Vacancy { place: Some(_), .. })) => "place",
        Some(StartStage::Vacant(_)) => "vacant",
        Some(StartStage::Recovering { has_void_files: false }) => "recovering",
        Some(StartStage::Recovering { has_void_files: true }) => "recovering, void",
        _ => "other",
    }
}

/// Runs a scenario, and kills each member that gets to an edge at which none was killed before.
fn run_with_kills(
    scenario: &Scenario,
    meddle: Meddle,
    killed: Arc<Mutex<BTreeSet<Edge>>>,
) -> usize {
    let mut last = BTreeMap::new();
    let probe = move |machine: &Machine, transition: Transition| {
        meddle(machine, transition);
        let before = last.insert((machine.at, machine.boots.get()), transition);
        killed
            .lock()
            .expect("no panic holds it")
            .insert((before, (kind_of_record(machine), transition)))
    };
    let (report, _) = on_a_thread(scenario, None, false, |world| {
        world.context.start_probe.replace(Some(Box::new(probe)));
    });
    assert_eq!(report.violation, None, "{}", report.event_log.join("\n"));
    report.event_log.iter().filter(|line| line.ends_with("loses its power")).count()
}

#[test]
#[ignore = "slow"]
fn a_member_survives_a_kill_at_every_transition_of_its_start() {
    let (killed, mut deaths) = (Arc::default(), 0);
    for (level, seconds, lines, meddle) in STORIES {
        let text =
            format!("{level}\ntick 50ms\nthink 500ms\nrun {seconds}s\n{lines}\nat 0s start all");
        let scenario = Scenario::parse(&text).expect("it is a scenario");
        // After a kill a member takes another path, so the rest of the first one needs another run.
        while let more @ 1.. = run_with_kills(&scenario, meddle, Arc::clone(&killed)) {
            deaths += more;
        }
    }
    let killed = killed.lock().expect("no panic holds it");
    assert_eq!(deaths, killed.len(), "each kill has ended a process");
    let all =
        TRANSITIONS.iter().flat_map(|(record, names)| names.split(' ').map(|it| (*record, it)));
    let missed: Vec<_> = all.filter(|it| !killed.iter().any(|(_, hit)| hit == it)).collect();
    assert_eq!(missed, [], "no member was killed there");
}

/// Gives a machine the files that a restore writes.
fn restore(machine: &Machine, knobs: &Knobs) {
    let (write, state) = begin_anew(&empty_state(), first_cluster(knobs));
    let RestoredFiles { mut database, others } =
        RestoredFiles::of(&state, machine.id.get(), write.hard.expect("it has one"));
    let database = (EtcdFile::Database, database.next_piece(1 << 20).expect("it is intact"));
    let files = machine.device.borrow().etcds.open(Duration::ZERO);
    for (file, bytes) in others.into_iter().chain([database]) {
        let written = files.create(file, 0).and_then(|()| files.write(file, 0, &bytes));
        written.and_then(|()| files.sync(file)).and_then(|()| files.publish(file)).expect("room");
    }
}

#[test]
fn a_restored_member_ends_up_without_rollback_mode_wherever_its_power_fails() {
    let lines =
        "members 1\nrollback 0\ntick 50ms\nthink 500ms\nrun 4s\nat 1s start n1\nat 3s kill n1";
    let scenario = Scenario::parse(&format!("{WORLD}\n{lines}")).expect("it is a scenario");
    let cuts: [fn(&Machine, u64); 2] = [
        |machine, nth| machine.device.borrow().etcds.lose_power_in(nth),
        |machine, nth| machine.power_loss_in.set(Some(nth)),
    ];
    for (cut, nth) in cuts.into_iter().flat_map(|cut| (1..=20).map(move |nth| (cut, nth))) {
        let (knobs, found) = (scenario.knobs.clone(), Arc::new(Mutex::new(Vec::new())));
        let at_last_start = Arc::clone(&found);
        let probe = move |machine: &Machine, transition: Transition| {
            if transition == "inspect" {
                if machine.boots.get() == 1 {
                    restore(machine, &knobs);
                    cut(machine, nth);
                }
                let files = machine.device.borrow().etcds.contents().into_keys().collect();
                *at_last_start.lock().expect("no panic holds it") = files;
            }
            false
        };
        let (report, _) = on_a_thread(&scenario, None, false, |world| {
            world.context.start_probe.replace(Some(Box::new(probe)));
        });
        let log = report.event_log.join("\n");
        assert_eq!(report.violation, None, "{nth}: {log}");
        assert!(nth > 15 || log.contains("loses its power"), "{nth}: {log}");
        assert_eq!(*found.lock().expect("no panic holds it"), [], "{nth}: {log}");
    }
}
