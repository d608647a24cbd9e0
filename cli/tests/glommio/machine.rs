//! Many cores, more connections than a ring holds at once, and clients that disappear.

use crate::FLAGS;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_testing::calls::{KeyWatch, Rpc, sized_put_request};
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

/// Several times the number of operations that a ring accepts at once.
const MANY: usize = 1000;

/// Starts a member that chooses its runtime, after the words in `under`, and writes through it.
fn start_auto(dir: &Path, under: &[&str]) -> Server {
    let launch = alone(&ours(), dir, &["--runtime=auto"]).wrapped_in(under);
    let server = block_on(Server::launch(launch));
    assert_eq!(server.ctl().ok("put key value"), "OK\n");
    server
}

#[test]
fn only_one_of_many_shards_has_rings() {
    let dir = temp_dir();
    let mut server = start_auto(dir.path(), &["env", "GOMAXPROCS=64"]);
    let entries = |folder: &str| {
        let all = fs::read_dir(format!("/proc/{}/{folder}", server.pid())).expect("it runs");
        all.flatten().map(|entry| entry.path())
    };
    let rings = entries("fd").filter_map(|it| fs::read_link(it).ok());
    assert_eq!(rings.filter(|to| to.as_os_str() == "anon_inode:[io_uring]").count(), 3);
    let names = entries("task").filter_map(|it| fs::read_to_string(it.join("comm")).ok());
    assert!(names.filter(|name| name == "keel-shard\n").count() >= 4);
    server.stop_cleanly();
}

/// A new kernel has no rings for the last of them. In a user namespace, root's limit counts too.
#[test]
fn auto_serves_when_other_members_have_taken_the_locked_memory() {
    let dirs = [(); 6].map(|()| temp_dir());
    let under = ["unshare", "--map-root-user", "sh", "-c", r#"ulimit -l 512 && exec "$0" "$@""#];
    let servers = dirs.each_ref().map(|dir| start_auto(dir.path(), &under));
    servers.into_iter().for_each(|mut server| server.stop_cleanly());
}

/// Each connection waits in the ring from its start, and all get a response.
#[test]
fn more_connections_than_a_ring_has_places_are_all_served() {
    // The usual soft limit of 1,024 descriptors would leave the other tests none.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("anybody may");
    let server = Server::start_with(&ours(), FLAGS);
    let connect = |_| TcpStream::connect(server.endpoint()).expect("the port accepts connections");
    let mut all: Vec<TcpStream> = (0..MANY).map(connect).collect();
    for stream in &mut all {
        stream.write_all(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n").expect("the socket is open");
    }
    for stream in &mut all {
        let mut answer = [0; 15];
        stream.read_exact(&mut answer).expect("a response arrives");
        assert_eq!(&answer, b"HTTP/1.1 200 OK");
    }
}

/// Half of the connections break in the middle of a request or with unread responses; the others
/// get all responses, and the server stops when asked to.
#[test]
fn clients_that_go_without_a_word_harm_nobody_else() {
    let mut server = Server::start_with(&ours(), FLAGS);
    let addr = String::from(server.endpoint());
    block_on(async {
        let put = pb::PutRequest::method();
        for nth in 0..200 {
            let mut conn = Conn::connect(&addr).await.expect("the port accepts connections");
            let request = sized_put_request(&format!("key-{nth}"), 100_000);
            conn.call(&put, &request.encode_to_vec());
            if nth % 2 == 0 {
                conn.flush().await.expect("the socket is open");
                continue;
            }
            while let ConnectionEvent::Message(_, message) =
                conn.next().await.expect("the socket is open")
            {
                pb::PutResponse::decode(message).expect("a put's answer");
            }
        }
    });
    server.stop_cleanly();
}

/// A client that neither sends anything nor leaves is disconnected after the timeout.
#[test]
fn a_stop_waits_for_watches_only_so_long() {
    let mut server = Server::start_with(&ours(), FLAGS);
    let addr = String::from(server.endpoint());
    block_on(async {
        let _watch = KeyWatch::create(&addr, "a").await;
        let mut idle = TcpStream::connect(&addr).expect("the port accepts connections");
        idle.write_all(b"GET /he").expect("the socket is open");
        server.stop_cleanly();
    });
}
