//! A gRPC client that uses little CPU, so that the server under load is the bottleneck: a small call
//! costs 19 µs of CPU here, 50 µs with the crate `h2`, and about 30 µs in the server.
//!
//! It implements only as much of HTTP/2 (RFC 9113) as a closed loop of small calls needs: constant
//! header blocks that use no dynamic table, response headers that are not decoded, and flow control
//! in both directions. A call has failed if its stream ends without a message. For anything but
//! load, use a real client.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Flow control window for the server's data, of a connection and of each stream, in bytes.
const RECEIVE_WINDOW: u32 = 1 << 30;
const FRAME_HEADER: usize = 9;
const FRAME_MAX: usize = 16_384;
/// The windows for the client's data before the server has said anything.
const FIRST_WINDOW: i64 = 65_535;
const INITIAL_WINDOW_SIZE: u16 = 4;

mod kind {
    pub(super) const DATA: u8 = 0;
    pub(super) const HEADERS: u8 = 1;
    pub(super) const RST_STREAM: u8 = 3;
    pub(super) const SETTINGS: u8 = 4;
    pub(super) const PING: u8 = 6;
    pub(super) const GOAWAY: u8 = 7;
    pub(super) const WINDOW_UPDATE: u8 = 8;
}

mod flag {
    pub(super) const END_STREAM: u8 = 1;
    pub(super) const ACK: u8 = 1;
    pub(super) const END_HEADERS: u8 = 4;
    pub(super) const PADDED: u8 = 8;
}

/// One method of a service, as the header block of its calls.
#[derive(Clone, Debug)]
pub struct Method {
    path: Arc<str>,
    headers: Bytes,
}

impl Method {
    /// A method by its path, such as `/etcdserverpb.KV/Put`.
    #[must_use]
    pub fn new(path: &str) -> Method {
        let mut block = BytesMut::new();
        block.put_slice(&[0x83, 0x86]); // :method POST, :scheme http
        literal(&mut block, Name::Static(4), path);
        literal(&mut block, Name::Static(1), "localhost");
        literal(&mut block, Name::Text("content-type"), "application/grpc");
        literal(&mut block, Name::Text("te"), "trailers");
        Method { path: path.into(), headers: block.freeze() }
    }

    /// The same method, whose calls have a deadline.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Method {
        let mut block = BytesMut::from(&self.headers[..]);
        literal(&mut block, Name::Text("grpc-timeout"), &format!("{}m", timeout.as_millis()));
        Method { headers: block.freeze(), ..self }
    }
}

enum Name<'a> {
    Static(u8),
    Text(&'a str),
}

/// A header without indexing and without Huffman coding (RFC 7541 §6.2.2).
fn literal(block: &mut BytesMut, name: Name<'_>, value: &str) {
    match name {
        Name::Static(index) => block.put_u8(index),
        Name::Text(text) => {
            block.put_u8(0);
            string(block, text);
        }
    }
    string(block, value);
}

fn string(block: &mut BytesMut, text: &str) {
    let len = u8::try_from(text.len()).ok().filter(|len| *len < 127);
    block.put_u8(len.expect("header texts of this tool are short"));
    block.put_slice(text.as_bytes());
}

/// What was received on a connection.
#[derive(Debug)]
pub enum ConnectionEvent {
    /// A complete message on a stream.
    Message(u32, Bytes),
    /// A stream ended.
    End(u32),
}

/// The error code of a reset without an error.
const NO_ERROR: [u8; 4] = [0; 4];

/// What a stream has received and not yet handed on.
#[derive(Debug, Default)]
struct ReceivingStream {
    /// Bytes received since the stream's last window update.
    taken: u32,
    /// The beginning of a message.
    partial: BytesMut,
}

/// What a stream has sent, and still has to send.
#[derive(Debug, Default)]
struct SendingStream {
    /// The bytes sent, less the server's window updates.
    used: i64,
    /// Messages that wait for a window, each with its flags.
    held: VecDeque<(Bytes, u8)>,
}

/// A connection's bytes, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + std::fmt::Debug {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + std::fmt::Debug> Socket for S {}

