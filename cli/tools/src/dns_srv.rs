//! DNS SRV lookups (RFC 2782): the members of a new cluster, or the endpoints of a running one.
//!
//! ```text
//!   service, domain ─► the full names that /etc/resolv.conf allows ─► a query to one server after
//!   the other, repeated over TCP if the response is truncated ─► ServiceTargets
//! ```
//!
//! A lookup blocks: it runs before anything else is started. `hickory-resolver` would add 36 crates,
//! and its errors do not name the DNS server, as Go's do.

use resolv_conf::Config;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::cmp::Reverse;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

/// The port of DNS servers.
const PORT: u16 = 53;
/// Maximum size of a UDP response, in bytes: no network on the way has to fragment it.
const PACKET_MAX: u16 = 1232;
/// Go's error for an unknown name.
const NOBODY: &str = "no such host";

/// A host that serves a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceTarget {
    /// The host name, with a final dot.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Targets with a lower value are tried first.
    pub priority: u16,
    /// Its share among targets of the same priority.
    pub weight: u16,
}

/// The endpoints of a cluster in a domain, those with TLS first, each with its scheme. `suffix` is
/// appended to the service names.
///
/// # Errors
///
/// Go's message, if both lookups fail.
pub fn endpoints(domain: &str, suffix: &str) -> Result<Vec<(&'static str, ServiceTarget)>, String> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let secure = look_up(&format!("etcd-client-ssl{suffix}"), domain);
    let plain = look_up(&format!("etcd-client{suffix}"), domain);
    if let (Err(secure), Err(plain)) = (&secure, &plain) {
        return Err(format!("dns lookup errors: {secure} and {plain}"));
    }
    let found = [("https", secure), ("http", plain)].into_iter();
    let found = found.flat_map(|(scheme, places)| {
        places.unwrap_or_default().into_iter().map(move |place| (scheme, place))
    });
    Ok(found.collect())
}

/// The targets of a TCP service in a domain, in the order in which to try them.
///
/// # Errors
///
/// Go's message, if there are none.
pub fn look_up(service: &str, domain: &str) -> Result<Vec<ServiceTarget>, String> {
    look_up_name(&format!("_{service}._tcp.{domain}"))
}

/// The targets in the SRV records of a name, in the order in which to try them.
///
/// # Errors
///
/// Go's message, if there are none.
pub fn look_up_name(name: &str) -> Result<Vec<ServiceTarget>, String> {
    // Without the file, the DNS server of this machine is used, as usual.
    let file = fs::read("/etc/resolv.conf").unwrap_or_default();
    Resolver::of(&settings(&file)).places(name)
}

/// What the file says. As in Go, lines and options that cannot be read are skipped: other programs
/// of this machine may know them.
fn settings(file: &[u8]) -> Config {
    Config::parse_with_errors(file).0
}

/// The settings from /etc/resolv.conf.
#[derive(Debug)]
struct Resolver {
    servers: Vec<SocketAddr>,
    /// Queries per server.
    attempts: u32,
    /// Timeout of a query.
    patience: Duration,
    /// Domains to append to a name.
    search: Vec<String>,
    /// A name with at least this many dots is first tried as it is.
    dots: usize,
}

impl Resolver {
    fn of(config: &Config) -> Resolver {
        let addresses = config.get_nameservers_or_local().into_iter().map(IpAddr::from);
        Resolver {
            servers: addresses.map(|address| SocketAddr::new(address, PORT)).collect(),
            attempts: config.attempts.max(1),
            patience: Duration::from_secs(config.timeout.max(1).into()),
            search: config.get_last_search_or_domain().cloned().collect(),
            dots: usize::try_from(config.ndots).unwrap_or(usize::MAX),
        }
    }

    fn places(&self, name: &str) -> Result<Vec<ServiceTarget>, String> {
        let mut refused = None;
        for whole in self.whole(name) {
            match self.ask(&whole) {
                Ok(places) => return Ok(places),
                Err(why) => refused = refused.or(Some(why)),
            }
        }
        Err(format!("lookup {name}{}", refused.unwrap_or_default()))
    }

    /// The full names that a name can stand for, in the order in which they are tried.
    fn whole(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let mut names: Vec<String> = self
            .search
            .iter()
            .map(|domain| format!("{name}.{}.", domain.trim_matches('.')))
            .collect();
        let first = name.matches('.').count() >= self.dots;
        names.insert(if first { 0 } else { names.len() }, format!("{name}."));
        names
    }

