//! `etcdctl console`: what it serves to whom, and its page in a real browser.

mod browser;
mod runs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use browser::Page;
use keel_testing::autopilot::Places;
use keel_testing::calls::put;
use keel_testing::cluster::with_cluster;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::{RunningTool, etcdctl};
use keel_testing::{block_on, cannot_run, ours};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

/// The console of a server. Ends when dropped.
struct Console {
    program: RunningTool,
    url: String,
}

impl Console {
    fn start(server: &Server, flags: &[&str]) -> Console {
        Console::at(server.endpoint(), flags)
    }

    fn at(endpoint: &str, flags: &[&str]) -> Console {
        let mut program = etcdctl(endpoint).args("console").spawn(flags);
        Console { url: program.next_lines(1).remove(0), program }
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
        let mut stream = TcpStream::connect(address).expect("the port accepts connections");
        write!(
            stream,
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nAuthorization: Bearer \
             {secret}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .expect("the socket is open");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("text");
        let (head, body) = response.split_once("\r\n\r\n").expect("a response");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        (status, serde_json::from_str(body).expect("JSON"))
    }
}

fn read(server: &Server, key: &str) -> String {
    server.ctl().ok(&["get", "--print-value-only", key]).trim_end().to_owned()
}

#[test]
fn changes_need_the_secret_and_the_revision_that_was_seen() {
    let server = Server::start(&ours());
    server.ctl().ok("put a 1");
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
            json!({ "newer": { "created": 2, "revision": 3, "version": 2, "size": 1, "value": "Mg==" } }),
            "2",
        ),
        (
            "4",
            0,
            json!({ "newer": { "created": 2, "revision": 3, "version": 2, "size": 1, "value": "Mg==" } }),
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
fn a_read_only_console_changes_nothing_and_secrets_come_on_request() {
    let server = Server::start(&ours());
    for value in ["old", "new"] {
        server.ctl().ok(&["put", "/db/password", value]);
    }
    let console = Console::start(&server, &["--read-only"]);
    let (_, secret) = console.parts();
    let mut arguments = json!({ "key": STANDARD.encode("/db/password"), "revision": 3 });
    for path in ["/put", "/delete"] {
        let (_, answer) = console.call(path, secret, &arguments);
        assert_eq!(answer["error"], "this console was started with --read-only");
    }
    assert_eq!(read(&server, "/db/password"), "new");
    for reveal in [false, true] {
        arguments["reveal"] = reveal.into();
        for (path, value) in [("/key", "new"), ("/history", "old")] {
            let answer = console.call(path, secret, &arguments).1.to_string();
            assert_eq!(answer.contains(&STANDARD.encode(value)), reveal, "{answer}");
        }
    }
}

#[test]
fn long_lists_go_on_without_a_gap() {
    let server = Server::start(&ours());
    // Each key is a prefix of the next.
    let keys: Vec<String> = (1..=250).map(|length| "k".repeat(length)).collect();
    block_on(async {
        for key in &keys {
            put(server.endpoint(), key, "v").await;
        }
    });
    let console = Console::start(&server, &[]);
    for (path, list, mut arguments) in [
        ("/level", "names", json!({})),
        ("/level", "names", json!({ "sizes": true })),
        ("/search", "keys", json!({ "text": "K" })),
        ("/search", "keys", json!({ "text": "V", "values": true })),
    ] {
        let mut found = 0;
        loop {
            let (_, answer) = console.call(path, console.parts().1, &arguments);
            found += answer[list].as_array().expect("a list").len();
            arguments["from"] = answer["next"].clone();
            if answer["next"].is_null() {
                break;
            }
        }
        assert_eq!(found, keys.len(), "{path} {arguments}");
    }
}

const VALUE: &str = "document.getElementById('value').textContent";
const EDITOR: &str = "document.querySelector('textarea').value";

/// Whether the element with this id shows a text.
fn shows(id: &str, text: &str) -> String {
    format!("document.getElementById('{id}').innerText.includes({})", Value::from(text))
}

#[test]
fn the_page_shows_the_autopilot_from_before_the_founding() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    block_on(async {
        let mut places = Places::new(2, 2);
        places.start(0);
        places.waits_for(0, "to answer").await;
        let console = Console::at(places.addr(0), &[]);
        let mut page = Page::open(&program, &console.url).await;
        for text in ["No cluster answers.", "to answer", "silent"] {
            page.until(&shows("autopilot", text), true).await;
        }
        places.start(1);
        page.until(&shows("autopilot", "Desired members: 2. Autopilot: at rest."), true).await;
    });
}

#[test]
fn the_page_tells_what_is_not_there_or_not_allowed() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    let mut server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
    let console = Console::start(&server, &[]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        page.until(&shows("tree", "No keys"), true).await;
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
            server.ctl().ok(line);
        }
        let console = Console::start(&server, &["--user", "ann:a"]);
        page.value(&format!("location = '{}'", console.url)).await;
        page.until(&shows("session", "user ann"), true).await;
        page.until(&shows("notice", "etcdserver: permission denied"), true).await;
        page.click("Users and roles").await;
        page.until(&shows("users-view", "read the prefix /app/"), true).await;
        page.click("Keys").await;
        page.value("document.getElementById('name').value = '/app/'").await;
        page.click("List prefix").await;
        page.click("/app/a").await;
        page.click("Edit").await;
        page.value(&format!("{EDITOR} = 'typed'")).await;
        page.click("Save…").await;
        page.click("Change").await;
        page.until(&shows("notice", "etcdserver: permission denied"), true).await;
        server.stop();
        page.until(&shows("members", "does not answer"), true).await;
        assert_eq!(page.value(EDITOR).await, "typed");
    });
}

