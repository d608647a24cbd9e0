//! Made-up runs: which of them are outages, and which figures they have.

use super::*;
use crate::language::Share;
use crate::machine::membership::MembershipChange;
use std::time::Duration;

const END: Instant = Instant(60_000_000_000);

/// Whether the call to a member in a second is served.
type Serves = fn(usize, u64) -> bool;

/// A minute in which n1 leads, and each member gets a write a second, which ends after 100 ms.
fn monitor(text: &str, serves: Serves) -> Monitor {
    let scenario = Scenario::parse(&format!("miniature 1\nrun 60s\n{}", text.replace("; ", "\n")))
        .expect(text);
    let (mut monitor, machines) = (Monitor::new(&scenario), scenario.knobs.machines());
    monitor.on_election(Instant(0), 0);
    for (at, action) in &scenario.actions {
        let action = ResolvedAction::new(action, |it| it.resolve(machines, Some(0), |_| true));
        let effect = monitor.on_action(Instant(0).after(*at), &action);
        let effect = if matches!(action.action, Action::Remove(_)) {
            Effect::Awaits(Cue::Change(MembershipChange::Remove))
        } else {
            effect
        };
        monitor.on_effect(Instant(0).after(*at), &action, effect);
        // With the autopilot, the cluster bootstraps as soon as it is started.
        if at.is_zero() {
            monitor.on_steady_state(Instant(0));
        }
    }
    for (second, member) in (0..60).flat_map(|second| (0..machines).map(move |at| (second, at))) {
        let begun = Instant(0).after(Duration::from_secs(second));
        let ended = begun.after(Duration::from_millis(100));
        let code = if serves(member, second) { Code::Ok } else { Code::Unavailable };
        let call = monitor.begin_call(CallKind::Write, begun);
        monitor.end_call(call, Some(member), ended, code);
    }
    monitor
}

fn violated(text: &str, serves: Serves) -> Option<&'static str> {
    monitor(text, serves).check().err().map(|violation| violation.invariant)
}

#[test]
fn service_is_owed_while_a_majority_is_within_the_limits() {
    for (faults, is_owed) in [
        ("", true),
        ("at 3s kill n1", true),
        ("at 3s kill others", false),
        ("level autopilot; at 0s start all; at 3s rename n1", true),
        ("level autopilot; at 0s start all; at 3s rename others", false),
        ("at 3s kill others; at 20s start n2", true),
        ("at 3s kill others; at 50s start n2", false),
        ("members 5; at 3s kill n1; at 3s hang-disk n2", true),
        ("members 4; at 3s kill n1; at 3s hang-disk n2", false),
        ("at 3s slow-disk all 1200ms", true),
        ("at 3s slow-disk all 1300ms", false),
        ("segment 16KiB; at 3s slow-disk all 600ms", true),
        ("segment 16KiB; at 3s slow-disk all 700ms", false),
        ("timeout 8s; at 3s slow-disk all 3s", true),
        ("at 3s pause all 20s", true),
        ("at 3s pause all 50s", false),
        ("at 3s cut n1 from all", true),
        ("at 3s cut n1 from all; at 3s cut-one-way n2 to n3", false),
        ("at 3s lose-packets all and all 1%", true),
        ("at 3s lose-packets all and all 2%", false),
        ("at 3s throttle-cpu all 30ms of 100ms", true),
        ("at 3s throttle-cpu all 30ms of 700ms", false),
        ("at 3s limit-disk all 1GiB", true),
        ("at 3s limit-disk all 1MiB", false),
        ("at 3s limit-disk all 1GiB; at 4s free-disk all", true),
        ("at 3s limit-disk all 1MiB; at 4s free-disk all", false),
        ("at 3s fill-disk all; at 4s free-disk all; at 4s start all", true),
        ("at 3s slow-disk all 1m; at 4s fix-disk all", false),
        ("at 3s slow-disk all 20s; at 4s fix-disk all", true),
        ("at 3s fail-disk n1", true),
        ("at 3s wipe-disk n1", true),
        // Commands and repeated actions do not restart the time to recover.
        ("at 12s compact; at 24s heal; at 36s start all; at 48s move-leader n2", true),
        ("pre-vote 0; at 3s cut n1 from n2", false),
        ("at 3s remove n3", false),
    ] {
        let expected = is_owed.then_some("availability");
        assert_eq!(violated(faults, |_, second| second < 3), expected, "{faults}");
    }
}

