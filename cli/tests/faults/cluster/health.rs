//! What operators and keel's own clients see of a sick member.

use keel_testing::autopilot::Places;
use keel_testing::cluster::Cluster;
use keel_testing::disks::{DiskLayer, freezable_disk, small_disk};
use keel_testing::files::temp_dir;
use keel_testing::net::Net;
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, alone};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::{block_on, ours, runtimes};

/// etcdctl, with time to find a healthy member on a busy machine.
fn patient_ctl(endpoints: &str) -> Tool {
    etcdctl(endpoints).args("--command-timeout=60s")
}

#[test]
fn a_member_on_a_frozen_file_system_lives_and_names_the_disk() {
    const CAUSE: &str = "a write to the disk does not finish";
    // Dropped after the disk: a process cannot end while it waits for that.
    let mut members = Vec::new();
    let mut disk = freezable_disk();
    block_on(async {
        for runtime in runtimes() {
            for rollback in ["--way-back=off", "--way-back=3.7"] {
                // It also gets the member's log.
                let dir = disk.path().join(members.len().to_string());
                let flags = [runtime, rollback, "--log-level=info"];
                let member = Server::launch(alone(&ours(), &dir, &flags)).await;
                patient_ctl(member.endpoint()).run("put key before").says(0, "OK");
                members.push(member);
            }
        }
        disk.freeze(DiskLayer::FileSystem).expect("the disk is mounted");
        let _puts: Vec<_> =
            members.iter().map(|it| patient_ctl(it.endpoint()).spawn("put other v")).collect();
        for member in &members {
            member.wait_for_page("/health", CAUSE).await;
            member
                .wait_for_page("/metrics", r#"health{cause="disk_stalled",state="degraded"} 1"#)
                .await;
            for path in ["/livez", "/readyz", "/health?serializable=true"] {
                member.wait_for_page(path, "200 OK").await;
            }
            let ctl = |line: &str| patient_ctl(member.endpoint()).run(line);
            ctl("get key").says(0, "before");
            ctl("endpoint health").says(1, CAUSE);
            ctl("endpoint status").says(0, &format!("{} is degraded: {CAUSE}", member.endpoint()));
        }
        disk.thaw().expect("the disk is mounted");
        for member in &mut members {
            member.ready().await;
            member.wait_for_log(CAUSE).await;
            member.kill();
        }
    });
}

#[test]
fn a_member_with_room_is_unhealthy_but_ready_while_the_quorum_has_none() {
    const CAUSE: &str = "the quorum needs a peer whose disk is full";
    block_on(async {
        let mut places = Places::new(3, 3);
        let disks = [1, 2].map(|nth| small_disk(&places.data(nth), 2 << 30));
        let [second, third] = &disks;
        (places.launches[1].under, places.launches[2].under) = (second.enter(), third.enter());
        places.start_all().await;

        second.resize(Some(0)).expect("the disk can shrink");
        places.wait_for_output(1, "endpoint health", "the disk is full").await;
        places.wait_for_output(0, "endpoint health", "is healthy").await;

        third.resize(Some(0)).expect("the disk can shrink");
        places.wait_for_output(0, "endpoint health", CAUSE).await;
        places.ctl(&[0], "put key value").says(1, "database space exceeded");
        assert!(!places.answers(0, "/health"));
        // Clients must reach it to delete keys.
        for path in ["/livez", "/readyz?quorum", "/health?serializable=true"] {
            places.until(path, || places.answers(0, path)).await;
        }

        third.resize(Some(2 << 30)).expect("the disk can grow");
        places.wait_for_output(0, "endpoint health", "is healthy").await;
        places.wait_for_output(0, "put key value", "OK").await;
    });
}

#[test]
fn etcdctl_and_the_proxy_leave_an_isolated_member() {
    let net = Net::enter(3, 0);
    block_on(async {
        let dir = temp_dir();
        let launch = |nth| net.launch(nth, &ours(), dir.path()).with_flags(&["--log-level=warn"]);
        let cluster = Cluster::launch(dir.path(), (0..3).map(launch).collect()).await;
        let (all, sick, well) =
            (cluster.addrs().join(","), &cluster.members[0], &cluster.members[1]);
        let proxy = Proxy::start("grpc-proxy", &all, &[]);
        let granted = patient_ctl(&all).run("lease grant 600").says(0, "granted").printed();
        let lease = granted.split(' ').nth(1).expect("it has an id");
        // etcdctl begins at the first endpoint, and the proxy spreads different watches over all.
        let proxied = &proxy.endpoint;
        let watches = [(&all, "key"), (proxied, "k"), (proxied, "ke"), (proxied, "key")]
            .map(|(at, prefix)| patient_ctl(at).spawn(&format!("watch --rev=1 --prefix {prefix}")));
        patient_ctl(&all).run("put key before").says(0, "OK");
        for watch in &watches {
            watch.wait_for("before");
        }
        // The watches are idle across a compaction, so they cannot resume from their last event.
        for line in ["put other 1", "put other 2", "compact 4"] {
            patient_ctl(&all).run(line).exits_with(0);
        }

        for other in [1, 2] {
            net.silence(0, other);
            net.silence(other, 0);
        }
        let unreachable = format!(r#"{}/raft/probing\": "#, well.launch.peer);
        sick.wait_for_log(&unreachable).await;
        sick.wait_for_page("/readyz", "linearizable_read failed").await;
        sick.wait_for_page("/livez", "200 OK").await;
        well.wait_for_page("/readyz", "200 OK").await;
        for at in [&all, proxied, proxied, proxied] {
            patient_ctl(at).run("put key after").says(0, "OK");
        }
        for line in ["member list", "alarm list"] {
            patient_ctl(&all).run(line).exits_with(0);
        }
        patient_ctl(&all).run("get key -w json").says(0, r#""version":5"#);
        patient_ctl(&all).run(&format!("lease keep-alive --once {lease}")).says(0, "TTL(600)");
        for watch in &watches {
            watch.wait_for("after");
            assert_eq!(watch.printed().matches("before").count(), 1);
            assert!(!watch.printed().contains("progress"));
        }
    });
}
