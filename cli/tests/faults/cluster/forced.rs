//! Two of three hosts with the autopilot are down, the operator gives `--force-new-cluster` to the third, and the two
//! boot again.

use keel_testing::autopilot::Places;
use keel_testing::{block_on, files};

const OLD: [usize; 2] = [1, 2];
const FENCED: &str = "which belongs to another cluster";

/// Leaves the first member as a cluster of one, without the autopilot.
async fn force() -> Places {
    let mut places = Places::new(3, 3);
    places.start_all().await;
    places.etcdctl(&[0]).ok("put k before");
    OLD.into_iter().for_each(|nth| places.kill(nth));
    places.stop(0).await;
    places.launch(0, places.launches[0].clone().with_flags(&["--force-new-cluster"]));
    places.wait_for_output(0, "put k forced", "OK").await;
    places
}

/// Lets the old majority take a write while the forced member is down.
async fn fork() -> Places {
    let mut places = force().await;
    places.stop(0).await;
    OLD.into_iter().for_each(|nth| places.start(nth));
    places.wait_for_output(1, "put k old", "OK").await;
    places
}

async fn wait_with_files(places: &Places, reason: &str) {
    for nth in OLD {
        places.waits_for(nth, reason).await;
    }
    for nth in OLD {
        assert!(!places.answers(nth, "/readyz"));
        assert!(!places.data(nth).join("member.damaged-1").exists());
        assert!(!places.ctl(&[nth], "autopilot status").status.success());
    }
}

async fn wait_for_records(places: &Places) {
    let has_record = |nth| places.data(nth).join("keel.autopilot").exists();
    places.until("both have recorded the fence", || OLD.into_iter().all(has_record)).await;
}

#[test]
fn old_members_do_not_start_beside_a_forced_one_nor_in_its_absence() {
    block_on(async {
        let mut places = force().await;
        OLD.into_iter().for_each(|nth| places.start(nth));
        wait_with_files(&places, FENCED).await;
        wait_for_records(&places).await;

        (0..3).for_each(|nth| places.kill(nth));
        OLD.into_iter().for_each(|nth| places.start(nth));
        wait_with_files(&places, "which has said that this member was removed").await;

        // They have served nobody since, so the autopilot may take them back.
        places.start(0);
        places.at_rest().await;
        places.ctl(&[1], "get k").says(0, "k forced");
        places.wait_for_output(0, "autopilot quarantine list", "evicted").await;
    });
}

#[test]
fn an_old_majority_that_serves_stops_and_keeps_its_files_for_the_operator() {
    block_on(async {
        let mut places = fork().await;
        places.launch(0, places.launches[0].clone());
        wait_with_files(&places, FENCED).await;
        places.stop(0).await;
        places.start(0);
        places.wait_for_output(0, "get k", "forced").await;
        wait_with_files(&places, FENCED).await;

        for nth in OLD {
            places.stop(nth).await;
            files::rename(places.data(nth), places.dir.path().join(format!("old-{nth}")));
            places.start(nth);
        }
        places.at_rest().await;
        places.ctl(&[1], "get k").says(0, "k forced");
    });
}

#[test]
fn a_fenced_majority_can_be_recovered_if_the_forced_member_is_lost() {
    block_on(async {
        let mut places = fork().await;
        places.launch(0, places.launches[0].clone());
        wait_with_files(&places, FENCED).await;
        places.lose(0);
        wait_with_files(&places, "etcdctl autopilot recover").await;
        places.wait_for_output(1, "autopilot recover --yes", "tolerates no failure").await;
        places.wait_for_output(1, "get k", "old").await;
    });
}
