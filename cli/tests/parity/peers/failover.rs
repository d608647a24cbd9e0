//! etcd's own Go client (its etcdctl) with three keel endpoints: members are killed one after the
//! other, and its balancer finds those that are left.

use crate::clients::next_lines;
use crate::with_peers;
use keel_testing::calls::DURING_ELECTION;
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::tool::{RunningTool, Tool};
use keel_testing::{assert_contains, ours};

/// The next event, without repetitions of the last one: a write whose response was late is made
/// twice.
fn news(watch: &mut RunningTool, last: &[String]) -> Vec<String> {
    loop {
        let event = next_lines(watch, 3);
        if event != last {
            return event;
        }
    }
}

#[test]
fn etcds_client_goes_on_while_members_die() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut cluster = Cluster::start(dir.path(), &vec![ours(); 3], &[]).await;
        let ctl = Tool::new(&peers.etcdctl).endpoints(&cluster.addrs().join(","));
        let mut watch = ctl.spawn("watch --prefix k --rev=1");
        let granted = ctl.ok("lease grant 20");
        let lease =
            granted.split_whitespace().nth(1).expect("the output has the lease's id").to_owned();
        ctl.ok(&["put", "--lease", &lease, "leased", "x"]);
        let mut renewals = ctl.spawn(&["lease", "keep-alive", &lease]);
        next_lines(&mut renewals, 1);
        // The stream is established once an event has arrived.
        ctl.ok("put k begun");
        let mut last = next_lines(&mut watch, 3);
        assert_eq!(last, ["PUT", "k", "begun"]);
        for (nth, member) in cluster.members.iter_mut().enumerate() {
            member.kill();
            let (key, value) = (format!("k{nth}"), format!("without {nth}"));
            // A write may meet the dead member, and the client does not repeat it: its user does.
            ctl.retry(
                &["put", &key, &value],
                &[DURING_ELECTION, &["code = Unavailable", "context deadline exceeded"]].concat(),
            );
            assert_eq!(ctl.ok(&["get", &key]), format!("{key}\n{value}\n"));
            last = news(&mut watch, &last);
            assert_eq!(last, ["PUT", &key, &value], "the watch moved on");
            member.revive().await;
        }
        next_lines(&mut renewals, 1);
        let left = ctl.ok(&["lease", "timetolive", &lease, "--keys"]);
        assert_contains(&left, "attached keys([leased])");
    });
}
