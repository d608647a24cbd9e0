//! Every kind of wait is brought about, and its advice is followed to a serving cluster.

use super::hosts::ModelHosts;
use super::*;
use crate::archive::ArchiveLabel;
use crate::membership::startup::{
    ArchivedCluster, ArchivedSpan, BackupPlace, RestoreRequest, RestoreWait,
};
use alloc::collections::BTreeMap;

/// Pairs a value of each variant with its story. It does not compile if one is missing, unless it is listed after a `;`.
macro_rules! stories {
    ($kind:ident: $($variant:ident $(($($value:expr),*))? $({$($field:tt)*})? => $story:expr,)* $(; $($other:ident),*)?) => {{
        #[allow(unreachable_patterns, reason = "a variant may have several stories")]
        let _is_exhaustive = |wait: $kind| match wait {
            $($kind::$variant { .. } => (),)*
            $($($kind::$other { .. } => ()),*)?
        };
        [$(($kind::$variant $(($($value),*))? $({$($field)*})?.to_string(), $story)),*]
    }};
}

/// Clusters with the ids 1, 2 and so on, which have written at the same time at other peer URLs.
fn archive(clusters: &str) -> Vec<ArchivedCluster> {
    let cluster = |(words, id): (&str, u64)| {
        let (name, more) = words.split_once('+').unwrap_or((words, ""));
        let receipt = ArchiveLabel::Restored(RestoreRequest::new("source").receipt);
        let labels = [ArchiveLabel::of_name(name), ArchiveLabel::of_peer("elsewhere")];
        let labels = labels.into_iter().chain((more == "restored").then_some(receipt));
        let end = if more == "live" { 3_600_000 } else { 60_000 };
        let span = Some(ArchivedSpan { end, ..ArchivedSpan::default() });
        let labels = labels.filter(|_| name != "unlabelled").collect();
        ArchivedCluster { id, labels, span, ..ArchivedCluster::default() }
    };
    clusters.split_whitespace().zip(1..).map(cluster).collect()
}

/// Checks a story of the form `ARCHIVE | CAUSE | A PART OF THE ADVICE | REMEDY`. Without a remedy the wait must
/// end by itself.
fn follow((wait, story): (String, &str)) -> Result<(), String> {
    let columns: Vec<_> = story.split('|').map(str::trim).collect();
    let [archived, cause, advice, remedy] = columns[..] else { panic!("four columns: {story}") };
    assert!(wait.contains(advice), "{wait}");
    let mut hosts = ModelHosts::with_archive(archive(archived));
    hosts.play(cause);
    let lasts = hosts.activities().contains(&wait.as_str());
    if !hosts.history.contains(&wait) || lasts == remedy.is_empty() {
        return Err(format!("{story}: the cause leads to {:?}", hosts.activities()));
    }
    hosts.play(remedy);
    hosts
        .serve()
        .then_some(())
        .ok_or_else(|| format!("{story}: the remedy leads to {:?}", hosts.activities()))
}