#[test]
fn the_page_shows_nothing_old_as_current() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    with_cluster(3, &[], async |cluster| {
        let answering = "document.querySelectorAll('#members .bar').length";
        let is_outdated = "document.getElementById('members-view').matches('.outdated')";
        let console = Console::at(&cluster.addrs()[..2].join(","), &[]);
        let mut page = Page::open(&program, &console.url).await;
        page.until(answering, 3).await;

        // The first endpoint freezes. The others are still shown, and the second one serves the keys.
        cluster.members[0].signal(Signal::STOP);
        page.until(&shows("members", "does not answer"), true).await;
        page.until(answering, 2).await;
        put(cluster.addr(1), "written-meanwhile", "v").await;
        page.click("List prefix").await;
        page.until(&shows("tree", "written-meanwhile"), true).await;
        page.until("document.getElementById('source').textContent", "").await;

        cluster.members[2].signal(Signal::STOP);
        page.until(&shows("warnings", "No leader is known"), true).await;
        page.until(&shows("source", "may be outdated: its member has no leader"), true).await;
        [0, 2].into_iter().for_each(|at| cluster.members[at].signal(Signal::CONT));
        page.until(answering, 3).await;

        console.program.signal(Signal::STOP);
        page.until(is_outdated, true).await;
        page.until(&shows("members-notice", "Not current"), true).await;
        console.program.signal(Signal::CONT);
        page.until(is_outdated, false).await;
    });
}

#[test]
fn the_page_explains_a_full_quota_and_its_commands_cure_it() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    let server = Server::start_with(&ours(), &["--quota-backend-bytes=500000"]);
    let value = "v".repeat(50_000);
    let written =
        (0..20).take_while(|_| server.ctl().run(&["put", "big", &value]).status.success());
    let old_versions = written.count() - 1;
    let console = Console::start(&server, &[]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        page.until(&shows("alarms", "the quota is full on default"), true).await;
        let percent = 100 * old_versions / (old_versions + 1);
        let share = format!("history was {percent} % of the data: {old_versions} old versions");
        page.until(&shows("space", &share), true).await;
        let top = server.ctl().ok("top --once --interval=10ms");
        assert!(top.contains("The alarm NOSPACE is raised: the quota is full"), "{top}");

        let cure = page.value("document.querySelector('.alarm pre').textContent").await;
        for line in cure.as_str().expect("text").lines() {
            let command = line.split('#').next().and_then(|it| it.strip_prefix("etcdctl "));
            server.ctl().ok(command.expect("each line is a command"));
        }
        page.until("document.getElementById('alarms').textContent", "").await;
        page.click("Measure").await;
        page.until(&shows("space", "history was 0 %"), true).await;
        server.ctl().ok(&["put", "big", &value]);
    });
}

