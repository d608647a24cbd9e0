//! Members at other URLs than their cluster lists or desires.

use super::*;

fn desired(places: [u64; 3]) -> DesiredMembership {
    DesiredMembership { peers: places.map(url).into() }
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
    autopilot.observe(Instant(0), survey, &Signs::default());
    let now = Instant(0).after(Duration::from_secs(seconds));
    autopilot.lead(now, survey, Some(&desired([1, 2, 3]))).expect("it leads")
}

#[test]
fn a_moved_member_waits_for_an_operator() {
    let confirmation =
        |places: &[u64]| Some(Wait::Confirmation(places.iter().copied().map(url).collect()));
    for (places, me, size, wait) in [
        ("voter gone+moved gone", 1, 3, None),
        ("new leader voter", 1, 3, Some(Wait::Update(NodeId(1), url(1)))),
        ("new gone gone", 1, 3, Some(Wait::Misplaced)),
        ("new new gone", 1, 3, confirmation(&[1, 2])),
        ("new new new", 1, 3, confirmation(&[1, 2, 3])),
        ("gone voter=2 new", 3, 3, confirmation(&[3])),
        ("voter voter new", 3, 2, Some(Wait::Update(NodeId(3), url(3)))),
        ("new", 1, 1, None),
        ("new", 1, 2, confirmation(&[1])),
        ("new learner+gone", 1, 1, confirmation(&[1])),
        ("new voter+added+fetching", 1, 2, confirmation(&[1])),
    ] {
        let survey = after_move(&places.replace("new", "voter+moved+starting"), me, size);
        assert_eq!(wait_for_place(&survey, &Signs::default(), false), wait, "{places}");
        assert_eq!(wait_for_place(&survey, &Signs::default(), true), None, "{places}");
    }
}

#[test]
fn no_confirmation_lets_a_copy_run_beside_its_original() {
    let mut survey = survey("gone gone voter copy+starting", 4, 4);
    running_at(&mut survey, 4).id = NodeId(3);
    assert_eq!(wait_for_place(&survey, &Signs::default(), true), Some(Wait::Misplaced));
}

#[test]
fn a_member_that_has_moved_does_not_yield_to_its_old_host() {
    for first in ["leader", "voter"] {
        let seen_by = |me| {
            let mut survey = survey(&format!("{first} gone voter+starting moved"), me, 4);
            running_at(&mut survey, 4).id = NodeId(3);
            survey
        };
        assert_eq!(seen_by(4).original(), None, "{first}");
        assert_eq!(wait_for_place(&seen_by(3), &Signs::default(), false), Some(Wait::Misplaced));
        let listed_next = Relocation::next(&seen_by(1), None).map(|it| it.url);
        assert_eq!(listed_next, (first == "leader").then(|| url(4)));
    }
}

#[test]
fn a_copy_that_starts_yields_to_an_original_that_starts() {
    let mut survey = survey("voter+starting copy+starting", 2, 2);
    running_at(&mut survey, 2).id = NodeId(1);
    assert_eq!(survey.original(), Some(&url(1)));
    survey.reports.get_mut(&url(1)).expect("it answers").declared.clear();
    assert_eq!(survey.original(), None, "the volumes may have been swapped");
}

#[test]
fn a_twin_that_calls_during_the_survey_counts_as_if_it_had_answered() {
    use ClaimStage::{Running, Starting, Withdrawn};
    // Member 3 has moved from the place 13, or has stayed and has a copy there. Its survey begins at second 10.
    for (place, member, stage, first_call, waits) in [
        ("voter+moved+starting", 3, Starting, 11, true),
        ("voter+moved+starting", 3, Running, 11, true),
        ("voter+moved+starting", 3, Withdrawn, 11, false),
        ("voter+moved+starting", 2, Running, 11, false),
        ("voter+starting", 3, Running, 11, true),
        ("voter+starting", 3, Starting, 11, false),
        // It was asked. If it is a stranger or cannot be reached, it must not keep the member down.
        ("voter+starting", 3, Running, 9, false),
    ] {
        let at = |second| Instant(0).after(Duration::from_secs(second));
        let survey = after_move(&format!("gone voter {place}"), 3, 3);
        let mut claims = Claims::new(Duration::from_secs(3), Duration::from_secs(1));
        let member = NodeId(member);
        let call = Claim { url: url(13), address: None, process: Some(1), member, stage };
        claims.hear(at(first_call), call.clone());
        claims.hear(at(12), call);
        let signs = Signs { late_twin: claims.late_twin(&survey, at(10)), ..Signs::default() };
        assert_eq!(
            wait_for_place(&survey, &signs, true),
            waits.then_some(Wait::Misplaced),
            "{place}: {member} is {stage:?} since second {first_call}"
        );
    }
}

