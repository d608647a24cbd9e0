//! Which size and settings a cluster takes from its members.

use super::*;

fn of_size(size: u64) -> DesiredMembership {
    DesiredMembership { peers: peers(size) }
}

/// A survey in which each place declares a size, or is silent for 0.
fn flags(sizes: &[u64]) -> Survey {
    let place = |size: &u64| if *size == 0 { "silent".into() } else { format!("empty={size}") };
    survey(&sizes.iter().map(place).collect::<Vec<_>>().join(" "), 1, 0)
}

#[test]
fn one_member_grows_a_cluster_and_only_all_shrink_it() {
    for (size, declared, at_once, after_waiting) in [
        (3, [3, 3, 3, 5, 0], 5, 5),
        (3, [3, 3, 3, 4, 5], 5, 5),
        (3, [3, 3, 3, 0, 4], 3, 3),
        (3, [1, 3, 3, 0, 0], 3, 3),
        (5, [3, 3, 3, 3, 3], 3, 3),
        (5, [3, 3, 3, 5, 0], 5, 5),
        (5, [3, 3, 3, 3, 0], 5, 3),
        (5, [3, 3, 0, 3, 3], 5, 5),
    ] {
        for (has_waited, expected) in [(false, at_once), (true, after_waiting)] {
            let next = of_size(size).next(CLUSTER, &flags(&declared), has_waited);
            assert_eq!(
                next.unwrap_or(of_size(size)).peers,
                peers(expected),
                "{size}: {declared:?}"
            );
        }
    }
}

#[test]
fn no_flags_undo_the_change_that_they_have_caused() {
    for number in 0..5_u64.pow(4) {
        let declared = [1, 5, 25, 125].map(|digit| number / digit % 5);
        let survey = flags(&declared);
        for size in 1..=4 {
            let Some(next) = of_size(size).next(CLUSTER, &survey, true) else { continue };
            assert_eq!(next.next(CLUSTER, &survey, true), None, "{size}: {declared:?}");
        }
    }
}

#[test]
fn the_leader_outwaits_silent_members_only_where_they_block_a_change() {
    for (places, size, seconds, expected) in [
        ("leader=2 voter=2 gone", 3, 59, "waiting for m3 to leave"),
        ("leader=2 voter=2 gone+calling", 3, 9999, "waiting for m3, which has been heard"),
        ("leader=2 voter=2 gone", 3, 60, "Declare"),
        ("leader=2 voter=2 voter", 3, 9999, "waiting for the same peers in all members' flags"),
        ("leader learner+gone empty", 3, 59, "waiting for m2 to answer"),
        ("leader learner+gone empty", 3, 60, "remove 2: Lost"),
        ("leader learner+gone silent", 3, 9999, "waiting for m2 to answer"),
        ("leader learner+gone learner", 3, 0, "promote 3"),
    ] {
        let decided = step(places, size, seconds);
        assert!(decided.starts_with(expected), "{places} after {seconds} s: {decided}");
    }
}

#[test]
fn only_a_url_that_some_flags_name_gets_a_vote() {
    // The desired membership has four members, as the list once had.
    for (places, expected) in [
        ("leader=3 voter=3 voter=2 learner=3", "waiting for the same peers"),
        ("leader=3 voter=3 voter=2 learner=4", "promote 4"),
        ("leader=3 voter=3 voter=2 empty=3", "waiting for m4"),
        ("leader=3 voter=2 empty=3 learner=3", "remove 4: Lost"),
    ] {
        let decided = step(places, 4, 0);
        assert!(decided.starts_with(expected), "{places}: {decided}");
    }
}

#[test]
fn a_learner_that_has_given_way_joins_last() {
    let mut autopilot = Autopilot::new(Duration::from_secs(1));
    autopilot.observe(Instant(0), &survey("leader learner+added empty", 1, 3), &Signs::default());
    let survey = survey("leader empty empty", 1, 3);
    autopilot.observe(Instant(0), &survey, &Signs::default());
    let step = autopilot.lead(Instant(0), &survey, Some(&of_size(3)));
    assert_eq!(step, Some(Step::AddLearner(NodeId(DRAWN + 3), url(3))));
}

#[test]
fn no_mix_of_members_makes_the_leader_break_its_invariants() {
    let kinds = [
        "voter",
        "voter=0",
        "voter+drained",
        "voter+sick+drained",
        "gone",
        "lost",
        "learner",
        "empty",
    ];
    for number in 0..kinds.len().pow(3) {
        let others = [1, 8, 64].map(|digit| kinds[number / digit % 8]).join(" ");
        for size in 1..=4 {
            let decided = step(&format!("leader {others}"), size, 99);
            assert!(decided != "Rest" || !others.contains("gone"), "{others}");
        }
    }
}

#[test]
fn a_drained_member_that_stays_restarts_when_the_quorum_can_spare_it() {
    for (places, seconds, restarts) in [
        ("leader voter voter", 14, false),
        ("leader voter voter", 15, true),
        ("leader voter", 99, false),
        ("leader voter gone", 99, false),
        ("gone voter gone", 15, true),
        ("leader voter", 185, true),
    ] {
        let (survey, mut autopilot) =
            (survey(places, 2, 3), Autopilot::new(Duration::from_secs(1)));
        let now = Instant(0).after(Duration::from_secs(seconds));
        autopilot.observe(now, &survey, &Signs::default());
        assert_eq!(
            autopilot.must_undrain(now, &survey, Instant(0)),
            restarts,
            "{places}, {seconds} s"
        );
    }
}

#[test]
fn a_new_state_gets_the_rollback_mode_of_most_other_voters() {
    for (places, version, expected) in [
        ("empty leader+on", "3.6.0", Some(6)),
        ("lost leader+on voter+on", "3.6.0", Some(6)),
        ("lost leader+on voter+off", "3.6.0", None),
        ("empty leader+on voter+on voter+off", "3.6.0", Some(6)),
        ("empty leader+on gone gone", "3.6.0", Some(6)),
        ("voter+added voter+on voter+added", "", None),
        ("lost leader voter", "3.5.0", Some(5)),
        ("lost leader voter", "3.7.0", None),
    ] {
        let mut survey = survey(places, 1, 3);
        let cluster =
            Cluster { version: version.into(), ..running_at(&mut survey, 2).cluster.clone() };
        let reported = (1..).zip(places.split(' ')).filter_map(|(place, words)| {
            let rollback = (words.split_once('+')?.1 == "on").then_some(6);
            Some((url(place), MemberSettings { requests_auth: false, rollback }))
        });
        assert_eq!(
            PeerSettings(reported.collect()).rollback(&survey, &cluster),
            expected,
            "{places}"
        );
    }
}