/// One connection with any number of calls in flight.
#[derive(Debug)]
pub struct Conn {
    socket: Box<dyn Socket>,
    input: BytesMut,
    output: BytesMut,
    next_stream: u32,
    /// How much the server's flow control window still allows on the connection, in bytes.
    send_window: i64,
    /// The same for each new stream.
    stream_window: i64,
    /// Streams that may send more.
    sending: BTreeMap<u32, SendingStream>,
    /// Flow control window for the server's data, in bytes.
    receive_window: u32,
    /// Bytes received since the connection's last window update.
    taken: u32,
    /// Streams on which data was received.
    receiving: BTreeMap<u32, ReceivingStream>,
    events: VecDeque<ConnectionEvent>,
    /// Whether the data of responses is dropped.
    discards: bool,
    /// The calls that have ended without a message.
    failed: u64,
}

impl Conn {
    /// Connects with prior knowledge of HTTP/2.
    pub async fn connect(addr: &str) -> io::Result<Conn> {
        Conn::with_receive_window(addr, RECEIVE_WINDOW).await
    }

    /// The same with this flow control window for each stream. A small one keeps responses in the server.
    pub async fn with_receive_window(addr: &str, receive_window: u32) -> io::Result<Conn> {
        Ok(Conn::begin(Box::new(dial(addr).await?), receive_window))
    }

    /// Speaks HTTP/2 on a connection that is open.
    pub fn over(socket: impl Socket + 'static) -> Conn {
        Conn::begin(Box::new(socket), RECEIVE_WINDOW)
    }

    fn begin(socket: Box<dyn Socket>, receive_window: u32) -> Conn {
        let mut output = BytesMut::with_capacity(64 * 1024);
        output.put_slice(PREFACE);
        frame(&mut output, kind::SETTINGS, 0, 0, 6);
        output.put_u16(INITIAL_WINDOW_SIZE);
        output.put_u32(receive_window);
        frame(&mut output, kind::WINDOW_UPDATE, 0, 0, 4);
        output.put_u32(RECEIVE_WINDOW - 65_535);
        Conn {
            socket,
            input: BytesMut::with_capacity(64 * 1024),
            output,
            next_stream: 1,
            send_window: FIRST_WINDOW,
            stream_window: FIRST_WINDOW,
            sending: BTreeMap::new(),
            receive_window,
            taken: 0,
            receiving: BTreeMap::new(),
            events: VecDeque::new(),
            discards: false,
            failed: 0,
        }
    }

    /// The same connection, which reads responses and reports only their ends: for those that no memory holds.
    #[must_use]
    pub fn discarding(self) -> Conn {
        Conn { discards: true, ..self }
    }

    /// The number of calls that have ended without a message.
    #[must_use]
    pub fn failed_calls(&self) -> u64 {
        self.failed
    }

    /// Makes a call while no other is in flight; returns its response.
    pub async fn ask(&mut self, method: &Method, message: &[u8]) -> io::Result<Bytes> {
        self.call(method, message);
        let mut response = None;
        while let ConnectionEvent::Message(_, message) = self.next().await? {
            response = Some(message);
        }
        response.ok_or_else(|| io::Error::other(format!("{} failed", method.path)))
    }

    /// Starts a call with a single message; returns its stream.
    pub fn call(&mut self, method: &Method, message: &[u8]) -> u32 {
        let stream = self.open(method);
        self.data(stream, message, flag::END_STREAM);
        stream
    }

    /// Starts a call that sends several messages; returns its stream.
    pub fn open(&mut self, method: &Method) -> u32 {
        let stream = self.next_stream;
        self.next_stream += 2;
        let headers = &method.headers;
        frame(&mut self.output, kind::HEADERS, flag::END_HEADERS, stream, headers.len());
        self.output.put_slice(headers);
        stream
    }

    /// Sends another message of a call.
    pub fn send(&mut self, stream: u32, message: &[u8]) {
        self.data(stream, message, 0);
    }

    fn data(&mut self, stream: u32, message: &[u8], flags: u8) {
        let mut body = BytesMut::with_capacity(message.len() + 5);
        body.put_u8(0);
        body.put_u32(u32::try_from(message.len()).expect("a message of this tool is small"));
        body.put_slice(message);
        self.sending.entry(stream).or_default().held.push_back((body.freeze(), flags));
        self.release(stream);
    }

    /// Moves as much of a stream's messages to the output as the windows allow.
    fn release(&mut self, stream: u32) {
        let Some(sending) = self.sending.get_mut(&stream) else { return };
        while let Some((body, flags)) = sending.held.front_mut() {
            let window = self.send_window.min(self.stream_window - sending.used);
            let len = body.len().min(FRAME_MAX).min(usize::try_from(window).unwrap_or(0));
            if len == 0 {
                return;
            }
            let (piece, flags) = (body.split_to(len), if body.is_empty() { *flags } else { 0 });
            frame(&mut self.output, kind::DATA, flags, stream, len);
            self.output.put_slice(&piece);
            self.send_window -= len as i64;
            sending.used += len as i64;
            sending.held.pop_front_if(|(body, _)| body.is_empty());
            if flags & flag::END_STREAM != 0 {
                self.sending.remove(&stream);
                return;
            }
        }
    }