#[test]
fn a_person_looks_edits_and_deletes_in_a_browser() {
    let Some(program) = browser::installed() else {
        cannot_run("there is no Chromium that starts here");
    };
    let server = Server::start(&ours());
    for (key, value) in [("/app/a/one", "x\ny"), ("/app/a/two", "2"), ("/app/token", "3")] {
        server.ctl().ok(&["put", key, value]);
    }
    let console = Console::start(&server, &[]);
    block_on(async {
        let mut page = Page::open(&program, &console.url).await;
        page.until(&shows("members", "default\tleader"), true).await;
        assert_eq!(page.value("location.hash").await, "", "the secret leaves the address");
        page.click("Activity").await;
        page.until(&shows("activity-title", "Reads and writes by prefix"), true).await;
        page.click("Keys").await;
        edit_and_delete(&mut page, &server).await;
        page.click("token").await;
        page.click("Reveal").await;
        page.until(VALUE, "3").await;
        page.click("Activity").await;
        let prefixes =
            "[...document.querySelectorAll('#activity .name')].map((one) => one.innerText)";
        page.until(prefixes, json!(["/app/a/"])).await;
        page.click("Keys").await;
        look_at_odd_keys(&mut page, &server).await;
    });
}

async fn edit_and_delete(page: &mut Page, server: &Server) {
    let difference = "document.getElementById('difference').innerText";
    page.click("a/").await;
    page.click("one").await;
    page.until("location.hash", "#/keys?/app/a/one").await;
    page.click("Edit").await;
    page.value(&format!("{EDITOR} = 'x\\nz'")).await;
    page.click("Save…").await;
    page.until(difference, "  x\n- y\n+ z\n").await;
    // Somebody else is faster.
    server.ctl().ok("put /app/a/one w");
    page.click("Change").await;
    page.until(&shows("notice", "Nothing was written"), true).await;
    assert_eq!(page.value(EDITOR).await, "x\nz");
    page.click("Save…").await;
    page.until(difference, "- w\n+ x\n+ z\n").await;
    page.click("Change").await;
    page.until("document.querySelectorAll('details').length", 3).await;
    assert_eq!(read(server, "/app/a/one"), "x\nz");

    // By keyboard: the dialog has the focus, and its first button cancels.
    page.click("Delete…").await;
    page.until("document.getElementById('confirm').open", true).await;
    page.press("Tab").await;
    page.press("Enter").await;
    page.until(&shows("key", "does not exist"), true).await;
    assert_eq!(read(server, "/app/a/one"), "");
}

async fn look_at_odd_keys(page: &mut Page, server: &Server) {
    let markup = "<img src=x onerror=\"document.title='run'\">";
    let lease = server.ctl().ok("lease grant 600");
    let lease = lease.split(' ').nth(1).expect("it names the id");
    server.ctl().ok(&["put", "--lease", lease, markup, markup]);
    let alike = ["ke\u{301}y", "key", "key ", "key\\x20", "key\u{200b}", "key\u{202e}", "kéy"];
    for key in alike {
        server.ctl().ok(&["put", key, r#"{"id":12345678901234567890,"2":[],"1":"}"}"#]);
    }
    page.value("document.getElementById('text').value = 'Y'").await;
    page.click("Search").await;
    let names = "[...document.querySelectorAll('#tree .name')].map((one) => one.textContent)";
    let shown =
        ["key", r"key\x20", r"key\\x20", r"key\u{200b}", r"key\u{202e}", r"ke\u{0301}y", "kéy"];
    page.until(names, json!(shown)).await;
    page.click(r"key\u{202e}").await;
    page.until(VALUE, "{\n  \"id\": 12345678901234567890,\n  \"2\": [],\n  \"1\": \"}\"\n}").await;
    page.click("Leases").await;
    page.click(markup).await;
    page.until(VALUE, markup).await;
    let title = format!("{} · etcd console", server.endpoint());
    assert_eq!(page.value("document.title").await, title, "markup stays text");
    page.click("List prefix").await;
    let places = "[...document.querySelectorAll('#tree .bar')].map((bar) => bar.offsetLeft)";
    page.until(&format!("[{places}.length > 9, new Set({places}).size]"), json!([true, 1])).await;
}
