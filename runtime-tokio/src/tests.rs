//! The shared HTTP server with a small test service, over real sockets on the loopback interface.

use crate::net::TokioHost;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn;
use hyper_util::rt::TokioIo;
use keel_host::{Logger, Spawner, Stop};
use keel_machine::clock::Clock;
use keel_machine::net::{Net, TcpNet};
use keel_server::api::RequestBody;
use keel_server::config::{Level, Limits, LogFormat};
use keel_server::telemetry::audit::ClientInfo;
use keel_server::{HttpServer, Listener, serve_alone};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::body::Body;

/// Responds with the request's path. `/soon` waits for another task, `/slow` never responds, the body of
/// `/stream` never ends, and that of `/large` has 32 MiB.
async fn echo(request: Request<RequestBody>, _: Arc<ClientInfo>) -> Response<Body> {
    match request.uri().path() {
        "/slow" => std::future::pending().await,
        "/soon" => {
            let (answer, answered) = tokio::sync::oneshot::channel();
            tokio::task::spawn_local(async { answer.send(()) });
            answered.await.expect("the task answers");
            Response::default()
        }
        "/stream" => Response::new(Body::new(Endless)),
        "/large" => Response::new(Body::new(Full::new(vec![0; 32 << 20].into()))),
        path => Response::new(Body::new(Full::new(Bytes::from(path.to_owned())))),
    }
}

/// A body that never yields a frame.
struct Endless;

impl http_body::Body for Endless {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        std::task::Poll::Pending
    }
}

/// Runs `client` against a server, then stops the server and waits for its end.
fn with_server<F: Future>(client: impl FnOnce(SocketAddr, Stop) -> F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a test may have a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, async move {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = TcpNet.listen(any).await.expect("the loopback has ports");
        let addr = Listener::addr(&listener).expect("it is bound");
        let (logger, _) = Logger::memory(Level::Debug, LogFormat::Json, Clock::machine());
        let stop = Stop::new();
        let limits = Limits::default();
        let traffic = keel_server::Metrics::new().traffic();
        let mine = stop.clone();
        let server = HttpServer {
            answer: echo,
            limits,
            host: TokioHost::machine(),
            connections: 2,
            traffic,
            tls: None,
            logger,
            stop: mine,
        };
        let server = tokio::task::spawn_local(serve_alone(server, listener));
        let result = client(addr, stop.clone()).await;
        stop.trigger();
        server.await.expect("the door does not panic");
        result
    })
}

async fn http2(addr: SocketAddr) -> conn::http2::SendRequest<Full<Bytes>> {
    let stream = TcpStream::connect(addr).await.expect("the door listens");
    let (sender, connection) =
        conn::http2::handshake(Spawner(TokioHost::machine()), TokioIo::new(stream))
            .await
            .expect("the door speaks HTTP/2 with prior knowledge");
    tokio::task::spawn_local(connection);
    sender
}

fn get(path: &str) -> http::request::Builder {
    Request::get(format!("http://keel{path}"))
}

async fn text(response: Response<Incoming>) -> String {
    let body = response.into_body().collect().await.expect("the body ends").to_bytes();
    String::from_utf8(body.to_vec()).expect("it is text")
}

/// A gRPC request with a deadline.
fn grpc_request(path: &str, timeout: &str) -> Request<Full<Bytes>> {
    let head = get(path).header("content-type", "application/grpc").header("grpc-timeout", timeout);
    head.body(Full::default()).expect("it is a request")
}

#[test]
fn both_protocols_share_the_port() {
    with_server(|addr, _| async move {
        let mut sender = http2(addr).await;
        let request = get("/two").body(Full::default()).expect("it is a request");
        assert_eq!(text(sender.send_request(request).await.expect("it answers")).await, "/two");

        let stream = TcpStream::connect(addr).await.expect("the door listens");
        let (mut sender, connection) =
            conn::http1::handshake(TokioIo::new(stream)).await.expect("the door speaks HTTP/1.1");
        tokio::task::spawn_local(connection);
        let request = Request::get("/one").header("host", "keel").body(Full::<Bytes>::default());
        let request = request.expect("it is a request");
        assert_eq!(text(sender.send_request(request).await.expect("it answers")).await, "/one");
    });
}