#[test]
fn copies_do_not_outvote_a_member_of_their_source() {
    let mut survey = after_move("voter+moved+starting voter+moved+starting voter", 1, 2);
    assert_eq!(best_survivor(&survey), None);
    running_at(&mut survey, 3).applied = Index(53);
    assert_eq!(wait_for_place(&survey, &Signs::default(), false), Some(Wait::Misplaced));
    assert_eq!(best_survivor(&survey), Some(&url(3)));
}

#[test]
fn a_cluster_of_one_takes_its_running_copy_for_a_stranger() {
    let (mut survey, ours) = (survey("leader copy", 1, 1), Deployment::named("ours"));
    let copy = running_at(&mut survey, 2);
    (copy.id, copy.cluster.members) = (NodeId(1), successor(NodeId(1), &url(2)));
    assert!(ours.is_stranger(
        (&survey.me, survey.own()),
        (&url(2), &survey.reports[&url(2)]),
        Some(&ours)
    ));
}

#[test]
fn the_leader_lists_a_member_where_it_runs_but_not_its_copy() {
    let found =
        Relocation::next(&after_move("leader voter voter+moved", 1, 3), Some(&desired([1, 2, 13])));
    assert_eq!(
        found,
        Some(Relocation { id: NodeId(3), url: url(3), desired: Some(desired([1, 2, 3])) })
    );
    let both =
        Relocation::next(&after_move("leader voter voter+moved", 1, 3), Some(&desired([1, 3, 13])));
    assert_eq!(both.map(|it| it.desired), Some(None), "the desired size stays");
    for (places, is_listed) in [
        ("leader voter gone copy=4", true),
        ("leader voter voter copy=4", false),
        ("leader voter gone copy", false),
    ] {
        let mut survey = survey(places, 1, 3);
        running_at(&mut survey, 4).id = NodeId(3);
        assert_eq!(Relocation::next(&survey, None).is_some(), is_listed, "{places}");
        running_at(&mut survey, 4).leader = NodeId::NONE;
        assert_eq!(Relocation::next(&survey, None), None, "{places}, while it waits");
    }
}

#[test]
fn members_that_have_exchanged_urls_are_listed_where_they_run() {
    let at = |place: u64| format!("m{place}:2380");
    for (ids, changes) in [([1, 3, 2], 3), ([2, 3, 1], 4)] {
        let listed = (1..=3).flat_map(|id| successor(NodeId(id), &at(id))).collect();
        let mut cluster = Cluster { id: CLUSTER, members: listed, ..Cluster::default() };
        let flags = DesiredMembership { peers: (1..=3).map(at).collect() };
        let mut committed = flags.clone();
        for left in (0..=changes).rev() {
            let report = |id| {
                let (id, leader, cluster) = (NodeId(id), NodeId(ids[0]), cluster.clone());
                let running =
                    Running { id, cluster, leader, commit: Index(1), ..Running::default() };
                Report { declared: flags.peers.clone(), stage: MemberStage::Running(running) }
            };
            let survey =
                Survey { me: at(1), reports: (1..=3).map(at).zip(ids.map(report)).collect() };
            let mut autopilot = Autopilot::new(Duration::from_secs(1));
            autopilot.observe(Instant(0), &survey, &Signs::default());
            let step = autopilot.lead(Instant(0), &survey, Some(&committed));
            assert_eq!(step == Some(Step::Rest), left == 0, "{ids:?}, {left} left: {step:?}");
            let next = Relocation::next(&survey, Some(&committed));
            assert_eq!(next.is_none(), left == 0, "{ids:?}, {left} left");
            if let Some(Relocation { id, url, desired }) = next {
                assert!(cluster.members.values().all(|it| !it.peer_urls.contains(&url)), "{url}");
                cluster.members.extend(successor(id, &url));
                committed = desired.unwrap_or(committed);
            }
        }
        assert_eq!(committed, flags);
    }
}

