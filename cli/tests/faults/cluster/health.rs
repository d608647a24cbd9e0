//! What operators and keel's own clients see of a sick member.

use crate::autopilot::assert_says;
use crate::net::Net;
use crate::quarantine::await_output;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_testing::autopilot::Places;
use keel_testing::calls::wait_until;
use keel_testing::disks::{DiskLayer, freezable_disk, small_disk};
use keel_testing::proxy::Proxy;
use keel_testing::server::http_get;
use keel_testing::{block_on, ours, program, runtimes};
use std::process::{Child, Command};
use tempfile::NamedTempFile;

/// A running `etcdctl`. Killed when dropped.
struct Etcdctl {
    child: Child,
    output: NamedTempFile,
}

impl Etcdctl {
    fn start(endpoints: &str, line: &str) -> Etcdctl {
        let output = NamedTempFile::new().expect("a temporary file");
        let file = || output.as_file().try_clone().expect("there are descriptors");
        let mut command = Command::new(program("etcdctl"));
        command.args(["--command-timeout=60s", "--endpoints", endpoints]).args(line.split(' '));
        let child = command.stdout(file()).stderr(file()).spawn().expect("it can be started");
        Etcdctl { child, output }
    }

    fn printed(&self) -> String {
        std::fs::read_to_string(&self.output).expect("it is text")
    }

    #[track_caller]
    fn ends_with(mut self, code: i32, text: &str) -> String {
        let (status, printed) = (self.child.wait().expect("it is a child"), self.printed());
        assert!(status.code() == Some(code) && printed.contains(text), "{status}: {printed}");
        printed
    }

    async fn prints(&self, text: &str) {
        wait_until(text, || self.printed().contains(text)).await;
    }
}

