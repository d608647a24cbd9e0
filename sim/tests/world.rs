//! Whole servers in the simulated world: determinism first, then the servers' behavior.

use keel_core::raft::{Body, Message};
use keel_sim::coverage::CoveragePoint;
use keel_sim::explore::explore;
use keel_sim::plan::{Level, Plan};
use keel_sim::walk::{Delivery, MessageContent, SentMessage};
use keel_sim::world::{Leak, world_filmed, world_twice};
use keel_sim::{scenario, world};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

/// A short run with many kinds of faults.
const PLAN: &str = "level world\nseed 7\nwatchers 2\nleases 100\ncheckpoint 20\ncatch-up 5\n\
                    segment 16384\nrun 6s\nat 2s cut leader from others\nat 2500ms compact\n\
                    at 3s heal\nat 4s kill leader\nat 4500ms power-off follower\nat 5s start all\n";

fn plan(text: &str) -> Plan {
    let (plan, _) = Plan::parse(text).expect("it is clear");
    assert_eq!(plan.level, Level::World);
    plan
}

/// Three servers form a cluster, serve gRPC, and have equal states at the end: the verdict includes
/// the hashes of their whole histories.
#[test]
fn three_servers_serve_and_hold_the_same() {
    let verdict = world(&plan("level world\nrun 3s\n"));
    assert_eq!(verdict.violation, None, "{:#?}", verdict.event_log);
    assert!(verdict.reached_points.times(CoveragePoint::Elected) > 0);
    let outcome = verdict.event_log.iter().rev().nth(1).expect("it tells how much was asked");
    assert!(outcome.contains("operations") && !outcome.contains(" 0 of them"), "{outcome}");
}

/// The power fails at one operation after the other, while a lone member opens the way back, writes its first
/// entries and renews etcd's database.
#[test]
fn the_way_back_survives_a_power_failure_at_every_step() {
    for nth in 1..=48 {
        let text = format!(
            "level world\nseed {nth}\nmembers 1\nclients 1\nwatchers 0\nway-back 1000\nrun 400ms\n\
             at 0s trip n1 {nth}\nat 200ms start n1\n"
        );
        let verdict = world(&plan(&text));
        assert_eq!(verdict.violation, None, "{:#?}", verdict.event_log);
        assert!(verdict.reached_points.times(CoveragePoint::PowerLostAtWork) > 0, "{nth}");
    }
}

/// Runs the same plan in two processes and compares the transferred bytes: if they differ, no other
/// result is reliable.
#[test]
fn equal_plans_give_equal_bytes_in_two_processes() {
    let path = std::env::temp_dir().join(format!("keel-world-{}.plan", std::process::id()));
    fs::write(&path, PLAN).expect("a file can be written");
    let run = || {
        let program =
            Command::new(env!("CARGO_BIN_EXE_keel-sim")).arg("replay").arg(&path).output();
        let output = program.expect("the simulator can be started");
        String::from_utf8(output.stdout).expect("it prints text")
    };
    let first = run();
    assert!(first.contains("trace "), "{first}");
    assert_eq!(first, run());
    fs::remove_file(&path).expect("the file can be removed");
    let here = world(&plan(PLAN));
    assert!(first.contains(&format!("trace {:016x}", here.trace)), "another run went before it");
}

/// A server that reads the machine's date or entropy is detected: two runs of one plan differ.
#[test]
fn who_asks_the_machine_is_seen() {
    let plan = plan("level world\nclients 1\nrun 2s\n");
    assert_eq!(world_twice(&plan, None).violation, None);
    for leak in [Leak::Date, Leak::Chance] {
        let broken = world_twice(&plan, Some(leak)).violation.expect("they differ");
        assert_eq!(broken.invariant, "determinism", "{leak:?}");
    }
}

/// Every scenario of the world level has the expected result. Two run at once, since each takes
/// seconds.
#[test]
fn stories_end_as_they_are_told() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/world");
    let entries = fs::read_dir(dir).expect("the stories are there");
    let paths: Vec<_> = entries.map(|entry| entry.expect("an entry can be read").path()).collect();
    assert!(paths.len() >= 12, "{} stories", paths.len());
    let next = AtomicUsize::new(0);
    let tell = || {
        let mut wrong = Vec::new();
        while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
            let text = fs::read_to_string(path).expect("a story can be read");
            assert!(text.starts_with("# "), "{} does not say why it is outcome", path.display());
            let outcome = scenario::run_scenario(&text)
                .unwrap_or_else(|why| panic!("{}: {why}", path.display()));
            wrong.extend(outcome.failure_reason.map(|why| format!("{}: {why}", path.display())));
        }
        wrong
    };
    let wrong = thread::scope(|scope| {
        let other = scope.spawn(tell);
        let mut wrong = tell();
        wrong.extend(other.join().expect("no story panics"));
        wrong
    });
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn seeds_are_clean() {
    for seed in 1..6 {
        let outcome = explore(Level::World, seed);
        assert_eq!(outcome.failed, None, "seed {seed}");
        assert!(!outcome.simulated_time.is_zero());
    }
}

#[test]
fn a_film_shows_who_leads_and_what_was_asked() {
    let (verdict, film) = world_filmed(&plan("level world\nrun 2s\n"));
    assert_eq!(verdict.violation, None);
    assert!(film.member_states.iter().any(|stand| stand.role == keel_sim::walk::Role::Leads));
    let answered = film.operations.iter().filter(|one| one.end.is_some()).count();
    assert!(answered > 10 && film.reached.len() >= answered);
}

/// Messages between members are decoded from their connections, which does not change the run.
#[test]
fn a_film_shows_what_members_say_and_what_is_lost_of_it() {
    let plan = plan("level world\nrun 4s\nat 2s cut leader from others\nat 3s heal\n");
    let (verdict, film) = world_filmed(&plan);
    assert_eq!((verdict.violation, verdict.trace), (None, world(&plan).trace));
    let appends = |sent: &&SentMessage| {
        matches!(&sent.what, MessageContent::Message(Message { body: Body::Append { .. }, .. }))
    };
    assert!(film.sent_messages.iter().filter(appends).count() > 10);
    let (lost, arrived): (Vec<_>, Vec<_>) =
        film.sent_messages.iter().partition(|sent| sent.fate == Delivery::Lost);
    assert!(!lost.is_empty() && lost.len() < arrived.len());
    for sent in arrived {
        assert!(
            matches!(sent.fate, Delivery::Arrives(at) if at >= sent.at) && sent.from != sent.to
        );
    }
}

#[test]
fn who_stands_still_is_overtaken() {
    let elections = |text: &str| world(&plan(text)).reached_points.times(CoveragePoint::Elected);
    assert_eq!(elections("level world\nrun 5s\n"), 1);
    assert!(elections("level world\nrun 5s\nat 2s pause leader 2500ms\n") > 1);
}
