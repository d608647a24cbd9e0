//! The autopilot among strangers and old volumes: which files it gives up, keeps and brings back.

use keel_core::membership::autopilot::{CopyLabel, QuarantineReason};
use keel_core::membership::startup::{StartStage, Vacancy};
use keel_core::{Index, NodeId, Term};
use keel_testing::autopilot::Places;
use keel_testing::disks::small_disk;
use keel_testing::http::http_get;
use keel_testing::{block_on, files};
use std::fs;

async fn await_gauge(places: &Places, nth: usize, line: &str) {
    let line = format!("\nkeel_autopilot_{line}\n");
    let metrics = || http_get(places.addr(nth), "/metrics");
    places.until(&line, || metrics().filter(|text| text.contains(&line))).await;
}

#[test]
fn a_stranger_counts_for_nothing_and_a_copy_that_lacks_its_removal_stays() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.add_flags(&["--autopilot-name=shop", "--strict-reconfig-check=false"]);
        let before = places.start_all().await;
        let volume = places.dir.path().join("volume");
        places.stop(2).await;
        files::rename(places.data(2), &volume);
        places.launches[2].add_flags(&["--autopilot-name=bank"]);
        places.start(2);
        await_gauge(&places, 0, "strangers 1").await;
        await_gauge(&places, 2, "strangers 2").await;
        await_gauge(&places, 2, "healthy_voters 0").await;
        places.ctl(&[0], "autopilot status").says(10, "another deployment answers");
        places.lose(2);

        let removal = format!("member remove {}", places.listed(&before, 2).0);
        places.wait_for_output(0, &removal, "removed from").await;
        places.launches[2].extra.pop();
        files::rename(&volume, places.data(2));
        // A damaged placeholder is no reason to stop.
        files::write(places.data(2).join("member/snap/db"), "rot");
        places.start(2);
        places.at_rest().await;
        await_gauge(&places, 2, "quarantined_unique_copies 1").await;
        places.wait_for_output(0, "autopilot quarantine list", "evicted").await;
        places.wait_for_output(0, "autopilot status", "has quarantined a copy (evicted)").await;
    });
}

#[test]
fn writes_that_an_old_volume_has_outvoted_raise_an_alarm_and_can_be_brought_back() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        let old = places.dir.path().join("old");
        (1..3).for_each(|nth| places.kill(nth));
        files::copy_dir(&places.data(1), &old);
        places.start(1);
        // An entry is known to be committed once a later one is on the disk.
        for _ in 0..10 {
            places.wait_for_output(0, "put k acknowledged", "OK").await;
        }
        places.kill(0);
        places.lose(1);
        files::rename(&old, places.data(1));
        (1..3).for_each(|nth| places.start(nth));
        // The second history wins for certain only with a higher term.
        let term = |places: &Places, nth| {
            let log = places.log(nth);
            let terms =
                log.split(" at term ").filter_map(|it| it.split('"').next()?.parse::<u64>().ok());
            terms.max().unwrap_or_default()
        };
        while term(&places, 2) <= term(&places, 0) {
            places.kill(1);
            places.kill(2);
            (1..3).for_each(|nth| places.start(nth));
            places.wait_for_output(2, "put k other", "OK").await;
        }
        places.wait_for_output(2, "put k other", "OK").await;
        places.start(0);
        // The alarm outlasts a kill during the repair.
        let label = places.data(0).join("member.damaged-1/keel.quarantine");
        let label = || CopyLabel::decode(&fs::read_to_string(&label).ok()?);
        places.until("it quarantines its files", label).await;
        places.kill(0);
        places.start(0);
        places.wait_for_output(1, "alarm list", "CORRUPT").await;
        places.until("it notes the alarm", || label().filter(|it| it.is_reported)).await;
        places.wait_for_output(1, "autopilot quarantine list", "diverged").await;

        let [first, second] = [0, 1].map(|nth| places.launches[nth].peer_url());
        let restore = format!("autopilot quarantine restore {first} 1 --yes");
        places.ctl(&[0], &restore).says(1, "stop them first");
        (1..3).for_each(|nth| places.kill(nth));
        places.shows(0, "it has survived", |page| page.best_survivor.is_some()).await;
        places.ctl(&[0], "autopilot recover").says(1, "diverged");
        places.ctl(&[0], &restore).says(0, "tolerates no failure");
        // One voter is one voice.
        places.start(1);
        places.waits_for(1, "a quorum to confirm").await;
        assert!(!places.answers(1, "/readyz") && !places.data(1).join("member.damaged-1").exists());
        places.start(2);
        places.at_rest().await;
        places.ctl(&[2], "get k").says(0, "k acknowledged");

        let delete =
            |rest| places.ctl(&[1], &format!("autopilot quarantine delete {second} {rest}"));
        delete("1").says(1, "may hold acknowledged writes");
        delete("7 --yes").says(1, "reports no copy 7");
        delete("1 --yes -w json").says(0, "\"reason\":\"replaced\"");
        await_gauge(&places, 1, "quarantined_copies 0").await;
        assert!(!places.data(1).join("member.damaged-1").exists());
    });
}

