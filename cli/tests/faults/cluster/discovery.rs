//! Members that are not told of each other discover each other.

use crate::net::Net;
use crate::wire::address;
use crate::with_cluster;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry};
use keel_testing::server::http_get;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use simple_dns::rdata::{A, RData, SRV};
use simple_dns::{CLASS, Name, Packet, QTYPE, RCODE, ResourceRecord, TYPE};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;
use std::{fs, thread};

const MEMBERS: usize = 3;

/// Runs the following command with another /etc/resolv.conf.
const ASKING: &str = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";

#[test]
fn a_domain_names_who_begins_a_cluster_and_where_it_is_reached() {
    let Some(net) = Net::enter(MEMBERS, 0) else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (asked, knows_services) = name_server(dir.path());
    let asking = ["sh", "-c", ASKING, asked.to_str().expect("a plain path")];
    block_on(async {
        let mut members: Vec<Server> = (0..MEMBERS)
            .map(|member| {
                let mut launch = net.launch(member, &ours(), dir.path());
                fs::create_dir(&launch.dir).expect("there is room");
                launch.under.extend(asking.map(String::from));
                launch.extra.push(String::from("--discovery-srv=example.com"));
                Server::launch(launch).expect("it can be started")
            })
            .collect();
        for member in &mut members {
            member.ready().await.expect("they found each other");
        }
        // DNS does not know the members' names; each publishes its own once it serves.
        let begun = Instant::now();
        while listed(&asking) != ["m1", "m2", "m3"] {
            assert!(begun.elapsed() < TIMEOUT, "{:?}", listed(&asking));
        }
        // A member that has started before knows the others: it only looks up their hosts.
        knows_services.store(false, Relaxed);
        members[0].restart().await.expect("it knows the others");
    });
}