    fn release_all(&mut self) {
        let waiting = self.sending.iter().filter(|(_, sending)| !sending.held.is_empty());
        for stream in waiting.map(|(stream, _)| *stream).collect::<Vec<_>>() {
            self.release(stream);
        }
    }

    /// Writes the buffered output.
    pub async fn flush(&mut self) -> io::Result<()> {
        // What is written leaves the buffer at once, so the caller may cancel at any point.
        self.socket.write_all_buf(&mut self.output).await?;
        self.socket.flush().await
    }

    /// The next event; writes the buffered output before it waits.
    pub async fn next(&mut self) -> io::Result<ConnectionEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            self.flush().await?;
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the server closed the connection",
                ));
            }
            self.take_frames()?;
        }
    }

    /// Whether there is another event already, so that several calls can go into one write.
    #[must_use]
    pub fn has_more(&self) -> bool {
        !self.events.is_empty()
    }

    fn take_frames(&mut self) -> io::Result<()> {
        while self.input.len() >= FRAME_HEADER {
            let len = usize::try_from(self.input.as_ref().get_uint(3)).unwrap_or(usize::MAX);
            if self.input.len() < FRAME_HEADER + len {
                break;
            }
            let mut whole = self.input.split_to(FRAME_HEADER + len).freeze();
            let (kind, flags) = (whole[3], whole[4]);
            let stream = u32::from_be_bytes([whole[5] & 0x7f, whole[6], whole[7], whole[8]]);
            whole.advance(FRAME_HEADER);
            self.on_frame(kind, flags, stream, whole)?;
        }
        Ok(())
    }

    fn on_frame(&mut self, kind: u8, flags: u8, stream: u32, mut body: Bytes) -> io::Result<()> {
        match kind {
            kind::DATA => {
                if flags & flag::PADDED != 0 {
                    return Err(io::Error::other(
                        "the server sent a padded frame, which is not supported",
                    ));
                }
                self.on_data(stream, body);
                self.on_end(flags, stream);
            }
            kind::HEADERS => self.on_end(flags, stream),
            // Without an error it follows the end of a response: etcd's library sends it if it has
            // not yet seen the end of the request.
            kind::RST_STREAM if body[..] == NO_ERROR => _ = self.sending.remove(&stream),
            kind::RST_STREAM => self.on_end(flag::END_STREAM, stream),
            kind::SETTINGS if flags & flag::ACK == 0 => {
                frame(&mut self.output, kind::SETTINGS, flag::ACK, 0, 0);
                while body.len() >= 6 {
                    if let (INITIAL_WINDOW_SIZE, window) = (body.get_u16(), body.get_u32()) {
                        self.stream_window = window.into();
                    }
                }
                self.release_all();
            }
            kind::PING if flags & flag::ACK == 0 => {
                frame(&mut self.output, kind::PING, flag::ACK, 0, 8);
                self.output.put_slice(&body);
            }
            kind::WINDOW_UPDATE if stream == 0 && body.len() == 4 => {
                self.send_window += i64::from(body.get_u32());
                self.release_all();
            }
            kind::WINDOW_UPDATE if body.len() == 4 => {
                if let Some(sending) = self.sending.get_mut(&stream) {
                    sending.used -= i64::from(body.get_u32());
                }
                self.release(stream);
            }
            kind::GOAWAY => return Err(io::Error::other("the server sent GOAWAY")),
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, flags: u8, stream: u32) {
        if flags & flag::END_STREAM != 0 {
            self.failed += u64::from(self.receiving.remove(&stream).is_none());
            self.sending.remove(&stream);
            self.events.push_back(ConnectionEvent::End(stream));
        }
    }

    fn on_data(&mut self, stream: u32, mut body: Bytes) {
        let receiving = self.receiving.entry(stream).or_default();
        let windows = [
            (0, &mut self.taken, RECEIVE_WINDOW),
            (stream, &mut receiving.taken, self.receive_window),
        ];
        for (id, taken, window) in windows {
            *taken += u32::try_from(body.len()).unwrap_or(u32::MAX);
            if *taken > window / 2 {
                frame(&mut self.output, kind::WINDOW_UPDATE, 0, id, 4);
                self.output.put_u32(std::mem::take(taken));
            }
        }
        if self.discards {
            return;
        }
        if !receiving.partial.is_empty() {
            receiving.partial.put_slice(&body);
            if message_len(&receiving.partial).is_none() {
                return;
            }
            body = std::mem::take(&mut receiving.partial).freeze();
        }
        while let Some(len) = message_len(&body) {
            body.advance(5);
            self.events.push_back(ConnectionEvent::Message(stream, body.split_to(len)));
        }
        if !body.is_empty() {
            // Room for the whole message: growing to a list's size would take longer than serving it.
            let announced = body.get(1..5).map_or(0, |mut len| len.get_u32() as usize);
            receiving.partial = BytesMut::with_capacity(5 + announced + FRAME_MAX);
            receiving.partial.put_slice(&body);
        }
    }
}

