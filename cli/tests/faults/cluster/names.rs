//! Members and tools reach each other with every hosts file, name server and HTTP proxy that etcd works
//! with. Each test has a network namespace, and so can use fixed ports.

use keel_testing::certificates::Authority;
use keel_testing::files::{self, temp_dir};
use keel_testing::net::Net;
use keel_testing::server::{Launch, Server};
use keel_testing::tool::RunningTool;
use keel_testing::wait::until_blocking;
use keel_testing::{ours, program, runtimes};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use tempfile::TempDir;

/// Runs the following command with the files of a folder in place of those in /etc.
const WITH_FILES: &str = r#"for file in hosts resolv.conf nsswitch.conf; do
    [ ! -e /etc/$file ] || mount --bind "$0/$file" /etc/$file || exit; done; exec "$@""#;

const GET: [&str; 4] = ["--dial-timeout=20s", "--command-timeout=20s", "get", "k"];

/// A loopback network and a resolver configuration of its own.
struct Machine {
    dir: TempDir,
    _net: Net,
}

impl Machine {
    fn with_hosts(hosts: &str) -> Machine {
        let net = Net::enter(1, 0);
        let dir = temp_dir();
        // A silent name server takes far longer than any test waits.
        let resolver = "nameserver 127.0.0.1\nsearch a b c\noptions timeout:30 attempts:5\n";
        for (file, text) in
            [("hosts", hosts), ("resolv.conf", resolver), ("nsswitch.conf", "hosts: files dns\n")]
        {
            files::write(dir.path().join(file), text);
        }
        Machine { dir, _net: net }
    }

    fn wrapper(&self) -> Vec<String> {
        let dir = self.dir.path().to_str().expect("a plain path");
        ["unshare", "--mount", "sh", "-c", WITH_FILES, dir].map(String::from).into()
    }

    /// Member `mN`, with client port `237N` and peer port `238N`.
    fn member(&self, nth: usize, cluster: &str, extra: &[String]) -> Server {
        let dir = self.dir.path().join(nth.to_string());
        let [client, peer] = [237, 238].map(|port| format!("127.0.0.1:{port}{nth}"));
        let mut launch = Launch::at(&format!("m{nth}"), &ours(), &dir, &client, &peer);
        launch.cluster = cluster.to_owned();
        Server::spawn(launch.with_flags(extra).wrapped_in(&self.wrapper()))
    }

    /// Two members that know each other by this name, one on each runtime.
    fn pair(&self, origin: &str, extra: &[String]) -> [Server; 2] {
        let cluster = format!("m0={origin}:2380,m1={origin}:2381");
        let runtimes = runtimes();
        let mut members = [0, 1].map(|nth| {
            let url = format!("--initial-advertise-peer-urls={origin}:238{nth}");
            let own = [url, runtimes[nth % runtimes.len()].into(), "--log-level=info".into()];
            self.member(nth, &cluster, &[extra, &own].concat())
        });
        for member in &mut members {
            // One direction would be enough for a cluster.
            until_blocking("each dials the other", || {
                member.log().lines().any(|line| {
                    line.contains("established TCP streaming") && line.contains("stream-reader")
                })
            });
            member.ready_blocking();
        }
        members
    }

    fn run(&self, name: &str, variables: &[(&str, &str)], words: &[&str]) -> RunningTool {
        let wrapper = self.wrapper();
        let mut command = keel_testing::command(&wrapper[0]);
        command.args(&wrapper[1..]).arg(program(name)).args(words).current_dir(self.dir.path());
        for inherited in ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
            command.env_remove(inherited);
        }
        RunningTool::start(command.envs(variables.iter().copied()))
    }

    fn reads(&self, endpoint: &str, variables: &[(&str, &str)]) -> bool {
        self.run("etcdctl", variables, &[&["--endpoints", endpoint], &GET[..]].concat())
            .wait()
            .status
            .success()
    }
}

