//! However many requests and connections come, a member keeps descriptors and time for raft.

use keel_testing::calls::{ask, put, renew_at_once};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, Signal, free_addr};
use keel_testing::wait::TIMEOUT;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io::{BufRead, BufReader, Read, Write};
use std::iter::repeat;
use std::net::TcpStream;

const TTL: i64 = 600;
/// The limit of many hosts. The peer port then has 512 connections.
const FEW_DESCRIPTORS: [&str; 3] = ["sh", "-c", r#"ulimit -n 1024 && exec "$0" "$@""#];

#[test]
fn renewals_that_wait_for_an_election_take_no_connection_each() {
    const STREAMS: usize = 1500;
    with_cluster(3, &[], async |cluster| {
        let frozen = cluster.leader().await;
        let [first, second] = [1, 2].map(|nth| &cluster.members[(frozen + nth) % 3]);
        let lease = ask(first.endpoint(), &pb::LeaseGrantRequest { ttl: TTL, id: 0 }).await.id;
        cluster.members[frozen].signal(Signal::STOP);
        let renew = |member| renew_at_once(Server::endpoint(member), lease, STREAMS);
        let ttls = tokio::join!(renew(first), renew(second));
        cluster.members[frozen].signal(Signal::CONT);
        assert!(ttls.0.iter().chain(&ttls.1).all(|ttl| *ttl == TTL));
        // The leader decides about an unknown lease only in a request of its own.
        let renew = |member| renew_at_once(Server::endpoint(member), lease + 1, STREAMS);
        let ttls = tokio::join!(renew(first), renew(second));
        assert!(ttls.0.iter().chain(&ttls.1).all(|ttl| *ttl == 0));
        for member in [first, second] {
            let descriptors = member.usage().descriptors;
            assert!(descriptors < STREAMS / 2, "{descriptors} descriptors");
        }
    });
}

/// A connection with HTTP/1.1.
struct Pages(BufReader<TcpStream>);

impl Pages {
    fn connect(addr: &str) -> Pages {
        let stream = TcpStream::connect(addr).expect("the member listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
        Pages(BufReader::new(stream))
    }

    /// Connects, and waits until the member serves the connection.
    fn served(addr: &str, path: &str) -> Pages {
        let mut pages = Pages::connect(addr);
        pages.request(path, 1);
        pages.next();
        pages
    }

    fn request(&mut self, path: &str, times: usize) {
        let requests = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").repeat(times);
        self.0.get_mut().write_all(requests.as_bytes()).expect("the connection is open");
    }

    fn next(&mut self) -> String {
        let lines = self.0.by_ref().lines().map(|line| line.expect("a response comes"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let length = length.unwrap_or_else(|| panic!("no response: {head:?}"));
        std::io::read_to_string(self.0.by_ref().take(length)).expect("the body comes")
    }
}

/// etcd opens a connection for each request that it forwards at once, and keeps it.
#[test]
fn a_member_returns_to_peers_whose_ports_are_flooded() {
    const CONNECTIONS: usize = 1100;
    keel_process::use_all_descriptors();
    let dir = temp_dir();
    let plan = Cluster::plan(dir.path(), &[ours(), ours()], &[]);
    let plan = plan.into_iter().map(|launch| launch.wrapped_in(&FEW_DESCRIPTORS)).collect();
    block_on(async {
        let mut cluster = Cluster::launch(dir.path(), plan).await;
        cluster.members[1].kill();
        let port = cluster.members[0].peer().to_owned();
        let _idle: Vec<_> = (0..CONNECTIONS).map(|_| Pages::served(&port, "/version")).collect();
        let _silent: Vec<_> = (0..300).map(|_| Pages::connect(&port)).collect();
        cluster.members[1].revive().await;
        cluster.members[1].wait_for_page("/metrics", "etcd_server_has_leader 1").await;
        Pages::served(&port, "/version");
        put(cluster.addr(1), "key", "value").await;
    });
}

/// Pipelines requests on two connections of a member that stands still, so that it finds them all at once. Returns
/// the responses of each.
fn pipeline(member: &Server, addr: &str, paths: [&str; 2]) -> [Vec<String>; 2] {
    const REQUESTS: usize = 16;
    let mut connections = paths.map(|path| (Pages::served(addr, path), path));
    member.signal(Signal::STOP);
    connections.iter_mut().for_each(|(pages, path)| pages.request(path, REQUESTS));
    member.signal(Signal::CONT);
    std::thread::scope(|scope| {
        let readers = connections.map(|(mut pages, _)| {
            scope.spawn(move || (0..REQUESTS).map(|_| pages.next()).collect())
        });
        readers.map(|reader| reader.join().expect("all responses come"))
    })
}

#[test]
fn pipelined_pages_take_turns_on_every_port() {
    let (dir, metrics) = (temp_dir(), free_addr());
    let flag = format!("--listen-metrics-urls=http://{metrics}");
    let launch = keel_testing::server::alone(&ours(), dir.path(), &[&flag]);
    let member = block_on(Server::launch(launch.wrapped_in(&["env", "GOMAXPROCS=1"])));
    for addr in [member.endpoint(), &metrics] {
        let [pages, _] = pipeline(&member, addr, ["/metrics", "/health?serializable=true"]);
        let counter = |line: &&str| line.starts_with("etcd_server_health_success");
        let mut checks: Vec<_> = pages.iter().map(|page| page.lines().find(counter)).collect();
        checks.dedup();
        assert!(checks.len() > pages.len() / 2, "the pages saw only {checks:?}");
    }
    // A probe's response has the time in microseconds.
    let [first, second] = pipeline(&member, member.peer(), ["/raft/probing"; 2]);
    let mut all: Vec<_> = first.iter().zip(repeat(0)).chain(second.iter().zip(repeat(1))).collect();
    all.sort();
    all.dedup_by_key(|(_, connection)| *connection);
    assert!(all.len() > first.len(), "the connections alternate only at {all:?}");
}
