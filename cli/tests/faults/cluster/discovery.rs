//! Members that are not told of each other discover each other.

use keel_testing::calls::{ask, put_request, range_request};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::files::{self, temp_dir};
use keel_testing::http::http_get;
use keel_testing::net::{Net, address};
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, block_on, ours, program, strs};
use keel_wire::messages::pb::etcdserverpb as pb;
use simple_dns::rdata::{A, RData, SRV};
use simple_dns::{CLASS, Name, Packet, QTYPE, RCODE, ResourceRecord, TYPE};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

const MEMBERS: usize = 3;

/// Runs the following command with another /etc/resolv.conf.
const ASKING: &str = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";

#[test]
fn a_domain_names_who_begins_a_cluster_and_where_it_is_reached() {
    let net = Net::enter(MEMBERS, 0);
    let dir = temp_dir();
    let (asked, knows_services) = name_server(dir.path());
    let asking = ["sh", "-c", ASKING, asked.to_str().expect("a plain path")];
    block_on(async {
        let mut members: Vec<Server> = (0..MEMBERS)
            .map(|member| {
                let mut launch = net.launch(member, &ours(), dir.path());
                launch.under.extend(asking.map(String::from));
                launch.add_flags(&["--discovery-srv=example.com"]);
                Server::spawn(launch)
            })
            .collect();
        for member in &mut members {
            member.ready().await;
        }
        // DNS does not know the members' names; each publishes its own once it serves.
        let has_names = async || such_that(listed(&asking), |names| *names == ["m1", "m2", "m3"]);
        until("all members have published their names", has_names).await;
        // A member that has started before knows the others: it only looks up their hosts.
        knows_services.store(false, Relaxed);
        members[0].restart().await;
    });
}

#[test]
fn the_autopilot_waits_for_srv_records_unless_a_quorum_may_depend_on_it() {
    let net = Net::enter(MEMBERS, 0);
    let dir = temp_dir();
    let (asked, knows_services) = name_server(dir.path());
    knows_services.store(false, Relaxed);
    let start = |member: usize| {
        let mut launch = net.launch(member, &ours(), dir.path());
        launch
            .under
            .extend(["sh", "-c", ASKING, asked.to_str().expect("a plain path")].map(String::from));
        launch.extra.extend([
            String::from("--autopilot-peers=srv+http://_etcd-server._tcp.example.com"),
            format!("--autopilot-size={MEMBERS}"),
            format!("--initial-advertise-peer-urls=http://m{}.example.com:2380", member + 1),
            String::from("--log-level=warn"),
        ]);
        Server::spawn(launch)
    };
    block_on(async {
        let mut members: Vec<Server> = (0..MEMBERS).map(start).collect();
        members[0].wait_for_log("waiting for DNS to name the peers").await;
        let alive = http_get(members[0].endpoint(), "/livez");
        assert!(alive.is_some_and(|response| response.starts_with("HTTP/1.1 200")));
        knows_services.store(true, Relaxed);
        for member in &mut members {
            member.ready().await;
        }
        knows_services.store(false, Relaxed);
        members[0].restart().await;
        assert!(members[0].log().contains("keeping the cluster's own"));
        let declares = |page: &String| page.matches("\"declares\":3").count() == MEMBERS;
        let page = async || such_that(members[0].page("/autopilot"), declares);
        until("the autopilot sees three members that declare three", page).await;
    });
}

#[test]
fn members_find_each_other_in_a_cluster_that_runs() {
    with_cluster(1, &[], async |service| {
        let service = service.addr(0);
        let size = put_request("/_etcd/registry/new/_config/size", "3");
        ask(service, &size).await;
        let flags =
            [format!("--discovery-endpoints={service}"), String::from("--discovery-token=new")];
        let dir = temp_dir();
        let mut plan = Cluster::plan(dir.path(), &vec![ours(); MEMBERS + 1], &strs(&flags));
        let late = plan.pop().expect("one is one too many");
        // A member that is stopped while it waits for the others ends, and keeps its place.
        let mut first = Server::spawn(plan.remove(0));
        let count = range_request("/_etcd/registry/new/members/", "/_etcd/registry/new/members0");
        until("the first member registers", async || ask(service, &count).await.count == 1).await;
        first.terminate().await;
        assert_contains(&first.log(), "asked to stop");
        first.respawn();
        let mut members = vec![first];
        members.extend(plan.into_iter().map(Server::spawn));
        for member in &mut members {
            member.ready().await;
        }
        let mut late = Server::spawn(late);
        late.ended().await;
        assert_contains(&late.log(), "discovery: cluster is full");
        let all = ask(members[2].endpoint(), &pb::MemberListRequest::default()).await;
        assert_eq!(all.members.len(), MEMBERS);
    });
}

/// The members' names, as seen by a client that only knows the domain.
fn listed(asking: &[&str]) -> Vec<String> {
    let etcdctl = Tool::new("unshare").args("--mount").args(asking).args(&[program("etcdctl")]);
    let lines = etcdctl.ok("--discovery-srv=example.com member list");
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
    files::write(&file, format!("nameserver {}\n", address(MEMBERS)));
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
        names.send_to(&reply, from).expect("the socket is open");
    }
}

fn service(host: &str, port: u16) -> RData<'static> {
    let target = Name::new(host).expect("a name").into_owned();
    RData::SRV(SRV { priority: 0, weight: 0, port, target })
}
