//! Keys and values through a proxy: reads are cached for a second, or until the keys change.

use super::cache::{Cache, CacheLookup, Refresh};
use super::leasing::{Leasing, writes};
use super::message::read;
use super::metrics::Metrics;
use super::namespace::Namespace;
use super::response::{RANGE, UnaryResponse};
use super::upstream::Upstream;
use super::window::Window;
use bytes::Bytes;
use keel_core::{Keys, Refusal};
use keel_wire::messages::convert::keys;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::refusal;
use pb::request_op::Request;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};
use tonic::codegen::http::{HeaderMap, header};
use tonic::{Code, Status};

/// The start of the paths of its methods.
pub(super) const SERVICE: &str = "/etcdserverpb.KV/";

/// Requests per endpoint, on average, in search of a revision that is new enough.
const ROUNDS: usize = 5;

/// How long an overdue refresh goes on before the next read tries another endpoint.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The proxy's service `etcdserverpb.KV`.
pub(super) struct Kv {
    upstream: Rc<Upstream>,
    namespace: Namespace,
    cache: RefCell<Cache>,
    metrics: Metrics,
    /// The newest revision in a response so far, if no later response may be older
    /// (`--experimental-serializable-ordering`).
    newest: Option<Cell<i64>>,
    /// Set with `--experimental-leasing-prefix`.
    leasing: Option<Rc<Leasing>>,
}

impl Kv {
    pub(super) fn new(
        upstream: Rc<Upstream>,
        namespace: Namespace,
        metrics: Metrics,
        ordered: bool,
        leasing: Option<Rc<Leasing>>,
    ) -> Kv {
        let newest = ordered.then(Cell::default);
        Kv { upstream, namespace, cache: RefCell::default(), metrics, newest, leasing }
    }

    /// Finds the revision that no response may be older than.
    ///
    /// # Errors
    ///
    /// The cluster does not respond.
    pub(super) async fn recover_order(&self) -> Result<(), Status> {
        let range = pb::RangeRequest { key: "_".into(), keys_only: true, ..Default::default() };
        let path = "/etcdserverpb.KV/Range";
        let window = &mut self.upstream.windows.for_own_call();
        self.ask_for_new(path, &HeaderMap::new(), &range.encode_to_vec(), window).await.map(drop)
    }