    /// Queries one server after the other, until one knows the name or knows that it does not
    /// exist.
    fn ask(&self, name: &str) -> Result<Vec<ServiceTarget>, String> {
        let mut refused = String::from(": no servers");
        for _ in 0..self.attempts {
            for server in &self.servers {
                let why = match exchange(*server, name, self.patience) {
                    Ok(DnsAnswer::Places(places)) if !places.is_empty() => return Ok(places),
                    Ok(DnsAnswer::Places(_)) => return Err(format!(" on {server}: {NOBODY}")),
                    Ok(DnsAnswer::Trouble) => String::from("server misbehaving"),
                    Err(error) if timed_out(&error) => String::from("i/o timeout"),
                    Err(error) => error.to_string(),
                };
                refused = format!(" on {server}: {why}");
            }
        }
        Err(refused)
    }
}

fn timed_out(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
}

/// A server's response.
#[derive(Debug, PartialEq, Eq)]
enum DnsAnswer {
    /// All targets of the name; empty if there are none.
    Places(Vec<ServiceTarget>),
    /// The server failed.
    Trouble,
}

/// Sends a query and waits for the response.
fn exchange(server: SocketAddr, name: &str, patience: Duration) -> io::Result<DnsAnswer> {
    // Random, like the port: a forged response has to match both.
    let id = RandomState::new().hash_one(name) as u16;
    let question = question(id, name)?;
    let until = Instant::now() + patience;
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.send(&question)?;
    let mut packet = [0; PACKET_MAX as usize];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        socket.set_read_timeout(Some(left))?;
        let len = socket.recv(&mut packet)?;
        // Any host can send a packet: those that respond to something else are ignored.
        match Packet::parse(&packet[..len]) {
            Ok(answer) if answer.id() == id && answer.has_flags(PacketFlag::RESPONSE) => {
                if !answer.has_flags(PacketFlag::TRUNCATION) {
                    return Ok(read(&answer));
                }
                let whole = over_tcp(server, &question, patience)?;
                return Packet::parse(&whole).map(|answer| read(&answer)).map_err(io::Error::other);
            }
            _ => {}
        }
    }
}

fn question(id: u16, name: &str) -> io::Result<Vec<u8>> {
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    *packet.opt_mut() =
        Some(OPT { opt_codes: Vec::new(), udp_packet_size: PACKET_MAX, version: 0 });
    let name = Name::new(name.trim_end_matches('.')).map_err(io::Error::other)?;
    packet.questions.push(Question::new(name, TYPE::SRV.into(), CLASS::IN.into(), false));
    packet.build_bytes_vec().map_err(io::Error::other)
}

/// The same query over TCP, where each message has its length in front.
fn over_tcp(server: SocketAddr, question: &[u8], patience: Duration) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, patience)?;
    stream.set_read_timeout(Some(patience))?;
    stream.set_write_timeout(Some(patience))?;
    let len = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes(), question].concat())?;
    let mut len = [0; 2];
    stream.read_exact(&mut len)?;
    let mut answer = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

