//! Whose word stops the member at the first place, and what lets it go on.

use super::*;

const ME: NodeId = NodeId(1);

/// A survey with further words. `forced` has removed all other members, `evicts` only the first, and `lags` lacks that
/// one without having removed it. `moved` answers at another URL, and `other` under another id.
fn heard(places: &str) -> Survey {
    let mut survey = survey(places, 1, 3);
    for (place, words) in (1..).zip(places.split(' ')) {
        let has = |word| words.split(['+', '=']).any(|one| one == word);
        if !["forced", "evicts", "lags"].into_iter().any(has) {
            continue;
        }
        let it = running_at(&mut survey, place);
        it.cluster.members.retain(|id, _| if has("forced") { *id == it.id } else { *id != ME });
        if has("forced") {
            it.leader = it.id;
        }
        if has("other") {
            it.id = NodeId(DRAWN);
        }
        it.cluster.removed.extend((!has("lags")).then_some(ME));
        if has("moved") {
            let report = survey.reports.remove(&url(place)).expect("it answers");
            survey.reports.insert(url(9), report);
        }
    }
    survey
}

#[test]
fn a_listed_peer_fences_a_member_by_repeating_its_word_until_it_retracts() {
    let [fenced, forked] =
        [false, true].map(|has_forked| Some(Fence { by: NodeId(3), has_forked }));
    for (surveys, expected) in [
        ("voter leader voter+forced", None),
        ("voter leader voter+forced, voter leader voter+forced", forked),
        ("leader voter voter+forced=0, leader voter voter+forced=0", forked),
        ("learner leader voter+forced voter, learner leader voter+forced voter", forked),
        ("voter leader learner+forced, voter leader learner+forced", forked),
        ("voter leader voter+forced, voter gone voter+forced", forked),
        ("voter voter voter+forced, voter voter voter+forced", fenced),
        ("voter leader voter+evicts, voter leader voter+evicts", fenced),
        ("voter leader voter+forced, voter leader gone, voter leader voter+forced", None),
        ("voter voter+evicts voter, voter voter voter+evicts", None),
        // None of these is a listed peer that calls it removed.
        ("voter leader voter+lags=0, voter leader voter+lags=0", None),
        ("voter leader forced, voter leader forced", None),
        ("voter leader voter+forced+moved, voter leader voter+forced+moved", None),
        ("voter leader voter+forced+other, voter leader voter+forced+other", None),
        ("voter leader voter+forced+foreign, voter leader voter+forced+foreign", None),
    ] {
        let mut watch = FenceWatch::default();
        for survey in surveys.split(", ").map(heard) {
            watch.observe(&survey);
        }
        assert_eq!(watch.upheld(), expected, "{surveys}");
    }
    for (places, is_lifted) in [
        ("voter leader voter", true),
        ("voter leader voter=0", true),
        ("voter leader gone", false),
        ("voter leader lost", false),
        ("voter leader voter+damaged", false),
        ("voter leader voter+lags", false),
        ("voter leader voter+foreign", false),
        // The operator has dropped that voter meanwhile.
        ("voter leader", true),
    ] {
        let survey = heard(places);
        let mut watch = FenceWatch::behind(Fence { by: NodeId(3), has_forked: true });
        watch.observe(&survey);
        assert_eq!(watch.suspected().is_none(), is_lifted, "{places}");
    }
}

#[test]
fn files_behind_a_fence_never_run_and_those_of_a_fork_stay_in_place() {
    for (places, has_forked, expected) in [
        ("voter voter voter+forced", false, None),
        ("voter leader+evicts voter+evicts", false, None),
        ("voter leader+evicts=0 voter+evicts=0", false, None),
        ("voter gone voter+forced", false, Some(Wait::Proof(url(3)))),
        ("voter leader voter+forced", false, Some(Wait::Proof(url(3)))),
        ("voter voter voter+forced=0", false, Some(Wait::Foreign(url(3)))),
        ("voter voter voter+forced", true, Some(Wait::Foreign(url(3)))),
        ("voter leader gone", false, Some(Wait::Fenced(url(3)))),
        ("voter voter lost", true, Some(Wait::Fenced(url(3)))),
        ("voter gone voter+foreign", false, Some(Wait::Foreign(url(3)))),
    ] {
        let (survey, fence) = (heard(places), Fence { by: NodeId(3), has_forked });
        let wait = match fence.standing(&survey) {
            Standing::Disputed(peer) => Some(fence.wait(&survey, peer.clone())),
            Standing::Removed(_) => None,
            other => panic!("{places}: {other:?}"),
        };
        assert_eq!(wait, expected, "{places}");
    }
}