    /// Handles a call of the service `etcdserverpb.KV`; `None` for a method that is not about keys.
    pub(super) async fn call(
        self: &Rc<Self>,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Option<Result<UnaryResponse, Status>> {
        let method = path.strip_prefix(SERVICE)?;
        let answer = match method {
            "Range" => self.range(headers, message, window).await,
            "Put" => self.put(path, headers, message, window).await,
            "DeleteRange" => self.delete(path, headers, message, window).await,
            "Txn" => self.txn(path, headers, message, window).await,
            "Compact" => self.compact(path, headers, message).await,
            "RangeStream" => {
                Err(Status::unimplemented("RangeStream is not supported by the gRPC proxy"))
            }
            _ => return None,
        };
        self.metrics.cached(self.cache.borrow().len());
        Some(answer)
    }

    async fn range(
        self: &Rc<Self>,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let mut request: pb::RangeRequest = read(message)?;
        // A client with credentials may get another response: the cluster decides.
        let anybody =
            !headers.contains_key("token") && !headers.contains_key(header::AUTHORIZATION);
        if let Some(leasing) = self.leasing.as_ref().filter(|_| anybody)
            && let Some(answer) = leasing.read(&headers, &request).await?
        {
            return Ok(UnaryResponse::Whole(answer.encode_to_vec().into()));
        }
        let serializable = std::mem::replace(&mut request.serializable, true);
        let name = Bytes::from(request.encode_to_vec());
        request.serializable = serializable;
        if serializable && anybody {
            let start =
                |it| drop(spawn_local(Rc::clone(self).refresh(name.clone(), request.clone(), it)));
            let refresh = self.cache.borrow_mut().refresh(&name, Instant::now(), start);
            if let Some(Refresh { ended, overdue }) = refresh {
                let _ = timeout_at(overdue, ended.triggered()).await;
            }
            if let Some(answer) = self.cached(&name, request.revision).transpose() {
                self.metrics.hit();
                return answer.map(UnaryResponse::Whole);
            }
            self.metrics.missed();
        }
        self.fetch(&headers, request, anybody.then_some(&name), window).await
    }

    /// Replaces or drops a stale response, unless the cluster does not answer. It outlives the reads that wait for
    /// it, or a slow cluster would never be heard.
    async fn refresh(self: Rc<Self>, name: Bytes, request: pb::RangeRequest, refresh: Refresh) {
        let (headers, mut window) = (HeaderMap::new(), self.upstream.windows.for_own_call());
        let fetch = self.fetch(&headers, request, Some(&name), &mut window);
        let _ = timeout_at(refresh.overdue + REFRESH_TIMEOUT, fetch).await;
        refresh.ended.trigger();
    }

    fn cached(&self, name: &Bytes, revision: i64) -> Result<Option<Bytes>, Status> {
        match self.cache.borrow_mut().find(name, revision) {
            CacheLookup::Answer(answer) => Ok(self.is_new(&answer)?.then_some(answer)),
            CacheLookup::Compacted => Err(refusal::status(Refusal::Compacted)),
            CacheLookup::Nothing => Ok(None),
        }
    }

    /// Reads from the cluster, and caches the response if it has a name.
    async fn fetch(
        &self,
        headers: &HeaderMap,
        mut request: pb::RangeRequest,
        name: Option<&Bytes>,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let read = copied_keys(&request.key, &request.range_end);
        let (revision, began) = (request.revision, self.cache.borrow().begin());
        if !self.namespace.is_all() {
            self.namespace.enter(&mut request.key, &mut request.range_end)?;
        }
        let answer = match self.ask_for_new(RANGE, headers, &request.encode_to_vec(), window).await
        {
            Ok(answer) => self.shown(answer, Namespace::ranged, window).await,
            failed => failed,
        };
        if let Some(name) = name.filter(|_| !answer.as_ref().is_err_and(is_outage)) {
            let mut cache = self.cache.borrow_mut();
            cache.forget(name);
            if let Ok(UnaryResponse::Whole(message)) = &answer {
                cache.keep(began, name.clone(), read, revision, message);
            }
        }
        answer
    }

    /// Whether a response is at least as new as all before it.
    fn is_new(&self, answer: &Bytes) -> Result<bool, Status> {
        let Some(newest) = &self.newest else { return Ok(true) };
        Ok(revision(answer)? >= newest.get())
    }

    /// Sends a request, to other endpoints too while the response is older than one before.
    async fn ask_for_new(
        &self,
        path: &str,
        headers: &HeaderMap,
        request: &[u8],
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let Some(newest) = &self.newest else {
            return self.upstream.call(window.pool, path, headers.clone(), request).await;
        };
        let known = newest.get();
        for _ in 0..=ROUNDS * self.upstream.width() {
            let answer = self
                .upstream
                .call(window.pool, path, headers.clone(), request)
                .await?
                .whole(window)
                .await?;
            let revision = revision(&answer)?;
            if revision >= known {
                newest.set(revision.max(newest.get()));
                return Ok(UnaryResponse::Whole(answer));
            }
        }
        Err(Status::unknown(
            "etcdclient: no cluster members have a revision higher than the previously received \
             revision",
        ))
    }

    async fn put(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let mut request: pb::PutRequest = read(message.clone())?;
        let _changing = self.changing(vec![copied_keys(&request.key, &[])]);
        if let Some(leasing) = &self.leasing {
            return leasing
                .write(&headers, Request::RequestPut(request))
                .await
                .map(UnaryResponse::Whole);
        }
        let message = self.inside(message, |namespace| {
            namespace.enter(&mut request.key, &mut Bytes::new())?;
            Ok(request.encode_to_vec())
        })?;
        let answer = self.upstream.call(window.pool, path, headers, &message).await?;
        self.shown(answer, Namespace::put, window).await
    }

    async fn delete(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let mut request: pb::DeleteRangeRequest = read(message.clone())?;
        let _changing = self.changing(vec![copied_keys(&request.key, &request.range_end)]);
        if let Some(leasing) = &self.leasing {
            return leasing
                .write(&headers, Request::RequestDeleteRange(request))
                .await
                .map(UnaryResponse::Whole);
        }
        let message = self.inside(message, |namespace| {
            namespace.enter(&mut request.key, &mut request.range_end)?;
            Ok(request.encode_to_vec())
        })?;
        let answer = self.upstream.call(window.pool, path, headers, &message).await?;
        self.shown(answer, Namespace::deleted, window).await
    }

    async fn txn(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        let mut request: pb::TxnRequest = read(message.clone())?;
        let mut changed = Vec::new();
        changes(&request, &mut changed);
        let _changing = self.changing(changed);
        if let Some(leasing) = &self.leasing {
            let txn = Request::RequestTxn(request.clone());
            if writes(&txn) {
                return leasing.write(&headers, txn).await.map(UnaryResponse::Whole);
            }
        }
        let message = self.inside(message, |namespace| {
            namespace.txn(&mut request)?;
            Ok(request.encode_to_vec())
        })?;
        let answer = self.upstream.call(window.pool, path, headers, &message).await?;
        self.shown(answer, Namespace::done, window).await
    }

    async fn compact(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
    ) -> Result<UnaryResponse, Status> {
        let request: pb::CompactionRequest = read(message.clone())?;
        let answer = self.upstream.ask(path, headers, &message).await?;
        self.cache.borrow_mut().compact(request.revision);
        Ok(UnaryResponse::Whole(answer))
    }

    fn changing(&self, keys: Vec<Keys>) -> PendingChange<'_> {
        PendingChange { cache: &self.cache, keys }
    }

