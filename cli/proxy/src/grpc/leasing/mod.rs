//! `--experimental-leasing-prefix`: linearizable reads of a key without the cluster.
//!
//! A proxy *owns* a key while the cluster has its *leasing key*: the prefix and the key, attached to the
//! proxy's lease. A write is a transaction that succeeds only if none of its keys has an owner. Otherwise
//! the writer sets their leasing keys to `REVOKE`, and waits until the owners have deleted them. An owner
//! forgets a value before it deletes the leasing key, and before its lease can expire. So what it
//! remembers is the newest value.
//!
//! The proxy's own writes take the same way, so one that the cluster applies late cannot outdate a value.
//! etcd's proxy and its Go package `leasing` use the same keys and values.

mod owned;
mod requests;

pub(super) use requests::writes;

use super::connection::Pool;
use super::message::{FramedMessages, framed, read, streaming_body};
use super::namespace::Namespace;
use super::session::{RETRY_DELAY, Session};
use super::upstream::Upstream;
use bytes::Bytes;
use keel_host::Logger;
use keel_tools::redirects::is_redirected_stream;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use keel_wire::messages::pb::mvccpb::event::EventType;
use owned::{Attempt, OwnedKeys};
use pb::request_op::Request;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use prost::Message;
use requests::REVOKE;
use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// The TTL of a proxy's lease in seconds, as in etcd: how long it answers without the cluster, and how
/// long writers wait for a proxy that has died.
const TTL: i64 = 60;

/// The keys that this proxy owns, and the protocol for them. All keys are those that clients see.
pub(super) struct Leasing {
    upstream: Rc<Upstream>,
    namespace: Namespace,
    /// Makes leasing keys of keys.
    prefix: Namespace,
    session: RefCell<Option<Rc<Session>>>,
    owned: RefCell<OwnedKeys>,
}

impl Leasing {
    pub(super) fn new(upstream: Rc<Upstream>, namespace: Namespace, prefix: &str) -> Leasing {
        let (session, owned) = Default::default();
        Leasing { upstream, namespace, prefix: Namespace::new(prefix), session, owned }
    }

    /// Answers a read of one key from memory, or tries to become the key's owner with it. `None` if it is
    /// an ordinary read for the cluster.
    ///
    /// # Errors
    ///
    /// The cluster does not respond.
    pub(super) async fn read(
        &self,
        headers: &HeaderMap,
        request: &pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        let session = self.session.borrow().clone().filter(|session| session.is_alive());
        let Some(session) = session.filter(|_| requests::reads_newest_of_one_key(request)) else {
            return Ok(None);
        };
        let known = self.owned.borrow().get(&request.key).cloned();
        let whole = match known {
            Some(whole) => Some(whole),
            None if request.serializable => None,
            None => self.acquire(headers, &request.key, session.lease).await?,
        };
        Ok(whole.map(|whole| requests::narrowed(whole, request)))
    }

    async fn acquire(
        &self,
        headers: &HeaderMap,
        key: &Bytes,
        lease: i64,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        let Some(attempt) = Attempt::begin(&self.owned, key, Instant::now()) else {
            return Ok(None);
        };
        let done = match self.txn(headers, requests::acquire(&self.prefix, key, lease)?).await {
            Ok(done) => done,
            Err(status) if status.code() == tonic::Code::Unavailable => return Err(status),
            // A full store, for one, takes no leasing key and still answers reads.
            Err(_) => return Ok(None),
        };
        let succeeded = done.succeeded;
        let mut ranges = requests::ranges(done);
        let whole = ranges.next().ok_or_else(|| Status::internal("the key was not read"))?;
        if succeeded {
            attempt.succeed(whole.clone());
        }
        // An attempt whose client went away has left it; a later read gets the key.
        if let Some(left) = ranges.flat_map(|range| range.kvs).find(|kv| kv.lease == lease) {
            self.release(&left).await?;
        }
        Ok(Some(whole))
    }

    /// Executes a put, a deletion or a transaction as soon as none of its keys has an owner. Returns its
    /// encoded response.
    ///
    /// # Errors
    ///
    /// The error of the cluster, or it does not respond.
    pub(super) async fn write(&self, headers: &HeaderMap, write: Request) -> Result<Bytes, Status> {
        let guarded = requests::guarded(&self.prefix, write)?;
        loop {
            let done = self.txn(headers, guarded.clone()).await?;
            if done.succeeded {
                return encode_inner_response(done);
            }
            let leasing_keys: Vec<KeyValue> =
                requests::ranges(done).flat_map(|range| range.kvs).collect();
            match self.revoke(headers, &leasing_keys).await {
                Err(status) if is_redirected_stream(&status) => sleep(RETRY_DELAY).await,
                revoked => revoked?,
            }
        }
    }

    /// Asks the owners of leasing keys to delete them, and waits until they have.
    async fn revoke(&self, headers: &HeaderMap, leasing_keys: &[KeyValue]) -> Result<(), Status> {
        let mut asked = Vec::new();
        for leasing_key in leasing_keys {
            if self.is_ours(leasing_key) {
                self.release(leasing_key).await?;
                continue;
            }
            let done = self.txn(headers, requests::revoke(leasing_key)).await?;
            if done.succeeded {
                asked.push((leasing_key.key.clone(), done.header.unwrap_or_default().revision));
            }
        }
        for (key, revision) in asked {
            let mut watch = self.watch(headers, key, Bytes::new(), revision + 1).await?;
            // After a compaction the writer's next attempt finds out.
            while watch.next().await?.is_some_and(|changes| changes.iter().all(|(put, _)| *put)) {}
        }
        Ok(())
    }

