//! Whole servers in the simulated world: determinism first, then the servers' behavior.

use keel_core::raft::{Body, Message};
use keel_sim::Scenario;
use keel_sim::internal::{Delivery, Leak, MessageContent, Role, SentMessage, run_twice};
use keel_sim::scenario::{CoveragePoint, Level};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// A short run with many kinds of faults.
const PLAN: &str = "level world\nseed 7\nwatchers 2\nleases 100\ncheckpoint 20\ncatch-up 5\n\
                    segment 16384\nrun 6s\nat 2s cut leader from others\nat 2500ms compact\n\
                    at 3s heal\nat 4s kill leader\nat 4500ms power-off follower\nat 5s start all\n";

fn miniature(text: &str) -> Scenario {
    Scenario::parse(&format!("level world\nminiature 1\n{text}")).expect(text)
}

/// Three servers form a cluster, serve gRPC, and have equal states at the end: the verdict includes
/// the hashes of their whole histories.
#[test]
fn three_servers_serve_and_hold_the_same() {
    let report = miniature("run 3s\n").run();
    assert_eq!(report.violation, None, "{:#?}", report.event_log);
    assert!(report.reached_points.times(CoveragePoint::Elected) > 0);
    let outcome = report.event_log.iter().rev().nth(1).expect("it tells how much was asked");
    assert!(outcome.contains("operations") && !outcome.contains(" 0 of them"), "{outcome}");
}

/// The power fails at one operation after the other, while a lone member opens the way back, writes its first
/// entries and renews etcd's database.
#[test]
#[ignore = "slow"]
fn rollback_survives_a_power_failure_at_every_step() {
    for nth in 1..=48 {
        let text = format!(
            "seed {nth}\nmembers 1\nclients 1\nwatchers 0\nrollback 1000\nrun 400ms\n\
             at 0s power-off n1 at-disk-operation {nth}\nat 200ms start n1\n"
        );
        let report = miniature(&text).run();
        assert_eq!(report.violation, None, "{:#?}", report.event_log);
        assert!(report.reached_points.times(CoveragePoint::PowerLostAtWork) > 0, "{nth}");
    }
}

/// The events of a lone member in rollback mode, in a run that keeps all invariants.
fn events_in_rollback(text: &str) -> String {
    let knobs =
        "miniature 1; members 1; clients 2; watchers 0; leases 0; rollback 1000; segment 16KiB";
    let report =
        Scenario::parse(&format!("{knobs}; {text}").replace("; ", "\n")).expect(text).run();
    assert_eq!(report.violation, None, "{text}: {:#?}", report.event_log);
    report.event_log.join("\n")
}

/// A stop resumes rollback at once, and writes the final database.
#[test]
#[ignore = "slow"]
fn suspension_and_the_final_database_survive_a_power_failure_at_every_step() {
    for nth in 1..=20 {
        for steps in [
            "at 400ms fill-disk n1",
            "at 400ms stop n1",
            "at 200ms fill-disk n1; at 390ms free-disk n1; at 400ms stop n1",
        ] {
            let power = format!("at 400ms power-off n1 at-disk-operation {nth}");
            events_in_rollback(&format!("seed {nth}; think 100ms; run 700ms; {steps}; {power}"));
        }
    }
}

#[test]
fn rollback_resumes_only_when_room_lasts() {
    let events = events_in_rollback(
        "think 300ms; run 13s; at 1s fill-disk n1; at 2s free-disk n1; at 5s fill-disk n1; at 6s free-disk n1",
    );
    let count = |words| events.matches(words).count();
    assert_eq!((count("suspends rollback"), count("resumes rollback")), (1, 1), "{events}");
}

/// Runs the same plan in two processes and compares the transferred bytes: if they differ, no other
/// result is reliable.
#[test]
fn equal_plans_give_equal_bytes_in_two_processes() {
    let path = std::env::temp_dir().join(format!("keel-world-{}.plan", std::process::id()));
    fs::write(&path, format!("miniature 1\n{PLAN}")).expect("a file can be written");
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
    let here = miniature(PLAN).run();
    assert!(first.contains(&format!("trace {:016x}", here.trace)), "another run went before it");
}

/// A server that reads the machine's date or entropy is detected: two runs of one plan differ.
#[test]
fn who_asks_the_machine_is_seen() {
    let scenario = miniature("clients 1\nrun 2s\n");
    assert_eq!(run_twice(&scenario, None).violation, None);
    for leak in [Leak::Date, Leak::Chance] {
        let broken = run_twice(&scenario, Some(leak)).violation.expect("they differ");
        assert_eq!(broken.invariant, "determinism", "{leak:?}");
    }
}

#[test]
fn a_film_shows_who_leads_and_what_was_asked() {
    let (report, film) = miniature("run 2s\n").run_with_timeline();
    assert_eq!(report.violation, None);
    assert!(film.member_states.iter().any(|stand| stand.role == Role::Leads));
    let answered = film.operations.iter().filter(|one| one.end.is_some()).count();
    assert!(answered > 10 && film.reached.len() >= answered);
}

/// Messages between members are decoded from their connections, which does not change the run.
#[test]
fn a_film_shows_what_members_say_and_what_is_lost_of_it() {
    let scenario = miniature("run 4s\nat 2s power-off follower\nat 3s start all\n");
    let (report, film) = scenario.run_with_timeline();
    assert_eq!((report.violation, report.trace), (None, scenario.run().trace));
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
    let elections = |text: &str| miniature(text).run().reached_points.times(CoveragePoint::Elected);
    assert_eq!(elections("run 5s\n"), 1);
    assert!(elections("run 5s\nat 2s pause leader 2500ms\n") > 1);
}

