//! A blocking DNS stub resolver with Go's rules and messages.
//!
//! ```text
//!   name ─► the full names that /etc/resolv.conf allows ─► a query to one server after the other,
//!   repeated over TCP if the response is truncated ─► records
//! ```
//!
//! Libraries read the file and the messages. `hickory-resolver` would add 36 crates, and its errors do not
//! name the server.

use super::address_order::udp_socket_to;
use super::resolve::{literal, read_text};
use resolv_conf::Config;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use std::cmp::Reverse;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const PORT: u16 = 53;
/// Further servers in the file are ignored, as by every resolver.
const SERVERS_MAX: usize = 3;
/// Maximum size of a UDP response, in bytes: no network on the way has to fragment it.
const PACKET_MAX: u16 = 1232;
/// The layout of a header (RFC 1035, section 4.1.1).
const HEADER_BYTES: usize = 12;
const RESERVED_FLAG_AT: usize = 3;
const RESERVED_FLAG: u8 = 0x40;
const AUTHORITY_COUNT_AT: usize = 8;
const ADDITIONAL_COUNT_AT: usize = 10;
const NOT_FOUND: &str = "no such host";

/// At least one record, or the end of a message that begins with `lookup NAME`.
type Records = Result<Vec<RData<'static>>, String>;

/// A host that serves a service (RFC 2782).
#[derive(Debug)]
#[non_exhaustive]
pub struct SrvRecord {
    /// The host name, with a final dot.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Lower values are tried first.
    pub priority: u16,
    /// Its share among those of the same priority.
    pub weight: u16,
}

/// The SRV records of a name, in the order in which to try them. It blocks.
///
/// # Errors
///
/// Go's message, if there are none.
pub fn lookup_srv(name: &str) -> Result<Vec<SrvRecord>, String> {
    DnsClient::of_machine().services(name)
}

/// Asks the name servers of `/etc/resolv.conf`.
pub(super) struct DnsClient {
    servers: Vec<SocketAddr>,
    /// Domains to append to a name.
    search: Vec<String>,
    options: Config,
}

impl DnsClient {
    pub(super) fn of_machine() -> DnsClient {
        DnsClient::new(&read_text("/etc/resolv.conf"), &read_text("/proc/sys/kernel/hostname"))
    }

    /// Lines and options that cannot be read are skipped: other programs may know them.
    fn new(file: &str, hostname: &str) -> DnsClient {
        let options = Config::parse_with_errors(file.as_bytes()).0;
        let mut servers: Vec<_> =
            name_servers(file).filter_map(literal).take(SERVERS_MAX).collect();
        if servers.is_empty() {
            servers.extend(["127.0.0.1", "::1"].into_iter().filter_map(literal));
        }
        servers.iter_mut().for_each(|server| server.set_port(PORT));
        if options.rotate && !servers.is_empty() {
            let first = usize::from(random()) % servers.len();
            servers.rotate_left(first);
        }
        let mut search: Vec<_> = options.get_last_search_or_domain().cloned().collect();
        if search.is_empty() {
            search.extend(hostname.trim().split_once('.').map(|(_, domain)| domain.to_owned()));
        }
        DnsClient { servers, search, options }
    }