#[test]
fn a_connection_beyond_the_bound_waits_for_another_to_end() {
    with_server(|addr, _| async move {
        let ask = || get("/x").body(Full::default()).expect("it is a request");
        let (mut first, mut second) = (http2(addr).await, http2(addr).await);
        first.send_request(ask()).await.expect("it answers");
        second.send_request(ask()).await.expect("it answers");
        let mut third = http2(addr).await;
        let mut waiting = std::pin::pin!(third.send_request(ask()));
        for _ in 0..1000 {
            tokio::select! {
                biased;
                _ = waiting.as_mut() => panic!("a third connection was accepted"),
                () = tokio::task::yield_now() => {}
            }
        }
        drop(first);
        waiting.await.expect("it is accepted now");
    });
}

#[test]
fn a_deadline_ends_a_call_and_a_stream() {
    with_server(|addr, _| async move {
        let mut sender = http2(addr).await;
        let call = grpc_request("/slow", "20m");
        let response = sender.send_request(call).await.expect("it answers");
        assert_eq!(response.headers()["grpc-status"], "4");

        let call = grpc_request("/stream", "20m");
        let response = sender.send_request(call).await.expect("it begins");
        assert!(!response.headers().contains_key("grpc-status"));
        let body = response.into_body().collect().await.expect("the body ends");
        assert_eq!(body.trailers().expect("a status came")["grpc-status"], "4");

        let call = grpc_request("/x", "soon");
        let response = sender.send_request(call).await;
        assert_eq!(response.expect("it answers").headers()["grpc-status"], "13");
    });
}