/// The length of the first message, if it is complete.
fn message_len(data: &[u8]) -> Option<usize> {
    let ([_, len @ ..], rest) = data.split_first_chunk::<5>()?;
    Some(u32::from_be_bytes(*len) as usize).filter(|len| *len <= rest.len())
}

/// Opens a TCP connection that sends without delay.
pub async fn dial(addr: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(addr).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

fn frame(out: &mut BytesMut, kind: u8, flags: u8, stream: u32, len: usize) {
    out.put_uint(len as u64, 3);
    out.put_u8(kind);
    out.put_u8(flags);
    out.put_u32(stream);
}

/// Makes one call on a connection of its own; returns the response.
pub async fn once(addr: &str, method: &Method, message: &[u8]) -> io::Result<Bytes> {
    let mut conn = Conn::connect(addr).await?;
    conn.call(method, message);
    match conn.next().await? {
        ConnectionEvent::Message(_, message) => Ok(message),
        ConnectionEvent::End(_) => Err(io::Error::other(format!("{addr} refused {}", method.path))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::StreamBody;
    use hyper::Response;
    use hyper::body::Frame;
    use hyper::server::conn::http2::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::convert::Infallible;
    use std::time::Duration;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_call_ends_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let mut conn = Conn::connect(&addr).await.expect("a connection");
        let (mut server, _) = listener.accept().await.expect("somebody connects");
        let method = Method::new("/a/B");
        let [first, second] = [conn.call(&method, b""), conn.call(&method, b"")];
        let mut frames = BytesMut::new();
        frame(&mut frames, kind::HEADERS, flag::END_STREAM, first, 0);
        frame(&mut frames, kind::RST_STREAM, 0, first, 4);
        frames.put_slice(&NO_ERROR);
        frame(&mut frames, kind::RST_STREAM, 0, second, 4);
        frames.put_u32(8);
        server.write_all(&frames).await.expect("it is open");
        for stream in [first, second] {
            let event = conn.next().await.expect("it was said");
            assert!(matches!(event, ConnectionEvent::End(ended) if ended == stream), "{event:?}");
        }
    }

    #[tokio::test]
    async fn a_response_may_be_larger_than_the_window() {
        const WINDOW: u32 = 128 * 1024;
        const MESSAGES: usize = 64;
        const SIZE: usize = 32 * 1024;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let addr = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            let (socket, _) = listener.accept().await.expect("somebody connects");
            let answer = service_fn(|_| async {
                let mut message = BytesMut::from(&[0][..]);
                message.put_u32(u32::try_from(SIZE).expect("it is small"));
                message.put_bytes(b'v', SIZE);
                let messages = std::iter::repeat_n(message.freeze(), MESSAGES)
                    .map(|message| Ok::<_, Infallible>(Frame::data(message)));
                Ok::<_, Infallible>(Response::new(StreamBody::new(tokio_stream::iter(messages))))
            });
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), answer).await
        });
        let mut conn = Conn::with_receive_window(&addr, WINDOW).await.expect("a connection");
        conn.call(&Method::new("/a/B"), b"");
        let mut received = 0;
        let all = async {
            while let ConnectionEvent::Message(_, message) = conn.next().await.expect("it serves") {
                received += message.len();
            }
        };
        // Only a deadlock takes this long, however slow the machine is.
        let ended = timeout(Duration::from_secs(300), all).await;
        assert_eq!((received, ended), (MESSAGES * SIZE, Ok(())));
    }
}