    fn is_ours(&self, leasing_key: &KeyValue) -> bool {
        self.session.borrow().as_ref().is_some_and(|session| session.lease == leasing_key.lease)
    }

    /// Forgets a key's value, then deletes its leasing key.
    async fn release(&self, leasing_key: &KeyValue) -> Result<(), Status> {
        self.give_way(leasing_key);
        self.txn(&HeaderMap::new(), requests::release(leasing_key)).await.map(drop)
    }

    fn give_way(&self, leasing_key: &KeyValue) {
        let mut key = leasing_key.key.clone();
        self.prefix.leave(&mut key);
        self.owned.borrow_mut().give_way(&key, Instant::now());
    }

    /// Has a session, and gives up the keys that writers ask for, for as long as it is polled.
    pub(super) async fn run(&self, logger: &Logger) {
        loop {
            match Session::begin(&self.upstream, TTL).await {
                Ok(session) => {
                    self.serve(Rc::new(session), logger).await;
                    logger.warn("the leasing session has expired; reads go to the cluster", &[]);
                }
                Err(status) => {
                    let fields = [("error", status.message().into())];
                    logger.warn("failed to create a leasing session", &fields);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn serve(&self, session: Rc<Session>, logger: &Logger) {
        self.session.replace(Some(Rc::clone(&session)));
        logger.info("began a leasing session", &[]);
        let revocations = async {
            loop {
                let Err(_broken) = self.follow_revocations().await;
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            () = session.keep_alive() => {}
            () = revocations => {}
        }
        self.session.take();
        self.owned.borrow_mut().clear();
    }

    /// Reads all leasing keys, then follows their changes until the connection breaks.
    async fn follow_revocations(&self) -> Result<Infallible, Status> {
        let headers = HeaderMap::new();
        let (mut key, mut end) = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
        self.prefix.enter(&mut key, &mut end)?;
        let all = self.txn(&headers, requests::list(key.clone(), end.clone())).await?;
        let revision = all.header.unwrap_or_default().revision;
        let all: Vec<KeyValue> = requests::ranges(all).flat_map(|range| range.kvs).collect();
        let ours = all.iter().filter(|kv| self.is_ours(kv)).map(|kv| kv.key.clone());
        let ours = ours.filter_map(|mut key| self.prefix.leave(&mut key).then_some(key));
        self.owned.borrow_mut().keep_only(&ours.collect(), revision);
        let mut watch = self.watch(&headers, key, end, revision + 1).await?;
        let mut changes: Vec<_> = all.into_iter().map(|kv| (true, kv)).collect();
        loop {
            for (put, kv) in changes {
                if put && kv.value == REVOKE && self.is_ours(&kv) {
                    self.release(&kv).await?;
                } else if !put || kv.value == REVOKE {
                    self.give_way(&kv);
                }
            }
            changes = watch.next().await?.ok_or_else(|| Status::unavailable("compacted"))?;
        }
    }

    async fn txn(
        &self,
        headers: &HeaderMap,
        mut txn: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        self.namespace.txn(&mut txn)?;
        let (path, txn) = ("/etcdserverpb.KV/Txn", txn.encode_to_vec());
        let mut done = read(self.upstream.ask(path, headers.clone(), &txn).await?)?;
        self.namespace.done(&mut done);
        Ok(done)
    }

    async fn watch(
        &self,
        headers: &HeaderMap,
        mut key: Bytes,
        mut range_end: Bytes,
        start_revision: i64,
    ) -> Result<LeasingWatch<'_>, Status> {
        self.namespace.enter(&mut key, &mut range_end)?;
        let create = pb::WatchCreateRequest { key, range_end, start_revision, ..<_>::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (requests, body) = streaming_body();
        requests.send(framed(&request)).expect("the stream was just opened");
        let path = "/etcdserverpb.Watch/Watch";
        let responses = self.upstream.begin(Pool::Watches, path, headers.clone(), body).await?;
        Ok(LeasingWatch { _requests: requests, responses, namespace: &self.namespace })
    }
}

/// A watch of leasing keys.
struct LeasingWatch<'a> {
    /// The stream ends when this is dropped.
    _requests: mpsc::UnboundedSender<Bytes>,
    responses: FramedMessages,
    namespace: &'a Namespace,
}

impl LeasingWatch<'_> {
    /// The next changes, each with whether it is a put; `None` if they have been compacted.
    async fn next(&mut self) -> Result<Option<Vec<(bool, KeyValue)>>, Status> {
        let response = self.responses.next().await?;
        let response = response.ok_or_else(|| Status::unavailable("the watch stream has ended"))?;
        let mut response: pb::WatchResponse = read(response)?;
        if response.compact_revision > 0 {
            return Ok(None);
        }
        if response.canceled {
            return Err(Status::unavailable(response.cancel_reason));
        }
        self.namespace.watched(&mut response);
        let events = response.events.into_iter();
        Ok(Some(events.filter_map(|it| Some((it.r#type() == EventType::Put, it.kv?))).collect()))
    }
}

/// The response to the write in a guarded transaction, as if it had been sent alone.
fn encode_inner_response(done: pb::TxnResponse) -> Result<Bytes, Status> {
    let header = done.header;
    let encoded = match done.responses.into_iter().next().and_then(|op| op.response) {
        Some(Response::ResponsePut(put)) => pb::PutResponse { header, ..put }.encode_to_vec(),
        Some(Response::ResponseDeleteRange(deleted)) => {
            pb::DeleteRangeResponse { header, ..deleted }.encode_to_vec()
        }
        Some(Response::ResponseTxn(txn)) => pb::TxnResponse { header, ..txn }.encode_to_vec(),
        Some(Response::ResponseRange(_)) | None => {
            return Err(Status::internal("the write has no response"));
        }
    };
    Ok(encoded.into())
}
