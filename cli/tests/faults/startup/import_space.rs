//! The disk space that the import of etcd's directory takes.

use crate::{etcdutl, has_the_key, launch, with_a_key};
use keel_load::process::{Launch, Server};
use keel_testing::calls::{put_request, retry};
use keel_testing::disks::small_disk;
use keel_testing::{block_on, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;

const STORE_MIB: u64 = 88;
/// What an import may need beyond one copy. A second copy does not fit into it.
const SPARE_BYTES: u64 = 76 << 20;

#[test]
fn an_import_needs_room_for_one_copy_and_is_refused_before_it_writes() {
    let (from, to) = (tempfile::tempdir().expect("room"), tempfile::tempdir().expect("room"));
    let Some(disk) = small_disk(&to.path().join("data"), 1 << 30) else { return };
    let runtime = runtimes().into_iter().next().expect("there is one");
    block_on(async {
        let mut source = with_a_key(launch(from.path(), runtime)).await;
        let value = "v".repeat(256 << 10);
        for nth in 0..STORE_MIB * 4 {
            let put = put_request(&nth.to_string(), &value);
            retry::<pb::PutResponse>(&source.addr, "/etcdserverpb.KV/Put", &put).await;
        }
        source.stop().expect("it stops");
        let data = disk.path_from_outside();
        let output = format!("--output-dir={}/made", data.display());
        etcdutl(from.path(), &["migrate", "--data-dir=data", "--target-version=3.7", &output])
            .expect("there is room");
        fs::rename(data.join("made/member"), data.join("member")).expect("it is there");
        let used = || {
            let about = rustix::fs::statvfs(&data).expect("it is mounted");
            (about.f_blocks - about.f_bfree) * about.f_frsize
        };
        let (before, store) = (used(), STORE_MIB << 20);

        disk.resize(Some(before + store / 2)).expect("it is mounted");
        let launch = Launch { under: disk.enter(), ..launch(to.path(), runtime) };
        let mut server = Server::launch(launch).expect("it can be started");
        let error = server.ready().await.expect_err("there is no room").to_string();
        assert!(error.contains("MiB of free disk space") && used() == before, "{error}");

        disk.resize(Some(before + store + SPARE_BYTES)).expect("it is mounted");
        server.revive().await.expect("there is room now");
        assert!(has_the_key(&server));

        disk.resize(Some(1 << 30)).expect("it is mounted");
        server.stop().expect("it stops");
        fs::write(data.join("member/state/manifest"), "damaged").expect("it is there");
        disk.resize(Some(used() + SPARE_BYTES)).expect("it is mounted");
        server.revive().await.expect("a second import takes the room of the first");
        assert!(has_the_key(&server));
    });
}
