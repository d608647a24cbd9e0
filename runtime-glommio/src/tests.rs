//! The shared HTTP server with a small test service, over real sockets on the loopback interface.

use crate::net::{Ring, RingListener};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use keel_host::{Host, Logger, Spawner, Stop};
use keel_server::api::RequestBody;
use keel_server::config::{Level, Limits, LogFormat};
use keel_server::telemetry::audit::ClientInfo;
use keel_server::{HttpServer, Listener, serve_alone};
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::body::Body;

/// Responds with the request's path. `/slow` never responds, and `/large` responds with a megabyte.
async fn echo(request: Request<RequestBody>, _: Arc<ClientInfo>) -> Response<Body> {
    let body = match request.uri().path() {
        "/slow" => std::future::pending().await,
        "/large" => vec![b'l'; 1 << 20].into(),
        path => Bytes::from(path.to_owned()),
    };
    Response::new(Body::new(Full::new(body)))
}

/// Runs `client` against a server, then stops the server and waits for its end.
fn with_server<F: Future<Output = ()>>(client: impl FnOnce(Ring, SocketAddr, Stop) -> F) {
    crate::executor::run_test(async move {
        let ring = Ring::machine();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = RingListener::bind(any).expect("the loopback has ports");
        let addr = listener.addr().expect("it is bound");
        let (logger, _) = Logger::memory(Level::Debug, LogFormat::Json, ring.clock);
        let (stop, limits) = (Stop::new(), Limits::default());
        let traffic = keel_server::Metrics::new().traffic();
        let mine = stop.clone();
        let server = HttpServer {
            answer: echo,
            limits,
            host: ring.clone(),
            connections: 2,
            traffic,
            tls: None,
            logger,
            stop: mine,
        };
        let server = crate::executor::spawn(serve_alone(server, listener));
        client(ring, addr, stop.clone()).await;
        stop.trigger();
        server.await;
    });
}

async fn connect(ring: &Ring, addr: SocketAddr) -> http2::SendRequest<Full<Bytes>> {
    let stream = ring.connect(&addr.to_string()).await.expect("the door listens");
    let (sender, connection) =
        http2::handshake(Spawner(ring.clone()), stream).await.expect("the door speaks HTTP/2");
    crate::executor::spawn(connection).detach();
    sender
}

fn get(path: &str) -> http::request::Builder {
    Request::get(format!("http://keel{path}"))
}

fn get_request(path: &str) -> Request<Full<Bytes>> {
    get(path).body(Full::default()).expect("it is a request")
}

async fn read_body(response: Response<Incoming>) -> Bytes {
    response.into_body().collect().await.expect("the body ends").to_bytes()
}

/// A gRPC request with a deadline.
fn grpc_request(path: &str, timeout: &str) -> Request<Full<Bytes>> {
    let head = get(path).header("content-type", "application/grpc").header("grpc-timeout", timeout);
    head.body(Full::default()).expect("it is a request")
}

#[test]
#[ignore = "needs io_uring"]
fn both_protocols_share_the_port() {
    with_server(|ring, addr, _| async move {
        let mut sender = connect(&ring, addr).await;
        let answer = sender.send_request(get_request("/two")).await.expect("it answers");
        assert_eq!(read_body(answer).await, "/two");
        let stream = ring.connect(&addr.to_string()).await.expect("the door listens");
        let (mut sender, connection) =
            http1::handshake(stream).await.expect("the door speaks HTTP/1.1");
        crate::executor::spawn(connection).detach();
        let request = Request::get("/one").header("host", "keel").body(Full::<Bytes>::default());
        let answer = sender.send_request(request.expect("it is a request")).await;
        assert_eq!(read_body(answer.expect("it answers")).await, "/one");
    });
}

#[test]
#[ignore = "needs io_uring"]
fn what_does_not_fit_the_socket_arrives_whole() {
    with_server(|ring, addr, _| async move {
        let mut sender = connect(&ring, addr).await;
        let mut answers = Vec::new();
        for path in ["/large", "/small", "/large", "/large"] {
            answers.push(sender.send_request(get_request(path)).await.expect("it answers"));
        }
        for (answer, len) in answers.into_iter().zip([1 << 20, 6, 1 << 20, 1 << 20]) {
            assert_eq!(read_body(answer).await.len(), len);
        }
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_connection_beyond_the_bound_waits_for_another_to_end() {
    with_server(|ring, addr, _| async move {
        let (mut first, mut second) = (connect(&ring, addr).await, connect(&ring, addr).await);
        first.send_request(get_request("/x")).await.expect("it answers");
        second.send_request(get_request("/x")).await.expect("it answers");
        let mut third = connect(&ring, addr).await;
        let mut waiting = std::pin::pin!(third.send_request(get_request("/x")));
        for nth in 0..100 {
            tokio::select! {
                biased;
                _ = waiting.as_mut() => panic!("a third connection was accepted"),
                answer = second.send_request(get_request("/y")) => {
                    answer.unwrap_or_else(|error| panic!("{nth}: {error}"));
                }
            }
        }
        drop(first);
        waiting.await.expect("it is accepted now");
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_deadline_ends_a_call() {
    with_server(|ring, addr, _| async move {
        let mut sender = connect(&ring, addr).await;
        let call = grpc_request("/slow", "20m");
        let answer = sender.send_request(call).await;
        assert_eq!(answer.expect("it answers").headers()["grpc-status"], "4");
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_stop_lets_a_call_finish_and_takes_no_new_connection() {
    with_server(|ring, addr, stop| async move {
        let mut sender = connect(&ring, addr).await;
        let call = grpc_request("/slow", "50m");
        let answer = sender.send_request(call);
        // A response to a later request shows that the server has received this one.
        sender.send_request(get_request("/later")).await.expect("it answers");
        stop.trigger();
        let answer = answer.await.expect("a graceful stop waits for it");
        assert_eq!(answer.headers()["grpc-status"], "4");
        while ring.connect(&addr.to_string()).await.is_ok() {
            keel_host::yield_now().await;
        }
    });
}
