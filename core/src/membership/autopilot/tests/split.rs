//! Which side yields when a deployment has two clusters or two histories.

use super::*;

/// The survey of the first place. Each word is `CLUSTER:VOTERS`, with a `*` if the first voter leads, or `-`.
fn split(places: &str) -> Survey {
    let report = |(place, word): (u64, &str)| {
        let (cluster, voters) = word.split_once(':')?;
        let voters: Vec<u64> =
            voters.chars().filter_map(|it| it.to_digit(10)).map(u64::from).collect();
        let members = voters.iter().flat_map(|it| successor(NodeId(*it), &url(*it))).collect();
        let cluster =
            Cluster { id: u64::from(cluster.as_bytes()[0]), members, ..Cluster::default() };
        let leader = if word.ends_with('*') { NodeId(voters[0]) } else { NodeId::NONE };
        let running = Running { id: NodeId(place), cluster, leader, ..Running::default() };
        Some((url(place), Report { declared: peers(5), stage: MemberStage::Running(running) }))
    };
    Survey { me: url(1), reports: (1..).zip(places.split(' ')).filter_map(report).collect() }
}

#[test]
fn of_two_clusters_at_most_one_serves() {
    for (places, stops, waits) in [
        ("a:1* b:23* b:23*", true, true),
        ("a:1* b:2*", true, true),
        ("a:1* b:2", false, true),
        ("a:1* b:23 -", false, false),
        ("a:12* a:12* b:3*", false, false),
        ("a:12* - b:3*", false, false),
        ("a:12* a:12* b:34* b:34*", true, true),
        ("a:123* a:123* a:123* b:45* b:45*", true, true),
        // The flags of the second cluster move it to the hosts of the first.
        ("a:1* - - - - b:6*", true, true),
        // A smaller one is a stray host.
        ("a:12* a:12* - - - b:6*", false, false),
    ] {
        let survey = split(places);
        assert_eq!(
            (must_yield(&survey).is_some(), rival_at_start(&survey, false, None).is_some()),
            (stops, waits),
            "{places}"
        );
    }
}

#[test]
fn a_sole_voter_yields_to_a_voter_that_it_has_never_had() {
    for (places, removed, stops) in [
        ("a:1* a:123", &[][..], true),
        ("a:1* a:1*", &[], false),
        ("a:1* a:123", &[2], false),
        ("a:1* a:13", &[3], false),
        ("a:12* a:123", &[], false),
    ] {
        let mut survey = split(places);
        running_at(&mut survey, 1).cluster.removed = removed.iter().copied().map(NodeId).collect();
        assert_eq!(must_yield(&survey).is_some(), stops, "{places} without {removed:?}");
    }
}

#[test]
fn of_two_forced_members_neither_is_an_old_copy_and_neither_serves_beside_the_other() {
    for (places, standing, stops) in [
        ("a:1 a:2", "Contested", false),
        ("a:1 a:2*", "Contested", false),
        ("a:1 a:24* - a:24*", "Contested", false),
        // The other forced member is off, or has not grown.
        ("a:1 - - a:24", "Contested", false),
        ("a:13 a:2", "Undisputed", false),
        ("a:13 a:24", "Contested", false),
        ("a:1* a:2*", "Confirmed", true),
        ("a:1* a:2", "Confirmed", false),
    ] {
        let mut survey = split(places);
        running_at(&mut survey, 1).cluster.removed = [NodeId(2)].into();
        for place in [2, 4].into_iter().filter(|it| split(places).reports.contains_key(&url(*it))) {
            let other = running_at(&mut survey, place);
            (other.cluster.removed, other.applied) = ([NodeId(1)].into(), Index(9));
        }
        assert_eq!(ahead_of_own_log(&survey), None, "{places}");
        assert!(format!("{:?}", Standing::of(&survey)).starts_with(standing), "{places}");
        assert_eq!(must_yield(&survey).is_some(), stops, "{places}");
    }
}

#[test]
fn only_a_peer_in_the_same_history_shows_that_a_forced_log_is_an_old_copy() {
    for (places, is_old) in [("a:1 a:2 a:13*", true), ("a:1 a:2 a:123", false)] {
        let mut survey = split(places);
        running_at(&mut survey, 1).cluster.removed = [NodeId(2)].into();
        running_at(&mut survey, 2).cluster.removed = [NodeId(1)].into();
        running_at(&mut survey, 3).applied = Index(9);
        assert_eq!(ahead_of_own_log(&survey), is_old.then_some(&url(3)), "{places}");
    }
}

