//! What each kind of client sees of a member whose peers are silent, on each runtime.

use keel_testing::calls::{
    DURING_ELECTION, ask, call_within, get, get_request, put, put_despite, put_request,
    watch_request,
};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::http::http_exchange;
use keel_testing::server::{Server, Signal, alone};
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{assert_contains, block_on, ours, runtimes};
use keel_wire::messages::health::{CANNOT_SERVE, NEVER_SENT};
use keel_wire::messages::pb::etcdserverpb::{self as pb, kv_client::KvClient};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use tonic::Request;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];

/// Runs a test with the first of three members, and the other two.
fn with_member(flag: &str, test: impl AsyncFn(&Server, &[Server])) {
    for runtime in runtimes() {
        block_on(async {
            let dir = temp_dir();
            let cluster = Cluster::start(dir.path(), &vec![ours(); 3], &[runtime, flag]).await;
            put(cluster.addr(0), "key", "before").await;
            test(&cluster.members[0], &cluster.members[1..]).await;
        });
    }
}

async fn isolate(member: &Server, peers: &[Server]) {
    peers.iter().for_each(|peer| peer.signal(Signal::STOP));
    member.wait_for_page("/readyz?quorum&exclude=linearizable_read", "[-]quorum failed").await;
}

/// An HTTP/2 connection, frame by frame.
struct RawConnection(TcpStream);

