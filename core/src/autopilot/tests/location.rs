//! Members at other URLs than their cluster lists or desires.

use super::*;

fn desired(places: [u64; 3]) -> DesiredMembership {
    DesiredMembership { peers: places.map(url).into(), ..DesiredMembership::default() }
}

/// Like [`survey`], but `moved` members are listed at their place plus 10.
fn after_move(places: &str, me: u64, size: u64) -> Survey {
    let mut survey = survey(places, me, size);
    for (id, _) in (1..).zip(places.split(' ')).filter(|(_, words)| words.contains("+moved")) {
        for report in survey.reports.values_mut() {
            if let MemberStage::Running(it) = &mut report.stage {
                it.cluster.members.get_mut(&NodeId(id)).expect("it is listed").peer_urls =
                    [url(id + 10)].into();
            }
        }
    }
    survey
}

fn step_after(survey: &Survey, seconds: u64) -> Step {
    let mut autopilot = Autopilot::new(Duration::from_secs(1));
    autopilot.observe(Instant(0), survey);
    let now = Instant(0).after(Duration::from_secs(seconds));
    autopilot.lead(now, survey, Some(&desired([1, 2, 3]))).expect("it leads")
}

#[test]
fn a_moved_member_waits_for_its_leader_or_for_a_majority() {
    for (places, me, size, waits) in [
        ("voter gone+moved gone", 1, 3, false),
        ("voter+moved leader voter", 1, 3, true),
        ("voter+moved gone gone", 1, 3, true),
        ("voter+moved voter+moved gone", 1, 3, false),
        ("voter voter voter+moved", 3, 2, true),
        ("voter+moved", 1, 1, false),
        ("voter+moved learner+gone", 1, 2, true),
    ] {
        assert_eq!(is_misplaced(&after_move(places, me, size)), waits, "{places}");
    }
}

#[test]
fn a_copy_makes_no_majority_with_a_member_that_was_not_told_of_a_move() {
    for (places, waits) in
        [("gone voter=2 voter+moved", true), ("voter=2 voter=2 voter+moved", false)]
    {
        assert_eq!(is_misplaced(&after_move(places, 3, 3)), waits, "{places}");
    }
}

#[test]
fn copies_do_not_outvote_a_member_of_their_source() {
    let mut survey = after_move("voter+moved voter+moved voter", 1, 2);
    assert!(!is_misplaced(&survey));
    survey.reports.get_mut(&url(3)).expect("it answers").declared = desired([11, 12, 3]).peers;
    assert!(is_misplaced(&survey));
}

#[test]
fn the_leader_lists_a_member_where_it_answers_but_not_its_copy() {
    let found =
        Relocation::next(&after_move("leader voter voter+moved", 1, 3), Some(&desired([1, 2, 13])));
    assert_eq!(
        found,
        Some(Relocation { id: NodeId(3), url: url(3), desired: Some(desired([1, 2, 3])) })
    );
    for (places, is_listed) in [
        ("leader voter gone copy=4", true),
        ("leader voter voter copy=4", false),
        ("leader voter gone copy", false),
    ] {
        let mut survey = survey(places, 1, 3);
        running_at(&mut survey, 4).id = NodeId(3);
        assert_eq!(Relocation::next(&survey, None).is_some(), is_listed, "{places}");
    }
}

#[test]
fn a_member_update_is_neither_undone_nor_a_reason_to_leave() {
    for (places, wait) in [
        ("leader+moved voter voter", Wait::Restart(url(1))),
        ("leader voter voter+moved", Wait::Restart(url(3))),
        ("leader voter gone+moved", Wait::Silent([url(13)].into())),
    ] {
        let survey = after_move(places, 1, 3);
        assert_eq!(Relocation::next(&survey, Some(&desired([1, 2, 3]))), None, "{places}");
        assert_eq!(step_after(&survey, 9999), Step::Wait(wait), "{places}");
    }
}

#[test]
fn one_hosts_flags_take_only_a_vacant_or_dead_place() {
    for (places, seconds, is_taken) in [
        ("leader voter silent voter", 0, true),
        ("leader voter silent empty", 0, true),
        ("leader voter gone empty", 59, false),
        ("leader voter gone empty", 60, true),
        ("leader voter voter empty", 9999, false),
    ] {
        let (mut survey, wish) = (survey(places, 1, 3), desired([1, 2, 4]));
        survey.reports.get_mut(&url(4)).expect("it answers").declared = wish.peers.clone();
        assert_eq!(
            step_after(&survey, seconds) == Step::Declare(wish),
            is_taken,
            "{places} after {seconds} s"
        );
    }
}

#[test]
fn raft_dials_only_urls_that_are_declared_or_have_answered() {
    let mut routes = Routes::default();
    routes.observe(&after_move("voter voter+moved gone+moved gone voter", 1, 4));
    for (id, listed, dialled) in [(2, 12, Some(2)), (3, 13, None), (4, 4, Some(4)), (5, 5, Some(5))]
    {
        assert_eq!(
            routes.urls(NodeId(id), &[url(listed)]),
            Vec::from_iter(dialled.map(url)),
            "{id}"
        );
    }
}