#[test]
fn a_silent_address_does_not_hide_the_next_line_of_the_hosts_file() {
    let machine = Machine::with_hosts("127.0.0.2 a.test\n127.0.0.1 a.test\n");
    // The kernel ignores whoever dials a listener with a full backlog.
    let _silent = [2370, 2380, 2381].map(|port| {
        let listener = TcpListener::bind(("127.0.0.2", port)).expect("the port is free");
        rustix::net::listen(&listener, 0).expect("a backlog can shrink");
        (listener, TcpStream::connect(("127.0.0.2", port)).expect("one fits"))
    });
    let _members = machine.pair("http://a.test", &[]);
    assert!(machine.reads("a.test:2370", &[]));
    for (kind, port) in [("gateway", "127.0.0.1:2390"), ("grpc-proxy", "127.0.0.1:2391")] {
        let words = [kind, "start", "--endpoints=a.test:2370", "--listen-addr", port];
        let _proxy = machine.run("etcd", &[], &words);
        assert!(machine.reads(port, &[]), "{kind}");
    }
}

#[test]
fn a_wildcard_certificate_may_match_any_name_of_a_peers_address() {
    let machine = Machine::with_hosts("127.0.0.1 a a.peers.test\n");
    // Nobody waits for the lookup of the certificate's other name.
    let _silent = UdpSocket::bind("127.0.0.1:53").expect("the port is free");
    let authority = Authority::new(machine.dir.path(), "ca");
    let flags = authority.peer_flags(&authority.sign_for("peer", 1, &["b.test", "*.peers.test"]));
    let _members = machine.pair("https://a.peers.test", &flags);
    assert!(machine.reads("a:2370", &[]));
}

#[test]
fn autopilot_members_that_call_from_another_address_become_idle() {
    // Their calls come from 127.0.0.1, where none listens.
    let machine = Machine::with_hosts("127.0.0.2 a.test\n");
    let mut members = [0, 1].map(|nth| {
        let flags = [
            format!("--listen-peer-urls=http://127.0.0.2:238{nth}"),
            format!("--initial-advertise-peer-urls=http://a.test:238{nth}"),
            String::from("--autopilot-peers=http://a.test:2380,http://a.test:2381"),
        ];
        machine.member(nth, "m0=http://a.test:2380,m1=http://a.test:2381", &flags)
    });
    members.iter_mut().for_each(Server::ready_blocking);
    let failed_dials = || {
        let table = std::fs::read_to_string(format!("/proc/{}/net/snmp", members[0].pid()))
            .expect("it runs");
        let rows: Vec<_> = table.lines().filter(|line| line.starts_with("Tcp:")).collect();
        let mut counters = rows[0].split(' ').zip(rows[1].split(' '));
        counters.find(|(name, _)| *name == "AttemptFails").expect("Linux counts them").1.to_owned()
    };
    until_blocking("no dial fails during several surveys", || {
        let before = failed_dials();
        thread::sleep(std::time::Duration::from_secs(3));
        failed_dials() == before
    });
}

#[test]
fn a_silent_name_server_delays_no_exit() {
    let machine = Machine::with_hosts("");
    let silent = UdpSocket::bind("127.0.0.1:53").expect("the port is free");
    silent.set_nonblocking(true).expect("the socket is open");
    let has_question = || silent.recv(&mut [0; 512]).is_ok();
    for (nth, runtime) in runtimes().into_iter().enumerate() {
        while has_question() {}
        let cluster = format!("m{nth}=http://127.0.0.1:238{nth},other=http://other.test:2380");
        let mut member = machine.member(nth, &cluster, &[runtime.into()]);
        until_blocking("the member asks", has_question);
        let words = ["--endpoints=other.test:1", "--command-timeout=300ms", "get", "k"];
        assert!(!machine.run("etcdctl", &[], &words).wait().status.success());
        member.stop();
    }
}

#[test]
fn a_refused_search_domain_does_not_hide_the_next_one() {
    let machine = Machine::with_hosts("");
    let mut member = machine.member(0, "m0=http://127.0.0.1:2380", &[]);
    member.ready_blocking();
    name_server(b"\x06member\x01b\0");
    // With a third source, the C library is asked first.
    for sources in ["files dns", "files dns myhostname"] {
        files::write(machine.dir.path().join("nsswitch.conf"), format!("hosts: {sources}\n"));
        assert!(machine.reads("member:2370", &[]), "{sources}");
    }
}