#[test]
fn a_sole_voter_does_not_yield_to_a_learner_that_lists_only_its_flags() {
    for (learner, stops) in [("learner+unstarted=0", false), ("learner=0", true)] {
        let mut survey = survey(&format!("leader {learner}"), 1, 1);
        let list = &mut running_at(&mut survey, 2).cluster.members;
        list.values_mut().for_each(|it| it.learner = false);
        assert_eq!(must_yield(&survey).is_some(), stops, "{learner}");
    }
}

/// Makes the cluster `new` a descendant of the cluster `old`.
fn descend(survey: &mut Survey, [new, old]: [u8; 2], by: Descent) {
    let source = survey.running().find(|(_, it)| it.cluster.id == u64::from(old));
    let mut state = empty_state();
    state.cluster = source.expect("it answers").1.cluster.clone().into();
    by.record(&mut state);
    for report in survey.reports.values_mut() {
        if let MemberStage::Running(it) = &mut report.stage
            && it.cluster.id == u64::from(new)
        {
            let (_, first) = first_state(&state, it.cluster.id, it.cluster.members.clone());
            it.cluster = Cluster::clone(&first.cluster);
        }
    }
}

#[test]
fn the_cluster_that_no_operator_ordered_stops_and_no_backup_takes_files() {
    use Descent::{AutomaticRestore, NamedRestore, Recovery};
    for (places, new_and_old, by, stops, standing) in [
        ("a:12 a:12 b:345* b:345* b:345*", b"ba", AutomaticRestore, false, "Undisputed"),
        ("a:12 a:12 b:345* b:345* b:345*", b"ba", NamedRestore, true, "Undisputed"),
        ("a:12 a:12 b:345* b:345* b:345*", b"ba", Recovery, true, "Replaced"),
        ("a:12* a:12* b:3*", b"ab", AutomaticRestore, true, "Confirmed"),
        ("a:12* a:12* b:345", b"ab", AutomaticRestore, false, "Confirmed"),
        ("a:123* a:123* b:3", b"ab", AutomaticRestore, false, "Confirmed"),
        ("a:12* a:12* b:3*", b"ba", Recovery, true, "Confirmed"),
        ("a:1* b:23* b:23*", b"ab", NamedRestore, false, "Confirmed"),
    ] {
        let mut survey = split(places);
        descend(&mut survey, *new_and_old, by);
        let found = [must_yield(&survey).is_some(), rival_at_start(&survey, false, None).is_some()];
        assert_eq!(found, [stops; 2], "{places}, {by:?}");
        assert!(format!("{:?}", Standing::of(&survey)).starts_with(standing), "{places}, {by:?}");
    }
}

#[test]
fn a_restored_cluster_does_not_serve_while_its_source_restarts() {
    let mut survey = split("a:12 a:12 b:345");
    descend(&mut survey, *b"ab", Descent::AutomaticRestore);
    let waits = |survey: &Survey| rival_at_start(survey, false, Some(url(3))).is_some();
    assert!(waits(&survey), "it has no quorum yet");
    survey.reports.remove(&url(3));
    assert!(waits(&survey), "it is silent");
    assert!(!waits(&super::survey("voter voter empty", 1, 3)), "it was emptied");
}

#[test]
fn neither_size_nor_flags_put_an_empty_cluster_before_one_with_data() {
    for (places, empty) in [("a:1* b:23* b:23*", &[2, 3][..]), ("a:1* - - - - b:6*", &[6])] {
        let mut survey = split(places);
        empty.iter().for_each(|place| running_at(&mut survey, *place).revision = 1);
        assert_eq!(must_yield(&survey), None, "{places}");
        survey.me = url(empty[0]);
        assert_eq!(must_yield(&survey), Some(&url(1)), "{places}");
    }
}

#[test]
fn what_an_earlier_release_may_have_restored_takes_no_files_and_serves_beside_no_source() {
    for (places, standing, stop) in [
        ("a:123 - - b:45* b:45*", "Contested", [true, false]),
        ("a:123* a:123* a:123* b:45* b:45*", "Confirmed", [true, true]),
    ] {
        let mut survey = split(places);
        for place in [4, 5] {
            running_at(&mut survey, place).cluster.removed = [NodeId(b'a'.into())].into();
        }
        assert!(format!("{:?}", Standing::of(&survey)).starts_with(standing), "{places}");
        let stops = |me| must_yield(&Survey { me: url(me), ..survey.clone() }).is_some();
        assert_eq!([1, 4].map(stops), stop, "{places}");
    }
}