#[test]
fn a_member_update_is_neither_undone_nor_a_reason_to_leave() {
    for (places, wait) in [
        ("leader+moved voter voter", Wait::Restart(url(1))),
        ("leader voter voter+moved", Wait::Restart(url(3))),
        ("leader voter gone+moved", Wait::Silent([url(13)].into())),
        ("leader silent voter+moved", Wait::Restart(url(3))),
    ] {
        let survey = after_move(places, 1, 3);
        assert_eq!(Relocation::next(&survey, Some(&desired([1, 2, 3]))), None, "{places}");
        assert_eq!(step_after(&survey, 9999), Step::Wait(wait), "{places}");
    }
}

#[test]
fn a_member_that_serves_outside_the_list_and_the_flags_is_not_called_silent() {
    // A copy that was forced into a cluster of its own leads itself, and must not be invited to the member's place.
    for (places, me, second_follows, wait) in [
        ("voter leader+moved", 2, 2, Wait::Restart(url(2))),
        ("leader voter+moved", 1, 1, Wait::Restart(url(2))),
        ("voter voter+moved leader", 3, 2, Wait::Departure(url(12))),
    ] {
        let mut survey = after_move(places, me, 1);
        running_at(&mut survey, 2).leader = NodeId(second_follows);
        let mut autopilot = Autopilot::new(Duration::from_secs(1));
        autopilot.observe(Instant(0), &survey, &Signs::default());
        let only_first = DesiredMembership { peers: [url(1)].into() };
        let step = autopilot.lead(Instant(0), &survey, Some(&only_first));
        assert_eq!(step, Some(Step::Wait(wait)), "{places}");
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
        ("leader voter gone empty+served", 9999, false),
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

/// Member 4 gets the URL 14, while the host 6 replaces member 5. Only that host has the new flags.
#[test]
fn a_replacement_does_not_cost_a_renamed_member_its_place() {
    let with = |more: [u64; 2]| -> Peers { [1, 2, 3].into_iter().chain(more).map(url).collect() };
    let desire = |more| DesiredMembership { peers: with(more) };
    let add = || Some(Step::AddLearner(NodeId(DRAWN + 6), url(6)));
    for (places, committed, seconds, expected) in [
        // The new host gets the dead member's place, not the URL that `member update` has vacated.
        ("gone+moved gone empty", [4, 5], 59, None),
        ("gone+moved gone empty", [4, 5], 60, Some(Step::Declare(desire([4, 6])))),
        ("voter+moved silent empty", [4, 5], 0, Some(Step::Declare(desire([4, 6])))),
        // Before `member update`, either silent member may be the renamed one.
        ("gone gone empty", [4, 5], 9999, None),
        // Nobody leaves until it is known whose the vacant URL is.
        ("gone+moved gone empty", [4, 6], 9999, add()),
        ("gone silent empty", [14, 6], 9999, add()),
        ("gone+moved gone voter", [4, 6], 9999, None),
        ("voter+moved gone voter", [4, 6], 60, Some(Step::Remove(NodeId(5), Removal::Undeclared))),
        // A member that has lost its place stays while the flags disagree.
        ("gone+moved gone voter", [5, 6], 59, None),
        ("voter+drained gone voter", [5, 6], 9999, None),
    ] {
        let mut survey = after_move(&format!("leader voter voter {places}"), 1, 5);
        survey.reports.get_mut(&url(6)).expect("it answers").declared = with([14, 6]);
        let mut autopilot = Autopilot::new(Duration::from_secs(1));
        autopilot.observe(Instant(0), &survey, &Signs::default());
        let now = Instant(0).after(Duration::from_secs(seconds));
        let step = autopilot.lead(now, &survey, Some(&desire(committed)));
        let change = step.filter(|it| !matches!(it, Step::Wait(_)));
        assert_eq!(change, expected, "{places} for {committed:?} after {seconds} s");
    }
}

#[test]
fn raft_dials_only_urls_that_are_declared_or_have_answered() {
    let mut routes = Routes::default();
    routes.observe(&after_move(
        "voter voter+moved gone+moved gone voter voter+moved+starting=6",
        1,
        4,
    ));
    for (id, listed, dialled) in
        [(2, 12, Some(2)), (3, 13, None), (4, 4, Some(4)), (5, 5, Some(5)), (6, 16, None)]
    {
        assert_eq!(
            routes.urls(NodeId(id), &[url(listed)]),
            Vec::from_iter(dialled.map(url)),
            "{id}"
        );
    }
}

#[test]
fn a_moved_member_that_has_missed_a_write_completes_a_quorum() {
    let mut survey = after_move("voter+moved+starting gone voter", 3, 3);
    running_at(&mut survey, 3).applied = Index(53);
    assert_eq!(wait_for_leader(&survey), Wait::Confirmation([url(1)].into()));
}

#[test]
fn an_empty_process_at_the_old_url_does_not_undo_a_member_update() {
    let mut survey = after_move("leader voter lost+moved", 1, 3);
    assert_eq!(step_after(&survey, 59), Step::Wait(Wait::Silent([url(13)].into())));
    let moved = Running { id: NodeId(3), ..running_at(&mut survey, 2).clone() };
    let (wish, stage) = (desired([1, 2, 13]), MemberStage::Running(moved));
    survey.reports.insert(url(13), Report { declared: wish.peers.clone(), stage });
    assert_eq!(step_after(&survey, 0), Step::Declare(wish));
}

#[test]
fn no_confirmation_lets_files_of_another_deployment_keep_their_ids() {
    let signs = Signs { has_foreign_files: true, ..Signs::default() };
    for (places, size, wait) in [
        ("new new new", 3, Some(Wait::Clone)),
        ("new gone gone", 3, Some(Wait::Clone)),
        ("new", 1, Some(Wait::Clone)),
        // Only the name has changed.
        ("voter voter voter", 3, None),
    ] {
        let survey = after_move(&places.replace("new", "voter+moved+starting"), 1, size);
        assert_eq!(signs.best_survivor(&survey).is_some(), wait.is_some(), "{places}");
        assert_eq!(wait_for_place(&survey, &signs, true), wait, "{places}");
    }
}

#[test]
fn files_of_another_deployment_pass_for_a_rename_only_where_no_other_cluster_can_be() {
    let signs = Signs { has_foreign_files: true, ..Signs::default() };
    for (places, size, doubted) in [
        // Only the name has changed.
        ("voter", 1, None),
        ("voter gone gone", 3, None),
        // The cluster also grows.
        ("voter empty empty", 3, None),
        ("voter leader voter silent silent", 5, None),
        // The hosts in the flags have, or may have, another cluster.
        ("voter unlisted+foreign silent", 3, Some(2)),
        ("voter leader voter unlisted+foreign", 4, Some(4)),
        ("voter empty silent", 3, Some(3)),
        ("voter gone gone silent", 4, Some(4)),
        ("voter damaged empty", 3, Some(2)),
        ("voter empty+served empty", 3, Some(2)),
    ] {
        let survey = survey(places, 1, size);
        assert_eq!(signs.doubts_rename(&survey), doubted.map(url).as_ref(), "{places}");
        assert_eq!(Signs::default().doubts_rename(&survey), None, "{places}, with its own files");
        assert!(doubted.is_none() || signs.best_survivor(&survey).is_none(), "{places} recovers");
    }
}

#[test]
fn raft_takes_no_message_from_another_url_while_the_member_answers() {
    let mut routes = Routes::default();
    routes.observe(&survey("leader voter gone voter=0", 1, 4));
    for (id, from, is_impostor) in [(2, 2, false), (2, 12, true), (3, 13, false), (4, 14, false)] {
        assert_eq!(routes.is_impostor(NodeId(id), &[url(from)]), is_impostor, "{id} from {from}");
    }
}
