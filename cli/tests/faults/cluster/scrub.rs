//! Bytes that change in the state files of a running member.

use crate::health::shows;
use crate::with_cluster;
use keel_load::cluster::leader;
use keel_load::process::{Launch, Server};
use keel_testing::calls::{put_request, retry, wait_until, wait_until_equal};
use keel_testing::disks::small_disk;
use keel_testing::program;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

const VALUE: &str = "balance=1000";
const FLAGS: [&str; 3] =
    ["--snapshot-count=85", "--snapshot-catchup-entries=5", "--max-snapshots=1"];
const DAMAGED: &str = r#"keel_member_health{cause="data_damaged",state="unavailable"} 1"#;

async fn put(member: &Server, key: &str, value: &str) {
    let _: pb::PutResponse =
        retry(&member.addr, "/etcdserverpb.KV/Put", &put_request(key, value)).await;
}

/// Writes [`VALUE`], and enough behind it for two checkpoints. When the second is written, its chunk is mapped.
async fn fill(member: &Server) {
    fill_in(member, &member.launched().dir.join("data")).await;
}

async fn fill_in(member: &Server, data: &Path) {
    put(member, "account", VALUE).await;
    for key in 0..190 {
        put(member, &format!("key{key}"), &format!("value{key};")).await;
    }
    wait_until("a checkpoint has the second chunk", || find_in(data, "value126;").is_some()).await;
}

/// The last place of a text in a state file. An earlier one may be in a frame that is superseded.
fn find(member: &Server, text: &str) -> Option<(fs::File, u64)> {
    find_in(&member.launched().dir.join("data"), text)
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
    file.write_all_at(b"#", at).expect("it can be written");
}

/// What a tool prints, as an error if it fails. It runs in the member's directory.
fn run(member: &Server, tool: &str, line: &str) -> Result<String, String> {
    let mut command = Command::new(program(tool));
    command.env("ETCDCTL_ENDPOINTS", &member.addr).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let out = command.current_dir(&member.launched().dir).args(line.split(' ')).output();
    let out = out.expect("it can be started");
    let printed = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    if out.status.success() { Ok(printed) } else { Err(printed) }
}

/// Starts a stopped member on a snapshot.
async fn restore(member: &mut Server, file: &str) {
    fs::remove_dir_all(member.launched().dir.join("data")).expect("it has data");
    run(member, "etcdutl", &format!("snapshot restore {file} --data-dir=data"))
        .expect("a snapshot");
    member.revive().await.expect("it starts");
}

async fn assert_has_value(member: &Server) {
    let request = pb::RangeRequest { key: "account".into(), ..Default::default() };
    let found: pb::RangeResponse = retry(&member.addr, "/etcdserverpb.KV/Range", &request).await;
    assert_eq!(found.kvs[0].value, VALUE);
}

#[test]
fn a_damaged_leader_sends_no_snapshot_and_repairs_itself() {
    with_cluster(3, &[&FLAGS[..], &["--self-repair"]].concat(), async |cluster| {
        let first = leader(cluster).await.expect("there is a leader");
        cluster.members.swap(0, first);
        let [damaged, healthy, away] = &mut cluster.members[..] else { unreachable!() };
        away.kill().expect("it runs");
        fill(damaged).await;
        corrupt(damaged, VALUE);
        away.revive().await.expect("it starts again");
        assert_has_value(away).await;
        put(healthy, "meanwhile", "written").await;
        let quarantine = damaged.launched().dir.join("data/member.damaged-1");
        wait_until("it is repaired", || quarantine.exists()).await;
        assert_has_value(damaged).await;
        wait_until_equal(cluster).await;
    });
}

