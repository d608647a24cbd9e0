//! The autopilot among strangers and old volumes: which files it gives up, keeps and brings back.

use crate::autopilot::assert_says;
use keel_core::autopilot::{CopyLabel, QuarantineReason};
use keel_core::startup::{StartStage, Vacancy};
use keel_core::{Index, NodeId, Term};
use keel_testing::autopilot::Places;
use keel_testing::block_on;
use keel_testing::disks::small_disk;
use keel_testing::server::http_get;
use std::fs;
use std::process::Command;

async fn await_gauge(places: &Places, nth: usize, line: &str) {
    let line = format!("\nkeel_autopilot_{line}\n");
    let metrics = || http_get(places.addr(nth), "/metrics");
    places.until(&line, || metrics().filter(|text| text.contains(&line))).await;
}

pub(crate) async fn await_output(places: &Places, nth: usize, words: &str, part: &str) {
    places.until(words, || places.ctl(&[nth], words).1.contains(part).then_some(())).await;
}

#[test]
fn a_stranger_counts_for_nothing_and_a_copy_that_lacks_its_removal_stays() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.add_flags(&["--autopilot-name=shop", "--strict-reconfig-check=false"]);
        let before = places.start_all().await;
        let volume = places.dir.path().join("volume");
        places.stop(2).await;
        fs::rename(places.data(2), &volume).expect("it is there");
        places.launches[2].extra.push("--autopilot-name=bank".into());
        places.start(2);
        await_gauge(&places, 0, "strangers 1").await;
        await_gauge(&places, 2, "strangers 2").await;
        await_gauge(&places, 2, "healthy_voters 0").await;
        assert_says(places.ctl(&[0], "autopilot status"), 10, "another deployment answers");
        places.lose(2);

        let removal = format!("member remove {}", places.listed(&before, 2).0);
        await_output(&places, 0, &removal, "removed from").await;
        places.launches[2].extra.pop();
        fs::rename(&volume, places.data(2)).expect("it is there");
        // A damaged placeholder is no reason to stop.
        fs::write(places.data(2).join("member/snap/db"), "rot").expect("there is room");
        places.start(2);
        places.at_rest().await;
        await_gauge(&places, 2, "quarantined_unique_copies 1").await;
        await_output(&places, 0, "autopilot quarantine list", "evicted").await;
        await_output(&places, 0, "autopilot status", "has quarantined a copy (evicted)").await;
    });
}

#[test]
fn writes_that_an_old_volume_has_outvoted_raise_an_alarm_and_can_be_brought_back() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        let old = places.dir.path().join("old");
        (1..3).for_each(|nth| places.kill(nth));
        let copied = Command::new("cp").arg("-a").args([&places.data(1), &old]).status();
        assert!(copied.expect("cp runs").success());
        places.start(1);
        // An entry is known to be committed once a later one is on the disk.
        for _ in 0..10 {
            await_output(&places, 0, "put k acknowledged", "OK").await;
        }
        places.kill(0);
        places.lose(1);
        fs::rename(&old, places.data(1)).expect("it is there");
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
            await_output(&places, 2, "put k other", "OK").await;
        }
        await_output(&places, 2, "put k other", "OK").await;
        places.start(0);
        // The alarm outlasts a kill during the repair.
        let label = places.data(0).join("member.damaged-1/keel.quarantine");
        let label = || CopyLabel::decode(&fs::read_to_string(&label).ok()?);
        places.until("it quarantines its files", label).await;
        places.kill(0);
        places.start(0);
        await_output(&places, 1, "alarm list", "CORRUPT").await;
        places.until("it notes the alarm", || label().filter(|it| it.is_reported)).await;
        await_output(&places, 1, "autopilot quarantine list", "diverged").await;

        let [first, second] = [0, 1].map(|nth| places.launches[nth].peer_url());
        let restore = format!("autopilot quarantine restore {first} 1 --yes");
        assert_says(places.ctl(&[0], &restore), 1, "stop them first");
        (1..3).for_each(|nth| places.kill(nth));
        places.shows(0, "it has survived", |page| page.best_survivor.is_some()).await;
        assert_says(places.ctl(&[0], "autopilot recover"), 1, "diverged");
        assert_says(places.ctl(&[0], &restore), 0, "tolerates no failure");
        // One voter is one voice.
        places.start(1);
        places.waits_for(1, "a quorum to confirm").await;
        assert!(!places.answers(1, "/readyz") && !places.data(1).join("member.damaged-1").exists());
        places.start(2);
        places.at_rest().await;
        assert_says(places.ctl(&[2], "get k"), 0, "k acknowledged");

        let delete =
            |rest| places.ctl(&[1], &format!("autopilot quarantine delete {second} {rest}"));
        assert_says(delete("1"), 1, "may hold acknowledged writes");
        assert_says(delete("7 --yes"), 1, "reports no copy 7");
        assert_says(delete("1 --yes -w json"), 0, "\"reason\":\"replaced\"");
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
        fs::remove_dir_all(places.data(2).join("member/log")).expect("it has a log");
        places.start(2);
        await_output(&places, 0, "autopilot quarantine list", "damaged").await;
        places.at_rest().await;
        let log = places.log(2);
        let (_, repair) = log.split_once("this member's data is damaged").expect(&log);
        assert!(
            repair.contains("fetched the state") && !repair.contains("--self-repair"),
            "{repair}"
        );

        let delete =
            format!("autopilot quarantine delete {} 1 --yes", places.launches[2].peer_url());
        assert_says(places.ctl(&[0], &delete), 0, "unless other members have lost their data");
        let (code, list) = places.ctl(&[0], "autopilot quarantine list");
        assert!(code == 0 && !list.contains("damaged"), "{list}");

        (0..3).for_each(|nth| places.kill(nth));
        for nth in 0..3 {
            fs::remove_dir_all(places.data(nth).join("member/log")).expect("it has a log");
            places.start(nth);
        }
        await_output(&places, 0, "autopilot status", "No intact member answers.").await;
        await_output(&places, 0, "autopilot recover", "etcdutl snapshot salvage").await;
    });
}

