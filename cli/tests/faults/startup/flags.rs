//! Flags that only matter at the start of a member.

use crate::{on_each_runtime, waiting};
use keel_testing::calls::{ask, put};
use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, alone, free_addr};
use keel_testing::{block_on, ours, strs};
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
        ask(server.endpoint(), &compact).await;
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
            let list = ask(server.endpoint(), &list).await;
            let [member] = &list.members[..] else { panic!("{flags:?}: {list:?}") };
            assert_eq!(member.peer_ur_ls, [peer.as_str()], "{flags:?}");
            assert!(["r", name].contains(&member.name.as_str()), "{flags:?}: {}", member.name);
        }
    });
}

#[test]
fn a_member_with_authentication_warns_if_users_can_pass_for_peers() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "ca");
    let launch =
        alone(&ours(), dir.path(), &strs(&authority.peer_flags(&authority.sign("member", 1))));
    block_on(async {
        let mut server =
            Server::launch(launch.with_flags(&["--log-level=warn", "--bcrypt-cost=4"])).await;
        for words in ["user add root:pw", "user grant-role root root", "auth enable"] {
            server.ctl().run(words).exits_with(0);
        }
        let [cert, key] = authority.sign("server", 2);
        let shared = [
            format!("--listen-metrics-urls=https://{}", free_addr()),
            format!("--cert-file={cert}"),
            format!("--key-file={key}"),
            format!("--trusted-ca-file={}", authority.file()),
        ];
        for (flags, warns) in
            [(strs(&shared), true), (vec!["--peer-cert-allowed-cn=member"], false)]
        {
            server.launch.add_flags(&flags);
            server.restart().await;
            // Only then is its log complete.
            server.stop();
            assert_eq!(server.log().contains("reaches the peer port"), warns, "{flags:?}");
        }
    });
}