#[test]
fn without_repair_a_damaged_member_refuses_its_data_and_stops_nobody() {
    with_cluster(3, &FLAGS, async |cluster| {
        let [damaged, healthy, _] = &mut cluster.members[..] else { unreachable!() };
        fill(damaged).await;
        corrupt(damaged, VALUE);
        run(damaged, "etcdctl", "snapshot save backup.db").expect_err("it meets the damage");
        assert!(!damaged.launched().dir.join("backup.db").exists());
        shows(damaged, "/metrics", DAMAGED).await;
        for line in ["get account --consistency=s", "put key value", "endpoint hashkv", "defrag"] {
            let error = run(damaged, "etcdctl", line).expect_err(line);
            assert!(error.contains("its stored data is damaged"), "{line}: {error}");
        }
        put(healthy, "meanwhile", "written").await;
        assert_eq!(run(healthy, "etcdctl", "alarm list"), Ok(String::new()));
        damaged.stop().expect("it stops in order");
        run(damaged, "etcdutl", "inspect verify data").expect_err("nothing has hidden the damage");
    });
}

#[test]
fn the_scrub_replaces_a_file_whose_damage_is_in_no_key() {
    with_cluster(1, &FLAGS, async |cluster| {
        let member = &mut cluster.members[0];
        fill(member).await;
        let url = member.launched().peer_url();
        corrupt(member, &url);
        shows(member, "/metrics", "keel_scrub_damaged_files_total 1").await;
        let changed = format!("#{}", &url[1..]);
        wait_until("the file is gone", || find(member, &changed).is_none()).await;
        assert_has_value(member).await;
        member.kill().expect("it runs");
        member.revive().await.expect("its files are intact");
        assert_has_value(member).await;
    });
}

#[test]
fn the_scrub_finds_a_damaged_key_and_a_lone_member_keeps_the_others() {
    with_cluster(1, &[&FLAGS[..], &["--self-repair"]].concat(), async |cluster| {
        let member = &mut cluster.members[0];
        fill(member).await;
        // After a restore no log has the keys.
        run(member, "etcdctl", "snapshot save all.db").expect("it is intact");
        member.stop().expect("it stops in order");
        restore(member, "all.db").await;
        corrupt(member, VALUE);
        shows(member, "/health", "MEMBER UNHEALTHY:its stored data is damaged").await;
        shows(member, "/readyz", "[-]data_corruption").await;
        member.stop().expect("it stops in order");
        let error = run(member, "etcdutl", "snapshot salvage data rest.db").expect_err("damaged");
        assert!(error.contains("--skip-damaged"), "{error}");
        run(member, "etcdutl", "snapshot salvage data rest.db --skip-damaged").expect("a part");
        restore(member, "rest.db").await;
        let keys = run(member, "etcdctl", "get a z --keys-only").expect("it serves");
        assert_eq!(keys.split_whitespace().count(), 191 - 64, "only one chunk is lost");
    });
}

#[test]
fn a_full_disk_deletes_no_files_of_etcd_while_the_state_is_damaged() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = small_disk(&dir.path().join("data"), 128 << 20) else { return };
    with_cluster(1, &[&FLAGS[..], &["--way-back=3.7"]].concat(), async |cluster| {
        let template = &mut cluster.members[0];
        template.kill().expect("it runs");
        let launch =
            Launch { dir: dir.path().into(), under: disk.enter(), ..template.launched().clone() };
        let mut member = Server::launch(launch).expect("it runs");
        let data = disk.path_from_outside();
        fill_in(&member, &data).await;
        shows(&member, "/metrics", "\nkeel_rollback_database_lag_seconds 0\n").await;

        let (file, at) = find_in(&data, VALUE).expect("a checkpoint has it");
        file.write_all_at(b"#", at).expect("it can be written");
        let mut other = fs::File::create(data.join("other")).expect("there is room");
        io::copy(&mut io::repeat(0), &mut other).expect_err("the disk is small");
        shows(&member, "/metrics", DAMAGED).await;

        member.kill().expect("it runs");
        other.set_len(0).expect("it is open");
        member.revive().await.expect("it starts from etcd's files");
        assert_has_value(&member).await;
    });
}
