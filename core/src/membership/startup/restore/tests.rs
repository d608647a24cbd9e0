//! The choice of a backup, as tables.

use super::*;
use crate::command::Member;
use crate::membership::autopilot::{
    Admission, REVISION_BUMP, Report, Running, admission, successor,
};

fn value<'a>(words: &'a str, key: &str) -> Option<&'a str> {
    words.split(' ').find_map(|word| word.strip_prefix(key))
}

fn number(words: &str, key: &str) -> Option<u64> {
    value(words, key).map(|it| it.parse().expect("a number"))
}

fn timeline(cluster: u64) -> Timeline {
    Timeline { begun: cluster, member: NodeId(1) }
}

/// Clusters with the ids 1, 2 and so on. Cluster N writes from minute 10 N for five minutes, from revision 10 N.
fn archive(clusters: &str) -> Vec<ArchivedCluster> {
    let cluster = |(words, id): (&str, u64)| {
        let peers = value(words, "at=").into_iter().flat_map(|it| it.split('+'));
        let receipt = ArchiveLabel::Restored(RestoreRequest::new("source").receipt);
        let labels = (peers.map(ArchiveLabel::of_peer))
            .chain(value(words, "name=").map(ArchiveLabel::of_name))
            .chain(words.contains("receipt").then_some(receipt));
        let span = (!words.contains("partial")).then(|| ArchivedSpan {
            begin: id * 600_000,
            end: number(words, "until=").unwrap_or(id * 10 + 5) * 60_000,
            first_revision: id.cast_signed() * 10,
            last_revision: id.cast_signed() * 10 + 5,
        });
        ArchivedCluster {
            id,
            labels: labels.collect(),
            lines: [timeline(id)].into(),
            is_copy: words.contains("copy"),
            span,
        }
    };
    clusters.split_terminator(',').zip(1..).map(cluster).collect()
}

/// Of the members `a` and `b`.
fn survey(stages: impl IntoIterator<Item = MemberStage>) -> Survey {
    let urls = ["a", "b"].map(String::from);
    let reports = stages.into_iter().map(|stage| Report { declared: urls.clone().into(), stage });
    Survey { me: "a".into(), reports: urls.clone().into_iter().zip(reports).collect() }
}

fn empty(id: u64, has_served: bool) -> MemberStage {
    MemberStage::Empty { id: NodeId(id), has_served, is_fetching: false }
}

/// Checks lines of the form `FLAGS | OWN ARCHIVE | SOURCE | A PART OF THE RESULT`.
fn check(table: &str) {
    for line in table.trim().lines() {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        let [flags, own, source, expected] = columns[..] else { panic!("four columns: {line}") };
        let survey = survey([empty(1, false), empty(2, flags.contains("served"))]);
        let Admission::Found(agreement) = admission(NodeId(1), &survey, false) else {
            panic!("all are empty")
        };
        let time = number(flags, "minute=").map(|it| RestorePoint::Time(it * 60_000));
        let revision = number(flags, "rev=").map(|it| RestorePoint::Revision(it.cast_signed()));
        let request = (!source.is_empty()).then(|| RestoreRequest {
            deployment: value(flags, "of=").map(String::from),
            cluster: number(flags, "cluster="),
            line: number(flags, "line=").map(timeline),
            point: time.or(revision).unwrap_or(RestorePoint::Newest),
            ..RestoreRequest::new("source")
        });
        let name = value(flags, "name=").map(String::from);
        let archive_interval = Duration::from_secs(number(flags, "interval=").unwrap_or(10));
        let policy =
            RestorePolicy { name, may_restore: flags.contains("may"), request, archive_interval };
        let source = match source {
            "snapshot" => Ok(None),
            "gone" => Err(RestoreWait::Unreadable(BackupPlace::Source, "gone".into())),
            clusters => Ok(Some(archive(clusters))),
        };
        let time = Duration::from_secs(60 * number(flags, "now=").unwrap_or(1000));
        let listing = BackupListing { own: archive(own), source, time };
        let found = match policy.choose(&agreement, listing) {
            Ok(None) => "Bootstrap".into(),
            Ok(Some(it)) => {
                let floor = it.bump(0) - REVISION_BUMP;
                let proof = if it.is_presumed { "presumed" } else { "known" };
                let age = if it.may_be_live { "recent" } else { "settled" };
                format!("{:?} {} above {floor} {proof} {age}", it.place, it.cluster.unwrap_or(0))
            }
            Err(wait) => format!("{wait}"),
        };
        assert!(found.contains(expected), "{line}: {found}");
    }
}

#[test]
fn a_deployment_restores_only_its_own_archive() {
    check(
        "
        may           |                                   | | Bootstrap
        served        |                                   | | waiting for data
        name=shop     | name=shop                         | | opt-in
        name=shop may | name=shop, name=shop, name=bank   | | Own 2
        name=shop may | name=shop, name=shop partial      | | Own 1
        name=shop may | name=shop partial                 | | no complete checkpoint
        name=shop may | at=a+b                            | | Own 1
        name=shop     | name=bank at=x                    | | Bootstrap
        name=shop may | name=bank at=x                    | | of 1 (bank, revision 15 or later)
        name=shpo     | name=shop at=a+b                  | | named source
        name=shop may | name=shop until=29, name=shop     | | several clusters
        name=shop may | name=shop, released               | | several clusters
        name=shop may | released, name=shop               | | Own 2
        name=shop may | released, name=bank at=x          | | Own 1 above 0 presumed
        may           | at=a+b+c until=22, at=x           | | Own 1
        may           | at=a+x                            | | named source
        may           | at=x copy, at=x+y copy            | | Own 2
        may           | at=x copy, at=y copy              | | named source
        may           | name=bank copy                    | | named source
        may           | released                          | | Own 1
        may           | released, released                | | Own 2 above 0 presumed
        may           | released until=29, released       | | named source
        may           | released, at=x                    | | named source
        ",
    );
}