    /// At least one address.
    pub(super) fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        let records = self.search(host, |name| self.ask_both_families(name))?;
        let addresses = records.into_iter().filter_map(|record| match record {
            RData::A(record) => Some(IpAddr::V4(record.address.into())),
            RData::AAAA(record) => Some(IpAddr::V6(record.address.into())),
            _ => None,
        });
        Ok(addresses.collect())
    }

    pub(super) fn names(&self, address: IpAddr) -> Result<Vec<String>, String> {
        let records = self.search(&reverse_name(address), |name| self.ask(name, TYPE::PTR))?;
        let names = records.into_iter().filter_map(|record| match record {
            RData::PTR(name) => Some(name.0.to_string()),
            _ => None,
        });
        Ok(names.collect())
    }

    fn services(&self, name: &str) -> Result<Vec<SrvRecord>, String> {
        let records = self.search(name, |name| self.ask(name, TYPE::SRV))?;
        let services = records.into_iter().filter_map(|record| match record {
            RData::SRV(service) => Some(SrvRecord {
                host: format!("{}.", service.target),
                port: service.port,
                priority: service.priority,
                weight: service.weight,
            }),
            _ => None,
        });
        let mut services: Vec<_> = services.collect();
        services
            .sort_by_cached_key(|it| (it.priority, Reverse(it.weight), it.port, it.host.clone()));
        Ok(services)
    }

    /// The records of the first full name that has any. No error ends the search; that of the name as it
    /// is written is reported.
    fn search(
        &self,
        name: &str,
        ask: impl Fn(&str) -> Records,
    ) -> Result<Vec<RData<'static>>, String> {
        let mut failure = format!(": {NOT_FOUND}");
        for full in self.full_names(name) {
            match ask(&full) {
                Ok(records) => return Ok(records),
                Err(why) if full == name.trim_end_matches('.') => failure = why,
                Err(_) => {}
            }
        }
        Err(format!("lookup {name}{failure}"))
    }

    /// What a name can stand for, in the order of the search and without final dots.
    fn full_names(&self, name: &str) -> Vec<String> {
        let mut names = vec![name.strip_suffix('.').unwrap_or(name).to_owned()];
        if !name.ends_with('.') {
            names.extend(self.search.iter().map(|it| format!("{name}.{}", it.trim_matches('.'))));
            if name.matches('.').count() < self.options.ndots as usize {
                names.rotate_left(1);
            }
        }
        names.retain(|name| is_domain_name(name));
        names
    }

    /// A failure for one family does not hide the addresses of the other.
    fn ask_both_families(&self, name: &str) -> Records {
        if self.options.no_aaaa {
            return self.ask(name, TYPE::A);
        }
        let is_parallel = !self.options.single_request && !self.options.single_request_reopen;
        let ask_v6 = || self.ask(name, TYPE::AAAA);
        let both = thread::scope(|scope| {
            let spawned = is_parallel.then(|| thread::Builder::new().spawn_scoped(scope, ask_v6));
            let v4 = self.ask(name, TYPE::A);
            (v4, spawned.and_then(|thread| thread.ok()?.join().ok()).unwrap_or_else(ask_v6))
        });
        match both {
            (Ok(v4), Ok(v6)) => Ok([v4, v6].concat()),
            (v4, v6) => v6.or(v4),
        }
    }

    /// Queries one server after the other, until one has records or knows that there are none.
    fn ask(&self, name: &str, kind: TYPE) -> Records {
        let mut failure = String::from(": no servers");
        for server in (0..self.options.attempts.max(1)).flat_map(|_| &self.servers) {
            let why = match self.exchange(*server, name, kind) {
                Ok(records) if records.is_empty() => {
                    return Err(format!(" on {server}: {NOT_FOUND}"));
                }
                Ok(records) => return Ok(records),
                Err(error) => match error.kind() {
                    io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => "i/o timeout".into(),
                    _ => error.to_string(),
                },
            };
            failure = format!(" on {server}: {why}");
        }
        Err(failure)
    }

    fn exchange(
        &self,
        server: SocketAddr,
        name: &str,
        kind: TYPE,
    ) -> io::Result<Vec<RData<'static>>> {
        let timeout = Duration::from_secs(self.options.timeout.max(1).into());
        // The id is random, like the port: a forged response has to match both.
        let query = DnsQuery { id: random(), name, kind, has_edns: true };
        let send = |query: &DnsQuery<'_>| {
            if !self.options.use_vc
                && let Some(records) = query.over_udp(server, timeout)?
            {
                return Ok(records);
            }
            query.over_tcp(server, timeout)
        };
        match send(&query) {
            // RFC 6891, section 7: this is how a server without EDNS responds.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                send(&DnsQuery { id: random(), has_edns: false, ..query })
            }
            result => result,
        }
    }
}

/// The library would drop a server whose zone has a hyphen or a dot, such as `fe80::1%eth0.2`.
fn name_servers(file: &str) -> impl Iterator<Item = &str> {
    file.lines().filter_map(|line| {
        let mut words = line.split(['#', ';']).next()?.split_ascii_whitespace();
        words.next().filter(|word| *word == "nameserver").and(words.next())
    })
}

struct DnsQuery<'a> {
    id: u16,
    name: &'a str,
    kind: TYPE,
    has_edns: bool,
}