#[test]
fn a_missing_name_is_looked_up_ever_less_often_and_found_when_its_member_returns() {
    /// Five attempts at two types of record, for the name itself and for three search domains.
    const QUERIES_PER_LOOKUP: usize = 5 * 2 * 4;
    let machine = Machine::with_hosts("");
    let queries = name_server(b"\x05other\0");
    let cluster = "m0=http://127.0.0.1:2380,m1=http://127.0.0.1:2381,m2=http://late.test:2382";
    let info = [String::from("--log-level=info")];
    let mut members = [0, 1].map(|nth| machine.member(nth, cluster, &info));
    members.iter_mut().for_each(Server::ready_blocking);
    // The leader's heartbeats are the clock: two members have two readers each, which dial as often as it beats.
    let lost_messages = || -> usize {
        let pages = members.iter().map(|member| member.page("/metrics")).collect::<String>();
        let lines = pages.lines().filter(|it| it.starts_with("etcd_network_peer_sent_failures"));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum()
    };
    until_blocking("the back-off grows", || lost_messages() >= 50);
    let before = (lost_messages(), queries.try_iter().count());
    until_blocking("more heartbeats are lost", || lost_messages() >= before.0 + 50);
    let lookups = queries.try_iter().count() / QUERIES_PER_LOOKUP;
    let heartbeats = lost_messages() - before.0;
    assert!(before.1 > 0 && lookups < heartbeats, "{lookups} lookups in {heartbeats} heartbeats");

    files::write(machine.dir.path().join("hosts"), "127.0.0.1 late.test\n");
    let url = String::from("--initial-advertise-peer-urls=http://late.test:2382");
    let mut late = machine.member(2, cluster, &[url]);
    late.ready_blocking();
    for member in &members {
        until_blocking("it is dialled", || member.log().matches("peer became active").count() >= 2);
    }
}

/// A name server that resolves one encoded name to 127.0.0.1, and refuses all others. It reports each query.
fn name_server(name: &'static [u8]) -> mpsc::Receiver<()> {
    const HEADER_BYTES: usize = 12;
    const REFUSED: u8 = 5;
    const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 127, 0, 0, 1];
    let socket = UdpSocket::bind("127.0.0.1:53").expect("the port is free");
    let (report, queries) = mpsc::channel();
    thread::spawn(move || -> io::Result<()> {
        let mut query = [0; 512];
        loop {
            let (_, client) = socket.recv_from(&mut query)?;
            // Not every test counts them.
            let _ = report.send(());
            let body = &query[HEADER_BYTES..];
            let last = body.iter().position(|byte| *byte == 0).expect("a name ends");
            let question = &body[..=last + TYPE_A_CLASS_IN.len()];
            let code = if question.starts_with(name) { 0 } else { REFUSED };
            let records = u8::from(code == 0 && question.ends_with(&TYPE_A_CLASS_IN));
            let header = [query[0], query[1], 0x81, 0x80 | code, 0, 1, 0, records, 0, 0, 0, 0];
            socket.send_to(
                &[&header[..], question, &RECORD.repeat(records.into())].concat(),
                client,
            )?;
        }
    });
    queries
}

#[test]
fn clients_use_https_proxy_unless_no_proxy_names_the_server() {
    let machine = Machine::with_hosts("127.0.0.1 near.test\n");
    let mut member = machine.member(0, "m0=http://127.0.0.1:2380", &[]);
    member.ready_blocking();
    let requests = http_proxy("127.0.0.1:3128", "127.0.0.1:2370");
    let variables = [("https_proxy", "http://me:p%40ss@near.test:3128"), ("NO_PROXY", "near.test")];
    for direct in ["near.test:2370", "127.0.0.1:2370"] {
        assert!(machine.reads(direct, &variables) && requests.try_recv().is_err(), "{direct}");
    }
    assert!(machine.reads("far.test:1", &variables));
    let expected = [
        "CONNECT far.test:1 HTTP/1.1",
        "Host: far.test:1",
        "Proxy-Authorization: Basic bWU6cEBzcw==",
    ];
    assert_eq!(requests.try_recv().expect("the proxy was asked"), expected);
    let words = ["grpc-proxy", "start", "--endpoints=far.test:1", "--listen-addr=127.0.0.1:2390"];
    let _proxy = machine.run("etcd", &variables, &words);
    assert!(machine.reads("127.0.0.1:2390", &[]));
}

/// An HTTP proxy whose tunnels all lead to one server. It reports the lines of each request.
fn http_proxy(address: &str, server: &'static str) -> mpsc::Receiver<Vec<String>> {
    let listener = TcpListener::bind(address).expect("the port is free");
    let (report, requests) = mpsc::channel();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (mut near, _) = listener.accept()?;
            let lines = BufReader::new(&near).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect();
            report.send(head).map_err(io::Error::other)?;
            near.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
            let far = TcpStream::connect(server)?;
            for (mut from, mut to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    requests
}
