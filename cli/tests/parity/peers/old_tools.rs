//! A script for the tools of etcd 3.5 has the same results with ours, although later versions refuse it.

use keel_testing::calls::{get, put};
use keel_testing::files::temp_dir;
use keel_testing::releases::{RELEASES, release};
use keel_testing::tool::Tool;
use keel_testing::{block_on, ours};
use std::fs;

#[test]
fn dropped_and_moved_commands_work_as_in_etcd_3_5() {
    for etcd in [ours(), release(RELEASES[2]).etcd.clone()] {
        block_on(async {
            let dir = temp_dir();
            let mut server = crate::start("default", &etcd, dir.path(), &[]).await;
            let [ctl, utl] = ["etcdctl", "etcdutl"]
                .map(|it| Tool::new(etcd.with_file_name(it)).in_dir(dir.path()));
            let (ctl, data) = (
                ctl.endpoints(server.endpoint()),
                format!("--data-dir={}", server.data_dir().display()),
            );
            let revision = put(server.endpoint(), "key", "saved").await.to_string();
            ctl.ok("snapshot save s.db");
            let status = ctl.ok("snapshot status s.db");
            assert!(
                matches!(status.split(", ").collect::<Vec<_>>()[..], [_, it, _, _] if it == revision),
                "{status}"
            );
            let old_ctl =
                Tool::new(release(RELEASES[2]).etcd.with_file_name("etcdctl")).in_dir(dir.path());
            for format in ["simple", "json", "fields", "table"] {
                let [status, expected] =
                    [&ctl, &old_ctl].map(|it| it.ok(&["snapshot", "status", "s.db", "-w", format]));
                assert!(
                    status.split_whitespace().eq(expected.split_whitespace()),
                    "{status}\n{expected}"
                );
            }
            put(server.endpoint(), "key", "copied").await;
            server.stop();
            ctl.ok(&["defrag", &data]);
            utl.ok(&["backup", &data, "--backup-dir=copied"]);
            ctl.ok("snapshot restore s.db --data-dir=saved");

            server.launch.add_flags(&["--force-new-cluster"]);
            for value in ["saved", "copied"] {
                fs::remove_dir_all(server.data_dir()).expect("the member has stopped");
                fs::rename(dir.path().join(value), server.data_dir())
                    .expect("the command has made it");
                server.revive().await;
                assert_eq!(get(server.endpoint(), "key").await.as_deref(), Some(value));
                server.stop();
            }
        });
    }
}
