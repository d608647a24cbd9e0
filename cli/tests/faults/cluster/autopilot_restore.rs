//! What members with the autopilot restore, and when they refuse to.

use keel_core::membership::autopilot::REVISION_BUMP;
use keel_testing::autopilot::Places;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::such_that;
use keel_testing::{assert_contains, block_on, ours};
use serde_json::Value;
use std::path::Path;

/// A deployment of one member, with an archive in a directory.
fn deployment(name: &str, archive: &Path) -> Places {
    let mut places = Places::new(1, 1);
    let flags =
        [format!("--autopilot-name={name}"), format!("--archive-url=file://{}", archive.display())];
    places.add_flags(&flags);
    places.add_flags(&["--autopilot-found-alone", "--archive-interval=1s"]);
    places
}

/// The path of a new snapshot, in which the key has the value `snapshot`.
fn snapshot(dir: &Path) -> String {
    let (server, path) = (Server::start(&ours()), dir.join("s.db").display().to_string());
    server.ctl().ok(&["put", "key", "snapshot"]);
    server.ctl().ok(&["snapshot", "save", &path]);
    path
}

/// Sets the key, and waits until that is archived. Returns the revision.
async fn put(places: &Places, value: &str, archive: &Path) -> u64 {
    let put = places.ctl(&[0], &format!("put key {value} -w json")).ok();
    let header = &serde_json::from_str::<Value>(&put).expect(&put)["header"];
    let [cluster, revision] = ["cluster_id", "revision"].map(|it| header[it].as_u64().expect(it));
    let status = format!("archive status file://{} --cluster={cluster:x}", archive.display());
    let last = format!("last revision {revision}\n");
    let holds = || such_that(Tool::ours("etcdutl").run(&status), |it| it.stdout.ends_with(&last));
    places.until("it is archived", holds).await;
    revision
}

fn value(places: &Places, nth: usize) -> String {
    places.ctl(&[nth], "get key --print-value-only").printed().trim().to_owned()
}

#[test]
fn a_snapshot_is_restored_once_and_never_over_data() {
    block_on(async {
        let dir = temp_dir();
        let (archive, snapshot) = (dir.path().join("archive"), snapshot(dir.path()));
        let mut places = deployment("shop", &archive);
        places.add_flags(&[format!("--autopilot-restore-from={snapshot}")]);
        places.start_all().await;
        assert_eq!(value(&places, 0), "snapshot");
        let revision = put(&places, "newer", &archive).await;
        places.kill(0);
        places.start_all().await;
        assert_eq!(value(&places, 0), "newer");

        places.lose(0);
        places.start(0);
        places.waits_for(0, "was restored before").await;
        places.kill(0);
        places.add_flags(&["--autopilot-restore"]);
        places.start_all().await;
        assert_eq!(value(&places, 0), "newer");

        places.kill(0);
        places.add_flags(&[format!("--autopilot-restore-from={snapshot}?attempt=2")]);
        places.start(0);
        places.waits_for(0, "not restoring --autopilot-restore-from").await;
        assert_eq!(value(&places, 0), "newer");
        places.lose(0);
        places.start_all().await;
        assert_eq!(value(&places, 0), "snapshot");
        assert!(put(&places, "last", &archive).await >= revision + REVISION_BUMP);
    });
}

#[test]
fn a_drill_in_the_same_bucket_does_not_become_the_backup() {
    block_on(async {
        let dir = temp_dir();
        let archive = dir.path();
        let [mut shop, mut drill] = ["prod/shop", "drill"].map(|name| deployment(name, archive));
        shop.add_flags(&["--autopilot-restore"]);
        let cluster = shop.start_all().await.cluster;
        let early = put(&shop, "early", archive).await;
        put(&shop, "late", archive).await;
        shop.kill(0);

        // Its volume under another name is a copy.
        shop.add_flags(&["--autopilot-name=clone"]);
        shop.start(0);
        let is_refused = || shop.log(0).contains("belongs to the deployment prod/shop");
        drill.add_flags(&["--autopilot-restore"]);
        drill.start(0);
        shop.until("the clone does not archive", is_refused).await;
        shop.lose(0);
        drill.waits_for(0, &format!("{cluster} (prod/shop, ")).await;
        drill.kill(0);

        let source = format!("{}?deployment=prod/shop&revision={early}", archive.display());
        drill.add_flags(&[format!("--autopilot-restore-from={source}")]);
        drill.start_all().await;
        assert_eq!(value(&drill, 0), "early");
        put(&drill, "drill", archive).await;
        shop.add_flags(&["--autopilot-name=prod/shop"]);
        shop.start_all().await;
        assert_eq!(value(&shop, 0), "late");

        drill.kill(0);
        let changes = format!("archive changes file://{} --cluster={cluster}", archive.display());
        let changes = Tool::ours("etcdutl").run(&changes);
        assert_contains(&changes.stderr, "newer changes may not be archived yet");
        // A timeline names its cluster.
        let line =
            changes.stdout.split(' ').find(|it| it.starts_with("--line=")).expect("it is advised");
        let put_back = format!(
            "put-back file://{} key {line} --revision={early} --overwrite",
            archive.display()
        );
        shop.ctl(&[0], &put_back).ok();
        assert_eq!(value(&shop, 0), "early");
        let verify = format!("archive verify file://{} --max-age=1ms", archive.display());
        let error = Tool::ours("etcdutl").run(&verify).stderr;
        assert_contains(&error, "choose another with --cluster");
    });
}

