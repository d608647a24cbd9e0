//! A server that an S3 client takes for a store, and that responds as a test wants.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// A response to a request such as `PUT /bucket/a.db`: the bytes to send before the connection is closed,
/// or `None` to keep it open and silent.
pub(crate) type Respond = fn(&str) -> Option<String>;

/// A running server. It ends with the test program.
pub(crate) struct MockStore {
    address: String,
    /// The first line of each request, without the version.
    pub(crate) requests: Receiver<String>,
}

impl MockStore {
    pub(crate) fn start(respond: Respond) -> MockStore {
        MockStore::serve(respond, false)
    }

    /// The same, but each request is followed by the names of its headers, each after a space.
    pub(crate) fn start_with_headers(respond: Respond) -> MockStore {
        MockStore::serve(respond, true)
    }

    fn serve(respond: Respond, with_headers: bool) -> MockStore {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let address = listener.local_addr().expect("the socket has an address").to_string();
        let (sender, requests) = channel();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let sender = sender.clone();
                thread::spawn(move || {
                    let Some((request, headers)) = read_request(&stream) else { return };
                    let request = if with_headers { request + &headers } else { request };
                    let response = respond(&request);
                    // The test may have ended.
                    let _ = sender.send(request);
                    match response {
                        Some(response) => drop((&stream).write_all(response.as_bytes())),
                        None => drop((&stream).read_to_end(&mut Vec::new())),
                    }
                });
            }
        });
        MockStore { address, requests }
    }

    pub(crate) fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT", format!("http://{}", self.address)),
            ("AWS_ALLOW_HTTP", String::from("true")),
            ("AWS_ACCESS_KEY_ID", String::from("any")),
            ("AWS_SECRET_ACCESS_KEY", String::from("any")),
        ]
    }
}

/// Reads a request with its body; returns the method and the path, and the names of the headers.
fn read_request(stream: &TcpStream) -> Option<(String, String)> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    reader.read_line(&mut first).ok()?;
    let (mut len, mut headers) = (0, String::new());
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        if line.trim().is_empty() {
            break;
        }
        headers = format!("{headers} {}", line.split_once(':')?.0.to_ascii_lowercase());
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            len = value.trim().parse().ok()?;
        }
    }
    std::io::copy(&mut reader.take(len), &mut std::io::sink()).ok()?;
    Some((first.trim_end().strip_suffix(" HTTP/1.1")?.to_owned(), headers))
}

/// A whole response.
pub(crate) fn response(status: &str, headers: &str, body: &str) -> Option<String> {
    let len = body.len();
    Some(format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {len}\r\n{headers}\r\n{body}"
    ))
}