/// A scenario with a light load, from statements that semicolons separate.
fn light(text: &str) -> Scenario {
    let text = format!("miniature 1; watchers 0; think 200ms; timeout 500ms; {text}");
    Scenario::parse(&text.replace("; ", "\n")).expect(&text)
}

/// Each fault on all members stops writes, and only until the action that ends it.
#[test]
#[ignore = "slow"]
fn gray_faults_begin_and_end() {
    for (fault, end) in [
        ("hang-disk all", "fix-disk all"),
        ("throttle-cpu all 1ms of 9s", "unthrottle-cpu all"),
        ("lose-packets all and all 100%", "heal"),
        ("lose-large-packets all and all", "reconnect all and all"),
        ("limit-bandwidth all and all 1000", "heal"),
        ("delay all and all 2s", "heal"),
        ("limit-disk all 1KiB", "free-disk all; at 5s start all"),
    ] {
        let load = "members 2; run 12s; value-size 4000; segment 16KiB";
        let report = light(&format!("{load}; at 2s {fault}; at 5s {end}")).run();
        let gap = report.availability.longest_gap.as_millis();
        assert!(report.violation.is_none() && (1500..9000).contains(&gap), "{fault}: {report:#?}");
    }
}

#[test]
fn a_server_that_is_short_of_something_serves_less() {
    let serves_all = |limit: &str| {
        let seen =
            light(&format!("members 1; run 3s; value-size 32KiB; {limit}")).run().availability;
        seen.served == seen.calls
    };
    assert!(serves_all("rollback 100%; at 1s limit-disk n1 3MiB"), "rollback gives way");
    for limit in ["quota 100KiB", "memory 16KiB", "at 1s limit-disk n1 512KiB"] {
        assert!(!serves_all(limit), "{limit}");
    }
}

/// Otherwise the twin runs would pass on a disk that has room for everything.
#[test]
#[ignore = "slow"]
fn holders_of_disk_space_have_to_give_way() {
    let events: String = (1..=6)
        .flat_map(|nth| Scenario::random(Level::World, 16 * nth - 2).run().event_log)
        .collect();
    for line in [
        "the archive gives up a checkpoint",
        "ended unfinished snapshots and lists",
        "a recording gives way",
        "deleted a quarantined copy",
    ] {
        assert!(events.contains(line), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn the_copy_that_a_repair_has_left_stays_until_its_room_is_needed() {
    let repair = include_str!("../scenarios/world/damage_is_found_at_a_start.txt");
    for (fault, is_deleted) in
        [("", false), ("at 12s limit-disk n1 1KiB\nat 13s free-disk n1", true)]
    {
        let report = Scenario::parse(&format!("{repair}run 14s\n{fault}")).expect(fault).run();
        assert_eq!(report.violation, None);
        assert_eq!(
            report.event_log.concat().contains("deleted a quarantined copy"),
            is_deleted,
            "{fault}"
        );
    }
}

#[test]
fn sessions_leave_a_dead_member_and_stay_at_a_paused_one() {
    for (fault, harmed) in [("kill follower", 0), ("pause follower 9s", 1)] {
        let report = light(&format!("sessions 3; run 10s; at 3s {fault}")).run();
        let seen = (report.availability.leases_lost, report.availability.silent_watches);
        assert_eq!((report.violation, seen), (None, (harmed, harmed)), "{fault}");
    }
}

#[test]
fn an_application_may_write_anything_and_outlast_the_run() {
    let (written, report) = light("members 1; run 1s").run_application(async |cluster| {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let grant = pb::LeaseGrantRequest { id: 77, ttl: 3600 };
        pb::lease_client::LeaseClient::new(cluster.channel()).lease_grant(grant).await?;
        let put = pb::PutRequest {
            key: "k0".into(),
            value: vec![0xff].into(),
            lease: 77,
            ..Default::default()
        };
        let endpoint = tonic::transport::Endpoint::from_static("http://n1:2379");
        pb::kv_client::KvClient::new(cluster.connect(endpoint)).put(put).await
    });
    written.expect("the cluster serves");
    assert_eq!(report.violation, None);
}

#[test]
#[should_panic(expected = "the application spins")]
fn a_busy_loop_of_an_application_fails_its_test() {
    light("members 1").run_application(async |_| {
        let timer = tokio::spawn(tokio::time::sleep(Duration::from_secs(1)));
        while !timer.is_finished() {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
#[should_panic(expected = "seed 1: assertion: a bug")]
fn a_panic_in_any_task_of_an_application_fails_its_test() {
    light("members 1")
        .run_application(async |_| drop(tokio::spawn(async { panic!("a bug") }).await));
}

#[test]
fn a_repair_that_lacks_room_waits_until_it_has_more() {
    let lines = "level world\nminiature 1\nrun 16s\nat 3s wipe-disk n2\nat 3s limit-disk n2 16KiB\n\
                 at 4s start n2\nat 12s free-disk n2\n";
    let report = Scenario::parse(lines).expect("it is valid").run();
    let events = report.event_log.join("\n");
    assert_eq!(report.violation, None);
    assert_eq!(events.matches("n2 waits for disk space").count(), 1, "{events}");
    assert!(events.contains("n2 joins under a new id") && !events.contains("n2 ends"), "{events}");
}
