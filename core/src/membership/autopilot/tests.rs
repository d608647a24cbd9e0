//! The autopilot's decisions, for clusters that are written as one word for each place.
//!
//! `leader`, `voter`, `learner` and `gone` (a voter that is silent) are listed, with the number of their place
//! for an id. `lost` is a listed voter whose place has drawn a new id, `empty` an unlisted place, and `silent` an
//! unlisted one that does not answer. More follows after a `+`; `=5` is the size that the place declares, and
//! `=0` means that it runs without the autopilot. A `new` member runs under the id that it has drawn. The former
//! member of a `dismissed` place was removed.

mod adoption;
mod advice;
mod claims;
mod desired;
mod fence;
mod hosts;
mod location;
mod proof;
mod split;

use super::*;
use crate::basics::{Index, Instant, NodeId, Term};
use crate::command::Member;
use crate::store::Cluster;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

const CLUSTER: u64 = 7;
const DRAWN: u64 = 100;

fn url(place: u64) -> String {
    format!("m{place}")
}

fn peers(size: u64) -> Peers {
    (1..=size).map(url).collect()
}

/// The survey of the member at `me`. Places declare `size` members unless they say otherwise.
fn survey(places: &str, me: u64, size: u64) -> Survey {
    let places: Vec<(u64, &str)> = (1..).zip(places.split(' ')).collect();
    let has = |words: &str, word: &str| words.split(['+', '=']).any(|one| one == word);
    let is_listed =
        |words| ["leader", "voter", "learner", "gone", "lost"].iter().any(|it| has(words, it));
    let id = |place, words: &str| {
        NodeId(if has(words, "added") || has(words, "new") { DRAWN + place } else { place })
    };
    let member = |place, words| {
        let learner = has(words, "learner");
        let has_served = !has(words, "added") && !has(words, "unstarted");
        let (peer_urls, client_urls) =
            ([url(place)].into(), Vec::from_iter(has_served.then(|| url(place))));
        (id(place, words), Member { peer_urls, client_urls, learner, ..Member::default() })
    };
    let listed = places.iter().filter(|(_, words)| is_listed(words));
    let members = listed.map(|(place, words)| member(*place, words)).collect();
    let removed = places.iter().filter(|(_, words)| has(words, "removed"));
    let dismissed = places.iter().filter(|(_, words)| has(words, "dismissed"));
    let removed = removed.map(|(place, _)| NodeId(DRAWN + place));
    let removed = removed.chain(dismissed.map(|(place, _)| NodeId(*place))).collect();
    let cluster = Cluster { id: CLUSTER, members, removed, ..Cluster::default() };
    let leader = places.iter().find(|(_, words)| has(words, "leader"));
    let report = |&(place, words): &(u64, &str)| {
        let stage = match words {
            _ if has(words, "gone") || has(words, "silent") => return None,
            _ if has(words, "damaged") => MemberStage::Damaged,
            _ if has(words, "recovering") => MemberStage::Recovering,
            _ if ["lost", "empty", "added"].iter().any(|it| has(words, it)) => MemberStage::Empty {
                id: NodeId(if has(words, "copy") { DRAWN + 1 } else { DRAWN + place }),
                has_served: has(words, "served"),
                is_fetching: has(words, "fetching"),
            },
            _ => MemberStage::Running(Running {
                id: id(place, words),
                cluster: Cluster {
                    desired: None,
                    id: CLUSTER + u64::from(has(words, "foreign")),
                    ..cluster.clone()
                },
                leader: leader.map_or(NodeId::NONE, |(place, _)| NodeId(*place)),
                commit: Index(if has(words, "starting") { 0 } else { 50 }),
                applied: Index(if has(words, "behind") { 10 } else { 50 }),
                last: (Term(if has(words, "newer") { 3 } else { 2 }), Index(50 + place)),
                revision: 1,
                is_drained: has(words, "drained"),
            }),
        };
        let size = words.split_once('=').map_or(size, |(_, size)| size.parse().expect("a size"));
        Some((url(place), Report { declared: peers(size), stage }))
    };
    Survey { me: url(me), reports: places.iter().filter_map(report).collect() }
}

