//! A start on a disk that other files have filled.

use crate::{assert_has_key, launch, with_a_key};
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Server, Signal};
use keel_testing::{assert_contains, block_on, commit_methods, in_parallel};

async fn start_unhealthy(server: &mut Server) {
    server.respawn().wait_for_page("/health", "the disk is full").await;
    server.wait_for_log("the disk is full").await;
}

#[test]
fn a_member_serves_reads_and_snapshots_on_a_full_disk_and_writes_once_there_is_space() {
    in_parallel(&commit_methods(), |runtime| {
        let dir = temp_dir();
        let Some(disk) = small_disk(&dir.path().join("data"), 48 << 20) else { return };
        block_on(async {
            let mut server =
                with_a_key(launch(dir.path(), runtime).wrapped_in(&disk.enter())).await;
            server.stop();
            let other = disk.path_from_outside().join("other");
            files::fill_disk(&other);
            for signal in [Signal::KILL, Signal::TERM] {
                start_unhealthy(&mut server).await;
                assert_has_key(&server);
                server.ctl().ok("snapshot save s.db");
                let error = server.ctl().fails("put new data");
                assert_contains(&error, "database space exceeded");
                server.signal(signal);
                server.ended().await;
            }
            start_unhealthy(&mut server).await;
            files::remove_file(other);
            server.ready().await;
            server.ctl().ok("put new data");
            server.restart().await;
            assert_eq!(server.ctl().ok("get new"), "new\ndata\n");
        });
    });
}