#[test]
fn the_advice_about_damage_fits_what_the_autopilot_can_repair() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.add_flags(&["--log-level=info"]);
        places.start_all().await;
        places.kill(2);
        files::remove_dir_all(places.data(2).join("member/log"));
        places.start(2);
        places.wait_for_output(0, "autopilot quarantine list", "damaged").await;
        places.at_rest().await;
        let log = places.log(2);
        let (_, repair) = log.split_once("this member's data is damaged").expect(&log);
        assert!(
            repair.contains("joining the cluster") && !repair.contains("--self-repair"),
            "{repair}"
        );

        let delete =
            format!("autopilot quarantine delete {} 1 --yes", places.launches[2].peer_url());
        places.ctl(&[0], &delete).says(0, "unless other members have lost their data");
        let list = places.ctl(&[0], "autopilot quarantine list").exits_with(0).printed();
        assert!(!list.contains("damaged"), "{list}");

        (0..3).for_each(|nth| places.kill(nth));
        for nth in 0..3 {
            files::remove_dir_all(places.data(nth).join("member/log"));
            places.start(nth);
        }
        places.wait_for_output(0, "autopilot status", "No intact member answers.").await;
        places.wait_for_output(0, "autopilot recover", "etcdutl snapshot salvage").await;
    });
}

#[test]
fn a_volume_that_has_led_alone_is_not_spliced_into_the_log() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let old = places.dir.path().join("old");
        recover_alone(&mut places).await;
        places.kill(0);
        files::copy_dir(&places.data(0), &old);
        places.start_all().await;
        for key in 0..10 {
            places.wait_for_output(1, &format!("put k{key} together"), "OK").await;
        }
        (1..3).for_each(|nth| places.kill(nth));
        places.lose(0);
        files::rename(&old, places.data(0));
        places.start(0);
        for _ in 0..10 {
            places.wait_for_output(0, "put k0 alone", "OK").await;
        }
        (1..3).for_each(|nth| places.start(nth));
        await_gauge(&places, 0, "quarantined_unique_copies 1").await;
        places.wait_for_output(0, "get k0", "together").await;
    });
}

#[test]
fn of_two_recovered_clusters_the_smaller_one_waits() {
    block_on(async {
        let mut places = Places::new(3, 3);
        recover_alone(&mut places).await;
        places.kill(0);
        places.start(1);
        places.wait_for_output(1, "autopilot recover --yes", "tolerates").await;
        files::remove_dir_all(places.data(2));
        places.start(2);
        await_gauge(&places, 2, "healthy_voters 2").await;
        // A start counts the new voter once a later entry is on the disk.
        for _ in 0..3 {
            places.wait_for_output(2, "put k before", "OK").await;
        }
        (1..3).for_each(|nth| places.kill(nth));
        places.start(0);
        places.wait_for_output(0, "put k alone", "OK").await;
        (1..3).for_each(|nth| places.start(nth));
        places.waits_for(0, "two clusters").await;
        assert!(!places.answers(0, "/readyz"));
        places.wait_for_output(1, "put k together", "OK").await;
    });
}

/// Starts three members, kills two, and recovers the cluster from the first.
async fn recover_alone(places: &mut Places) {
    places.start_all().await;
    (1..3).for_each(|nth| places.kill(nth));
    places.wait_for_output(0, "autopilot recover --yes", "tolerates").await;
}

#[test]
fn a_recovery_takes_a_waiting_members_copy_if_that_is_newer_than_the_survivor() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let cluster = places.start_all().await.cluster;
        places.kill(2);
        places.wait_for_output(1, "put k acknowledged", "OK").await;
        places.lose(0);
        let page = places.shows(1, "it has survived", |page| page.best_survivor.is_some()).await;
        places.kill(1);
        // What a member leaves when it has applied its removal.
        let own = page.members.iter().find(|it| it.url == page.url).expect("it lists itself");
        let label = CopyLabel {
            reason: QuarantineReason::Removed,
            cluster: u64::from_str_radix(&cluster, 16).expect("it is an id"),
            last: (Term(own.last_term), Index(own.last_index)),
            reached: 5_000_000_000,
            ..CopyLabel::default()
        };
        let stage =
            StartStage::Vacant(Vacancy::after_member(NodeId(7))).encode().expect("it has a text");
        for (name, text) in [("member/keel.quarantine", label.encode()), ("keel.autopilot", stage)]
        {
            files::write(places.data(1).join(name), text);
        }
        (0..3).for_each(|nth| places.start(nth));
        places
            .wait_for_output(2, "autopilot recover", "quarantined copy 1 has the newest log")
            .await;
        places.ctl(&[1], "autopilot recover --yes").says(0, "tolerates");
        assert_ne!(places.at_rest().await.cluster, cluster);
        places.ctl(&[2], "get k").says(0, "k acknowledged");
        places.ctl(&[2], "get k -w json").says(0, "\"revision\":6000000000");
        await_gauge(&places, 1, "quarantined_copies 0").await;
    });
}

#[test]
fn a_member_without_room_for_its_state_waits_and_takes_commands() {
    let mut places = Places::new(1, 1);
    let disk = small_disk(&places.data(0), 1 << 20);
    places.launches[0].under = disk.enter();
    places.add_flags(&["--autopilot-found-alone"]);
    block_on(async {
        places.start(0);
        places.waits_for(0, "MiB of disk space").await;
        places.ctl(&[0], "autopilot quarantine list").says(0, "REASON");
    });
}
