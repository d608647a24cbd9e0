//! Bytes that change in the state files of a running member.

use keel_testing::calls::{get, put};
use keel_testing::cluster::with_cluster;
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, alone};
use keel_testing::tool::Tool;
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on, ours};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::{fs, io};

const VALUE: &str = "balance=1000";
const FLAGS: [&str; 3] =
    ["--snapshot-count=85", "--snapshot-catchup-entries=5", "--max-snapshots=1"];
const DAMAGED: &str = r#"keel_member_health{cause="data_damaged",state="unavailable"} 1"#;

/// Writes [`VALUE`], and enough behind it for two checkpoints. When the second is written, its chunk is mapped.
async fn fill(member: &Server) {
    fill_in(member, &member.data_dir()).await;
}

async fn fill_in(member: &Server, data: &Path) {
    put(member.endpoint(), "account", VALUE).await;
    for key in 0..190 {
        put(member.endpoint(), &format!("key{key}"), &format!("value{key};")).await;
    }
    until("a checkpoint has the second chunk", async || find_in(data, "value126;").is_some()).await;
}

/// The last place of a text in a state file. An earlier one may be in a frame that is superseded.
fn find(member: &Server, text: &str) -> Option<(fs::File, u64)> {
    find_in(&member.data_dir(), text)
}

fn find_in(data: &Path, text: &str) -> Option<(fs::File, u64)> {
    let files = fs::read_dir(data.join("member/state")).expect("it has a state");
    files.flatten().find_map(|file| {
        let at = fs::read(file.path())
            .ok()?
            .windows(text.len())
            .rposition(|it| it == text.as_bytes())?;
        Some((fs::File::options().write(true).open(file.path()).ok()?, at as u64))
    })
}

fn corrupt(member: &Server, text: &str) {
    let (file, at) = find(member, text).expect("a checkpoint has it");
    file.write_all_at(b"#", at).expect("the file can be written");
}

fn patient_ctl(member: &Server) -> Tool {
    member.ctl().args("--command-timeout=60s")
}

/// Starts a stopped member on a snapshot.
async fn restore(member: &mut Server, file: &str) {
    files::remove_dir_all(member.data_dir());
    member.utl().ok(&format!("snapshot restore {file} --data-dir=data"));
    member.revive().await;
}

async fn assert_has_value(member: &Server) {
    assert_eq!(get(member.endpoint(), "account").await.as_deref(), Some(VALUE));
}

#[test]
fn a_damaged_leader_sends_no_snapshot_and_repairs_itself() {
    with_cluster(3, &[&FLAGS[..], &["--self-repair"]].concat(), async |cluster| {
        let first = cluster.leader().await;
        cluster.members.swap(0, first);
        let [damaged, healthy, away] = &mut cluster.members[..] else { unreachable!() };
        away.kill();
        fill(damaged).await;
        corrupt(damaged, VALUE);
        away.revive().await;
        assert_has_value(away).await;
        put(healthy.endpoint(), "meanwhile", "written").await;
        let quarantine = damaged.launch.dir.join("data/member.damaged-1");
        until("it is repaired", async || quarantine.exists()).await;
        damaged.ready().await;
        assert_has_value(damaged).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn without_repair_a_damaged_member_refuses_its_data_and_stops_nobody() {
    with_cluster(3, &FLAGS, async |cluster| {
        let [damaged, healthy, _] = &mut cluster.members[..] else { unreachable!() };
        fill(damaged).await;
        corrupt(damaged, VALUE);
        patient_ctl(damaged).fails("snapshot save backup.db");
        assert!(!damaged.launch.dir.join("backup.db").exists());
        damaged.wait_for_page("/metrics", DAMAGED).await;
        for line in ["get account --consistency=s", "put key value", "endpoint hashkv", "defrag"] {
            let error = patient_ctl(damaged).fails(line);
            assert!(error.contains("its stored data is damaged"), "{line}: {error}");
        }
        put(healthy.endpoint(), "meanwhile", "written").await;
        assert_eq!(patient_ctl(healthy).run("alarm list").exits_with(0).printed(), "");
        damaged.stop();
        damaged.utl().fails("inspect verify data");
    });
}

#[test]
fn the_scrub_replaces_a_file_whose_damage_is_in_no_key() {
    with_cluster(1, &FLAGS, async |cluster| {
        let member = &mut cluster.members[0];
        fill(member).await;
        let url = member.launch.peer_url();
        corrupt(member, &url);
        member.wait_for_page("/metrics", "keel_scrub_damaged_files_total 1").await;
        let changed = format!("#{}", &url[1..]);
        until("the file is gone", async || find(member, &changed).is_none()).await;
        assert_has_value(member).await;
        member.kill();
        member.revive().await;
        assert_has_value(member).await;
    });
}

#[test]
fn the_scrub_finds_a_damaged_key_and_a_lone_member_keeps_the_others() {
    with_cluster(1, &[&FLAGS[..], &["--self-repair"]].concat(), async |cluster| {
        let member = &mut cluster.members[0];
        fill(member).await;
        // After a restore no log has the keys.
        patient_ctl(member).ok("snapshot save all.db");
        member.stop();
        restore(member, "all.db").await;
        corrupt(member, VALUE);
        member.wait_for_page("/health", "MEMBER UNHEALTHY:its stored data is damaged").await;
        member.wait_for_page("/readyz", "[-]data_corruption").await;
        member.stop();
        let error = member.utl().fails("snapshot salvage data rest.db");
        assert_contains(&error, "--skip-damaged");
        member.utl().ok("snapshot salvage data rest.db --skip-damaged");
        restore(member, "rest.db").await;
        let keys = patient_ctl(member).ok("get a z --keys-only");
        assert_eq!(keys.split_whitespace().count(), 191 - 64, "only one chunk is lost");
    });
}

#[test]
fn a_full_disk_deletes_no_files_of_etcd_while_the_state_is_damaged() {
    let dir = temp_dir();
    let disk = small_disk(&dir.path().join("data"), 128 << 20);
    let mut launch = alone(&ours(), dir.path(), &FLAGS).with_flags(&["--way-back=3.7"]);
    launch.under = disk.enter();
    block_on(async {
        let mut member = Server::launch(launch).await;
        let data = disk.path_from_outside();
        fill_in(&member, &data).await;
        member.wait_for_page("/metrics", "\nkeel_rollback_database_lag_seconds 0\n").await;

        let (file, at) = find_in(&data, VALUE).expect("a checkpoint has it");
        file.write_all_at(b"#", at).expect("the file can be written");
        let mut other = fs::File::create(data.join("other")).expect("the file can be created");
        io::copy(&mut io::repeat(0), &mut other).expect_err("the disk is small");
        member.wait_for_page("/metrics", DAMAGED).await;

        member.kill();
        other.set_len(0).expect("the file can be truncated");
        member.revive().await;
        assert_has_value(&member).await;
    });
}