#[test]
fn a_member_without_a_state_founds_joins_or_is_repaired() {
    for (places, me, size, expected) in [
        ("empty empty empty", 1, 3, "found 3"),
        ("empty empty empty", 2, 3, "waiting for m1 to bootstrap"),
        ("empty empty silent", 1, 3, "waiting for m3 to answer"),
        (
            "empty empty empty=5",
            1,
            3,
            "waiting for the same peers in all members' flags: m1 lists 3, and m3 5",
        ),
        ("empty empty empty+copy", 1, 3, "found 2"),
        ("empty empty empty+fetching", 1, 3, "waiting for a quorum"),
        ("empty empty damaged", 1, 3, "waiting for a quorum"),
        ("empty empty recovering", 1, 3, "waiting for m3 to recover"),
        ("empty empty empty empty", 4, 3, "waiting for a larger size"),
        ("empty", 1, 1, "waiting for opt-in to bootstrap a single-member cluster"),
        ("voter voter+added gone", 2, 3, "join from m1"),
        ("leader voter learner+added", 3, 3, "join from m2"),
        ("leader=0 voter+added", 2, 2, "join from m1"),
        ("leader voter empty", 3, 3, "waiting for the leader to add"),
        ("leader voter empty", 3, 2, "waiting for a larger size"),
        ("leader voter empty+removed", 3, 3, "DrawId"),
        ("lost leader voter", 1, 3, "waiting for the leader to replace"),
        ("lost leader voter=0", 1, 3, "waiting for the leader to replace"),
        ("lost voter voter=0", 1, 3, "waiting for the leader to replace"),
        ("lost leader=0 voter", 1, 3, "repair as 1"),
        ("lost leader=0 voter=0", 1, 3, "repair as 1"),
        ("lost leader voter learner=0", 1, 3, "repair as 1"),
        ("lost leader voter learner+gone", 1, 3, "repair as 1"),
        ("lost leader voter learner", 1, 4, "waiting for the leader to replace"),
        ("lost leader=0 voter voter lost", 1, 5, "repair as 1"),
        ("lost leader=0 voter voter gone", 1, 5, "repair as 1"),
        ("lost leader voter voter gone", 1, 5, "waiting for the leader to replace"),
        ("lost lost voter", 1, 3, "waiting for a quorum"),
        ("lost leader voter+foreign", 1, 3, "waiting for an operator"),
        // The members that would be dropped still have the data.
        ("lost=3 lost=3 lost=3 voter voter", 1, 5, "waiting for a quorum"),
    ] {
        let decided = match admission(NodeId(DRAWN + me), &survey(places, me, size), false) {
            Admission::Wait(wait) => wait.to_string(),
            Admission::Join { from, .. } => format!("join from {from}"),
            Admission::Repair { id, .. } => format!("repair as {}", id.0),
            Admission::Found(bootstrap) => format!("found {}", bootstrap.members.len()),
            other @ Admission::DrawId => format!("{other:?}"),
        };
        assert!(decided.starts_with(expected), "{places}, at {me}: {decided}");
    }
}

#[test]
fn a_cluster_that_has_had_data_never_starts_empty_by_itself() {
    for (places, is_archived, may_restore, expected) in [
        ("empty", false, true, Ok(Origin::Empty)),
        ("empty", true, false, Err(Wait::RestoreConsent)),
        ("empty+served", true, true, Ok(Origin::Archive)),
        ("empty+served", false, true, Err(Wait::HasServed(url(1)))),
    ] {
        let Admission::Found(bootstrap) = admission(NodeId(DRAWN + 1), &survey(places, 1, 1), true)
        else {
            panic!("it has consent");
        };
        assert_eq!(bootstrap.origin(is_archived, may_restore), expected, "{places}");
    }
}

/// The step of the leader at the first place, after it has seen the same for a while.
fn step(places: &str, size: u64, seconds: u64) -> String {
    let (survey, mut autopilot) = (survey(places, 1, size), Autopilot::new(Duration::from_secs(1)));
    let now = Instant(0).after(Duration::from_secs(seconds));
    let places_with = |word| {
        (1..)
            .zip(places.split(' '))
            .filter(|(_, it)| it.contains(word))
            .map(|(place, _)| url(place))
            .collect()
    };
    let signs = Signs {
        sick: places_with("+sick"),
        unreached: places_with("+calling"),
        ..Signs::default()
    };
    autopilot.observe(Instant(0), &survey, &signs);
    autopilot.observe(now, &survey, &signs);
    let declaration = DesiredMembership { peers: peers(size) };
    in_words(autopilot.lead(now, &survey, Some(&declaration)).expect("it leads"))
}

fn in_words(step: Step) -> String {
    match step {
        Step::Wait(wait) => wait.to_string(),
        Step::AddLearner(id, url) => format!("add {} at {url}", id.0),
        Step::Promote(id) => format!("promote {}", id.0),
        Step::Remove(id, why) => format!("remove {}: {why:?}", id.0),
        other => format!("{other:?}"),
    }
}

