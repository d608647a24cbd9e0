//! Sockets on the loopback interface, without a protocol.

use super::*;
use crate::executor::{run_test, spawn};
use std::io::Write as _;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn listen() -> (RingListener, SocketAddr) {
    let listener = RingListener::bind(any_port()).expect("the loopback has ports");
    let addr = listener.addr().expect("it is bound");
    (listener, addr)
}

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

#[test]
#[ignore = "needs io_uring"]
fn a_refusal_keeps_its_kind_with_any_source_address() {
    run_test(async {
        let deaf = bind_socket(any_port(), true).expect("the loopback has ports");
        let deaf = deaf.local_addr().expect("it is bound").as_socket().expect("it is TCP's");
        let (_listener, addr) = listen();
        for local in [None, Some(addr.ip())] {
            let ring = Ring { local, ..Ring::machine() };
            ring.connect(&addr.to_string()).await.expect("it listens");
            let refused = ring.connect(&deaf.to_string()).await.expect_err("nobody listens");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_client_that_is_gone_before_it_is_accepted_is_passed_over() {
    run_test(async {
        let (mut listener, addr) = listen();
        let gone = std::net::TcpStream::connect(addr).expect("the kernel takes it");
        // Closing the socket now resets the connection.
        socket2::SockRef::from(&gone).set_linger(Some(std::time::Duration::ZERO)).expect("it may");
        drop(gone);
        let here = std::net::TcpStream::connect(addr).expect("the kernel takes it");
        let (_, peer) = listener.accept().await.expect("nothing is wrong with the listener");
        assert_eq!(peer, here.local_addr().expect("it is connected"));
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_connection_that_arrives_as_the_listener_goes_is_closed() {
    run_test(async {
        let (mut listener, addr) = listen();
        let pause = || Clock::machine().sleep(Duration::from_millis(10));
        let mut accept = Box::pin(listener.accept());
        assert!(
            std::future::poll_fn(|cx| Poll::Ready(accept.as_mut().poll(cx))).await.is_pending()
        );
        pause().await;
        let mut client = std::net::TcpStream::connect(addr).expect("the kernel takes it");
        pause().await;
        drop(accept);
        drop(listener);
        pause().await;
        client.set_read_timeout(Some(Duration::from_secs(10))).expect("it is open");
        let read = io::Read::read(&mut client, &mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset)), "{read:?}");
        std::net::TcpStream::connect(addr).expect_err("nobody listens");
    });
}

#[test]
#[ignore = "needs io_uring"]
fn an_end_that_is_announced_with_the_last_bytes_is_read() {
    run_test(async {
        let (near, far) =
            Socket::pair(Domain::UNIX, Type::STREAM, None).expect("there are sockets");
        let mut stream = Stream::new(near).expect("the set has room");
        stream.polled.clear_ready(Direction::Read);
        far.send(b"last").expect("the kernel keeps it");
        far.shutdown(Shutdown::Write).expect("it is connected");
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.expect("the end is orderly");
        assert_eq!(all, b"last");
    });
}

#[test]
#[ignore = "needs io_uring"]
fn more_slices_than_the_socket_holds_arrive_in_order() {
    run_test(async {
        let pair = Socket::pair(Domain::UNIX, Type::STREAM, None).expect("there are sockets");
        let [mut near, mut far] = [pair.0, pair.1].map(|it| Stream::new(it).expect("it fits"));
        let reader = spawn(async move {
            let mut all = Vec::new();
            far.read_to_end(&mut all).await.map(|_| all)
        });
        let sent: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
        let mut slices: Vec<_> = sent.chunks(1000).map(IoSlice::new).collect();
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let wrote = near.write_vectored(rest).await.expect("the reader is there");
            IoSlice::advance_slices(&mut rest, wrote);
        }
        drop(near);
        assert!(reader.await.expect("the end is orderly") == sent, "the bytes differ");
    });
}

/// The number of polls until a task is done.
async fn count_polls(task: impl Future<Output = ()>) -> usize {
    let (mut task, mut turns) = (std::pin::pin!(task), 0);
    std::future::poll_fn(|cx| {
        turns += 1;
        task.as_mut().poll(cx)
    })
    .await;
    turns
}

#[test]
#[ignore = "needs io_uring"]
fn clients_who_come_all_at_once_let_others_have_their_turn() {
    run_test(async {
        let (mut listener, addr) = listen();
        let connect = |_| std::net::TcpStream::connect(addr).expect("the kernel takes it");
        let herd: Vec<_> = (0..4 * ACCEPTS_PER_YIELD).map(connect).collect();
        let turns = count_polls(async {
            for _ in &herd {
                listener.accept().await.expect("it is there");
            }
        });
        assert_eq!(turns.await, 1 + 4);
    });
}

#[test]
#[ignore = "needs io_uring"]
fn a_client_that_always_has_more_lets_others_have_their_turn() {
    run_test(async {
        let (mut listener, addr) = listen();
        let mut client = std::net::TcpStream::connect(addr).expect("the kernel takes it");
        let (socket, _) = listener.accept().await.expect("it is there");
        let mut stream = RingListener::serve(socket).expect("the set has room");
        let mut buf = [0; 512];
        client.write_all(&[0; 512]).expect("the kernel keeps it");
        read(&mut stream, &mut buf).await;
        client.write_all(&[0; 512 * 4 * READS_PER_YIELD]).expect("the kernel keeps it");
        let turns = count_polls(async {
            for _ in 0..4 * READS_PER_YIELD {
                read(&mut stream, &mut buf).await;
            }
        });
        assert_eq!(turns.await, 1 + 4);
    });
}

/// Fills a buffer with one read.
async fn read(stream: &mut Stream, buf: &mut [u8]) {
    let mut buf = ReadBuf::new(buf);
    std::future::poll_fn(|cx| Pin::new(&mut *stream).poll_read(cx, &mut buf))
        .await
        .expect("the client is there");
    assert_eq!(buf.filled().len(), 512);
}
