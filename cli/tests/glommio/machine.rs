//! More connections than a ring holds at once, and clients that disappear.

use crate::FLAGS;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_testing::calls::{KeyWatch, Rpc, sized_put_request};
use keel_testing::server::Server;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::{Read, Write};
use std::net::TcpStream;

/// Several times the number of operations that a ring accepts at once.
const MANY: usize = 1000;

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
