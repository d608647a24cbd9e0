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
fn of_two_clusters_at_most_the_larger_one_serves() {
    for (places, stops, waits) in [
        ("a:1* b:23* b:23*", true, true),
        ("a:1* b:2*", true, true),
        ("a:1* b:2", false, true),
        ("a:1* b:23 -", false, false),
        ("a:12* a:12* b:3*", false, false),
        ("a:12* - b:3*", false, false),
        ("a:12* a:12* b:34* b:34*", true, true),
        ("a:123* a:123* a:123* b:45* b:45*", false, false),
        ("a:1* - - - - b:6*", false, false),
    ] {
        let survey = split(places);
        assert_eq!(
            (must_yield(&survey).is_some(), has_rival(&survey, false)),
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
