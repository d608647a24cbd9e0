//! `etcdctl console`: what it serves to whom, and its page in a real browser.

mod browser;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use browser::Page;
use keel_testing::server::Server;
use keel_testing::{block_on, ours, skipped};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

/// The console of a server. Ends when dropped.
struct Console {
    program: Child,
    url: String,
}

impl Console {
    fn start(server: &Server, flags: &[&str]) -> Console {
        let mut program = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
            .args(["--endpoints", server.endpoint(), "console"])
            .args(flags)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("etcdctl can be started");
        let mut url = String::new();
        let output = program.stdout.take().expect("it is piped");
        BufReader::new(output).read_line(&mut url).expect("it tells its address");
        if url.is_empty() {
            panic!("it has ended: {:?}", program.wait_with_output());
        }
        Console { program, url: url.trim_end().to_owned() }
    }

    /// The address, and the secret.
    fn parts(&self) -> (&str, &str) {
        let rest = self.url.strip_prefix("http://").expect("a URL");
        rest.split_once("/#").expect("it has a secret")
    }

    /// Sends a call; returns the status and the response.
    fn call(&self, path: &str, secret: &str, arguments: &Value) -> (u16, Value) {
        let (address, _) = self.parts();
        let body = arguments.to_string();
        let mut stream = TcpStream::connect(address).expect("it listens");
        write!(
            stream,
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nAuthorization: Bearer \
             {secret}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .expect("it is open");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("text");
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        (status, serde_json::from_str(body).expect("JSON"))
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}

/// Runs etcdctl and returns what it prints.
fn ctl(server: &Server, words: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.args(["--endpoints", server.endpoint()]).args(words);
    let output = command.output().expect("etcdctl can be started");
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn read(server: &Server, key: &str) -> String {
    ctl(server, &["get", "--print-value-only", key]).trim_end().to_owned()
}

#[test]
fn changes_need_the_secret_and_the_revision_that_was_seen() {
    let server = Server::start(&ours());
    ctl(&server, &["put", "a", "1"]);
    let console = Console::start(&server, &[]);
    let (_, secret) = console.parts();
    let put = |value: &str, revision: i64| json!({ "key": STANDARD.encode("a"), "value": STANDARD.encode(value), "revision": revision });
    assert_eq!(console.call("/put", "guessed", &put("2", 2)).0, 401);
    assert_eq!(read(&server, "a"), "1");
    for (value, seen, answer, then) in [
        ("2", 2, json!({ "revision": 3 }), "2"),
        (
            "3",
            2,
            json!({ "newer": { "created": 2, "revision": 3, "version": 2, "value": "Mg==" } }),
            "2",
        ),
        (
            "4",
            0,
            json!({ "newer": { "created": 2, "revision": 3, "version": 2, "value": "Mg==" } }),
            "2",
        ),
    ] {
        assert_eq!(console.call("/put", secret, &put(value, seen)), (200, answer));
        assert_eq!(read(&server, "a"), then);
    }
    let delete = |revision: i64| json!({ "key": STANDARD.encode("a"), "revision": revision });
    assert!(console.call("/delete", secret, &delete(2)).1["newer"].is_object());
    assert_eq!(console.call("/delete", secret, &delete(3)), (200, json!({ "revision": 4 })));
    assert_eq!(read(&server, "a"), "");
}

#[test]
fn the_page_tells_what_is_not_there_or_not_allowed() {
    let Some(program) = browser::installed() else {
        return skipped("there is no Chromium that starts here");
    };
    let notice = |id| format!("document.getElementById('{id}').textContent");
    let tree = "document.getElementById('tree').innerText";
    let mut server = Server::start(&ours());
    let console = Console::start(&server, &[]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        page.until(tree, "No keys").await;
    });
    for line in [
        "put /app/a 1",
        "user add root:r",
        "user grant-role root root",
        "user add ann:a",
        "role add reader",
        "role grant-permission reader read /app/ --prefix",
        "user grant-role ann reader",
        "auth enable",
    ] {
        ctl(&server, &line.split(' ').collect::<Vec<_>>());
    }
    let console = Console::start(&server, &["--user", "ann:a"]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        page.until(&notice("notice"), "etcdserver: permission denied").await;
        page.value("document.getElementById('name').value = '/app/'").await;
        page.click("List prefix").await;
        page.until(tree, "/app/a").await;
        page.click("/app/a").await;
        page.until("document.querySelector('textarea').value", "1").await;
        page.click("Delete…").await;
        page.click("Delete").await;
        page.until(&notice("notice"), "etcdserver: permission denied").await;
        server.stop();
        page.until(&format!("{} !== ''", notice("members-notice")), true).await;
        assert_eq!(page.value("document.querySelector('textarea').value").await, "1");
    });
}

#[test]
fn a_person_looks_edits_and_deletes_in_a_browser() {
    let Some(program) = browser::installed() else {
        return skipped("there is no Chromium that starts here");
    };
    let markup = "<img src=x onerror=\"document.title='run'\">";
    let pairs = [("/app/a/one", "x\ny"), ("/app/a/two", "2"), ("/app/b", "3"), (markup, markup)];
    let server = Server::start(&ours());
    for (key, value) in pairs {
        ctl(&server, &["put", "--", key, value]);
    }
    let console = Console::start(&server, &[]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        let cell =
            |nth| format!("document.querySelector('#members td:nth-child({nth})').textContent");
        page.until(&cell(1), "default").await;
        page.until(&cell(2), "leader").await;
        assert_eq!(page.value("location.hash").await, "", "the secret leaves the address");

        page.click("/app/").await;
        page.click("/app/a/").await;
        page.until("document.querySelector('#tree ul ul').children.length", 2).await;
        page.click("/app/a/one").await;
        page.until("document.querySelector('textarea').value", "x\ny").await;
        page.value("document.querySelector('textarea').value = 'x\\nz'").await;
        page.click("Save…").await;
        page.until("document.getElementById('difference').innerText", "… line 2\n- y\n+ z\n").await;
        // Somebody else is faster.
        ctl(&server, &["put", "/app/a/one", "w"]);
        page.click("Save").await;
        let notice = "document.getElementById('notice').textContent.slice(0, 19)";
        page.until(notice, "Nothing was written").await;
        page.until("document.querySelector('textarea').value", "w").await;
        page.value("document.querySelector('textarea').value = 'z'").await;
        page.click("Save…").await;
        page.click("Save").await;
        page.until("document.querySelectorAll('details').length", 3).await;
        assert_eq!(read(&server, "/app/a/one"), "z");

        // By keyboard: the dialog has the focus, and its first button cancels.
        page.click("Delete…").await;
        page.until("document.getElementById('confirm').open", true).await;
        page.press("Tab").await;
        page.press("Enter").await;
        page.until("document.getElementById('confirm').open", false).await;
        page.until("document.querySelector('article').innerText.includes('does not exist')", true)
            .await;
        assert_eq!(read(&server, "/app/a/one"), "");

        page.click(markup).await;
        page.until("document.querySelector('textarea').value", markup).await;
        assert_eq!(page.value("document.title").await, "etcd console", "markup stays text");
        page.until(
            "document.getElementById('activity-title').textContent",
            "Reads and writes by prefix",
        )
        .await;
        let prefixes = "[...document.querySelectorAll('#activity td:first-child')]";
        page.until(&format!("{prefixes}.some((one) => one.textContent === '/app/a/')"), true).await;
        page.click("Show sizes").await;
        page.until("document.querySelector('#tree li').textContent", "3 keys, 102 B").await;
    });
}
