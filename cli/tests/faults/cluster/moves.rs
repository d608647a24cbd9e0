//! Members with the autopilot follow their hosts to new peer URLs. Where they wait, the tests take their advice.

use keel_testing::autopilot::{Places, Writer};
use keel_testing::wait::such_that;
use keel_testing::{block_on, files};

/// A named cluster with some writes, and as many spare places.
async fn cluster(size: usize) -> (Places, Writer) {
    let mut places = Places::new(2 * size, size);
    places.add_flags(&["--autopilot-name=shop", "--autopilot-found-alone"]);
    let writer = Writer::begin(&places);
    places.start_all().await;
    writer.goes_on(&places).await;
    (places, writer)
}

/// Exchanges a member's peer address with that of its spare place.
fn readdress(places: &mut Places, nth: usize) {
    let (members, spares) = places.launches.split_at_mut(places.size);
    std::mem::swap(&mut members[nth].peer, &mut spares[nth].peer);
}

async fn ids(places: &Places) -> [String; 3] {
    let page = places.at_rest().await;
    [0, 1, 2].map(|nth| places.listed(&page, nth).0.to_owned())
}

#[test]
fn members_keep_their_ids_at_new_urls_all_at_once_and_one_at_a_time() {
    block_on(async {
        let (mut places, writer) = cluster(3).await;
        let before = ids(&places).await;
        for nth in 0..3 {
            places.kill(nth);
            readdress(&mut places, nth);
        }
        places.start(0);
        places.waits_for(0, "start the other members").await;
        places.wait_for_output(0, "autopilot recover --yes", "or with --lost").await;
        places.wait_for_output(0, "autopilot recover --moved --yes", "no move is ready").await;
        (1..3).for_each(|nth| places.start(nth));
        let names_all =
            |text: &str| places.launches[..3].iter().all(|it| text.contains(&it.peer_url()));
        places.shows(0, "all wait for a confirmation", |page| names_all(&page.activity)).await;
        places.wait_for_output(0, "autopilot recover", "members at new peer URLs").await;
        assert!(!places.answers(0, "/readyz"));
        places.wait_for_output(0, "autopilot recover --moved --yes", "tolerates").await;
        assert_eq!(ids(&places).await, before);

        (0..3).for_each(|nth| readdress(&mut places, nth));
        let updates = [0, 1, 2].map(|nth| {
            format!("member update {} --peer-urls={}", before[nth], places.launches[nth].peer_url())
        });
        places.wait_for_output(0, &updates[2], "updated").await;
        places.roll(2..3).await;
        for nth in [1, 0] {
            places.stop(nth).await;
            places.start(nth);
            places.waits_for(nth, &updates[nth]).await;
            places.wait_for_output(2, &updates[nth], "updated").await;
            places.until("it is back", || places.answers(nth, "/readyz")).await;
        }
        assert_eq!(ids(&places).await, before);
        writer.check(&places).await;
    });
}

#[test]
fn leases_are_renewed_at_a_leader_that_has_not_moved_to_its_listed_url_yet() {
    block_on(async {
        let mut places = Places::new(3, 2);
        let page = places.start_all().await;
        let leader = usize::from(places.listed(&page, 1).1 == "leader");
        let (id, url) = (places.listed(&page, leader).0, places.launches[2].peer_url());
        let follower = 1 - leader;
        places
            .wait_for_output(follower, &format!("member update {id} --peer-urls={url}"), "updated")
            .await;
        let grant =
            || such_that(places.ctl(&[follower], "lease grant 600"), |it| it.status.success());
        let granted = places.until("a lease is granted", grant).await.stdout;
        let lease = granted.split(' ').nth(1).expect("its id is printed");
        for command in ["keep-alive --once", "timetolive"] {
            places.wait_for_output(follower, &format!("lease {command} {lease}"), "TTL(600").await;
        }
    });
}

