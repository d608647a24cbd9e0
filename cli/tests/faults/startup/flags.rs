//! Flags that only matter to a new member.

use crate::{on_each_runtime, waiting};
use keel_load::process::Server;
use keel_testing::calls::{put_request, retry};
use keel_wire::messages::pb::etcdserverpb as pb;

/// A third of the store is garbage, so no chunk was worth rewriting before.
#[test]
fn free_space_is_released_at_the_start_if_it_is_more_than_a_flag_says() {
    on_each_runtime(async |launch| {
        let mut server = Server::launch(launch).expect("it can be started");
        server.ready().await.expect("it is healthy");
        let mut newest = 0;
        let value = "x".repeat(15_000);
        // A third of each of four chunks dies, too little for a compaction to rewrite them.
        for n in (0..256).chain((0..256).step_by(3)) {
            let put = put_request(&n.to_string(), &value);
            let put: pb::PutResponse = retry(&server.addr, "/etcdserverpb.KV/Put", &put).await;
            newest = put.header.expect("a header").revision;
        }
        let compact = pb::CompactionRequest { revision: newest, physical: true };
        let _: pb::CompactionResponse =
            retry(&server.addr, "/etcdserverpb.KV/Compact", &compact).await;
        server.stop().expect("it stops when it is asked");
        for (megabytes, words) in
            [(3, "Skipping defragmentation"), (1, "finished defragmenting"), (1, "Skipping")]
        {
            let mut launch = server.launched().clone();
            launch.extra.push(format!("--bootstrap-defrag-threshold-megabytes={megabytes}"));
            waiting(launch, words).await.stop().expect("it stops when it is asked");
        }
    });
}

/// They still have the values of the first start, or name a cluster that has changed since.
#[test]
fn a_member_that_has_begun_starts_with_outdated_flags_of_its_first_start() {
    on_each_runtime(async |launch| {
        let mut server = Server::launch(launch).expect("it can be started");
        server.ready().await.expect("it is healthy");
        let peer = server.launched().peer_url();
        let mut launch = server.launched().clone();
        server.stop().expect("it stops when it is asked");
        let len = launch.extra.len();
        for (flags, name) in [
            (&["--name=other"][..], "other"),
            (&["--initial-cluster=gone=http://127.0.0.1:1"], "r"),
            (&["--initial-cluster=r"], "r"),
            (&["--initial-cluster-token=other", "--initial-cluster-state=existing"], "r"),
            (&["--initial-advertise-peer-urls=http://127.0.0.1:1"], "r"),
        ] {
            launch.extra.truncate(len);
            launch.extra.extend(flags.iter().map(|flag| String::from(*flag)));
            let mut server = Server::launch(launch.clone()).expect("it can be started");
            server.ready().await.unwrap_or_else(|error| panic!("{flags:?}: {error}"));
            let list = pb::MemberListRequest { linearizable: true };
            let list: pb::MemberListResponse =
                retry(&server.addr, "/etcdserverpb.Cluster/MemberList", &list).await;
            let [member] = &list.members[..] else { panic!("{flags:?}: {list:?}") };
            assert_eq!(member.peer_ur_ls, [peer.as_str()], "{flags:?}");
            assert!(["r", name].contains(&member.name.as_str()), "{flags:?}: {}", member.name);
            server.stop().expect("it stops when it is asked");
        }
    });
}
