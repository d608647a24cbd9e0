//! Runs a transcript on a new server: compares the responses, or records them.

use super::aliases::Aliases;
use super::client::{Client, Stream};
use super::encode::encode;
use super::file::Transcript;
use super::render::render;
use super::schema::Schema;
use super::snapshot::describe;
use crate::calls::Rpc;
use crate::server::Server;
use crate::{block_on, ours};
use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message as _;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

/// Timeout of a response. All are due earlier; it is only reached if a server fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The error after that timeout, which ends the transcript.
const NOTHING: &str = "nothing came";

/// Maximum number of failures that are printed.
const SHOWN_MAX: usize = 12;

/// The server to run, and whether its responses are recorded.
///
/// `RECORD=<binary>` rewrites the files with that server's responses, `AGAINST=<binary>` compares
/// it with the files; without either, keel's server is compared.
fn server() -> (PathBuf, bool) {
    match (std::env::var_os("RECORD"), std::env::var_os("AGAINST")) {
        (Some(binary), _) => (binary.into(), true),
        (None, Some(binary)) => (binary.into(), false),
        (None, None) => (ours(), false),
    }
}

/// Runs the transcript with this name; fails if a response differs. keel's server gets these flags,
/// and `connect` returns the address for clients, with what has to live until the end.
pub fn play<K>(name: &str, ours_with: &[&str], connect: impl FnOnce(&Server) -> (String, K)) {
    let path = &super::path(&format!("{name}.txt"));
    let (binary, record) = server();
    let mut transcript = Transcript::read(path);
    assert!(!transcript.blocks.is_empty(), "{} holds no exchange", path.display());
    let mut flags = transcript.flags();
    if binary == ours() {
        flags.extend(ours_with);
    }
    let server = Server::start_with(&binary, &flags);
    // A member serves before its cluster has a version, which a snapshot contains.
    server.wait_for_version();
    let (endpoint, _kept) = connect(&server);
    let differences = block_on(async {
        let mut player = Player::new(&endpoint).await;
        player.play(&mut transcript, path, record, binary == ours()).await
    });
    if record && differences.is_empty() {
        transcript.write();
    }
    let shown = differences.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>();
    let count = differences.len();
    assert!(count == 0, "{count} exchanges differ\n\n{}", shown.join("\n"));
}

struct Player {
    schema: Schema,
    aliases: Aliases,
    client: Client,
    /// Open streams by name, each with the types of its requests and responses.
    streams: BTreeMap<String, (Stream, String, String)>,
}

impl Player {
    async fn new(endpoint: &str) -> Player {
        Player {
            schema: Schema::of_etcd(),
            aliases: Aliases::default(),
            client: Client::connect(endpoint).await,
            streams: BTreeMap::new(),
        }
    }

    /// Runs all blocks; returns the differences.
    async fn play(
        &mut self,
        transcript: &mut Transcript,
        path: &Path,
        record: bool,
        is_ours: bool,
    ) -> Vec<String> {
        let mut differences = Vec::new();
        for block in &mut transcript.blocks {
            let mut responses = Vec::new();
            for action in block.actions() {
                let at = format!("{}:{}: {action}", path.display(), block.line);
                let lines = self.act(&action).await;
                responses.extend(lines.unwrap_or_else(|why| panic!("{at}\n{why}")));
            }
            let silent = responses.iter().any(|line| line.ends_with(NOTHING));
            if record {
                block.responses = Some(responses);
            } else if block.expected(is_ours) != Some(&responses) {
                let due = block.expected(is_ours).cloned().unwrap_or_default();
                let (actions, due) = (block.actions().join("\n"), due.join("\n  "));
                let came = responses.join("\n  ");
                let at = format!("{}:{}", path.display(), block.line);
                differences.push(format!("{at}\n{actions}\n due:\n  {due}\n came:\n  {came}\n"));
            }
            if silent {
                differences.push(String::from("given up: an answer is missing"));
                break;
            }
        }
        differences
    }

