//! Calls in JSON, as scripts make them with curl: both servers respond the same.

use crate::with_pair;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

/// Paths and request bodies. Keys are `a` (YQ==), `b` (Yg==) and `z` (eg==).
const ASKED: [(&str, &str); 43] = [
    ("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("/v3/kv/put", r#"{"key":"Yg==","value":"Mg==","prev_kv":true}"#),
    ("/v3/kv/put", r#"{"key":"Yg","value":"_-8","prevKv":true,"nothing":[{"known":1}]}"#),
    ("/v3/kv/range", r#"{"key":"YQ==","range_end":"eg=="}"#),
    ("/v3/kv/range", r#"{"key":"YQ==","rangeEnd":"eg==","limit":"1","sort_order":"DESCEND"}"#),
    ("/v3/kv/range", r#"{"key":"YQ==","range_end":"eg==","limit":1,"sort_order":2}"#),
    ("/v3/kv/range", r#"{"key":"eg=="}"#),
    ("/v3beta/kv/range", r#"{"key":"YQ=="} and more"#),
    ("/v3/kv/range", "{}"),
    ("/v3/kv/range", ""),
    ("/v3/kv/range", r#"{"key":"YQ==","revision":"99"}"#),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"VERSION","key":"YQ==","version":"1"}],
            "success":[{"request_put":{"key":"dA==","value":"dA=="}},
                       {"requestRange":{"key":"YQ=="}}]}"#,
    ),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"target":"VERSION","key":"YQ==","version":0,"result":"EQUAL"}],
            "failure":[{"request_delete_range":{"key":"dA==","prev_kv":true}}]}"#,
    ),
    ("/v3/kv/deleterange", r#"{"key":"Yg==","prev_kv":true}"#),
    ("/v3/kv/compaction", r#"{"revision":"3"}"#),
    ("/v3/kv/compaction", r#"{"revision":"3"}"#),
    ("/v3/kv/range", r#"{"key":"YQ==","revision":"2"}"#),
    ("/v3/lease/grant", r#"{"TTL":"100","ID":"77"}"#),
    ("/v3/lease/grant", r#"{"TTL":"100","ID":"77"}"#),
    ("/v3/lease/leases", "{}"),
    ("/v3/lease/keepalive", r#"{"ID":"77"}"#),
    ("/v3/lease/keepalive", r#"{"ID":"77"} {"ID":"78"}"#),
    ("/v3/lease/keepalive", "nonsense"),
    ("/v3/lease/keepalive", r#"{"ID":"77"} nonsense {"ID":"78"}"#),
    ("/v3/lease/revoke", r#"{"ID":"77"}"#),
    ("/v3/kv/lease/revoke", r#"{"ID":"77"}"#),
    ("/v3/kv/lease/timetolive", r#"{"ID":"77"}"#),
    ("/v3/maintenance/alarm", r#"{"action":"GET"}"#),
    ("/v3/maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#),
    ("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#),
    ("/v3/maintenance/hashkv", "{}"),
    ("/v3/maintenance/defragment", "{}"),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"5"}"#),
    ("/v3/maintenance/downgrade", r#"{"action":"VALIDATE","version":"3.6.0"}"#),
    ("/v3/election/leader", r#"{"name":"ZQ=="}"#),
    ("/v3/election/resign", "{}"),
    ("/v3/lock/unlock", r#"{"key":"bA=="}"#),
    ("/v3/kv/range/", "{}"),
    ("/v3/nothing", "{}"),
    ("/v3/", "{}"),
    ("/v4/kv/range", "{}"),
    ("/version", "{}"),
];

/// Forms of a range request that a parser may accept or not; each server has its own messages for
/// them.
const FORMS: [&str; 41] = [
    r#"{"key":"#,
    r#"{"key":"?"}"#,
    r#"{"key":5}"#,
    "[]",
    "null",
    r#"{"sort_order":"SIDEWAYS"}"#,
    r#"{"key":"YQ==","sort_order":"SIDEWAYS"}"#,
    r#"{"key":"YQ==","sort_order":"2"}"#,
    r#"{"key":"YQ==","sort_order":2.0}"#,
    r#"{"key":"YQ==","sort_order":7}"#,
    r#"{"key":"YQ==","limit":1,"limit":1}"#,
    r#"{"key":"YQ==","limit":null,"limit":1}"#,
    r#"{"key":"YQ==","limit":null}"#,
    r#"{"key":"YQ==","nothing":1,"nothing":1}"#,
    r#"{"key":"YQ==","range_end":"eg==","rangeEnd":"eg=="}"#,
    r#"{"key":"YQ==","limit":1.0}"#,
    r#"{"key":"YQ==","limit":1.5}"#,
    r#"{"key":"YQ==","limit":"1e1"}"#,
    r#"{"key":"YQ==","limit":"+1"}"#,
    r#"{"key":"YQ==","limit":"01"}"#,
    r#"{"key":"YQ==","limit":" 1"}"#,
    r#"{"key":"YQ==","limit":""}"#,
    r#"{"key":"YQ==","limit":true}"#,
    r#"{"key":"YQ==","limit":9223372036854775807}"#,
    r#"{"key":"YQ==","limit":9223372036854775808}"#,
    r#"{"key":"YQ==","limit":1e30}"#,
    r#"{"key":"YQ==","serializable":"true"}"#,
    r#"{"key":"YQ==","serializable":1}"#,
    r#"{"Key":"YQ=="}"#,
    r#"{"key":["YQ=="]}"#,
    r#"{"key":"YQ="}"#,
    r#"{"key":"YR=="}"#,
    r#"{"key":"YWJj\n"}"#,
    r#"{"key":"YQ==\n"}"#,
    r#"{"key":"/-8="}"#,
    r#"{"key":"YQ==",}"#,
    r#"{'key':'YQ=='}"#,
    r#"{"key":"YQ=="}}"#,
    "\u{feff}{\"key\":\"YQ==\"}",
    " \n ",
    "5",
];

/// Requests other than a `POST` to a path that exists.
const PATHS: [&str; 9] = [
    "/v3/kv/put",
    "/v3/kv/nothing",
    "/v3/",
    "/v3",
    "//v3/kv/put",
    "/v3/./kv/put?a=b",
    "/v3beta//kv/put",
    "/v3/kv%2Fput",
    "/v3alpha/kv/put",
];

/// Creates the root user of a cluster, and opens streams that are rejected without authentication.
const JUDGED: [(&str, &str); 5] = [
    ("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#),
    ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
    ("/v3/auth/enable", "{}"),
    ("/v3/maintenance/snapshot", "{}"),
    ("/v3/lease/keepalive", r#"{"ID":"77"}"#),
];

/// The fields that differ between two clusters.
const THEIR_OWN: [&str; 3] = ["cluster_id", "member_id", "raft_term"];

#[test]
fn scripts_that_speak_json_get_etcds_answers() {
    with_pair(async |_, pair| {
        let both = [pair.ours.endpoint(), pair.theirs.endpoint()];
        let alike = |(path, body)| {
            let [ours, theirs] = both.map(|addr| read_response(&mut ask(addr, "POST", path, body)));
            assert_eq!(ours, theirs, "{path} {body}");
        };
        ASKED.into_iter().for_each(alike);
        compare_forms(both);
        compare_paths(both);
        let [ours, theirs] = both.map(watched);
        assert_eq!(ours, theirs, "a watch");
        JUDGED.into_iter().for_each(alike);
    });
}

fn compare_forms(both: [&str; 2]) {
    for body in FORMS {
        let [ours, theirs] = both.map(|addr| {
            let (head, values) = read_response(&mut ask(addr, "POST", "/v3/kv/range", body));
            (head, values.into_iter().map(|value| value["code"].clone()).collect::<Vec<_>>())
        });
        assert_eq!(ours, theirs, "{body}");
    }
    let alone = both.map(|addr| {
        let (head, values) =
            read_response(&mut ask(addr, "POST", "/v3/maintenance/snapshot", "[]"));
        (head, values[0]["code"].clone())
    });
    assert_eq!(alone[0], alone[1], "a stream that does not begin");
}

fn compare_paths(both: [&str; 2]) {
    for path in PATHS {
        for method in ["GET", "PUT", "OPTIONS", "POST"] {
            let [ours, theirs] = both.map(|addr| read_response(&mut ask(addr, method, path, "{}")));
            assert_eq!(ours, theirs, "{method} {path}");
        }
    }
}

/// The responses of a watch: its creation, and the event of a put.
fn watched(addr: &str) -> Vec<Value> {
    let mut watch = ask(addr, "POST", "/v3/watch", r#"{"create_request":{"key":"dw=="}}"#);
    head(&mut watch);
    let mut next = || {
        let mut line = String::new();
        watch.read_line(&mut line).expect("the watch goes on");
        value(&line)
    };
    let created = next();
    read_response(&mut ask(addr, "POST", "/v3/kv/put", r#"{"key":"dw==","value":"eA=="}"#));
    vec![created, next()]
}

fn ask(addr: &str, method: &str, path: &str, body: &str) -> BufReader<TcpStream> {
    let mut socket = TcpStream::connect(addr).expect("the server accepts connections");
    let len = body.len();
    // In one piece: on some paths both servers respond without reading the body. If it arrived
    // after they have closed the connection, that would be reset, and the response lost.
    let request =
        format!("{method} {path} HTTP/1.0\r\nHost: a\r\nContent-Length: {len}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).expect("the server takes the request");
    BufReader::new(socket)
}

/// The status, and the headers that describe the response.
fn head(answer: &mut BufReader<TcpStream>) -> Vec<String> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        answer.read_line(&mut line).expect("the response has a head");
        let line = line.trim_end().to_ascii_lowercase();
        if line.is_empty() {
            lines[1..].sort();
            return lines;
        }
        let says = ["content-type", "grpc-", "access-control-", "location", "www-authenticate"];
        if lines.is_empty() || says.iter().any(|name| line.starts_with(name)) {
            lines.push(line);
        }
    }
}

/// The head of a response, and the values in its body.
fn read_response(answer: &mut BufReader<TcpStream>) -> (Vec<String>, Vec<Value>) {
    let head = head(answer);
    let mut body = String::new();
    answer.read_to_string(&mut body).expect("the server responds and closes the connection");
    (head, body.lines().map(value).collect())
}

/// A value without the fields that differ between clusters; text that is no JSON stays as it is.
fn value(line: &str) -> Value {
    let mut value = serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    hide(&mut value);
    value
}

fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !THEIR_OWN.contains(&name.as_str()));
            fields.values_mut().for_each(hide);
        }
        Value::Array(values) => values.iter_mut().for_each(hide),
        _ => {}
    }
}
