//! Whose word counts, and what it takes to give up files or to prune them.

use super::*;

#[test]
fn a_stranger_has_another_name_or_shares_no_other_url() {
    let (ours, other) = (Deployment::named("ours"), Deployment::named("other"));
    let unnamed = Deployment::unnamed("m1");
    for (places, stated, declares, is_stranger) in [
        ("leader voter lost", Some(&ours), &[1, 2, 3][..], false),
        ("leader voter lost", Some(&unnamed), &[1, 2, 3], false),
        ("leader voter lost", None, &[1, 2, 3], false),
        ("leader voter lost", Some(&other), &[1, 2, 3], true),
        ("leader voter lost", Some(&ours), &[3, 8, 9], false),
        ("leader voter lost", Some(&unnamed), &[3, 8, 9], true),
        ("leader voter lost", None, &[3, 8, 9], true),
        ("leader voter lost", Some(&unnamed), &[3], true),
        ("leader voter voter", Some(&other), &[7, 8, 9], false),
        ("leader voter voter+foreign", Some(&other), &[1, 2, 3], true),
        ("leader voter voter+foreign", Some(&ours), &[1, 2, 3], false),
        ("lost leader voter", None, &[], false),
        ("empty leader", None, &[], false),
        ("empty leader", Some(&unnamed), &[2], true),
        ("leader voter voter empty", Some(&ours), &[1, 2, 3, 4], false),
        ("leader voter voter empty", Some(&unnamed), &[4], true),
        ("leader voter voter clone", Some(&unnamed), &[4, 5, 6], true),
    ] {
        let mut survey = survey(places, 1, 3);
        let (at, mut report) = survey.reports.pop_last().expect("it answers");
        report.declared = declares.iter().copied().map(url).collect();
        let found = ours.is_stranger((&survey.me, survey.own()), (&at, &report), stated);
        assert_eq!(found, is_stranger, "{places}, {stated:?}, {declares:?}");
    }
}

#[test]
fn only_a_live_quorum_replaces_a_cluster_without_a_leader() {
    // The places of the successor's voters, of which the first leads.
    for (places, voters, expected) in [
        ("voter gone gone", &[][..], "Undisputed"),
        ("voter voter gone", &[2], "Disputed"),
        ("voter voter lost", &[2], "Replaced"),
        ("voter voter gone", &[2, 3], "Disputed"),
        ("voter voter voter gone gone", &[2, 3], "Replaced"),
        ("voter voter voter gone gone", &[4, 2, 3], "Disputed"),
        ("voter leader voter", &[3], "Confirmed"),
        ("voter leader+gone voter voter", &[3, 4], "Replaced"),
    ] {
        let mut survey = survey(places, 1, places.split(' ').count() as u64);
        let id = |place: &u64| NodeId(DRAWN + place);
        let members = voters.iter().flat_map(|it| successor(id(it), &url(*it))).collect();
        let removed = [NodeId(CLUSTER), Descent::Recovery.mark(NodeId(CLUSTER))].into();
        let cluster = Cluster { id: 8, members, removed, ..Cluster::default() };
        for place in voters {
            if survey.reports.contains_key(&url(*place)) {
                let it = running_at(&mut survey, *place);
                (it.id, it.leader, it.cluster) = (id(place), id(&voters[0]), cluster.clone());
            }
        }
        let found = format!("{:?}", Standing::of(&survey));
        assert!(found.starts_with(expected), "{places}, {voters:?}: {found}");
    }
}

#[test]
fn a_survivor_that_has_seen_the_recovery_begin_does_not_wait_for_the_lost() {
    let mut after = survey("voter voter gone gone", 1, 4);
    let (it, id) = (running_at(&mut after, 2), NodeId(DRAWN));
    let (members, removed) = (successor(id, &url(2)), [NodeId(CLUSTER)].into());
    (it.id, it.leader, it.cluster) =
        (id, id, Cluster { id: 8, members, removed, ..Cluster::default() });
    assert_eq!(best_survivor(&after), None, "one recovery is enough");
    let mut watch = RecoveryWatch::default();
    for (before, is_proven) in [
        ("voter voter gone gone", false),
        ("voter voter+recovering gone gone", true),
        ("voter gone gone gone", true),
        ("voter voter leader gone", false),
    ] {
        watch.judge(&survey(before, 1, 4));
        assert_eq!(watch.judge(&after) == Standing::Replaced(&url(2)), is_proven, "{before}");
    }
    watch.judge(&survey("voter voter leader gone", 1, 4));
    assert_eq!(watch.judge(&after), Standing::Contested(&url(2)), "the majority was not lost");
}

#[test]
fn a_volume_that_was_cloned_into_another_deployment_does_not_run() {
    let mut survey = survey("leader voter gone clone", 4, 3);
    running_at(&mut survey, 4).id = NodeId(3);
    survey.reports.get_mut(&url(4)).expect("it asks").declared = (4..=6).map(url).collect();
    assert!(wait_for_place(&survey, &Signs::default(), false).is_some());
    // Nor does it count the source's members towards a majority.
    let (own, source) = ((&survey.me, survey.own()), (&url(1), &survey.reports[&url(1)]));
    for stated in [Deployment::named("source"), Deployment::unnamed("m1")] {
        assert!(Deployment::named("clone").is_stranger(own, source, Some(&stated)), "{stated:?}");
    }
}