    /// Runs one action; returns its output. An error is a mistake in the transcript.
    async fn act(&mut self, action: &str) -> Result<Vec<String>, String> {
        let (verb, rest) = action.split_once(' ').unwrap_or((action, ""));
        let (name, rest_of_name) = rest.split_once(' ').unwrap_or((rest, ""));
        match verb {
            "begin" => self.begin(name, rest_of_name),
            "drop" => {
                let dropped = self.streams.remove(name);
                dropped.map(|_| Vec::new()).ok_or(format!("no call '{name}'"))
            }
            "open" => self.open(name, rest_of_name),
            "send" => self.send(name, rest_of_name),
            "recv" => self.recv(name, count(rest_of_name)?).await,
            "events" => self.events(name, count(rest_of_name)?).await,
            "hush" => self.hush(name).map(|()| Vec::new()),
            "end" => self.end(name).await,
            "snapshot" => self.snapshot().await,
            "user" => self.log_in(name, rest_of_name).await,
            method => self.call(method, rest).await,
        }
    }

    /// Makes a call; returns all its responses.
    async fn call(&mut self, method: &str, fields: &str) -> Result<Vec<String>, String> {
        let found = self.schema.methods.get(method).cloned();
        let found = found.ok_or(format!("no method '{method}'"))?;
        let request = encode(&self.schema, &self.aliases, &found.request, fields)?;
        if found.streams {
            self.open(method, method)?;
            self.send(method, fields)?;
            return self.end(method).await;
        }
        match timeout(TIMEOUT, self.client.unary(&found.path, request)).await {
            Ok(Ok(answer)) => {
                let lines = render(&self.schema, &mut self.aliases, &found.response, &answer)?;
                Ok(if lines.is_empty() { vec![String::from("empty")] } else { lines })
            }
            Ok(Err(status)) => Ok(vec![error(&status)]),
            Err(_) => Ok(vec![String::from(NOTHING)]),
        }
    }

    fn begin(&mut self, name: &str, call: &str) -> Result<Vec<String>, String> {
        let (method, fields) = call.split_once(' ').unwrap_or((call, ""));
        self.open(name, method)?;
        self.send(name, fields)?;
        let (stream, _, _) = self.streams.get_mut(name).ok_or("it was just begun")?;
        stream.up = None;
        Ok(Vec::new())
    }

    fn open(&mut self, name: &str, method: &str) -> Result<Vec<String>, String> {
        let found = self.schema.methods.get(method).cloned();
        let found = found.ok_or(format!("no method '{method}'"))?;
        let stream = self.client.open(&found.path);
        self.streams.insert(String::from(name), (stream, found.request, found.response));
        Ok(Vec::new())
    }

    fn send(&mut self, name: &str, fields: &str) -> Result<Vec<String>, String> {
        let (stream, request, _) = self.streams.get(name).ok_or(format!("no stream '{name}'"))?;
        let message = encode(&self.schema, &self.aliases, request, fields)?;
        let up = stream.up.as_ref().ok_or("the stream has ended")?;
        // A stream that the server has ended accepts no message; its next response shows why.
        let _ = up.send(Bytes::from(message));
        Ok(Vec::new())
    }

    async fn recv(&mut self, name: &str, count: usize) -> Result<Vec<String>, String> {
        let mut lines = Vec::new();
        for _ in 0..count {
            match self.message(name).await? {
                Received::Message(fields) => lines.extend(indented(name, fields)),
                Received::End(line) => {
                    lines.push(format!("{name}: {line}"));
                    break;
                }
            }
        }
        Ok(lines)
    }

