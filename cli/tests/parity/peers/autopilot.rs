//! The autopilot takes over the volumes of a running etcd cluster.

use crate::with_peers;
use keel_testing::autopilot::{Places, Writer};
use keel_testing::releases::Release;

#[test]
fn a_rolling_restart_takes_over_three_members_of_etcd() {
    with_peers(async |etcd| {
        let mut places = Places::new(3, 3);
        start_etcds(&mut places, etcd);
        let writer = Writer::begin(&places);
        writer.goes_on(&places).await;
        places.ctl(&[0], "autopilot status").says(1, "runs without the autopilot");
        let before = places.ctl(&[0], "member list").ok();
        for nth in (0..3).rev() {
            places.roll(nth..nth + 1).await;
            places.shows(nth, "all are healthy", |page| page.failure_tolerance == Some(1)).await;
            writer.goes_on(&places).await;
        }
        places.at_rest().await;
        assert_eq!(places.ctl(&[0], "member list").ok(), before, "they are the same members");
        places.lose(0);
        places.start(0);
        places.at_rest().await;
        writer.check(&places).await;
    });
}

#[test]
fn beside_members_of_etcd_the_status_names_each_change_and_makes_none() {
    with_peers(async |etcd| {
        let mut places = Places::new(4, 3);
        start_etcds(&mut places, etcd);
        places.wait_for_output(0, "put key kept", "OK").await;
        places.stop(0).await;
        places.start_among(0, &[0]);
        let page = places.waits_for(0, "etcdctl member remove").await;
        assert_eq!((page.voters, page.size), (3, 1));

        places.size = 4;
        places.roll(0..1).await;
        let leader = format!("move-leader {}", places.listed(&page, 0).0);
        places.until("it leads", || places.ctl(&[0, 1, 2], &leader).status.success()).await;
        places.start(3);
        for command in ["etcdctl member add", "etcdctl member promote"] {
            let advice = places.waits_for(0, command).await.activity;
            let words = advice.split('`').nth(1).and_then(|it| it.strip_prefix("etcdctl "));
            let succeeds = || places.ctl(&[0], words.expect("a command")).status.success();
            places.until(command, succeeds).await;
        }
        places.shows(0, "it rests", |page| page.is_at_rest() && page.voters == 4).await;
        places.ctl(&[3], "get key").says(0, "kept");
    });
}

#[test]
fn a_lost_member_gets_a_new_id_under_a_leader_of_etcd_with_authentication() {
    with_peers(async |etcd| {
        let mut places = Places::new(3, 3);
        start_etcds(&mut places, etcd);
        places.wait_for_output(0, "put key kept", "OK").await;
        places.roll(1..3).await;
        let before = places.shows(1, "all are healthy", |it| it.failure_tolerance == Some(1)).await;
        places.ctl(&[0, 1, 2], &format!("move-leader {}", places.listed(&before, 0).0)).ok();
        for command in ["user add root:secret", "auth enable"] {
            places.ctl(&[0], command).ok();
        }
        places.lose(2);
        places.start(2);
        places.wait_for_output(2, "--user=root:secret get key", "kept").await;
        let after = places.shows(2, "all are healthy", |it| it.failure_tolerance == Some(1)).await;
        assert_eq!(places.listed(&after, 0).1, "leader");
        assert_ne!(places.listed(&after, 2).0, places.listed(&before, 2).0);
    });
}

fn start_etcds(places: &mut Places, etcd: &Release) {
    let members = places.launches[..3].iter().map(|it| format!("{}={}", it.name, it.peer_url()));
    let cluster = members.collect::<Vec<_>>().join(",");
    for nth in 0..3 {
        // A chart for etcd leaves this flag behind.
        places.launches[nth].cluster.clone_from(&cluster);
        let mut launch = places.launches[nth].clone();
        launch.binary.clone_from(&etcd.etcd);
        launch.under.clear();
        places.launch(nth, launch);
    }
}
