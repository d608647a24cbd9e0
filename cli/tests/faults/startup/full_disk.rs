//! A start on a disk that other files have filled.

use crate::{etcdctl, has_the_key, launch, with_a_key};
use keel_load::process::{Launch, Server};
use keel_testing::calls::wait_until;
use keel_testing::disks::small_disk;
use keel_testing::server::http_get;
use keel_testing::{block_on, commit_methods};
use std::{fs, io};

async fn start_unhealthy(server: &mut Server) {
    server.relaunch().expect("it can be started");
    let names_the_disk = |text: String| text.contains("the disk is full");
    wait_until("/health and the log name the disk", || {
        http_get(&server.addr, "/health").is_some_and(names_the_disk)
            && names_the_disk(server.last_words())
    })
    .await;
}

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
                start_unhealthy(&mut server).await;
                assert!(has_the_key(&server));
                etcdctl(&server, &["snapshot", "save", "s.db"]).expect("it has a state");
                let error =
                    etcdctl(&server, &["put", "new", "data"]).expect_err("there is no room");
                assert!(error.contains("database space exceeded"), "{error}");
                end(&mut server).expect("it lives");
            }
            start_unhealthy(&mut server).await;
            fs::remove_file(other).expect("it is there");
            server.ready().await.expect("it notices the room by itself");
            etcdctl(&server, &["put", "new", "data"]).expect("there is room again");
            server.restart().await.expect("it starts as usual");
            assert_eq!(etcdctl(&server, &["get", "new"]).as_deref(), Ok("new\ndata\n"));
        });
    }
}