#[test]
fn the_leader_takes_one_step_that_keeps_the_quorum() {
    for (places, size, seconds, expected) in [
        ("leader voter voter", 3, 0, "Rest"),
        ("leader empty empty", 3, 0, "add 102 at m2"),
        ("leader silent empty", 3, 0, "add 103 at m3"),
        ("leader learner+added+fetching empty", 3, 99, "waiting for m2 to catch up"),
        // A learner that lacks disk space does not fetch.
        ("leader learner+added empty", 3, 59, "waiting for m2 to catch up"),
        ("leader learner+added empty", 3, 60, "remove 102: Lost"),
        ("leader learner+added silent", 3, 9999, "waiting for m2 to catch up"),
        ("leader learner+behind empty", 3, 99, "waiting for m2 to catch up"),
        ("leader learner empty", 3, 0, "promote 2"),
        ("leader learner+lost empty", 3, 0, "remove 2: Lost"),
        ("leader voter gone", 3, 9999, "waiting for m3 to answer"),
        ("leader voter voter+foreign", 3, 9999, "waiting for m3, which belongs to another cluster"),
        ("leader voter lost", 3, 0, "remove 3: Lost"),
        ("leader voter+sick lost", 3, 9999, "waiting for m2 to catch up"),
        ("leader voter voter gone lost", 5, 0, "remove 5: Lost"),
        ("leader voter lost+fetching", 3, 9999, "waiting for m3 to catch up"),
        ("leader voter voter voter voter", 3, 0, "waiting for m4 to drain its clients"),
        ("leader voter voter voter+drained voter", 3, 0, "remove 4: Undeclared"),
        ("leader voter voter voter gone", 3, 60, "remove 5: Undeclared"),
        // Its successor does not vote yet, so it may be restarting with its old flags.
        ("leader voter learner+added gone", 3, 59, "waiting for m4 to leave"),
        ("leader voter learner+added gone", 3, 60, "remove 4: Undeclared"),
        (
            "leader voter learner+added gone+calling",
            3,
            9999,
            "waiting for m4, which has been heard",
        ),
        ("leader gone gone voter voter", 3, 0, "waiting for m2 to answer"),
        ("leader gone voter+behind", 1, 0, "waiting for m2 to leave"),
        ("leader voter voter+sick", 3, 9999, "waiting for m3 to catch up"),
        ("leader voter+sick voter+sick", 3, 9999, "waiting for m2 to catch up"),
        ("leader learner+sick empty", 3, 60, "remove 2: Lost"),
        ("leader voter+drained voter+sick", 1, 0, "waiting for m3 to drain its clients"),
        ("leader voter voter=2", 3, 0, "waiting for the same peers"),
    ] {
        let decided = step(places, size, seconds);
        assert!(decided.starts_with(expected), "{places}: {decided}");
    }
}

#[test]
fn the_next_to_be_removed_drains_when_clients_can_find_a_member_that_stays() {
    for (places, me, size, moved, seconds, drains) in [
        ("leader voter voter", 2, 1, None, 0, true),
        ("leader voter voter", 3, 1, None, 0, false),
        ("leader voter voter=3", 2, 1, None, 0, false),
        ("leader voter voter", 2, 3, None, 0, false),
        ("voter voter leader", 2, 1, None, 0, false),
        ("leader gone gone voter voter", 4, 3, None, 0, false),
        ("leader voter voter", 2, 1, Some(1), 59, false),
        ("leader voter voter", 2, 1, Some(1), 60, true),
        ("leader voter voter", 3, 2, Some(1), 0, true),
    ] {
        let (survey, mut autopilot) = (survey(places, me, size), Autopilot::new(Duration::ZERO));
        moved.into_iter().for_each(|place| autopilot.on_moved(Instant(0), url(place)));
        let now = Instant(0).after(Duration::from_secs(seconds));
        autopilot.observe(now, &survey, &Signs::default());
        let declaration = DesiredMembership { peers: peers(size) };
        let decided = autopilot.must_drain(now, &survey, &declaration);
        assert_eq!(decided, drains, "{places}, at {me} for {size} after {seconds} s");
    }
}

#[test]
fn a_leader_that_must_go_hands_over_first() {
    let (survey, mut autopilot) =
        (survey("voter voter leader", 3, 1), Autopilot::new(Duration::from_secs(1)));
    autopilot.observe(Instant(0), &survey, &Signs::default());
    let declaration = DesiredMembership { peers: peers(1) };
    let step = autopilot.lead(Instant(0), &survey, Some(&declaration));
    assert_eq!(step, Some(Step::MoveLeader(NodeId(1))));
}

#[test]
fn a_pattern_that_names_no_member_changes_nothing() {
    let mut survey = survey("leader voter voter", 1, 3);
    for report in survey.reports.values_mut() {
        report.declared = (4..=6).map(url).collect();
    }
    let declaration = DesiredMembership { peers: peers(3) };
    assert_eq!(declaration.next(CLUSTER, &survey, true), None);
}

#[test]
fn a_survivor_that_is_not_declared_takes_in_those_that_are() {
    let recovered = DesiredMembership { peers: [url(4)].into() };
    for (places, size) in [("empty empty silent leader", 3), ("empty empty empty leader=5", 5)] {
        let next = recovered.next(CLUSTER, &survey(places, 4, 3), false);
        assert_eq!(next.map(|it| it.peers), Some(peers(size)), "{places}");
    }
}