#[test]
fn a_volume_that_has_led_alone_is_not_spliced_into_the_log() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let old = places.dir.path().join("old");
        recover_alone(&mut places).await;
        places.kill(0);
        let copied = Command::new("cp").arg("-a").args([&places.data(0), &old]).status();
        assert!(copied.expect("cp runs").success());
        places.start_all().await;
        for key in 0..10 {
            await_output(&places, 1, &format!("put k{key} together"), "OK").await;
        }
        (1..3).for_each(|nth| places.kill(nth));
        places.lose(0);
        fs::rename(&old, places.data(0)).expect("it is there");
        places.start(0);
        for _ in 0..10 {
            await_output(&places, 0, "put k0 alone", "OK").await;
        }
        (1..3).for_each(|nth| places.start(nth));
        await_gauge(&places, 0, "quarantined_unique_copies 1").await;
        await_output(&places, 0, "get k0", "together").await;
    });
}

#[test]
fn of_two_recovered_clusters_the_smaller_one_waits() {
    block_on(async {
        let mut places = Places::new(3, 3);
        recover_alone(&mut places).await;
        places.kill(0);
        places.start(1);
        await_output(&places, 1, "autopilot recover --yes", "tolerates").await;
        fs::remove_dir_all(places.data(2)).expect("it is there");
        places.start(2);
        await_gauge(&places, 2, "healthy_voters 2").await;
        // A start counts the new voter once a later entry is on the disk.
        for _ in 0..3 {
            await_output(&places, 2, "put k before", "OK").await;
        }
        (1..3).for_each(|nth| places.kill(nth));
        places.start(0);
        await_output(&places, 0, "put k alone", "OK").await;
        (1..3).for_each(|nth| places.start(nth));
        places.waits_for(0, "two clusters").await;
        assert!(!places.answers(0, "/readyz"));
        await_output(&places, 1, "put k together", "OK").await;
    });
}

/// Starts three members, kills two, and recovers the cluster from the first.
async fn recover_alone(places: &mut Places) {
    places.start_all().await;
    (1..3).for_each(|nth| places.kill(nth));
    await_output(places, 0, "autopilot recover --yes", "tolerates").await;
}

#[test]
fn a_recovery_takes_a_waiting_members_copy_if_that_is_newer_than_the_survivor() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let cluster = places.start_all().await.cluster;
        places.kill(2);
        await_output(&places, 1, "put k acknowledged", "OK").await;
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
            fs::write(places.data(1).join(name), text).expect("there is room");
        }
        (0..3).for_each(|nth| places.start(nth));
        await_output(&places, 2, "autopilot recover", "quarantined copy 1 has the newest log")
            .await;
        assert_says(places.ctl(&[1], "autopilot recover --yes"), 0, "tolerates");
        assert_ne!(places.at_rest().await.cluster, cluster);
        assert_says(places.ctl(&[2], "get k"), 0, "k acknowledged");
        assert_says(places.ctl(&[2], "get k -w json"), 0, "\"revision\":6000000000");
        await_gauge(&places, 1, "quarantined_copies 0").await;
    });
}

#[test]
fn a_member_without_room_for_its_state_waits_and_takes_commands() {
    let mut places = Places::new(1, 1);
    let Some(disk) = small_disk(&places.data(0), 1 << 20) else { return };
    places.launches[0].under = disk.enter();
    places.add_flags(&["--autopilot-found-alone"]);
    block_on(async {
        places.start(0);
        places.waits_for(0, "MiB of disk space").await;
        assert_says(places.ctl(&[0], "autopilot quarantine list"), 0, "REASON");
    });
}
