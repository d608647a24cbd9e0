//! What the autopilot does while a member lacks it, and after etcd's commands.

use super::*;

/// The step of the member at the first place after some surveys, each a minute after the last. The flags of a place
/// name `size` members, and so does the committed membership. An `unstarted` member is from `member add`.
fn after(surveys: &str, size: u64) -> String {
    let mut autopilot = Autopilot::new(Duration::from_secs(1));
    let desired = DesiredMembership { peers: peers(size) };
    let decide = |(minutes, places)| {
        let (now, survey) =
            (Instant(0).after(Duration::from_mins(minutes)), survey(places, 1, size));
        autopilot.observe(now, &survey, &Signs::default());
        autopilot.lead(now, &survey, Some(&desired)).or_else(|| autopilot.assist(now, &survey))
    };
    let steps = Vec::from_iter((0..).zip(surveys.split(", ")).map(decide));
    match steps.last().cloned().flatten().expect("it decides") {
        Step::Wait(Wait::Adoption(url, step)) => format!("{url} is plain: {}", in_words(*step)),
        step => in_words(step),
    }
}

#[test]
fn beside_a_plain_member_the_operator_changes_the_membership() {
    for (surveys, size, expected) in [
        ("leader voter voter=0", 3, "Rest"),
        ("voter leader=0 voter=0", 3, "Rest"),
        // The first member to adopt the autopilot names only itself.
        ("leader voter=0 voter=0, leader voter=0 voter=0", 1, "m2 is plain: remove 2"),
        ("voter leader=0 voter=0", 1, "m2 is plain: remove 2"),
        ("leader voter=0 voter=0 empty", 4, "m2 is plain: add 104 at m4"),
        ("voter leader=0 voter=0 empty", 4, "m2 is plain: add 104 at m4"),
        ("leader voter voter=0 learner", 4, "m3 is plain: promote 4"),
        ("leader voter voter learner=0", 4, "m4 is plain: promote 4"),
        ("leader voter voter learner=0", 3, "m4 is plain: remove 4"),
        ("leader voter=0 gone empty", 4, "waiting for m3 to answer"),
        // Silence does not end that, and adoption does.
        (
            "leader voter voter=0, leader voter gone, leader voter gone",
            2,
            "waiting for m3 to answer",
        ),
        ("leader voter voter=0, leader voter voter+drained", 2, "remove 3: Undeclared"),
        ("leader voter voter=0 learner, leader voter voter learner", 4, "promote 4"),
        // A member that was never heard may be plain.
        ("leader voter gone", 2, "waiting for m3 to leave"),
        ("leader voter learner+gone", 2, "waiting for m3 to leave"),
        ("leader voter gone, leader voter gone", 2, "remove 3: Undeclared"),
        ("leader voter voter, leader voter gone", 2, "remove 3: Undeclared"),
    ] {
        let decided = after(surveys, size);
        assert!(decided.starts_with(expected), "{surveys}, for {size}: {decided}");
    }
}

#[test]
fn a_member_from_member_add_has_time_to_start() {
    for (fourth, size, expected) in [
        ("gone, gone, gone", 3, "waiting for m4 to answer"),
        ("learner+gone, learner+gone, learner+gone", 3, "waiting for m4 to answer"),
        ("gone, gone, gone", 4, "waiting for m4 to answer"),
        ("gone, gone, lost", 4, "waiting for m4 to catch up"),
        // An earlier release does not take the id.
        ("lost, lost", 4, "remove 4: Lost"),
        ("learner+gone, learner", 4, "promote 4"),
    ] {
        let later = fourth.split(", ").map(|it| format!(", leader voter voter {it}+unstarted"));
        let decided = after(&format!("leader voter voter{}", String::from_iter(later)), size);
        assert!(decided.starts_with(expected), "{fourth}, for {size}: {decided}");
    }
}

#[test]
fn a_member_from_member_add_is_known_after_a_restart() {
    let decided = after("leader gone+learner+unstarted, leader gone+learner+unstarted", 1);
    assert!(decided.starts_with("waiting for m2 to answer"), "{decided}");
}

#[test]
fn the_host_of_a_voter_that_an_operator_has_removed_stays_out_for_a_while() {
    let out = "waiting for an operator, who has removed the member at m3";
    for (before, then, seconds, expected) in [
        ("voter", "empty+served", 59, out),
        ("voter+behind", "empty+served", 59, out),
        ("voter", "silent", 59, out),
        ("voter", "empty+served", 60, "add 103 at m3"),
        ("voter", "silent", 60, "waiting for m3 to answer"),
        // It was erased, or added again.
        ("voter", "empty", 1, "add 103 at m3"),
        ("voter", "learner+new", 1, "promote 103"),
        // It did not run when it was removed.
        ("voter, gone", "empty+served", 1, "add 103 at m3"),
        ("voter, lost+served", "empty+served", 1, "add 103 at m3"),
        // The autopilot removes these by itself.
        ("voter+drained=2", "empty+served", 1, "add 103 at m3"),
        ("learner", "empty+served", 1, "add 103 at m3"),
    ] {
        let mut autopilot = Autopilot::new(Duration::from_secs(1));
        for third in before.split(", ") {
            autopilot.observe(
                Instant(0),
                &survey(&format!("leader voter {third}"), 1, 3),
                &Signs::default(),
            );
        }
        let now = Instant(0).after(Duration::from_secs(seconds));
        let survey = survey(&format!("leader voter {then}+dismissed"), 1, 3);
        autopilot.observe(now, &survey, &Signs::default());
        let desired = DesiredMembership { peers: peers(3) };
        let decided = in_words(autopilot.lead(now, &survey, Some(&desired)).expect("it leads"));
        assert!(decided.starts_with(expected), "{before}, {then} after {seconds} s: {decided}");
    }
}

#[test]
fn a_lost_volume_is_replaced_beside_a_plain_member() {
    for (third, expected) in [
        ("lost", "remove 3: Lost"),
        ("voter=0, lost", "remove 3: Lost"),
        ("lost, empty", "add 103 at m3"),
        // It could not be added again, so it replaces itself.
        ("lost learner=0", "waiting for m3 to catch up"),
        ("lost, empty, learner+added, learner+new", "promote 103"),
        // The operator has removed these.
        ("voter, empty", "m2 is plain: add 103 at m3"),
        ("lost, empty, voter+new, empty", "m2 is plain: add 103 at m3"),
    ] {
        let surveys = Vec::from_iter(third.split(", ").map(|it| format!("leader voter=0 {it}")));
        let decided = after(&surveys.join(", "), 3);
        assert!(decided.starts_with(expected), "{third}: {decided}");
    }
}

#[test]
fn a_lost_voter_returns_before_a_new_member_that_fetches_for_long() {
    for (third, expected) in [("lost", "remove 104: Lost"), ("empty", "waiting for m4 to catch up")]
    {
        let surveys =
            [third, "empty", "empty"].map(|it| format!("leader voter {it} learner+added+fetching"));
        let decided = after(&surveys.join(", "), 4);
        assert!(decided.starts_with(expected), "{third}: {decided}");
    }
}

#[test]
fn nobody_drains_beside_a_plain_member() {
    let (survey, mut autopilot) =
        (survey("leader voter=0 voter", 3, 2), Autopilot::new(Duration::ZERO));
    autopilot.observe(Instant(0), &survey, &Signs::default());
    let desired = DesiredMembership { peers: peers(2) };
    assert!(!autopilot.must_drain(Instant(0), &survey, &desired));
}
