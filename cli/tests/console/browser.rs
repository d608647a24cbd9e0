//! Drives Chromium through its DevTools protocol.

use futures_util::SinkExt;
use keel_load::child::OwnedProcess;
use keel_testing::files::temp_dir;
use keel_testing::wait::{TIMEOUT, such_that, within};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_stream::StreamExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// A page in a browser of its own, which ends with it.
pub(crate) struct Page {
    _browser: OwnedProcess,
    socket: WebSocketStream<TcpStream>,
    session: String,
    calls: u64,
    _profile: TempDir,
}

/// Chromium, if it is installed and can show a page here.
pub(crate) fn installed() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&path).map(|folder| folder.join("chromium"));
    let program = files.find(|file| file.is_file())?;
    let profile = temp_dir();
    let browser = command(&program, &profile);
    // Where it may not do what it needs, it can hang.
    let mut probe = Command::new("timeout");
    probe.arg("60").arg(&program).args(browser.get_args()).args(["--dump-dom", "about:blank"]);
    let shown = probe.output().ok()?;
    String::from_utf8_lossy(&shown.stdout).contains("<html").then_some(program)
}

fn command(program: &Path, profile: &TempDir) -> Command {
    let mut command = Command::new(program);
    command
        .args(["--headless", "--disable-gpu", "--no-first-run", "--disable-sync", "--lang=en"])
        .args(["--disable-background-networking", "--disable-component-update"])
        // In a container it may be small.
        .arg("--disable-dev-shm-usage")
        .arg(format!("--user-data-dir={}", profile.path().display()));
    // As root, Chromium does not start with its sandbox.
    if rustix::process::geteuid().is_root() {
        command.arg("--no-sandbox");
    }
    command
}

impl Page {
    pub(crate) async fn open(browser: &Path, url: &str) -> Page {
        let profile = temp_dir();
        let mut command = command(browser, &profile);
        command.arg("--remote-debugging-port=0").stdout(Stdio::null()).stderr(Stdio::piped());
        let mut browser = OwnedProcess::spawn(&mut command).expect("Chromium can be started");
        let (.., stderr) = browser.take_pipes();
        let mut lines = BufReader::new(stderr.expect("the output is piped")).lines();
        let address = lines.find_map(|line| {
            Some(line.expect("it is text").strip_prefix("DevTools listening on ")?.to_owned())
        });
        let address = address.expect("Chromium tells its address");
        // It must be able to go on writing.
        std::thread::spawn(move || lines.for_each(drop));
        let socket = connect(&address).await;
        let mut page =
            Page { _browser: browser, socket, session: String::new(), calls: 0, _profile: profile };
        let target = page.call("Target.createTarget", json!({ "url": url })).await;
        let target = json!({ "targetId": target["targetId"], "flatten": true });
        let session = page.call("Target.attachToTarget", target).await;
        page.session = session["sessionId"].as_str().expect("a session").to_owned();
        page
    }

    async fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_empty() {
            call["sessionId"] = self.session.clone().into();
        }
        self.socket.send(Message::text(call.to_string())).await.expect("the socket is open");
        loop {
            let message =
                self.socket.next().await.expect("a response arrives").expect("the socket is open");
            let answer: Value = match message.to_text() {
                Ok(text) if !text.is_empty() => serde_json::from_str(text).expect("JSON"),
                _ => continue,
            };
            if answer["id"] == self.calls {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].clone();
            }
        }
    }

    /// The value of an expression; null if it fails.
    pub(crate) async fn value(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true });
        self.call("Runtime.evaluate", params).await["result"]["value"].clone()
    }

    /// Waits until an expression has a value.
    pub(crate) async fn until(&mut self, expression: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        let poll = async || such_that(self.value(expression).await, |value| *value == expected);
        if let Err(value) = within(TIMEOUT, poll).await {
            let text = self.value("document.body.innerText").await;
            panic!("{expression} is {value}, not {expected}, on the page:\n{text}");
        }
    }

    /// Clicks the button or link with this text once it is there.
    pub(crate) async fn click(&mut self, label: &str) {
        let label = Value::from(label);
        let button = format!(
            "[...document.querySelectorAll('button, a')].find((one) => one.textContent === {label} \
             && one.checkVisibility())"
        );
        self.until(&format!("{button} !== undefined"), true).await;
        self.value(&format!("{button}.click()")).await;
    }

    /// Drags the mouse from one point to the right. Without a distance, it only points.
    pub(crate) async fn drag(&mut self, (x, y): (f64, f64), distance: f64) {
        let all =
            [("mousePressed", x), ("mouseMoved", x + distance), ("mouseReleased", x + distance)];
        for (kind, x) in if distance == 0.0 { &all[1..2] } else { &all[..] } {
            let params = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", params).await;
        }
    }

    /// Presses a key, as a person without a mouse does.
    pub(crate) async fn press(&mut self, key: &str) {
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            let params = json!({ "type": kind, "key": key, "code": key, "text": text,
                "windowsVirtualKeyCode": if key == "Enter" { 13 } else { 9 } });
            self.call("Input.dispatchKeyEvent", params).await;
        }
    }
}

async fn connect(url: &str) -> WebSocketStream<TcpStream> {
    let rest = url.strip_prefix("ws://").expect("a WebSocket's URL");
    let (host, path) = rest.split_once('/').expect("it has a path");
    let mut stream = TcpStream::connect(host).await.expect("the port accepts connections");
    let head = format!(
        "GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.expect("the request can be sent");
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.expect("a response arrives"));
    }
    assert!(answer.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&answer));
    WebSocketStream::from_raw_socket(stream, Role::Client, None).await
}