    /// Adds the namespace to a request.
    fn inside(
        &self,
        message: Bytes,
        enter: impl FnOnce(&Namespace) -> Result<Vec<u8>, refusal::BadRequest>,
    ) -> Result<Bytes, Status> {
        if self.namespace.is_all() {
            return Ok(message);
        }
        Ok(enter(&self.namespace)?.into())
    }

    /// Removes the namespace from a response.
    async fn shown<M: Message + Default>(
        &self,
        answer: UnaryResponse,
        leave: impl FnOnce(&Namespace, &mut M),
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        if self.namespace.is_all() {
            return Ok(answer);
        }
        let answer = answer.whole(window).await?;
        let mut answer: M = read(answer)?;
        leave(&self.namespace, &mut answer);
        Ok(UnaryResponse::Whole(answer.encode_to_vec().into()))
    }
}

/// A pending change. When it ends, the cached reads of its keys are dropped, even if it is unknown
/// whether it was applied.
struct PendingChange<'a> {
    cache: &'a RefCell<Cache>,
    keys: Vec<Keys>,
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        let mut cache = self.cache.borrow_mut();
        self.keys.drain(..).for_each(|keys| cache.change(keys));
    }
}

/// Whether an error says nothing about the keys, or about who may read them.
fn is_outage(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// Keys for the cache. Slices would keep their whole request in memory, with its values.
fn copied_keys(key: &[u8], end: &[u8]) -> Keys {
    keys(Bytes::copy_from_slice(key), Bytes::copy_from_slice(end))
}

/// The revision in a response's header, the first field of every response of the service.
fn revision(answer: &Bytes) -> Result<i64, Status> {
    /// A response of which only the header is decoded.
    #[derive(Clone, PartialEq, Message)]
    struct HeaderOnly {
        #[prost(message, tag = "1")]
        header: Option<pb::ResponseHeader>,
    }
    let answer: HeaderOnly = read(answer.clone())?;
    Ok(answer.header.unwrap_or_default().revision)
}

/// All keys that a transaction may change, at any depth, and those that it compares: a client whose
/// compare failed after a stale read must not get the stale value again.
fn changes(txn: &pb::TxnRequest, found: &mut Vec<Keys>) {
    let compared = |compare: &pb::Compare| copied_keys(&compare.key, &compare.range_end);
    found.extend(txn.compare.iter().map(compared));
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => found.push(copied_keys(&put.key, &[])),
            Some(Request::RequestDeleteRange(delete)) => {
                found.push(copied_keys(&delete.key, &delete.range_end));
            }
            Some(Request::RequestTxn(txn)) => changes(txn, found),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}