impl RawConnection {
    /// Waits for the server's settings, as gRPC does. `None` if the server closes the connection instead.
    fn open(member: &Server) -> Option<RawConnection> {
        let mut connection = RawConnection(send(member, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"));
        connection.send(SETTINGS, 0, 0, &[]);
        connection.next_of(&[SETTINGS])?;
        connection.send(SETTINGS, ACK, 0, &[]);
        Some(connection)
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let len = payload.len().to_be_bytes();
        let frame = [&len[len.len() - 3..], &[kind, flags], &stream.to_be_bytes(), payload];
        self.0.write_all(&frame.concat()).expect("the connection is open");
    }

    /// The next frame of one of these kinds; `None` at the end of the connection.
    fn next_of(&mut self, kinds: &[u8]) -> Option<(u8, Vec<u8>)> {
        while self.0.peek(&mut [0]).expect("the server sends or closes") > 0 {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).expect("a whole frame");
            let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            self.0.read_exact(&mut payload).expect("a whole frame");
            if kinds.contains(&head[3]) {
                return Some((head[3], payload));
            }
        }
        None
    }

    /// Calls a method with a request for the key `k`.
    fn call_like_go(&mut self, path: &str) {
        self.call_for_key(path, b'k');
    }

    fn call_for_key(&mut self, path: &str, key: u8) {
        let fields = [
            [":method", "POST"],
            [":scheme", "http"],
            [":authority", "etcd"],
            [":path", path],
            ["content-type", "application/grpc"],
            ["user-agent", "grpc-go/1"],
            ["client-api-version", "3.7"],
        ];
        let string = |text: &str| [&text.len().to_le_bytes()[..1], text.as_bytes()].concat();
        let head = fields.map(|[name, value]| [vec![0], string(name), string(value)].concat());
        self.send(HEADERS, END_HEADERS, 1, &head.concat());
        self.send(DATA, END_STREAM, 1, &[0, 0, 0, 0, 3, 0x0a, 1, key]);
    }
}

fn send(member: &Server, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(member.endpoint()).expect("the member listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
    stream.write_all(text.as_bytes()).expect("the socket is open");
    stream
}

fn json_call(path: &str, body: &str) -> String {
    format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Returns once the watch is created.
fn json_watch(member: &Server, wants_progress: bool) -> TcpStream {
    let body =
        format!(r#"{{"create_request":{{"key":"aw==","progress_notify":{wants_progress}}}}}"#);
    let stream = send(member, &json_call("watch", &body));
    stream.peek(&mut [0]).expect("the member answers");
    stream
}

/// A new connection, such as nginx opens for each call of Go's client.
fn go_client(member: &Server) -> KvClient<Channel> {
    KvClient::new(go_channel(member))
}

fn go_channel(member: &Server) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", member.endpoint()));
    endpoint.and_then(|it| it.user_agent("grpc-go/1")).expect("a URL").connect_lazy()
}

fn like_go<T>(message: T, requires_leader: bool) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in
        [("client-api-version", "3.7"), ("hasleader", &requires_leader.to_string())]
    {
        request.metadata_mut().insert(name, value.parse().expect("it is ASCII"));
    }
    request
}

async fn assert_serves_what_needs_no_quorum(member: &Server) {
    member.wait_for_page("/livez", "200 OK").await;
    assert_contains(&member.ctl().ok("get key --consistency=s"), "before");
    member.ctl().ok("endpoint status");
    member.ctl().ok("snapshot save copy.db");
}

#[test]
fn a_long_outage_ends_connections_and_watches_of_any_client_without_unrequested_progress() {
    with_member("--redirect-clients=true", async |member, peers| {
        let mut idle = RawConnection::open(member).expect("it is healthy");
        let watches =
            [(false, 1), (true, 2)].map(|(progress, count)| (json_watch(member, progress), count));
        isolate(member, peers).await;
        assert!(idle.next_of(&[GOAWAY]).is_some());
        for (watch, responses) in watches {
            let lines = std::io::read_to_string(watch).expect("the watch ends");
            assert_contains(&lines, CANNOT_SERVE);
            assert_eq!(lines.matches("result").count(), responses, "{lines}");
        }
        let mut list = RawConnection::open(member).expect("handshakes succeed");
        list.call_like_go("/etcdserverpb.KV/RangeStream");
        assert!(matches!(list.next_of(&[GOAWAY, RST_STREAM, HEADERS]), Some((GOAWAY, _))));
        assert_serves_what_needs_no_quorum(member).await;
    });
}

#[test]
fn a_stop_saves_a_quiet_watch_from_a_compaction_unless_redirection_is_off() {
    for (flag, responses) in [("--redirect-clients=true", 2), ("--redirect-clients=false", 1)] {
        block_on(async {
            let dir = temp_dir();
            let member = Server::launch(alone(&ours(), dir.path(), &[flag])).await;
            let watch = json_watch(&member, false);
            let revision = put(member.endpoint(), "other", "value").await;
            ask(member.endpoint(), &pb::CompactionRequest { revision, physical: true }).await;
            member.signal(Signal::TERM);
            let lines = std::io::read_to_string(watch).expect("the watch ends");
            assert_eq!(lines.matches("result").count(), responses, "{flag}: {lines}");
        });
    }
}

#[test]
fn calls_of_the_go_client_are_refused_until_they_have_nowhere_else_to_go() {
    with_member("--redirect-clients=true", async |member, peers| {
        isolate(member, peers).await;
        let mut list = RawConnection::open(member).expect("handshakes succeed");
        list.call_like_go("/etcdserverpb.KV/RangeStream");
        assert_eq!(list.next_of(&[RST_STREAM, HEADERS]), Some((RST_STREAM, REFUSED_STREAM.into())));
        let mut watch = RawConnection::open(member).expect("handshakes succeed");
        watch.call_like_go("/etcdserverpb.Watch/Watch");
        assert!(matches!(watch.next_of(&[RST_STREAM, HEADERS]), Some((HEADERS, _))));

        let gzip = || go_client(member).send_compressed(Gzip).accept_compressed(Gzip);
        let refusal = gzip().range(like_go(get_request("key"), false)).await;
        assert_eq!(refusal.expect_err("it needs a quorum").message(), NEVER_SENT);
        let local = pb::RangeRequest { serializable: true, ..get_request("key") };
        gzip().range(like_go(local, false)).await.expect("it needs no quorum");

        // This returns once calls that require a leader fail.
        member.ctl().run("watch key").fails();
        let mut errors = Vec::new();
        while errors.len() < 100 && errors.last().is_none_or(|last| last == NEVER_SENT) {
            let result = go_client(member).put(like_go(put_request("key", "refused"), true)).await;
            errors.push(result.expect_err("there is no leader").message().to_owned());
        }
        errors.dedup();
        assert_eq!(errors, [NEVER_SENT, "etcdserver: no leader"]);

        peers.iter().for_each(|peer| peer.signal(Signal::CONT));
        assert_eq!(get(member.endpoint(), "key").await.as_deref(), Some("before"));
    });
}

#[test]
fn a_refused_list_drains_a_new_connection_and_spares_an_old_one() {
    with_member("--redirect-clients=true", async |member, peers| {
        let old = RawConnection::open(member).expect("it is healthy");
        isolate(member, peers).await;
        // In its first second, a silence drains any connection.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let new = RawConnection::open(member).expect("handshakes succeed");
        for (mut connection, key, first) in [(new, b'a', GOAWAY), (old, b'b', RST_STREAM)] {
            connection.call_for_key("/etcdserverpb.KV/RangeStream", key);
            let frame = connection.next_of(&[GOAWAY, RST_STREAM, HEADERS]);
            assert_eq!(frame.map(|(kind, _)| kind), Some(first));
        }
    });
}

#[test]
fn unknown_clients_keep_their_watches_and_can_connect_during_a_short_outage() {
    for flag in ["--redirect-clients=true", "--disconnect-clients"] {
        with_member(flag, async |member, peers| {
            let mut watch = BufReader::new(json_watch(member, false)).lines();
            isolate(member, peers).await;
            // Longer than a client would stay if a peer were known to serve.
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert!(RawConnection::open(member).is_some(), "gRPC would back off");
            peers.iter().for_each(|peer| peer.signal(Signal::CONT));
            member.wait_for_page("/readyz?quorum", "200 OK").await;
            put_despite(DURING_ELECTION, member.endpoint(), "k", "after").await;
            assert!(watch.any(|line| line.expect("the event comes").contains("events")), "{flag}");
        });
    }
}

#[test]
fn a_watch_of_the_go_client_is_not_refused_for_a_login_that_the_member_lacks() {
    with_member("--redirect-clients=true", async |member, peers| {
        member.ctl().ok("user add root:secret");
        member.ctl().ok("auth enable");
        isolate(member, peers).await;
        let mut request = like_go(tonic::codegen::tokio_stream::once(watch_request("key")), false);
        for (name, value) in [("token", "later.1000"), ("via", "proxy")] {
            request.metadata_mut().insert(name, value.parse().expect("it is ASCII"));
        }
        let mut client = pb::watch_client::WatchClient::new(go_channel(member));
        let response = async { client.watch(request).await?.into_inner().message().await };
        assert_contains(response.await.expect_err("the stream ends").message(), CANNOT_SERVE);
    });
}

#[test]
fn a_serializable_read_of_a_future_revision_does_not_wait_for_silent_peers() {
    with_member("--redirect-clients=true", async |member, peers| {
        peers.iter().for_each(|peer| peer.signal(Signal::STOP));
        let read = pb::RangeRequest { revision: 1000, serializable: true, ..get_request("key") };
        // Less than a read waits for a quorum.
        let response = call_within(Duration::from_secs(5), member.endpoint(), &read).await;
        assert_contains(response.expect_err("it is too early").message(), "future revision");
    });
}

#[test]
fn a_member_that_disconnects_clients_refuses_all_calls_that_need_a_quorum() {
    with_member("--disconnect-clients", async |member, peers| {
        let mut idle = RawConnection::open(member).expect("it is healthy");
        isolate(member, peers).await;
        assert!(idle.next_of(&[GOAWAY]).is_some());
        for path in ["kv/put", "kv/range"] {
            let response = http_exchange(member.endpoint(), &json_call(path, r#"{"key":"a2V5"}"#));
            assert_contains(&response.expect("the member answers"), CANNOT_SERVE);
        }
        assert_serves_what_needs_no_quorum(member).await;
    });
}

#[test]
fn a_starved_member_that_disconnects_clients_fails_both_handshakes_and_readiness() {
    with_member("--disconnect-clients", async |member, _| {
        std::thread::scope(|scope| {
            let client = scope.spawn(|| {
                block_on(async {
                    until("handshakes fail", async || RawConnection::open(member).is_none()).await;
                    member.wait_for_page("/readyz", "too little CPU time").await;
                });
            });
            while !client.is_finished() {
                for (signal, millis) in [(Signal::STOP, 400), (Signal::CONT, 80)] {
                    member.signal(signal);
                    std::thread::sleep(Duration::from_millis(millis));
                }
            }
        });
        until("handshakes succeed again", async || RawConnection::open(member).is_some()).await;
    });
}

#[test]
fn without_redirection_clients_stay_and_wait() {
    with_member("--redirect-clients=false", async |member, peers| {
        let mut connection = RawConnection::open(member).expect("it is healthy");
        isolate(member, peers).await;
        connection.call_like_go("/etcdserverpb.KV/RangeStream");
        // Longer than any client would be left alone.
        tokio::time::sleep(Duration::from_secs(4)).await;
        peers.iter().for_each(|peer| peer.signal(Signal::CONT));
        assert!(matches!(connection.next_of(&[GOAWAY, RST_STREAM, HEADERS]), Some((HEADERS, _))));
    });
}