#[test]
fn a_copy_under_the_same_name_does_not_take_the_place_of_a_running_member() {
    block_on(async {
        let (mut places, writer) = cluster(3).await;
        let before = ids(&places).await;
        places.kill(2);
        files::copy_dir(&places.data(2), &places.data(3));
        places.start(2);
        places.at_rest().await;
        places.start_among(3, &[0, 1, 3]);
        places
            .until("it sees its original", || places.log(3).contains("a copy of another member's"))
            .await;
        assert!(!places.answers(3, "/readyz"));
        places.kill(3);
        assert_eq!(ids(&places).await, before);
        writer.check(&places).await;
    });
}

#[test]
fn a_survivor_at_a_new_url_is_recovered() {
    block_on(async {
        let (mut places, writer) = cluster(2).await;
        writer.check(&places).await;
        places.kill(0);
        places.lose(1);
        (0..2).for_each(|nth| readdress(&mut places, nth));
        (0..2).for_each(|nth| places.start(nth));
        places.waits_for(0, "if they are lost, run `etcdctl autopilot recover --lost`").await;
        places.wait_for_output(0, "autopilot recover --lost --yes", "tolerates").await;
        places.at_rest().await;
        writer.check(&places).await;
    });
}

#[test]
fn a_move_to_a_host_that_has_other_data_waits_until_that_is_emptied() {
    block_on(async {
        let mut places = Places::new(2, 1);
        places.add_flags(&["--autopilot-name=shop", "--autopilot-found-alone"]);
        for (nth, value) in [(0, "precious"), (1, "stray")] {
            places.start_among(nth, &[nth]);
            places.wait_for_output(nth, &format!("put key {value}"), "OK").await;
        }
        places.stop(0).await;
        places.start_among(0, &[1]);
        for nth in [0, 1] {
            places.waits_for(nth, "start them on empty data directories").await;
        }
        assert!(!places.answers(0, "/readyz"));

        places.lose(1);
        places.launches[1].extra.pop();
        places.start_among(1, &[1]);
        places.wait_for_output(1, "get key", "precious").await;
    });
}

#[test]
fn a_moved_member_that_has_missed_writes_completes_the_quorum() {
    block_on(async {
        let (mut places, writer) = cluster(3).await;
        let before = ids(&places).await;
        places.stop(2).await;
        writer.goes_on(&places).await;
        places.kill(1);
        readdress(&mut places, 2);
        places.start(2);
        places.waits_for(0, "recover --moved").await;
        places.wait_for_output(0, "autopilot recover --moved --yes", "tolerates").await;
        writer.goes_on(&places).await;
        places.start(1);
        places.roll(0..1).await;
        assert_eq!(ids(&places).await, before);
        writer.check(&places).await;
    });
}

#[test]
fn copies_under_another_name_become_a_cluster_of_their_own_by_one_command() {
    block_on(async {
        let (mut places, writer) = cluster(3).await;
        writer.check(&places).await;
        let source = places.at_rest().await.cluster;
        for nth in 0..3 {
            places.kill(nth);
            files::copy_dir(&places.data(nth), &places.data(nth + 3));
            places.launches[nth + 3].add_flags(&["--autopilot-name=drill"]);
        }
        (3..6).for_each(|nth| places.start_among(nth, &[3, 4, 5]));
        places.waits_for(3, "come from another deployment").await;
        places.start_all().await;
        places.ctl(&[3], "autopilot recover --moved --yes").says(1, "no move is ready");
        places.wait_for_output(3, "autopilot recover --lost --yes", "tolerates").await;
        let drill = places.shows(3, "all have joined", |it| it.is_at_rest() && it.size == 3).await;
        assert_ne!(drill.cluster, source);
        assert_eq!(
            places.ctl(&[3], "get /written --prefix").ok(),
            places.ctl(&[0], "get /written --prefix").ok()
        );
        assert_eq!(places.at_rest().await.cluster, source);
    });
}