#[test]
fn an_outage_is_a_long_gap_or_a_trickle() {
    let runs: [(&str, Serves, bool); 5] = [
        ("recovers in time", |_, second| second >= 15, false),
        ("recovers too late", |_, second| second >= 20, true),
        ("fails later", |_, second| !(30..50).contains(&second), true),
        ("serves now and then", |_, second| second % 10 == 0, true),
        ("only the sick member fails", |member, _| member != 0, false),
    ];
    for (name, serves, is_outage) in runs {
        assert_eq!(violated("at 3s hang-disk n1", serves).is_some(), is_outage, "{name}");
    }
}

#[test]
fn figures_leave_out_the_first_election_and_are_checked() {
    let serves: Serves = |_, second| second >= 9 && !(20..25).contains(&second);
    let seen = monitor("", serves).availability(END);
    assert_eq!((seen.calls, seen.share_served()), (150, Share(900)));
    assert_eq!(seen.longest_gap, Duration::from_millis(5100));
    for (text, expected) in [
        ("expect gap <= 5.1s; expect served >= 90%; expect elections <= 0", None),
        ("expect gap <= 5s", Some("gap")),
        ("expect served >= 90.1%", Some("served")),
        ("at 30s fix-disk n1; expect gap <= 1m", None),
        ("at 30s remove n2; expect gap <= 1m", Some("scenario")),
        ("at 60s kill all; expect gap <= 1m", Some("scenario")),
        ("at 30s cut leader from n1; expect gap <= 1m", Some("scenario")),
    ] {
        assert_eq!(violated(text, serves), expected, "{text}");
    }
    assert_eq!(monitor("", |_, _| false).availability(END).longest_gap, Duration::from_secs(60));
}

#[test]
fn the_faults_wait_for_a_call_that_is_due_and_has_not_begun() {
    let mut monitor = monitor("", |_, _| true);
    monitor.begin_schedule();
    assert!(monitor.has_open_calls());
    monitor.end_schedule();
    assert!(!monitor.has_open_calls());
}

#[test]
fn a_call_counts_from_when_it_is_due_and_only_a_write_that_needs_room_ends_a_gap() {
    let at = |second| Instant(0).after(Duration::from_secs(second));
    let (key, lease) = (String::from("k"), keel_core::LeaseId::NONE);
    let put = Call::Put { key: key.clone(), value: key.clone(), lease };
    let mut monitor = Monitor::new(&Scenario::parse("run 20s").expect("it is valid"));
    for (second, call, code) in [
        (0, &put, Code::Ok),
        (1, &put, Code::ResourceExhausted),
        (3, &Call::Delete { key }, Code::Ok),
        (5, &put, Code::NotFound),
        (8, &put, Code::Ok),
    ] {
        let open = monitor.begin_call(CallKind::of(call), at(second));
        monitor.end_call(open, None, at(second), code);
    }
    let _never_ended = monitor.begin_call(CallKind::Read, at(19));
    let seen = monitor.availability(END);
    assert_eq!((seen.served, seen.calls, seen.longest_gap.as_secs()), (4, 6, 7));
    assert!(monitor.has_open_calls());
    let early = monitor.availability(at(6));
    assert_eq!(
        (early.calls, early.longest_gap.as_secs(), early.cut_short),
        (4, 5, Some(Duration::from_secs(6)))
    );
}

#[test]
fn an_outage_before_the_first_write_counts_on_every_level() {
    for level in ["level world", "level autopilot; at 0s start all; at 0s start-neighbour"] {
        let seen = monitor(&format!("{level}; at 6s kill all"), |_, second| second >= 33)
            .availability(END);
        assert_eq!(seen.share_served(), Share(500), "{level}");
    }
}
