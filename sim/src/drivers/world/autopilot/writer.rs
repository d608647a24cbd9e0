//! A client that puts new keys through one machine, whichever cluster that belongs to, and the invariant `auth`.

use crate::clients::grpc::{Connection, bounded};
use crate::drivers::world::net::{NEIGHBOUR, WorldNet};
use crate::judge::availability::{CallKind, CallRecord};
use crate::judge::invariants::autopilot::{Ledger, Write};
use crate::machine::member::name;
use crate::machine::random::Random;
use crate::run::Violation;
use bytes::Bytes;
use http::Uri;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use std::cell::RefCell;
use std::rc::Rc;
use tonic::Code;
use tonic::metadata::AsciiMetadataValue;

pub(super) const ROOT_PASSWORD: &str = "secret";

/// Writes without an end.
pub(super) async fn write(net: WorldNet, at: usize, ledger: Rc<RefCell<Ledger>>) {
    let (context, knobs) = (&net.context, &net.context.knobs);
    let mut random = Random::stream(knobs.seed, &format!("writer {at}"));
    let mut writer = KeyWriter::new(&net, at);
    for number in 0_u64.. {
        tokio::time::sleep(random.span(knobs.think)).await;
        let (key, began) = (Bytes::from(format!("{at}/{number}")), context.now.get());
        // Nobody expects service of a machine that a rollout adds or takes away.
        let is_endpoint = context.serving.borrow().contains(&at);
        let response = tokio::time::timeout(knobs.timeout, writer.put(&key)).await;
        let (response, ended) =
            (response.unwrap_or(Err(Code::DeadlineExceeded)), context.now.get());
        if is_endpoint {
            let (kind, code) = (CallKind::Write, response.err().unwrap_or(Code::Ok));
            let call = CallRecord { kind, member: Some(at), begun: began, ended, code };
            context.monitor.borrow_mut().on_call(call);
        }
        let Ok(header) = response else { continue };
        let write = Write { key, revision: header.revision, began, ended };
        if let Err(violation) = ledger.borrow_mut().on_acknowledgement(header.cluster_id, write) {
            context.record_violation(violation);
        }
    }
}

/// Keeps giving the neighbour, whichever it is, the key by which its states are known.
pub(super) async fn mark_neighbour(net: WorldNet) {
    let (knobs, key) = (&net.context.knobs, Bytes::from(NEIGHBOUR));
    let mut writer = KeyWriter::new(&net, net.context.neighbour_host());
    loop {
        // Some neighbours never serve.
        let _ = tokio::time::timeout(knobs.timeout, writer.put(&key)).await;
        tokio::time::sleep(knobs.election_timeout()).await;
    }
}

pub(in crate::drivers::world) struct KeyWriter<'a> {
    net: &'a WorldNet,
    host: usize,
    connection: Option<Connection>,
    token: Option<AsciiMetadataValue>,
}

impl KeyWriter<'_> {
    pub(in crate::drivers::world) fn new(net: &WorldNet, host: usize) -> KeyWriter<'_> {
        KeyWriter { net, host, connection: None, token: None }
    }

    pub(in crate::drivers::world) async fn put(
        &mut self,
        key: &Bytes,
    ) -> Result<pb::ResponseHeader, Code> {
        if !self.connection.as_ref().is_some_and(Connection::is_open) {
            // A token is only good for the cluster that has issued it.
            self.token = None;
            self.connection = Connection::open(self.net, self.host).await.ok();
        }
        let (connection, knobs) =
            (self.connection.clone().ok_or(Code::Unavailable)?, &self.net.context.knobs);
        let mut request =
            bounded(pb::PutRequest { key: key.clone(), ..Default::default() }, knobs.timeout);
        if knobs.auth > 0 {
            if self.token.is_none() {
                self.read_anonymously(connection.clone(), key).await;
                self.token = log_in(connection.clone()).await;
            }
            request.metadata_mut().insert("token", self.token.clone().ok_or(Code::Unavailable)?);
        }
        let response = KvClient::with_origin(connection, origin()).put(request).await;
        self.token
            .take_if(|_| response.as_ref().is_err_and(|it| it.code() == Code::Unauthenticated));
        // A learner's refusal must not count as an answer: nothing is wrong with the request.
        let response = response.map_err(|_| Code::Unavailable)?;
        Ok(response.into_inner().header.expect("a response has a header"))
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

pub(in crate::drivers::world) fn origin() -> Uri {
    Uri::from_static("http://keel")
}