    /// Collects watch events over several messages. The server chooses how to spread them over
    /// messages and in which order watches come; the order within a watch is fixed.
    async fn events(&mut self, name: &str, count: usize) -> Result<Vec<String>, String> {
        let mut events: Vec<(String, String)> = Vec::new();
        let mut others = Vec::new();
        while events.len() < count {
            let fields = match self.message(name).await? {
                Received::Message(fields) => fields,
                Received::End(line) => {
                    others.push(format!("{name}: {line}"));
                    break;
                }
            };
            let id = fields.iter().find_map(|field| field.strip_prefix("watch_id: "));
            let id = String::from(id.unwrap_or("0"));
            let before = events.len();
            let of_events = fields.iter().filter(|field| field.starts_with("events "));
            events.extend(of_events.map(|event| (id.clone(), event.clone())));
            if events.len() == before {
                others.extend(indented(name, fields));
            }
        }
        events.sort_by(|(one, _), (other, _)| one.cmp(other));
        let lines = events.into_iter().map(|(id, event)| format!("{name}: {id} {event}"));
        Ok(lines.chain(others).collect())
    }

    /// Closes the client's side of a stream.
    fn hush(&mut self, name: &str) -> Result<(), String> {
        let stream = self.streams.get_mut(name).ok_or(format!("no stream '{name}'"))?;
        stream.0.up = None;
        Ok(())
    }

    /// Closes the client's side of a stream, and receives the rest.
    async fn end(&mut self, name: &str) -> Result<Vec<String>, String> {
        self.hush(name)?;
        let lines = self.recv(name, usize::MAX).await?;
        self.streams.remove(name);
        Ok(lines)
    }

    /// Logs in as a user for further calls, or logs out.
    async fn log_in(&mut self, name: &str, password: &str) -> Result<Vec<String>, String> {
        self.client.set_token(None);
        if name.is_empty() {
            return Ok(Vec::new());
        }
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let path = pb::AuthenticateRequest::PATH;
        match self.client.unary(path, request.encode_to_vec()).await {
            Ok(answer) => {
                let answer = pb::AuthenticateResponse::decode(answer);
                self.client.set_token(Some(&answer.map_err(|why| why.to_string())?.token));
                Ok(Vec::new())
            }
            Err(status) => Ok(vec![error(&status)]),
        }
    }

    async fn snapshot(&mut self) -> Result<Vec<String>, String> {
        let mut stream = self.client.open(pb::SnapshotRequest::PATH);
        if let Some(up) = stream.up.take() {
            // A request without fields. If the stream was rejected already, the reason appears
            // below.
            let _ = up.send(Bytes::new());
        }
        let mut messages = Vec::new();
        loop {
            match timeout(TIMEOUT, stream.down.recv()).await {
                Ok(Some(Ok(message))) => messages.push(message),
                Ok(Some(Err(status))) => return Ok(vec![error(&status)]),
                Ok(None) => return describe(&self.schema, &mut self.aliases, &messages),
                Err(_) => return Ok(vec![String::from(NOTHING)]),
            }
        }
    }

    async fn message(&mut self, name: &str) -> Result<Received, String> {
        let stream = self.streams.get_mut(name).ok_or(format!("no stream '{name}'"))?;
        let (stream, _, response) = stream;
        Ok(match timeout(TIMEOUT, stream.down.recv()).await {
            Ok(Some(Ok(message))) => {
                Received::Message(render(&self.schema, &mut self.aliases, response, &message)?)
            }
            Ok(Some(Err(status))) => Received::End(error(&status)),
            Ok(None) => Received::End(String::from("end")),
            Err(_) => Received::End(String::from(NOTHING)),
        })
    }
}

/// What came on a stream.
enum Received {
    /// A message, as lines for its fields.
    Message(Vec<String>),
    /// Why there is no message.
    End(String),
}

fn indented(name: &str, fields: Vec<String>) -> Vec<String> {
    let fields = fields.into_iter().map(|field| format!("  {field}"));
    std::iter::once(format!("{name}:")).chain(fields).collect()
}

fn error(status: &Status) -> String {
    format!("error {:?}: {}", status.code(), status.message())
}

fn count(word: &str) -> Result<usize, String> {
    if word.is_empty() {
        return Ok(1);
    }
    word.parse().map_err(|_| format!("'{word}' is no count"))
}