#[test]
fn a_stop_lets_a_call_finish_and_takes_no_new_connection() {
    with_server(|addr, stop| async move {
        let mut sender = http2(addr).await;
        let call = grpc_request("/slow", "50m");
        let answer = sender.send_request(call);
        // A response to a later request shows that the server has received this one.
        let later = get("/later").body(Full::default()).expect("it is a request");
        sender.send_request(later).await.expect("it answers");
        stop.trigger();
        let response = answer.await.expect("a graceful stop waits for it");
        assert_eq!(response.headers()["grpc-status"], "4");
        while TcpStream::connect(addr).await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
}

/// What an HTTP/2 client sends first: the preface, empty settings, and the acknowledgement of the
/// server's.
const CLIENT_PREFACE: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0";
/// Frame types and flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Builds a frame by hand, since no library here would write the invalid ones.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("it is short").to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The headers of a request. The first two bytes refer to HPACK's static table.
fn request_headers(path: &str, authority: &str) -> Vec<u8> {
    let text = |name: u8, text: &str| [&[name, text.len() as u8], text.as_bytes()].concat();
    [vec![0x82, 0x86], text(0x04, path), text(0x01, authority)].concat()
}

/// Reads the next frame: type, stream and payload. Returns `None` once the connection has ended.
async fn next_frame(read: &mut (impl AsyncRead + Unpin)) -> Option<(u8, u32, Vec<u8>)> {
    let mut head = [0; 9];
    read.read_exact(&mut head).await.ok()?;
    let [_, high, low, kind, _, stream @ ..] = head;
    let mut payload = vec![0; usize::from(high) << 8 | usize::from(low)];
    read.read_exact(&mut payload).await.expect("frames are whole");
    Some((kind, u32::from_be_bytes(stream), payload))
}

/// Whether a stream gets a response on a connection where these frames are sent. Other frames are
/// skipped.
async fn has_response(addr: SocketAddr, stream: u32, frames: Vec<u8>) -> bool {
    let (mut read, mut write) =
        TcpStream::connect(addr).await.expect("the door listens").into_split();
    write.write_all(CLIENT_PREFACE).await.expect("it listens");
    // Waits for the server's connection window: then the client may send as much as the server
    // accepts.
    while next_frame(&mut read).await.expect("it names its window").0 != WINDOW_UPDATE {}
    let listen = async {
        while let Some((kind, of, payload)) = next_frame(&mut read).await {
            if of == stream {
                // The status comes first: 200 is an entry of HPACK's static table.
                return (kind, payload[0]) == (HEADERS, 0x88);
            }
        }
        false
    };
    let (answered, _) = tokio::join!(listen, write.write_all(&frames));
    answered
}

#[test]
fn a_client_may_name_several_addresses_at_once() {
    with_server(|addr, _| async move {
        for authority in ["127.0.0.1:2379,127.0.0.1:22379", "#initially=[127.0.0.1:2379]"] {
            let call =
                frame(HEADERS, END_HEADERS | END_STREAM, 1, &request_headers("/x", authority));
            assert!(has_response(addr, 1, call).await, "{authority}");
        }
    });
}

/// A client that is blocked in writing cannot read, so the server must not wait for that.
#[test]
fn a_client_may_write_a_lot_before_it_reads() {
    with_server(|addr, _| async move {
        let mut stream = TcpStream::connect(addr).await.expect("the door listens");
        stream.write_all(CLIENT_PREFACE).await.expect("it listens");
        let window = frame(SETTINGS, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]);
        let more = frame(WINDOW_UPDATE, 0, 0, &[0x70, 0, 0, 0]);
        let large = frame(HEADERS, END_HEADERS | END_STREAM, 1, &request_headers("/large", "keel"));
        let uploads = (1..32).flat_map(|number| {
            let head =
                frame(HEADERS, END_HEADERS, 2 * number + 1, &request_headers("/slow", "keel"));
            [head, frame(DATA, 0, 2 * number + 1, &[0; 16 * 1024]).repeat(63)].concat()
        });
        let all = [window, more, large, uploads.collect()].concat();
        // Only a deadlock takes this long, however slow the machine is.
        let written = tokio::time::timeout(Duration::from_secs(300), stream.write_all(&all)).await;
        written.expect("the server reads on").expect("the connection is open");
        let mut length = 0;
        while length < 32 << 20 {
            let (kind, stream, payload) = next_frame(&mut stream).await.expect("it goes on");
            length += if (kind, stream) == (DATA, 1) { payload.len() } else { 0 };
        }
    });
}

#[test]
fn calls_that_are_given_up_at_once_leave_the_others_alone() {
    with_server(|addr, _| async move {
        let given_up = (0..1000_u32).flat_map(|number| {
            let call =
                frame(HEADERS, END_HEADERS, 2 * number + 1, &request_headers("/slow", "keel"));
            [call, frame(RST_STREAM, 0, 2 * number + 1, &[0, 0, 0, 8])].concat()
        });
        let call = frame(HEADERS, END_HEADERS | END_STREAM, 2001, &request_headers("/x", "keel"));
        let frames = given_up.chain(call).collect();
        assert!(has_response(addr, 2001, frames).await);
    });
}

#[test]
fn a_thousand_calls_may_end_in_one_turn() {
    with_server(|addr, _| async move {
        let call = |number: u32| {
            let headers = request_headers("/soon", "keel");
            frame(HEADERS, END_HEADERS | END_STREAM, 2 * number + 1, &headers)
        };
        assert!(has_response(addr, 1999, (0..1000).flat_map(call).collect()).await);
    });
}

#[test]
fn a_client_may_renew_thousands_of_leases_before_anybody_reads_it() {
    with_server(|addr, _| async move {
        let renewals = frame(HEADERS, END_HEADERS, 1, &request_headers("/slow", "keel"));
        let renewal = frame(DATA, 0, 1, &[7; 15]);
        let call = frame(HEADERS, END_HEADERS | END_STREAM, 3, &request_headers("/x", "keel"));
        // Some clients send empty DATA frames between messages.
        let empty = frame(DATA, 0, 1, &[]);
        let frames = [renewals, renewal.repeat(60_000), empty.repeat(1000), call].concat();
        assert!(has_response(addr, 3, frames).await);
    });
}
