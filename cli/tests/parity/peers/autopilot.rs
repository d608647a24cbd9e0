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

fn start_etcds(places: &mut Places, etcd: &Release) {
    let members = places.launches.iter().map(|it| format!("{}={}", it.name, it.peer_url()));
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