#[test]
fn the_autopilot_waits_for_srv_records_unless_a_quorum_may_depend_on_it() {
    let Some(net) = Net::enter(MEMBERS, 0) else { return };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (asked, knows_services) = name_server(dir.path());
    knows_services.store(false, Relaxed);
    let start = |member: usize| {
        let mut launch = net.launch(member, &ours(), dir.path());
        fs::create_dir(&launch.dir).expect("there is room");
        launch
            .under
            .extend(["sh", "-c", ASKING, asked.to_str().expect("a plain path")].map(String::from));
        launch.extra.extend([
            String::from("--autopilot-peers=srv+http://_etcd-server._tcp.example.com"),
            format!("--autopilot-size={MEMBERS}"),
            format!("--initial-advertise-peer-urls=http://m{}.example.com:2380", member + 1),
            String::from("--log-level=warn"),
        ]);
        Server::launch(launch).expect("it can be started")
    };
    block_on(async {
        let mut members: Vec<Server> = (0..MEMBERS).map(start).collect();
        let begun = Instant::now();
        while !members[0].last_words().contains("waiting for DNS to name the peers") {
            assert!(begun.elapsed() < TIMEOUT, "{}", members[0].last_words());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let alive = http_get(&members[0].addr, "/livez");
        assert!(alive.is_some_and(|response| response.starts_with("HTTP/1.1 200")));
        knows_services.store(true, Relaxed);
        for member in &mut members {
            member.ready().await.expect("they found each other");
        }
        knows_services.store(false, Relaxed);
        members[0].restart().await.expect("it knows the others");
        assert!(members[0].last_words().contains("keeping the cluster's own"));
        let declares = |page: String| page.matches("\"declares\":3").count() == MEMBERS;
        while !http_get(&members[0].addr, "/autopilot").is_some_and(declares) {
            assert!(begun.elapsed() < TIMEOUT * 2, "it has no autopilot");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
}

#[test]
fn members_find_each_other_in_a_cluster_that_runs() {
    with_cluster(1, &[], async |service| {
        let service = &service.addrs()[0];
        let size = put_request("/_etcd/registry/new/_config/size", "3");
        let _: pb::PutResponse = retry(service, "/etcdserverpb.KV/Put", &size).await;
        let flags =
            [format!("--discovery-endpoints={service}"), String::from("--discovery-token=new")];
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = Cluster::plan(dir.path(), &vec![ours(); MEMBERS + 1], None, &flags);
        let start = |launch: Launch| {
            fs::create_dir(&launch.dir).expect("there is room");
            Server::launch(launch).expect("it can be started")
        };
        let mut plan = plan.expect("there are ports");
        let late = plan.pop().expect("one is one too many");
        // A member that is stopped while it waits for the others ends, and keeps its place.
        let mut first = start(plan.remove(0));
        let count = pb::RangeRequest {
            key: "/_etcd/registry/new/members/".into(),
            range_end: "/_etcd/registry/new/members0".into(),
            ..Default::default()
        };
        let waits = async || {
            let there: pb::RangeResponse = retry(service, "/etcdserverpb.KV/Range", &count).await;
            there.count == 1
        };
        while !waits().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        first.signal("TERM").expect("it lives");
        ended(&mut first).await;
        assert!(first.last_words().contains("asked to stop"), "{}", first.last_words());
        first.relaunch().expect("it can be started");
        let mut members = vec![first];
        members.extend(plan.into_iter().map(start));
        for member in &mut members {
            member.ready().await.expect("they found each other");
        }
        let mut late = start(late);
        ended(&mut late).await;
        assert!(late.last_words().contains("discovery: cluster is full"), "{}", late.last_words());
        let all: pb::MemberListResponse = retry(
            &members[2].addr,
            "/etcdserverpb.Cluster/MemberList",
            &pb::MemberListRequest::default(),
        )
        .await;
        assert_eq!(all.members.len(), MEMBERS);
    });
}

async fn ended(server: &mut Server) {
    let begun = Instant::now();
    while !server.has_ended().expect("it can be waited for") {
        assert!(begun.elapsed() < TIMEOUT, "it goes on");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The members' names, as seen by a client that only knows the domain.
fn listed(asking: &[&str]) -> Vec<String> {
    let output = Command::new("unshare")
        .arg("--mount")
        .args(asking)
        .arg(env!("CARGO_BIN_EXE_etcdctl"))
        .args(["--discovery-srv=example.com", "member", "list"])
        .output();
    let output = output.expect("whoever may make a network may do this, too");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut names: Vec<String> =
        lines.lines().filter_map(|line| line.split(", ").nth(2)).map(String::from).collect();
    names.sort();
    names
}

/// Starts a DNS server. Returns a resolv.conf that names it, and whether it has records for members and endpoints.
fn name_server(dir: &Path) -> (PathBuf, Arc<AtomicBool>) {
    let names = UdpSocket::bind((address(MEMBERS), 53)).expect("this network has no other server");
    let (file, knows_services) = (dir.join("resolv.conf"), Arc::new(AtomicBool::new(true)));
    let shared = Arc::clone(&knows_services);
    thread::spawn(move || answer(&names, &shared));
    fs::write(&file, format!("nameserver {}\n", address(MEMBERS))).expect("there is room");
    (file, knows_services)
}

/// A DNS server for the members' hosts and services in one domain.
fn answer(names: &UdpSocket, knows_services: &AtomicBool) {
    let mut packet = [0; 512];
    while let Ok((len, from)) = names.recv_from(&mut packet) {
        let asked = Packet::parse(&packet[..len]).expect("a question");
        let mut reply = Packet::new_reply(asked.id());
        let question = asked.questions[0].clone();
        let name = question.qname.to_string();
        let host = |member: usize| format!("m{}.example.com", member + 1);
        let service_of = name.strip_suffix("._tcp.example.com");
        let found = match service_of.filter(|_| knows_services.load(Relaxed)) {
            Some("_etcd-server") => (0..MEMBERS).map(|one| service(&host(one), 2380)).collect(),
            Some("_etcd-client") => (0..MEMBERS).map(|one| service(&host(one), 2379)).collect(),
            _ => match (0..MEMBERS).find(|member| host(*member) == name) {
                Some(member) if question.qtype == QTYPE::TYPE(TYPE::A) => {
                    vec![RData::A(A { address: address(member).into() })]
                }
                Some(_) => Vec::new(),
                None => {
                    *reply.rcode_mut() = RCODE::NameError;
                    Vec::new()
                }
            },
        };
        for data in found {
            let record = ResourceRecord::new(question.qname.clone(), CLASS::IN, 60, data);
            reply.answers.push(record);
        }
        reply.questions.push(question);
        let reply = reply.build_bytes_vec().expect("an answer");
        names.send_to(&reply, from).expect("it is open");
    }
}

fn service(host: &str, port: u16) -> RData<'static> {
    let target = Name::new(host).expect("a name").into_owned();
    RData::SRV(SRV { priority: 0, weight: 0, port, target })
}
