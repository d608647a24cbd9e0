//! A client that puts new keys through one machine, whichever cluster that belongs to, and the invariant `auth`.

use crate::clients::client_model::interval;
use crate::clients::grpc::{Connection, Testbed, bounded, call_on_schedule, origin};
use crate::drivers::world::net::{NEIGHBOUR, WorldNet};
use crate::judge::availability::CallKind;
use crate::judge::invariants::autopilot::{Ledger, Write};
use crate::machine::member::name;
use crate::machine::random::Random;
use crate::run::Violation;
use bytes::Bytes;
use keel_core::Instant;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::Mutex;
use tonic::Code;
use tonic::metadata::AsciiMetadataValue;

pub(super) const ROOT_PASSWORD: &str = "secret";

/// Writes on a schedule during the run, and then one key after the other, without an end.
pub(super) async fn write(net: WorldNet, at: usize, ledger: Rc<RefCell<Ledger>>) {
    let (knobs, writer) = (&net.context.knobs, Rc::new(KeyWriter::new(&net, at)));
    let mut numbers = 0_u64..;
    let mut put = |due| {
        let key = Bytes::from(format!("{at}/{}", numbers.next().expect("numbers do not end")));
        put_and_record(Rc::clone(&writer), key, due, Rc::clone(&ledger))
    };
    call_on_schedule(&net, Random::stream(knobs.seed, &format!("schedule {at}")), &mut put).await;
    let mut random = Random::stream(knobs.seed, &format!("writer {at}"));
    loop {
        tokio::time::sleep(interval(knobs, &mut random)).await;
        put(net.context.now.get()).await;
    }
}

async fn put_and_record(
    writer: Rc<KeyWriter>,
    key: Bytes,
    due: Instant,
    ledger: Rc<RefCell<Ledger>>,
) {
    let (context, at) = (&writer.net.context, writer.host);
    // Nobody expects service of a machine that a rollout adds or takes away.
    let is_endpoint = context.serving.borrow().contains(&at);
    let call = is_endpoint.then(|| context.monitor.borrow_mut().begin_call(CallKind::Write, due));
    let began = context.now.get();
    let response = tokio::time::timeout(context.knobs.timeout, writer.put(&key)).await;
    let (response, ended) = (response.unwrap_or(Err(Code::DeadlineExceeded)), context.now.get());
    if let Some(call) = call {
        context.monitor.borrow_mut().end_call(
            call,
            Some(at),
            ended,
            response.err().unwrap_or(Code::Ok),
        );
    }
    // Without pings, a connection to an address that its machine has left outlasts the judge's patience.
    let is_after_run = due >= Instant(0).after(context.knobs.run);
    if is_after_run && response == Err(Code::DeadlineExceeded) && writer.net.keepalive().is_none() {
        writer.login.lock().await.connection = None;
    }
    let Ok(header) = response else { return };
    let write = Write { key, revision: header.revision, began, ended };
    if let Err(violation) = ledger.borrow_mut().on_acknowledgement(header.cluster_id, write) {
        context.record_violation(violation);
    }
}

/// Keeps giving the neighbour, whichever it is, the key by which its states are known.
pub(super) async fn mark_neighbour(net: WorldNet) {
    let (knobs, key) = (&net.context.knobs, Bytes::from(NEIGHBOUR));
    let writer = KeyWriter::new(&net, net.context.neighbour_host());
    loop {
        // Some neighbours never serve.
        let _ = tokio::time::timeout(knobs.timeout, writer.put(&key)).await;
        tokio::time::sleep(knobs.election_timeout()).await;
    }
}

pub(in crate::drivers::world) struct KeyWriter {
    net: WorldNet,
    host: usize,
    /// Puts that find none wait for one attempt to connect and to log in.
    login: Mutex<Login>,
}

#[derive(Default)]
struct Login {
    connection: Option<Connection>,
    token: Option<AsciiMetadataValue>,
}

impl KeyWriter {
    pub(in crate::drivers::world) fn new(net: &WorldNet, host: usize) -> KeyWriter {
        KeyWriter { net: net.clone(), host, login: Mutex::default() }
    }

    pub(in crate::drivers::world) async fn put(
        &self,
        key: &Bytes,
    ) -> Result<pb::ResponseHeader, Code> {
        let (connection, token) = self.connect(key).await.ok_or(Code::Unavailable)?;
        let put = pb::PutRequest { key: key.clone(), ..Default::default() };
        let mut request = bounded(put, self.net.context.knobs.timeout);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        let response = KvClient::with_origin(connection, origin()).put(request).await;
        if response.as_ref().is_err_and(|it| it.code() == Code::Unauthenticated) {
            self.login.lock().await.token = None;
        }
        // A learner's refusal must not count as an answer: nothing is wrong with the request.
        let response = response.map_err(|_| Code::Unavailable)?;
        Ok(response.into_inner().header.expect("a response has a header"))
    }

    /// A connection, with a token if the members ask for one.
    async fn connect(&self, key: &Bytes) -> Option<(Connection, Option<AsciiMetadataValue>)> {
        let (context, began) = (&self.net.context, self.net.context.now.get());
        let mut login = self.login.lock().await;
        if !login.connection.as_ref().is_some_and(Connection::is_open) {
            // Its timeout would end the attempt, and then that of each put behind it: none would ever connect.
            let waited = context.now.get().since(began);
            if !waited.is_zero() && waited + context.knobs.tick > context.knobs.timeout {
                return None;
            }
            // A token is only good for the cluster that has issued it.
            login.token = None;
            login.connection = Connection::open(&self.net, self.host).await.ok();
        }
        let connection = login.connection.clone()?;
        if self.net.context.knobs.auth > 0 && login.token.is_none() {
            self.read_anonymously(connection.clone(), key).await;
            login.token = Some(log_in(connection.clone()).await?);
        }
        Some((connection, login.token.clone()))
    }

    /// A serializable read needs no leader, so it is the first call that a member could serve.
    async fn read_anonymously(&self, connection: Connection, key: &Bytes) {
        let request =
            pb::RangeRequest { key: key.clone(), serializable: true, ..Default::default() };
        if KvClient::with_origin(connection, origin()).range(request).await.is_ok() {
            let what = format!("{} serves a client without a user", name(self.host));
            self.net.context.record_violation(Violation::new("auth", what));
        }
    }
}

async fn log_in(connection: Connection) -> Option<AsciiMetadataValue> {
    let request = pb::AuthenticateRequest { name: "root".into(), password: ROOT_PASSWORD.into() };
    let response = AuthClient::with_origin(connection, origin()).authenticate(request).await;
    response.ok()?.into_inner().token.parse().ok()
}