impl DnsQuery<'_> {
    /// `None` if the response is truncated.
    fn over_udp(
        &self,
        server: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Option<Vec<RData<'static>>>> {
        let deadline = Instant::now() + timeout;
        let socket = udp_socket_to(server)?;
        socket.send(&self.encode()?)?;
        let mut buffer = vec![0; u16::MAX.into()];
        loop {
            socket.set_read_timeout(Some(time_left(deadline)?))?;
            let Some(len) = uninterrupted(socket.recv(&mut buffer))? else { continue };
            // Any host can send a packet: those that respond to something else are ignored.
            let packet = &mut buffer[..len];
            if len < HEADER_BYTES || !packet.starts_with(&self.id.to_be_bytes()) {
                continue;
            }
            // It may end within a record, so only its header can be read.
            let truncated = PacketFlag::RESPONSE | PacketFlag::TRUNCATION;
            if header_buffer::has_flags(packet, truncated).unwrap_or(false) {
                return Ok(None);
            }
            if let Some(records) = self.records_in(packet) {
                return records.map(Some);
            }
        }
    }

    /// Over TCP each message has its length in front.
    fn over_tcp(&self, server: SocketAddr, timeout: Duration) -> io::Result<Vec<RData<'static>>> {
        let deadline = Instant::now() + timeout;
        let mut stream = TcpStream::connect_timeout(&server, timeout)?;
        let query = self.encode()?;
        let len = u16::try_from(query.len()).map_err(io::Error::other)?;
        stream.write_all(&[&len.to_be_bytes()[..], &query].concat())?;
        let mut len = [0; 2];
        read_before(deadline, &mut stream, &mut len)?;
        let mut packet = vec![0; u16::from_be_bytes(len).into()];
        read_before(deadline, &mut stream, &mut packet)?;
        self.records_in(&mut packet).ok_or_else(|| io::Error::other("invalid DNS response"))?
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let mut packet = Packet::new_query(self.id);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        *packet.opt_mut() = self.has_edns.then_some(OPT {
            opt_codes: Vec::new(),
            udp_packet_size: PACKET_MAX,
            version: 0,
            flags: 0,
        });
        let name = Name::new_unchecked(self.name);
        packet.questions.push(Question::new(name, self.kind.into(), CLASS::IN.into(), false));
        packet.build_bytes_vec().map_err(io::Error::other)
    }

    /// `None` unless the packet responds to this query.
    fn records_in(&self, packet: &mut [u8]) -> Option<io::Result<Vec<RData<'static>>>> {
        // The library refuses a packet for any flaw. Other resolvers read no further than the answers, so
        // forwarders get away with a reserved flag, or with wrong counts of the sections behind them.
        let header = packet.first_chunk_mut::<HEADER_BYTES>()?;
        let has_additional = header[ADDITIONAL_COUNT_AT..] != [0, 0];
        header[AUTHORITY_COUNT_AT..].fill(0);
        header[RESERVED_FLAG_AT] &= !RESERVED_FLAG;
        let packet = Packet::parse(packet).ok()?;
        let is_our_question = match packet.questions.first() {
            Some(question) => {
                question.qtype == self.kind.into()
                    && question.qname.to_string().eq_ignore_ascii_case(self.name)
            }
            None => packet.rcode() == RCODE::FormatError,
        };
        let responds =
            packet.id() == self.id && packet.has_flags(PacketFlag::RESPONSE) && is_our_question;
        responds.then(|| self.records(packet, has_additional))
    }

    /// The records of the kind that was asked for. A recursive server has followed aliases already.
    fn records(
        &self,
        response: Packet<'_>,
        has_additional: bool,
    ) -> io::Result<Vec<RData<'static>>> {
        let is_lame = response.answers.is_empty()
            && !has_additional
            && !response.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
            && !response.has_flags(PacketFlag::RECURSION_AVAILABLE);
        match response.rcode() {
            RCODE::NameError => return Ok(Vec::new()),
            RCODE::NoError if is_lame => return Err(io::Error::other("lame referral")),
            RCODE::NoError => {}
            RCODE::FormatError if self.has_edns => return Err(io::ErrorKind::Unsupported.into()),
            _ => return Err(io::Error::other("server misbehaving")),
        }
        let records = response.answers.into_iter().map(|record| record.rdata);
        let wanted = records.filter(|record| match (self.kind, record) {
            (TYPE::A, RData::A(_)) | (TYPE::AAAA, RData::AAAA(_)) => true,
            (TYPE::PTR, RData::PTR(name)) => is_host_name(&name.0),
            // The root as target means that there is no such service.
            (TYPE::SRV, RData::SRV(service)) => is_host_name(&service.target),
            _ => false,
        });
        Ok(wanted.map(RData::into_owned).collect())
    }
}