#[test]
fn health_counts_the_voters_that_have_caught_up() {
    for (places, tolerance, survivor) in [
        ("leader voter voter voter voter", Some(2), None),
        ("leader voter voter+behind learner", Some(0), None),
        ("leader lost voter gone voter", Some(0), None),
        ("voter voter gone", None, None),
        ("voter lost gone", None, Some("m1")),
        ("voter voter gone lost lost", None, Some("m2")),
        ("voter+newer voter gone lost lost", None, Some("m1")),
    ] {
        let (survey, mut autopilot) = (survey(places, 1, 3), Autopilot::new(Duration::ZERO));
        autopilot.observe(Instant(0), &survey, &Signs::default());
        autopilot.observe(Instant(0), &survey, &Signs::default());
        assert_eq!(autopilot.health().failure_tolerance(), tolerance, "{places}");
        assert_eq!(best_survivor(&survey).map(String::as_str), survivor, "{places}");
    }
}

#[test]
fn nobody_is_the_best_survivor_while_one_recovers() {
    let mut autopilot = Autopilot::new(Duration::ZERO);
    for (places, survivor) in [
        ("voter voter lost lost lost", Some("m2")),
        ("voter voter+recovering lost lost lost", None),
        ("voter gone lost lost lost", None),
        ("voter gone lost lost lost", None),
        ("voter lost lost lost lost", Some("m1")),
        ("voter gone lost lost lost", Some("m1")),
    ] {
        let mut survey = survey(places, 1, 5);
        autopilot.complete(&mut survey);
        assert_eq!(best_survivor(&survey).map(String::as_str), survivor, "{places}");
    }
}

fn running_at(survey: &mut Survey, place: u64) -> &mut Running {
    match &mut survey.reports.get_mut(&url(place)).expect("it answers").stage {
        MemberStage::Running(running) => running,
        other => panic!("it is {other:?}"),
    }
}

#[test]
fn a_new_cluster_turns_away_members_of_the_old_one_that_it_has_never_heard_of() {
    let mut state = empty_state();
    state.cluster = Cluster { id: CLUSTER, ..Cluster::default() }.into();
    let (_, recovered) = first_state(&state, 8, successor(NodeId(DRAWN), &url(2)));
    let mut survey = survey("voter voter", 1, 2);
    assert_eq!(survey.knows_removed(NodeId(1)), None);
    running_at(&mut survey, 2).cluster = Cluster::clone(&recovered.cluster);
    assert_eq!(survey.knows_removed(NodeId(1)), Some(&url(2)));
}

#[test]
fn a_founder_that_the_restored_state_lists_is_not_removed() {
    let members = successor(NodeId(DRAWN), &url(1));
    let (_, archived) = first_state(&empty_state(), CLUSTER, members.clone());
    let (_, restored) = first_state(&archived, 8, members);
    assert_eq!(restored.cluster.removed, [NodeId(CLUSTER)].into());
}

#[test]
fn the_leader_of_another_cluster_does_not_hide_a_lost_majority() {
    let mut survey = survey("voter gone voter+foreign", 1, 3);
    running_at(&mut survey, 3).leader = NodeId(3);
    assert_eq!(best_survivor(&survey), Some(&url(1)));
}

#[test]
fn of_two_volumes_of_one_member_that_at_its_url_counts() {
    for (me, original) in [(1, None), (2, None), (3, Some(url(1)))] {
        let mut survey = survey("leader voter voter", me, 3);
        running_at(&mut survey, 3).id = NodeId(1);
        assert_eq!(survey.original(), original.as_ref(), "at {me}");
    }
}

#[test]
fn a_copy_of_an_empty_directory_does_not_join_under_its_originals_id() {
    let (mut survey, id) = (survey("leader voter voter+added empty", 4, 4), NodeId(DRAWN + 3));
    assert_eq!(admission(id, &survey, false), Admission::DrawId, "it is listed elsewhere");
    survey.me = url(3);
    assert!(matches!(admission(id, &survey, false), Admission::Join { .. }));
    let listed = running_at(&mut survey, 1).cluster.members.entry(id).or_default();
    listed.client_urls.push("client".into());
    assert_eq!(admission(id, &survey, false), Admission::DrawId, "it has served");
}

#[test]
fn no_id_is_used_whose_requests_would_be_numbered_like_a_peers() {
    for (places, peer) in [("empty empty empty", DRAWN + 2), ("leader voter empty", 2)] {
        assert_eq!(
            admission(NodeId(1 << 16 | peer), &survey(places, 3, 3), false),
            Admission::DrawId,
            "{places}"
        );
    }
}