fn follow_all(stories: impl IntoIterator<Item = (String, &'static str)>) {
    let failures: Vec<_> = stories.into_iter().filter_map(|it| follow(it).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn formed() -> ModelHosts {
    let mut hosts = ModelHosts::with_archive(Vec::new());
    hosts.play("start 1 2 3");
    hosts
}

/// The new URLs of those members, in the order of their ids.
fn by_id(places: [u64; 3]) -> Vec<String> {
    let mut hosts = formed();
    let ids = [1, 2, 3].map(|place| hosts.member(&url(place)).id);
    BTreeMap::from_iter(ids.into_iter().zip(places.map(url))).into_values().collect()
}

#[test]
fn the_advice_of_each_wait_leads_to_a_serving_cluster() {
    follow_all(stories! { Wait:
        Silent([url(3)].into()) => "| start 1 2 | start etcd there | start 3",
        Founder(url(1)) => "shop | start 1 2 3 | autopilot status | --restore, start 1",
        Callers => "| start 2 3; start 1 | takes seconds |",
        SingleConsent => "| --peers 1, start 1 | --autopilot-found-alone | --found-alone, start 1",
        RestoreConsent => "shop | start 1 2 3 | --autopilot-restore | --restore, start 1 2 3",
        HasServed(url(2)) => "| quarantine 2, start 1 2 3 | without its data directory | wipe 2, start 2",
        Undeclared => "| start 1 2 3; start 4 | add it to --autopilot-peers | --peers 1 2 3 4, start 1 2 3 4",
        Admission => "| start 1 2 3; --peers 1 2 4, start 4 | the same --autopilot-peers | start 1 2 3",
        Replacement(url(3)) => "| start 1 2 3; sicken 2, wipe 3, start 3 | restart sick ones | start 2",
        Election => "| start 1 2 3; cut | reach each other | heal",
        Quorum => "| start 1 2 3; wipe 2 3; start 2 3 | autopilot recover | recover 1",
        Recovery(url(1)) =>
            "| start 1 2 3; wipe 3, cut; hang-in-recovery 1 | restart the members that are left
             | wipe 1, heal, start 1 2 3; recover 2",
        CatchUp(url(3)) => "| start 1 2 3; sicken 3 | restart it | start 3",
        Drain(url(3)) => "| start 1 2 3; --peers 1 2, start 3; start 2; start 1 | takes a minute |",
        Foreign(url(4)) =>
            "| start 1 2 3; --peers 4, --found-alone, start 4; --peers 1 2 3 4, start 1; start 2; start 3
             | on empty data directories | wipe 4, start 4",
        TwoClusters =>
            "| start 1 2 3; --peers 4, --found-alone, start 4; --peers 1 2 3 4, start 4
             | on empty data directories | wipe 4, start 1 2 3 4",
        Rollout([(url(1), 2), (url(3), 3)]) =>
            "| start 1 2 3; --peers 1 2, start 1 2 | the one with the old flags | start 3",
        Proof(url(1)) => "| start 1 2 3; stop 2 3; recover 1; start 2 | start the other members | start 3",
        Unreached(url(3)) =>
            "| start 1 2 3; wipe 1 2; --peers 1 2, start 1 2; stop 3 | restart this one | start 1",
        Unreached(url(1)) =>
            "| firewall 1 2 3, start 1 2 3; --peers 4 5 6, start 1 2 3; start 4 5 6; stop 1 2 3 | let all hosts reach
             | firewall, --peers 1 2 3 4 5 6, start 1 2 3 4 5 6",
        Predecessor("10.0.0.1".into()) => "| start 1 2 3; predecessor 3, start 3 | takes seconds |",
        Twins(url(3), ["10.0.0.1".into(), "10.0.0.2".into()]) =>
            "| start 1 2 3; twin 3, start 3; stop-twin | restart the second | wipe 3, start 3",
        Clone =>
            "| start 1 2 3; copy 1 4, copy 2 5, copy 3 6, cloned 4 5 6, stop 1 2 3, --peers 4 5 6, start 4 5 6
             | recover --lost | recover 4",
        Leftover(url(1)) =>
            "| start 1 2 3; firewall 1 2 3, copy 3 4, cloned 4, --peers 4, start 4; recover 4;
               firewall, cloned 4, --peers 1 2 3 4, start 4; start 1; start 2; start 3
             | on empty data directories | wipe 4, start 4",
        Departure(url(3)) => "| start 1 2 3; stop 3, --peers 1 2, start 1 2 | member remove | remove 1 3",
        Misplaced =>
            "| start 1 2 3; copy 1 4, wipe 1 2 3, --peers 4 5 6, start 4 5 6 | recover --lost | recover 4",
        Restart(url(3)) =>
            "| start 1 2 3; update 1 3 4 | restart it with that URL
             | copy 3 4, wipe 3, --peers 1 2 4, start 4; start 1 2",
        Update(formed().member(&url(3)).id, url(4)) =>
            "| start 1 2 3; copy 3 4, wipe 3, --peers 1 2 4, start 4 | member update | update 1 4 4; start 1 2",
        Confirmation(by_id([4, 5, 6])) =>
            "| start 1 2 3; copy 1 4, copy 2 5, copy 3 6, stop 1 2 3, --peers 4 5 6, start 4 5 6
             | recover --moved | recover 4",
        // These need members without the autopilot, or a leader that remembers, so
        // real processes and the checker follow their advice.
        ; Adoption, Fenced, Removed
    });
}

#[test]
fn flags_of_equal_size_are_said_to_differ_in_their_urls() {
    let advice = Wait::Rollout([(url(1), 3), (url(4), 3)]).to_string();
    assert!(advice.contains("m1 and m4 list different URLs"), "{advice}");
}

#[test]
fn the_advice_of_each_wait_for_a_restore_leads_to_a_serving_cluster() {
    follow_all(stories! { RestoreWait:
        Unreadable(BackupPlace::Source, "mount it".into()) =>
            "bank | unmount, --restore-from, start 1 2 3 | mount it | mount",
        Autopilot(Wait::RestoreConsent) => "shop | start 1 2 3 | --autopilot-restore | --restore, start 1 2 3",
        RestoredBefore =>
            "shop+restored | --restore-from, start 1 2 3 | with --autopilot-restore | --restore, start 1 2 3",
        Quarantined =>
            "bank | quarantine 2, --restore-from, start 1 2 3 | on empty data | wipe 1 2 3, start 1 2 3",
        LiveElsewhere(1) => "shop+live | --restore, start 1 2 3 | cluster=1 | --restore-from 1, start 1 2 3",
        OtherPeers(1) => "unlabelled | --restore, start 1 2 3 | cluster=1 | --restore-from 1, start 1 2 3",
        NoneInSource(archive("bank")) =>
            "bank | --restore-from 2, start 1 2 3 | select one | --restore-from 1, start 1 2 3",
        SeveralInSource(archive("bank shop")) =>
            "bank shop | --restore-from, start 1 2 3 | cluster=ID | --restore-from 1, start 1 2 3",
        NoneIsOwn(archive("bank")) =>
            "bank | --restore, start 1 2 3 | cluster=ID | --restore-from 1, start 1 2 3",
        SeveralAreOwn(archive("shop shop")) =>
            "shop shop | --restore, start 1 2 3 | cluster=ID | --restore-from 2, start 1 2 3",
    });
}

#[test]
fn copies_of_a_confirmed_move_wait_again_and_leave_their_originals_alone() {
    let mut hosts = formed();
    let id = hosts.member(&url(1)).id;
    hosts.play("copy 1 4, copy 2 5, copy 3 6, wipe 1 2 3, --peers 4 5 6, start 4 5 6; recover 4");
    hosts.play("copy 4 7, copy 5 8, copy 6 9, stop 4 5 6, --peers 7 8 9, start 7 8 9");
    let wait = Wait::Confirmation(by_id([7, 8, 9])).to_string();
    assert_eq!(hosts.activities(), [wait.as_str(); 3]);
    hosts.play("--peers 4 5 6, start 4; start 5 6; stop 7 8 9");
    assert!(hosts.serve(), "{:?}", hosts.activities());
    assert_eq!(hosts.member(&url(4)).id, id);
}

#[test]
fn copies_of_an_empty_directory_become_different_members() {
    let mut hosts = ModelHosts::with_archive(Vec::new());
    hosts.play("start 1 2; copy 2 3, start 3");
    assert!(hosts.serve(), "{:?}", hosts.activities());
}