#[test]
fn a_new_host_restores_a_recent_archive_only_when_it_is_named() {
    block_on(async {
        let dir = temp_dir();
        let archive = dir.path();
        let [mut old, mut new] = ["shop"; 2].map(|name| deployment(name, archive));
        let cluster = old.start_all().await.cluster;
        put(&old, "early", archive).await;
        new.add_flags(&["--autopilot-restore"]);
        new.start(0);
        new.waits_for(0, "may still run at other peer URLs").await;

        put(&old, "late", archive).await;
        old.lose(0);
        new.kill(0);
        let source = format!("{}?cluster={cluster}", archive.display());
        new.add_flags(&[format!("--autopilot-restore-from={source}")]);
        new.start_all().await;
        assert_eq!(value(&new, 0), "late");
    });
}

#[test]
fn a_missing_archive_is_not_an_empty_one() {
    block_on(async {
        let dir = temp_dir();
        let archive = dir.path().join("share");
        files::write(dir.path().join("other"), "");
        let mut places = deployment("shop", &archive);
        places.add_flags(&["--autopilot-restore"]);
        places.start(0);
        places.waits_for(0, &format!("`mkdir -p {}`", archive.display())).await;
        std::fs::create_dir(&archive).expect("there is room");
        places.at_rest().await;
    });
}

#[test]
fn a_clone_does_not_claim_an_archive_that_has_no_name_yet() {
    block_on(async {
        let dir = temp_dir();
        let [mut shop, mut clone] = ["shop", "clone"].map(|name| deployment(name, dir.path()));
        shop.launches[0].extra.retain(|flag| flag != "--autopilot-name=shop");
        shop.start_all().await;
        put(&shop, "unnamed", dir.path()).await;
        shop.kill(0);
        files::copy_dir(&shop.data(0), &clone.data(0));
        // A volume of version 0.4.0 has no stamp, so its clone keeps the cluster's id.
        files::remove_file(clone.data(0).join("member/keel.deployment"));
        clone.start(0);
        let is_refused = || clone.log(0).contains("was written at other peer URLs");
        clone.until("it does not archive", is_refused).await;
        shop.add_flags(&["--autopilot-name=shop"]);
        shop.start_all().await;
        put(&shop, "named", dir.path()).await;
    });
}

#[test]
fn an_archive_without_labels_is_restored() {
    block_on(async {
        let mut places = Places::new(1, 1);
        let packed = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/utl/archive-1.tar.gz");
        Tool::new("tar").in_dir(places.dir.path()).ok(&["-xzf", packed]);
        let url = format!("--archive-url=file://{}/archive", places.dir.path().display());
        places.add_flags(&[&url, "--autopilot-restore", "--autopilot-found-alone"]);
        places.add_flags(&["--autopilot-name=shop"]);
        places.start(0);
        places.waits_for(0, "had other peer URLs").await;
        places.kill(0);
        places.launches[0].extra.pop();
        places.start_all().await;
        assert_eq!(places.ctl(&[0], "get c").printed(), "c\n3\n");
    });
}

#[test]
fn a_directory_from_etcdutl_serves_only_when_the_other_members_are_empty() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let snapshot = snapshot(places.dir.path());
        places.start_all().await;
        places.lose(0);
        let (url, dir) = (places.launches[0].peer_url(), places.data(0).display().to_string());
        let (own, all) = (
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster=default={url}"),
        );
        Tool::ours("etcdutl").ok(&[
            "snapshot",
            "restore",
            &snapshot,
            "--data-dir",
            &dir,
            &own,
            &all,
        ]);
        places.start(0);
        places.waits_for(0, "start them on empty data directories").await;
        assert!(!places.answers(0, "/readyz"));
        (1..3).for_each(|nth| places.lose(nth));
        (1..3).for_each(|nth| places.start(nth));
        places.at_rest().await;
        assert_eq!(value(&places, 2), "snapshot");
    });
}
