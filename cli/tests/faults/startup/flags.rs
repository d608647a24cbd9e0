//! Flags that only matter to a new member.

use crate::{on_each_runtime, waiting};
use keel_testing::calls::{put, retry};
use keel_testing::server::Server;
use keel_wire::messages::pb::etcdserverpb as pb;

/// A third of the store is garbage, so no chunk was worth rewriting before.
#[test]
fn free_space_is_released_at_the_start_if_it_is_more_than_a_flag_says() {
    on_each_runtime(async |launch| {
        let mut server = Server::launch(launch).await;
        let mut newest = 0;
        let value = "x".repeat(15_000);
        // A third of each of four chunks dies, too little for a compaction to rewrite them.
        for n in (0..256).chain((0..256).step_by(3)) {
            newest = put(server.endpoint(), &n.to_string(), &value).await;
        }
        let compact = pb::CompactionRequest { revision: newest, physical: true };
        retry(server.endpoint(), &compact).await;
        server.stop();
        for (megabytes, words) in
            [(3, "Skipping defragmentation"), (1, "finished defragmenting"), (1, "Skipping")]
        {
            let mut launch = server.launch.clone();
            launch.extra.push(format!("--bootstrap-defrag-threshold-megabytes={megabytes}"));
            waiting(launch, words).await.stop();
        }
    });
}

/// They still have the values of the first start, or name a cluster that has changed since.
#[test]
fn a_member_that_has_begun_starts_with_outdated_flags_of_its_first_start() {
    on_each_runtime(async |launch| {
        let mut server = Server::launch(launch).await;
        let peer = server.launch.peer_url();
        let first = server.launch.clone();
        for (flags, name) in [
            (&["--name=other"][..], "other"),
            (&["--initial-cluster=gone=http://127.0.0.1:1"], "r"),
            (&["--initial-cluster=r"], "r"),
            (&["--initial-cluster-token=other", "--initial-cluster-state=existing"], "r"),
            (&["--initial-advertise-peer-urls=http://127.0.0.1:1"], "r"),
        ] {
            server.launch = first.clone().with_flags(flags);
            server.restart().await;
            let list = pb::MemberListRequest { linearizable: true };
            let list = retry(server.endpoint(), &list).await;
            let [member] = &list.members[..] else { panic!("{flags:?}: {list:?}") };
            assert_eq!(member.peer_ur_ls, [peer.as_str()], "{flags:?}");
            assert!(["r", name].contains(&member.name.as_str()), "{flags:?}: {}", member.name);
        }
    });
}
