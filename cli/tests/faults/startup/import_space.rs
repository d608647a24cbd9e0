//! The disk space that the import of etcd's directory takes.

use crate::{assert_has_key, launch, with_a_key};
use keel_testing::calls::put;
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::{block_on, runtimes};

const STORE_MIB: u64 = 88;
/// What an import may need beyond one copy. A second copy does not fit into it.
const SPARE_BYTES: u64 = 76 << 20;

#[test]
fn an_import_needs_room_for_one_copy_and_is_refused_before_it_writes() {
    let (from, to) = (temp_dir(), temp_dir());
    let disk = small_disk(&to.path().join("data"), 1 << 30);
    let runtime = runtimes().into_iter().next().expect("there is one");
    block_on(async {
        let mut source = with_a_key(launch(from.path(), runtime)).await;
        let value = "v".repeat(256 << 10);
        for nth in 0..STORE_MIB * 4 {
            put(source.endpoint(), &nth.to_string(), &value).await;
        }
        source.stop();
        let data = disk.path_from_outside();
        let output = format!("--output-dir={}/made", data.display());
        etcdutl(from.path()).ok(&["migrate", "--data-dir=data", "--target-version=3.7", &output]);
        files::rename(data.join("made/member"), data.join("member"));
        let used = || {
            let about = rustix::fs::statvfs(&data).expect("the disk is mounted");
            (about.f_blocks - about.f_bfree) * about.f_frsize
        };
        let (before, store) = (used(), STORE_MIB << 20);

        disk.resize(Some(before + store / 2)).expect("the disk is mounted");
        let launch = launch(to.path(), runtime).wrapped_in(&disk.enter());
        let mut server = Server::spawn(launch);
        let error = server.refusal().await;
        assert!(error.contains("MiB of free disk space") && used() == before, "{error}");

        disk.resize(Some(before + store + SPARE_BYTES)).expect("the disk is mounted");
        server.revive().await;
        assert_has_key(&server);

        disk.resize(Some(1 << 30)).expect("the disk is mounted");
        server.stop();
        files::write(data.join("member/state/manifest"), "damaged");
        disk.resize(Some(used() + SPARE_BYTES)).expect("the disk is mounted");
        server.revive().await;
        assert_has_key(&server);
    });
}

#[test]
fn a_restore_on_a_disk_without_room_for_the_import_writes_keels_files_and_says_so() {
    let (from, to) = (temp_dir(), temp_dir());
    let disk = small_disk(&to.path().join("data"), 1 << 30);
    let (data, runtime) = (disk.path_from_outside(), runtimes()[0]);
    block_on(async {
        let source = with_a_key(launch(from.path(), runtime)).await;
        let value = "v".repeat(256 << 10);
        for nth in 0..32 {
            put(source.endpoint(), &nth.to_string(), &value).await;
        }
        source.ctl().ok("snapshot save s.db");
        let launch = launch(to.path(), runtime).wrapped_in(&disk.enter());
        let url = launch.peer_url();
        let restore = format!(
            "snapshot restore s.db --data-dir={} --name=r --initial-cluster=r={url} \
             --initial-advertise-peer-urls={url}",
            data.display()
        );
        // The last size has the least room with which the tool chooses etcd's files.
        for mebibytes in 40.. {
            disk.resize(Some(mebibytes << 20)).expect("the disk is mounted");
            let output = etcdutl(from.path()).run(&restore);
            let is_keels = data.join("member/state").exists();
            assert_eq!(output.exits_with(0).stderr.contains("etcd cannot start on it"), is_keels);
            assert!(is_keels || mebibytes > 40, "the first size is too small");
            assert_has_key(&Server::launch(launch.clone()).await);
            if !is_keels {
                break;
            }
            files::remove_dir_all(data.join("member"));
        }
    });
}