#[test]
fn a_learners_leader_counts_only_if_it_answers() {
    for (places, is_lost) in [
        ("learner leader+gone gone", true),
        ("learner leader gone", false),
        ("learner leader+gone voter gone", false),
    ] {
        let mut survey = survey(places, 1, 3);
        survey.forget_silent_leaders();
        assert_eq!(best_survivor(&survey).is_some(), is_lost, "{places}");
    }
}

#[test]
fn a_copy_is_redundant_when_a_quorum_of_the_desired_size_has_all_of_it() {
    use QuarantineReason::{
        Copied, Damaged, Diverged, Evicted, Outdated, Recovered, Removed, Replaced, Unknown,
    };
    let removed = CopyLabel {
        reason: Removed,
        cluster: CLUSTER,
        last: (Term(2), Index(50)),
        reached: 9,
        ..CopyLabel::default()
    };
    let recovered = CopyLabel { reason: Recovered, cluster: 6, successor: CLUSTER, ..removed };
    let kept = [Unknown, Evicted, Replaced, Diverged, Copied, Damaged, Recovered]
        .map(|reason| ("voter leader voter", CopyLabel { reason, ..removed }, false));
    for (places, label, is_redundant) in kept.into_iter().chain([
        ("learner leader voter", removed, true),
        ("voter leader gone", CopyLabel { reason: Outdated, ..removed }, true),
        ("voter leader voter", CopyLabel { cluster: 6, ..removed }, false),
        ("empty leader voter", removed, false),
        ("voter+behind leader voter", removed, false),
        ("learner leader voter+behind", removed, false),
        ("voter voter voter", removed, false),
        ("leader learner empty", recovered, false),
        ("leader voter empty", recovered, true),
    ]) {
        let survey = survey(places, 1, 3);
        let mut autopilot = Autopilot::new(Duration::ZERO);
        autopilot.observe(Instant(0), &survey, &Signs::default());
        let found = label.is_redundant(&survey, autopilot.health(), 3);
        assert_eq!(found, is_redundant, "{places}: {label:?}");
        assert_eq!(CopyLabel::decode(&label.encode()), Some(label));
        assert_eq!(CopyLabel::decode(&label.encode().replace("index 50", "index 40")), None);
    }
}

#[test]
fn a_copy_gives_way_only_to_a_state_that_has_its_writes() {
    use QuarantineReason::{Damaged, Diverged, Evicted, Removed};
    let members = [(NodeId(0xc), Member::default())].into();
    let cluster =
        Cluster { id: CLUSTER, members, removed: [NodeId(0xa)].into(), ..Cluster::default() };
    for (reason, id, rejoined, last, gives_way) in [
        (Damaged, CLUSTER, Some(0xa), 0, true),
        (Damaged, CLUSTER, Some(0xc), 0, true),
        (Damaged, CLUSTER, Some(0xb), 0, false),
        (Damaged, CLUSTER, None, 0, false),
        (Damaged, CLUSTER + 1, Some(0xa), 0, false),
        (Removed, CLUSTER, None, 9, true),
        (Removed, CLUSTER, None, 10, false),
        (Evicted, CLUSTER, None, 9, false),
        (Diverged, CLUSTER, None, 9, false),
    ] {
        let (rejoined, last) = (rejoined.map(NodeId), (Term(2), Index(last)));
        let label = CopyLabel { reason, cluster: id, rejoined, last, ..CopyLabel::default() };
        assert_eq!(label.gives_way(&cluster, Index(9)), gives_way, "{label:?}");
        assert_eq!(CopyLabel::decode(&label.encode()), Some(label));
    }
}

#[test]
fn a_copy_comes_back_only_without_a_quorum() {
    let label = CopyLabel { cluster: CLUSTER, last: (Term(2), Index(60)), ..CopyLabel::default() };
    for (places, may_restore, is_best) in [
        ("lost lost voter", true, true),
        ("lost lost voter+newer", true, false),
        ("lost lost lost", true, false),
        ("lost voter voter", false, false),
        ("lost leader gone", false, false),
        ("lost recovering voter", false, false),
    ] {
        let survey = survey(places, 1, 3);
        let found = (may_restore_copy(&survey), label.beats_survivors(&survey));
        assert_eq!(found, (may_restore, is_best), "{places}");
    }
}

#[test]
fn a_message_that_contradicts_a_log_counts_only_if_its_sender_upholds_it() {
    // It has come in the name of member 2.
    for (places, verdict) in [
        ("voter leader voter", Some(true)),
        ("voter voter leader", Some(false)),
        ("voter+newer voter voter", Some(false)),
        ("voter voter+newer voter", None),
        ("voter gone voter", None),
        ("voter leader+foreign voter", None),
    ] {
        assert_eq!(upholds_contradiction(&survey(places, 1, 3), NodeId(2)), verdict, "{places}");
    }
}

#[test]
fn a_majority_that_calls_is_not_lost() {
    let (survey, signs) =
        (survey("voter gone gone", 1, 3), Signs { unreached: [url(2)].into(), ..Signs::default() });
    assert_eq!(
        (signs.wait_for_leader(&survey), signs.best_survivor(&survey)),
        (Wait::Unreached(url(2)), None)
    );
}
