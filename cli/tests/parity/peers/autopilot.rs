//! The autopilot takes over the volumes of a running etcd cluster.

use crate::with_peers;
use keel_load::process::Launch;
use keel_testing::autopilot::{Places, Writer};

#[test]
fn a_rolling_restart_takes_over_three_members_of_etcd() {
    with_peers(async |etcd| {
        let mut places = Places::new(3, 3);
        let members = places.launches.iter().map(|it| format!("{}={}", it.name, it.peer_url()));
        let cluster = members.collect::<Vec<_>>().join(",");
        for nth in 0..3 {
            // A chart for etcd leaves this flag behind.
            places.launches[nth].cluster.clone_from(&cluster);
            let (binary, under) = (etcd.etcd.clone(), Vec::new());
            places.launch(nth, Launch { binary, under, ..places.launches[nth].clone() });
        }
        let writer = Writer::begin(&places);
        writer.goes_on(&places).await;
        let (code, line) = places.ctl(&[0], "autopilot status");
        assert!(code == 1 && line.contains("runs without the autopilot"), "{line}");
        let (_, before) = places.ctl(&[0], "member list");
        for nth in (0..3).rev() {
            places.roll(nth..nth + 1).await;
            places.shows(nth, "all are healthy", |page| page.failure_tolerance == Some(1)).await;
            writer.goes_on(&places).await;
        }
        places.at_rest().await;
        places.lose(0);
        places.start(0);
        places.at_rest().await;
        assert_eq!(places.ctl(&[0], "member list").1, before, "they are the same members");
        writer.check(&places).await;
    });
}