impl Drop for Etcdctl {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

pub(crate) async fn shows(member: &Server, path: &str, text: &str) {
    let has_it = || http_get(&member.addr, path).is_some_and(|page| page.contains(text));
    wait_until(&format!("{path} has {text}"), has_it).await;
}

#[test]
fn a_member_on_a_frozen_file_system_lives_and_names_the_disk() {
    const CAUSE: &str = "a write to the disk does not finish";
    // Dropped after the disk: a process cannot end while it waits for that.
    let mut members = Vec::new();
    let Some(mut disk) = freezable_disk() else { return };
    block_on(async {
        for runtime in runtimes() {
            for rollback in ["--way-back=off", "--way-back=3.7"] {
                // It also gets the member's log.
                let dir = disk.path().join(members.len().to_string());
                std::fs::create_dir(&dir).expect("there is room");
                let flags = [runtime, rollback, "--log-level=info"].map(String::from);
                let launch = Launch::alone(&ours(), &dir, &flags).expect("there are ports");
                let mut member = Server::launch(launch).expect("it can be started");
                member.ready().await.expect("it is healthy");
                Etcdctl::start(&member.addr, "put key before").ends_with(0, "OK");
                members.push(member);
            }
        }
        disk.freeze(DiskLayer::FileSystem).expect("it is mounted");
        let _puts: Vec<_> =
            members.iter().map(|it| Etcdctl::start(&it.addr, "put other v")).collect();
        for member in &members {
            shows(member, "/health", CAUSE).await;
            shows(member, "/metrics", r#"health{cause="disk_stalled",state="degraded"} 1"#).await;
            for path in ["/livez", "/readyz", "/health?serializable=true"] {
                shows(member, path, "200 OK").await;
            }
            let etcdctl = |line| Etcdctl::start(&member.addr, line);
            etcdctl("get key").ends_with(0, "before");
            etcdctl("endpoint health").ends_with(1, CAUSE);
            etcdctl("endpoint status")
                .ends_with(0, &format!("{} is degraded: {CAUSE}", member.addr));
        }
        disk.thaw().expect("it is mounted");
        for member in &mut members {
            member.ready().await.expect("it is healthy again");
            wait_until("the log names the disk", || member.last_words().contains(CAUSE)).await;
            member.kill().expect("it runs");
        }
    });
}

#[test]
fn a_member_with_room_is_unhealthy_but_ready_while_the_quorum_has_none() {
    const CAUSE: &str = "the quorum needs a peer whose disk is full";
    block_on(async {
        let mut places = Places::new(3, 3);
        let disks = [1, 2].map(|nth| small_disk(&places.data(nth), 2 << 30));
        let [Some(second), Some(third)] = &disks else { return };
        (places.launches[1].under, places.launches[2].under) = (second.enter(), third.enter());
        places.start_all().await;

        second.resize(Some(0)).expect("it can shrink");
        await_output(&places, 1, "endpoint health", "the disk is full").await;
        await_output(&places, 0, "endpoint health", "is healthy").await;

        third.resize(Some(0)).expect("it can shrink");
        await_output(&places, 0, "endpoint health", CAUSE).await;
        assert_says(places.ctl(&[0], "put key value"), 1, "database space exceeded");
        assert!(!places.answers(0, "/health"));
        // Clients must reach it to delete keys.
        for path in ["/livez", "/readyz?quorum", "/health?serializable=true"] {
            places.until(path, || places.answers(0, path).then_some(())).await;
        }

        third.resize(Some(2 << 30)).expect("it can grow");
        await_output(&places, 0, "endpoint health", "is healthy").await;
        await_output(&places, 0, "put key value", "OK").await;
    });
}

#[test]
fn etcdctl_and_the_proxy_leave_an_isolated_member() {
    let Some(net) = Net::enter(3, 0) else { return };
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let extra = || vec![String::from("--log-level=warn")];
        let launch = |member| Launch { extra: extra(), ..net.launch(member, &ours(), dir.path()) };
        let cluster = Cluster::launch(dir.path(), (0..3).map(launch).collect()).await;
        let cluster = cluster.expect("the cluster starts");
        let (all, sick, well) =
            (cluster.addrs().join(","), &cluster.members[0], &cluster.members[1]);
        let proxy = Proxy::start("grpc-proxy", &all, &[]);
        let granted = Etcdctl::start(&all, "lease grant 600").ends_with(0, "granted");
        let lease = granted.split(' ').nth(1).expect("it has an id");
        // etcdctl begins at the first endpoint, and the proxy spreads different watches over all.
        let proxied = &proxy.endpoint;
        let watches = [(&all, "key"), (proxied, "k"), (proxied, "ke"), (proxied, "key")]
            .map(|(at, prefix)| Etcdctl::start(at, &format!("watch --rev=1 --prefix {prefix}")));
        Etcdctl::start(&all, "put key before").ends_with(0, "OK");
        for watch in &watches {
            watch.prints("before").await;
        }
        // The watches are idle across a compaction, so they cannot resume from their last event.
        for line in ["put other 1", "put other 2", "compact 4"] {
            Etcdctl::start(&all, line).ends_with(0, "");
        }

        for other in [1, 2] {
            net.silence(0, other);
            net.silence(other, 0);
        }
        let unreachable = format!(r#"{}/raft/probing\": "#, well.launched().peer);
        wait_until("the log names the peer", || sick.last_words().contains(&unreachable)).await;
        shows(sick, "/readyz", "linearizable_read failed: etcdserver: member cannot serve").await;
        shows(sick, "/livez", "200 OK").await;
        shows(well, "/readyz", "200 OK").await;
        for at in [&all, proxied, proxied, proxied] {
            Etcdctl::start(at, "put key after").ends_with(0, "OK");
        }
        Etcdctl::start(&all, "get key -w json").ends_with(0, r#""version":5"#);
        Etcdctl::start(&all, &format!("lease keep-alive --once {lease}")).ends_with(0, "TTL(600)");
        for watch in &watches {
            watch.prints("after").await;
            assert_eq!(watch.printed().matches("before").count(), 1);
            assert!(!watch.printed().contains("progress"));
        }
    });
}