/// Fills a buffer. A timeout for each read would let a server that trickles hold the thread for days.
fn read_before(deadline: Instant, stream: &mut TcpStream, buffer: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        stream.set_read_timeout(Some(time_left(deadline)?))?;
        match uninterrupted(stream.read(&mut buffer[filled..]))? {
            Some(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => filled += read.unwrap_or(0),
        }
    }
    Ok(())
}

/// `None` after a signal: the kernel restarts no read that has a timeout.
fn uninterrupted(read: io::Result<usize>) -> io::Result<Option<usize>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
        read => read.map(Some),
    }
}

fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}

fn random() -> u16 {
    RandomState::new().hash_one(0) as u16
}

fn is_domain_name(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(|label| is_label(label.as_bytes()))
}

/// Names from a server end up in URLs and logs, and are compared with certificates.
fn is_host_name(name: &Name<'_>) -> bool {
    let labels = name.get_labels();
    !labels.is_empty() && labels.iter().all(|label| is_label(label.as_ref()))
}

fn is_label(label: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    (1..=63).contains(&label.len()) && label.iter().all(is_allowed)
}

/// The name that has an address's PTR records.
fn reverse_name(address: IpAddr) -> String {
    let (mut labels, zone): (Vec<String>, _) = match address {
        IpAddr::V4(address) => (address.octets().map(|byte| byte.to_string()).into(), "in-addr"),
        IpAddr::V6(address) => {
            (format!("{:032x}", address.to_bits()).chars().map(String::from).collect(), "ip6")
        }
    };
    labels.reverse();
    format!("{}.{zone}.arpa.", labels.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::{A, AAAA, CNAME, PTR, SRV};
    use std::net::{TcpListener, UdpSocket};

    /// How a DNS server responds. It knows `a.x.` and reverse names, and refuses the domain `y.`.
    #[derive(Clone, Copy)]
    enum TestReply {
        Answers,
        SaysTheRestOverTcp,
        Fails,
        FailsForIpv6,
        Lame,
        LacksEdns,
        HasFlawedHeader,
    }

    fn answer(question: &[u8], does: TestReply, over_tcp: bool) -> Vec<u8> {
        let question = Packet::parse(question).expect("a question");
        let mut reply = Packet::new_reply(question.id());
        if matches!(does, TestReply::LacksEdns) && question.opt().is_some() {
            *reply.rcode_mut() = RCODE::FormatError;
            return reply.build_bytes_vec().expect("an answer");
        }
        let name = question.questions[0].qname.clone();
        let is_for_ipv6 = question.questions[0].qtype == TYPE::AAAA.into();
        reply.questions = question.questions;
        let record = |data| ResourceRecord::new(name.clone(), CLASS::IN, 60, data);
        match does {
            TestReply::Lame => {}
            TestReply::FailsForIpv6 if is_for_ipv6 => *reply.rcode_mut() = RCODE::ServerFailure,
            TestReply::Fails => *reply.rcode_mut() = RCODE::ServerFailure,
            _ if name.to_string().ends_with(".y") => *reply.rcode_mut() = RCODE::Refused,
            _ if name.to_string() == "1.2.0.192.in-addr.arpa" => {
                let names = ["a.x", "no name.x", "b.x"].map(Name::new_unchecked);
                reply.answers.extend(names.map(|name| record(RData::PTR(PTR(name)))));
            }
            _ if name.to_string() != "a.x" => *reply.rcode_mut() = RCODE::NameError,
            TestReply::SaysTheRestOverTcp if !over_tcp => reply.set_flags(PacketFlag::TRUNCATION),
            _ => {
                for (priority, weight, host) in [(2, 0, "c"), (1, 0, "b"), (1, 9, "a")] {
                    let target = Name::new_unchecked(host);
                    let service = SRV { priority, weight, port: 2380, target };
                    reply.answers.push(record(RData::SRV(service)));
                }
                let alias = RData::CNAME(CNAME(Name::new_unchecked("b.x")));
                let (v4, v6) = (A { address: 0x7f00_0001 }, AAAA { address: 1 });
                reply.answers.extend([alias, RData::A(v4), RData::AAAA(v6)].map(record));
            }
        }
        let mut bytes = reply.build_bytes_vec().expect("an answer");
        if matches!(does, TestReply::HasFlawedHeader) {
            bytes[RESERVED_FLAG_AT] |= RESERVED_FLAG;
            bytes[ADDITIONAL_COUNT_AT + 1] = 1;
        }
        bytes
    }

    /// A DNS server on loopback; its threads end with the test.
    fn server(does: TestReply) -> SocketAddr {
        let tcp = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = tcp.local_addr().expect("it is bound");
        let udp = UdpSocket::bind(address).expect("a port is free");
        thread::spawn(move || {
            let mut packet = [0; 512];
            while let Ok((len, from)) = udp.recv_from(&mut packet) {
                // Packets that are too short, have a wrong id or lack the question come first.
                let stranger = Packet::new_reply(Packet::parse(&packet).expect("one").id());
                let mut wrong_id = answer(&packet[..len], TestReply::Fails, false);
                wrong_id[0] ^= 1;
                for reply in [
                    packet[..2].to_vec(),
                    wrong_id,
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

    fn resolver(servers: Vec<SocketAddr>) -> DnsClient {
        DnsClient { servers, ..DnsClient::new("search y . x.", "") }
    }

    fn hosts(resolver: &DnsClient, name: &str) -> Result<String, String> {
        Ok(resolver.services(name)?.into_iter().map(|service| service.host).collect())
    }

    #[test]
    fn a_name_has_the_addresses_of_each_family_that_is_answered() {
        for (does, options, expected) in [
            (TestReply::Answers, "", "[127.0.0.1, ::1]"),
            (TestReply::Answers, "single-request use-vc", "[127.0.0.1, ::1]"),
            (TestReply::Answers, "no-aaaa", "[127.0.0.1]"),
            (TestReply::LacksEdns, "", "[127.0.0.1, ::1]"),
            (TestReply::HasFlawedHeader, "", "[127.0.0.1, ::1]"),
            (TestReply::FailsForIpv6, "", "[127.0.0.1]"),
        ] {
            let servers = vec![server(TestReply::Lame), server(does)];
            // The domain comes from the machine's name.
            let client =
                DnsClient { servers, ..DnsClient::new(&format!("options {options}"), "m.x\n") };
            assert_eq!(format!("{:?}", client.addresses("a").expect("it is known")), expected);
        }
    }

    #[test]
    fn an_address_has_all_its_valid_names() {
        let names = resolver(vec![server(TestReply::Answers)]).names([192, 0, 2, 1].into());
        assert_eq!(names.expect("it is known"), ["a.x", "b.x"]);
        let name = reverse_name("fd00::1a".parse().expect("an address"));
        assert_eq!(name, format!("a.1.{}d.f.ip6.arpa.", "0.".repeat(28)));
    }

    #[test]
    fn a_server_may_be_on_an_interface_of_any_name() {
        let file = "#nameserver ::2\nnameserver\tfe80::1%br-lan.2 # router\nsearch x\n";
        assert!(name_servers(file).eq(["fe80::1%br-lan.2"]));
    }

    #[test]
    fn options_that_only_others_know_do_no_harm() {
        let file =
            "nameserver 192.0.2.1\noptions trust-me ndots:3\nsortlist x\nsearch a b\nnew x\n";
        let resolver = DnsClient::new(file, "m.x");
        assert_eq!(resolver.servers, ["192.0.2.1:53".parse().expect("an address")]);
        assert_eq!(
            (resolver.options.ndots, resolver.search),
            (3, vec!["a".to_owned(), "b".to_owned()])
        );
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
        assert_eq!(resolver.full_names("a"), ["a.y", "a.x", "a"]);
        assert_eq!(resolver.full_names("a.b"), ["a.b", "a.b.y", "a.b.x"]);
        assert_eq!(resolver.full_names("a."), ["a"]);
        for invalid in ["", "a..b", "a b", &"a".repeat(64)] {
            assert!(resolver.full_names(invalid).is_empty(), "{invalid}");
        }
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
