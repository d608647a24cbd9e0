//! A start on a disk that other files have filled.

use crate::{etcdctl, has_the_key, launch, with_a_key};
use keel_load::process::{Launch, Server};
use keel_testing::disks::small_disk;
use keel_testing::{block_on, commit_methods};
use std::{fs, io};

#[test]
fn a_member_serves_reads_and_snapshots_on_a_full_disk_and_writes_once_there_is_space() {
    for runtime in commit_methods() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let Some(disk) = small_disk(&dir.path().join("data"), 48 << 20) else { return };
        block_on(async {
            let mut server =
                with_a_key(Launch { under: disk.enter(), ..launch(dir.path(), runtime) }).await;
            server.stop().expect("it stops");
            let other = disk.path_from_outside().join("other");
            let filled = io::copy(&mut io::repeat(0), &mut fs::File::create(&other).expect("room"));
            assert_eq!(filled.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
            for end in [Server::kill, Server::stop] {
                server.revive().await.expect("it starts on the full disk");
                assert!(has_the_key(&server));
                etcdctl(&server, &["snapshot", "save", "s.db"]).expect("it has a state");
                let error =
                    etcdctl(&server, &["put", "new", "data"]).expect_err("there is no room");
                assert!(error.contains("database space exceeded"), "{error}");
                assert!(
                    server.last_words().contains("the disk is full"),
                    "{}",
                    server.last_words()
                );
                end(&mut server).expect("it lives");
            }
            server.revive().await.expect("it starts on the full disk");
            fs::remove_file(other).expect("it is there");
            etcdctl(&server, &["put", "new", "data"]).expect("there is room again");
            server.restart().await.expect("it starts as usual");
            assert_eq!(etcdctl(&server, &["get", "new"]).as_deref(), Ok("new\ndata\n"));
        });
    }
}