fn read(answer: &Packet<'_>) -> DnsAnswer {
    match answer.rcode() {
        RCODE::NoError | RCODE::NameError => {}
        _ => return DnsAnswer::Trouble,
    }
    let services = answer.answers.iter().filter_map(|record| match &record.rdata {
        // The root as target means that there is no such service.
        RData::SRV(service) if !service.target.get_labels().is_empty() => Some(service),
        _ => None,
    });
    let mut places: Vec<_> = services
        .map(|service| ServiceTarget {
            host: format!("{}.", service.target),
            port: service.port,
            priority: service.priority,
            weight: service.weight,
        })
        .collect();
    let rank = |place: &ServiceTarget| (place.priority, Reverse(place.weight), place.port);
    places.sort_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| a.host.cmp(&b.host)));
    DnsAnswer::Places(places)
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;
    use std::net::TcpListener;
    use std::thread;

    /// How a DNS server responds to a query for `a.x.`; it knows no other name.
    #[derive(Clone, Copy)]
    enum TestReply {
        Answers,
        SaysTheRestOverTcp,
        Fails,
    }

    fn answer(question: &[u8], does: TestReply, over_tcp: bool) -> Vec<u8> {
        let question = Packet::parse(question).expect("a question");
        let mut reply = Packet::new_reply(question.id());
        let name = question.questions[0].qname.clone();
        match does {
            TestReply::Fails => *reply.rcode_mut() = RCODE::ServerFailure,
            _ if name.to_string() != "a.x" => *reply.rcode_mut() = RCODE::NameError,
            TestReply::SaysTheRestOverTcp if !over_tcp => reply.set_flags(PacketFlag::TRUNCATION),
            _ => {
                for (priority, weight, host) in [(2, 0, "c"), (1, 0, "b"), (1, 9, "a")] {
                    let target = Name::new_unchecked(host);
                    let service = SRV { priority, weight, port: 2380, target };
                    let record =
                        ResourceRecord::new(name.clone(), CLASS::IN, 60, RData::SRV(service));
                    reply.answers.push(record);
                }
            }
        }
        reply.build_bytes_vec().expect("an answer")
    }

    /// A DNS server on loopback; its threads end with the test.
    fn server(does: TestReply) -> SocketAddr {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = tcp.local_addr().expect("it is bound");
        let udp = UdpSocket::bind(address).expect("a port is free");
        thread::spawn(move || {
            let mut packet = [0; 512];
            while let Ok((len, from)) = udp.recv_from(&mut packet) {
                // A packet with a wrong id comes first.
                let stranger = Packet::new_reply(Packet::parse(&packet).expect("one").id() ^ 1);
                for reply in [
                    stranger.build_bytes_vec().expect("an answer"),
                    answer(&packet[..len], does, false),
                ] {
                    udp.send_to(&reply, from).expect("it is open");
                }
            }
        });
        thread::spawn(move || {
            while let Ok((mut stream, _)) = tcp.accept() {
                let mut len = [0; 2];
                stream.read_exact(&mut len).expect("a length");
                let mut question = vec![0; u16::from_be_bytes(len).into()];
                stream.read_exact(&mut question).expect("a question");
                let reply = answer(&question, does, true);
                let len = u16::try_from(reply.len()).expect("it is short").to_be_bytes();
                stream.write_all(&[&len[..], &reply].concat()).expect("it is open");
            }
        });
        address
    }

    fn resolver(servers: Vec<SocketAddr>) -> Resolver {
        let search = vec![String::from("y"), String::from("x.")];
        Resolver { servers, attempts: 2, patience: Duration::from_secs(5), search, dots: 1 }
    }

    fn hosts(resolver: &Resolver, name: &str) -> Result<String, String> {
        Ok(resolver.places(name)?.into_iter().map(|place| place.host).collect())
    }

    #[test]
    fn options_that_only_others_know_do_no_harm() {
        let file =
            b"nameserver 192.0.2.1\noptions trust-me ndots:3\nsortlist x\nsearch a b\nnew x\n";
        let resolver = Resolver::of(&settings(file));
        assert_eq!(resolver.servers, ["192.0.2.1:53".parse().expect("an address")]);
        assert_eq!((resolver.dots, resolver.search), (3, vec!["a".to_owned(), "b".to_owned()]));
    }

    #[test]
    fn whoever_is_to_be_tried_first_comes_first_however_long_the_answer() {
        for does in [TestReply::Answers, TestReply::SaysTheRestOverTcp] {
            assert_eq!(hosts(&resolver(vec![server(does)]), "a.x."), Ok(String::from("a.b.c.")));
        }
    }

    #[test]
    fn a_name_is_looked_for_where_the_machine_searches() {
        let resolver = resolver(vec![server(TestReply::Answers)]);
        assert_eq!(resolver.whole("a"), ["a.y.", "a.x.", "a."]);
        assert_eq!(resolver.whole("a.b"), ["a.b.", "a.b.y.", "a.b.x."]);
        assert_eq!(resolver.whole("a."), ["a."]);
        assert_eq!(hosts(&resolver, "a"), Ok(String::from("a.b.c.")));
    }

    #[test]
    fn another_server_is_asked_where_one_has_trouble_but_not_where_there_is_no_such_name() {
        let (fails, knows) = (server(TestReply::Fails), server(TestReply::Answers));
        assert_eq!(hosts(&resolver(vec![fails, knows]), "a.x."), Ok(String::from("a.b.c.")));
        let refused = hosts(&resolver(vec![fails]), "a.x.");
        assert_eq!(refused, Err(format!("lookup a.x. on {fails}: server misbehaving")));
        let refused = hosts(&resolver(vec![knows, fails]), "b.");
        assert_eq!(refused, Err(format!("lookup b. on {knows}: no such host")));
    }
}