#[test]
fn a_cluster_that_may_run_elsewhere_is_restored_only_by_name() {
    check(
        "
        name=shop may now=15             | name=shop at=x                 |           | may still run
        name=shop now=15                 | name=shop at=x                 |           | may still run
        name=shop may now=9              | name=shop at=x                 |           | may still run
        name=shop may now=19             | name=shop at=x                 |           | may still run
        name=shop may now=20             | name=shop at=x                 |           | known settled
        name=shop may now=29 interval=60 | name=shop at=x                 |           | may still run
        name=shop may now=25             | name=shop at=a, name=shop at=x |           | cluster=2
        name=shop may now=25             | name=shop at=x, name=bank at=y |           | Own 1
        name=shop may now=15             | name=shop at=a+x               |           | known recent
        may now=15                       | at=x copy                      |           | may still run
        may now=15                       | released                       |           | known recent
        name=shop may now=15             | name=shop at=x                 | name=shop | Source 1 above 15 known settled
        ",
    );
}

#[test]
fn peer_tls_does_not_make_an_address_another() {
    for (archived, desired, is_elsewhere) in [
        ("at=http://a", "https://a", false),
        ("at=https://a", "http://a", false),
        ("at=http://a", "https://b", true),
    ] {
        let survey = survey([empty(1, false), empty(2, false)]);
        let Admission::Found(mut agreement) = admission(NodeId(1), &survey, false) else {
            panic!("all are empty")
        };
        agreement.members = successor(NodeId(1), desired);
        assert_eq!(archive(archived)[0].is_elsewhere(&agreement), is_elsewhere, "{desired}");
    }
}

#[test]
fn a_recent_backup_must_list_one_of_the_declared_peers() {
    let backup = Backup {
        place: BackupPlace::Own,
        cluster: Some(1),
        reached: 0,
        is_presumed: false,
        may_be_live: true,
    };
    let archived = Cluster { members: successor(NodeId(1), "http://a"), ..Cluster::default() };
    for (declared, is_restored) in [("http://a http://b", true), ("http://b", false)] {
        let peers = declared.split(' ').map(String::from).collect();
        assert_eq!(backup.verify(&archived, &peers).is_ok(), is_restored, "{declared}");
    }
}

#[test]
fn a_presumed_backup_must_list_the_declared_peers() {
    let backup = Backup {
        place: BackupPlace::Own,
        cluster: Some(1),
        reached: 0,
        is_presumed: true,
        may_be_live: false,
    };
    let archived = Cluster { members: successor(NodeId(1), "http://a"), ..Cluster::default() };
    for (declared, is_own) in
        [("http://a", true), ("https://a https://b", true), ("http://b", false)]
    {
        let peers = declared.split(' ').map(String::from).collect();
        assert_eq!(backup.verify(&archived, &peers).is_ok(), is_own, "{declared}");
    }
}

#[test]
fn a_named_source_is_restored_once() {
    check(
        "
        -      |                        | snapshot | Source 0 above 0
        -      |                        | gone     | gone
        served |                        | snapshot | quarantined
        may    | at=a, at=a             | snapshot | Source 0 above 25
        -      | at=a receipt           | snapshot | restored before
        may    | at=a receipt, at=a     | gone     | Own 2
        may    | at=a receipt partial   | snapshot | Source 0
        may    | at=x receipt           | snapshot | Source 0
        ",
    );
}

#[test]
fn a_named_archive_must_leave_one_cluster() {
    check(
        "
        -         | | released                        | Source 1
        -         | | at=x, name=shop at=x            | Source 2
        name=shop | | name=shop, name=bank            | several clusters
        of=shop   | | name=shop, name=bank            | Source 1
        line=1    | | name=shop, name=drill           | Source 1
        line=3    | | name=shop, name=drill           | no such cluster
        rev=12    | | name=shop, name=drill           | add cluster=ID to the other options
        of=shpo   | | name=shop                       | no such cluster
        cluster=1 | | released, released              | Source 1
        minute=22 | | name=shop, name=shop, name=shop | Source 2
        minute=2  | | name=shop, name=shop            | Source 1
        rev=19    | | name=shop, name=shop            | Source 1
        ",
    );
}

#[test]
fn a_directory_from_etcdutl_waits_for_the_members_that_it_does_not_list() {
    let runs = |cluster, urls: &[&str], leader| {
        let member = |(url, id): (&&str, u64)| {
            let peer_urls = [String::from(*url)].into();
            (NodeId(id), Member { name: "m".into(), peer_urls, ..Member::default() })
        };
        let members = urls.iter().zip(1..).map(member).collect();
        let cluster = Cluster { id: cluster, members, ..Cluster::default() };
        let (id, leader) = (NodeId(1), NodeId(leader));
        MemberStage::Running(Running { id, cluster, leader, ..Running::default() })
    };
    for (listed, other, expected) in [
        (&["a"][..], Some(empty(2, false)), "runs"),
        (&["a"], None, "stop b and"),
        (&["a"], Some(runs(8, &["b"], 0)), "stop b and"),
        (&["a", "b"], None, "runs"),
        (&["a", "b"], Some(runs(8, &["b"], 1)), "stop b and"),
        (&["localhost"], Some(empty(2, false)), "runs"),
        (&["localhost"], Some(runs(8, &["b"], 0)), "stop b and"),
    ] {
        let wait = manual_restore_wait(&survey([runs(7, listed, 0)].into_iter().chain(other)));
        assert!(wait.as_deref().unwrap_or("runs").contains(expected), "{listed:?}: {wait:?}");
    }
}
