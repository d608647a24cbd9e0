//! Watches through the proxy. This file reads the requests of a client's stream.
//!
//! ```text
//!   member ─► Feed ─► ClusterWatch ─► Watcher ─► WatchClient ─► Outbox ─► client
//!                 1:n              1:n        n:1
//! ```
//!
//! A client's watches begin on a feed of its own, so each is authorized and starts at its own revision. If the
//! client reads slowly, so does the feed, and the events wait in the member's history.
//!
//! A watch that has caught up with an equal one hands its watchers over, and that one's feed then has several
//! clients. Only there can one client hold up another, and only there is a watch opened anew: on a feed that can wait.

mod client;
mod events;
mod feed;
mod hub;
mod outbox;
mod oversized;
mod recent;

pub(super) use hub::WatchHub;

use super::REQUEST_MAX;
use super::message::{FramedMessages, begun, read};
use bytes::Bytes;
use client::{ALL, WatchClient, Watcher};
use feed::Feed;
use hub::{HEADERS, Subject};
use hyper::body::Body as HttpBody;
use keel_transport::budget::ClientShare;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::watch_created::CreatedRevision;
use pb::watch_request::RequestUnion;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Display;
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};

/// The memory of a watcher and its watch, besides the keys.
const WATCHER_BYTES: usize = 768;

/// The time between two progress requests of a stream, for each of its watchers, all of which a request visits.
/// Those that come sooner are answered together.
const PROGRESS_PAUSE: Duration = Duration::from_micros(50);

/// The watches of a stream that the cluster may be asked for before it has answered.
const CREATING_MAX: usize = 64;

struct ClientStream {
    hub: Rc<WatchHub>,
    client: Rc<WatchClient>,
    headers: Rc<[Option<HeaderValue>; 3]>,
    created_revision: CreatedRevision,
    next_id: i64,
    /// Each ends when the client has the response to a creation. Clients match those by their order.
    creating: VecDeque<oneshot::Receiver<()>>,
    /// The one feed that has all of these, and so answers them in order.
    creating_on: Weak<Feed>,
}

/// Serves a watch stream in a task of its own, until the client leaves.
pub(super) fn watch<B>(hub: &Rc<WatchHub>, request: Request<B>) -> Response<Body>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin + 'static,
{
    let share = ClientShare::of(request.extensions());
    let (mut connection, is_open) = oneshot::channel();
    let (client, body) = WatchClient::new(share, hub.backlog_max, is_open);
    let headers = Rc::new(HEADERS.map(|name| request.headers().get(name).cloned()));
    let (next_id, creating, creating_on) = Default::default();
    let created_revision = CreatedRevision::for_client(request.headers());
    let hub = Rc::clone(hub);
    let mut stream =
        ClientStream { hub, client, headers, created_revision, next_id, creating, creating_on };
    let requests = FramedMessages::of(request.into_body(), REQUEST_MAX);
    spawn_local(async move {
        // The least rate binds those with a reservation, and this client may keep events that another has reserved.
        let _reservation = stream.client.share.reserve(1).await;
        tokio::select! {
            biased;
            () = connection.closed() => return,
            Err(status) = stream.serve(requests) => stream.client.outbox.fail(status),
        }
        connection.closed().await;
    });
    begun(Body::new(body))
}

impl ClientStream {
    async fn serve<B>(&mut self, mut requests: FramedMessages<B>) -> Result<Infallible, Status>
    where
        B: HttpBody<Data = Bytes, Error: Display> + Unpin,
    {
        let (mut progress_due, mut wants_progress) = (Instant::now(), false);
        loop {
            while self.client.lags() {
                self.client.outbox.drained().await;
            }
            if wants_progress && Instant::now() >= progress_due {
                self.await_creations(0).await;
                (progress_due, wants_progress) = (self.request_progress(), false);
            }
            let request: pb::WatchRequest = tokio::select! {
                biased;
                Some(message) = async { requests.next().await.transpose() } => read(message?)?,
                () = sleep_until(progress_due), if wants_progress => continue,
                // A client without further requests still receives responses.
                else => return std::future::pending().await,
            };
            match request.request_union {
                Some(RequestUnion::CreateRequest(request)) => {
                    if let Err(reason) = self.create(request).await {
                        self.await_creations(0).await;
                        self.send_canceled(ALL, true, reason);
                    }
                }
                Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id).await,
                Some(RequestUnion::ProgressRequest(_)) => wants_progress = true,
                None => {}
            }
        }
    }

    /// Returns the time for the next request.
    fn request_progress(&self) -> Instant {
        let watchers = self.client.watchers.borrow();
        watchers.values().for_each(|watcher| watcher.request_progress());
        Instant::now() + PROGRESS_PAUSE * u32::try_from(watchers.len()).unwrap_or(u32::MAX)
    }

    /// Waits until no more than so many creations are unanswered.
    async fn await_creations(&mut self, most: usize) {
        for creation in self.creating.drain(..self.creating.len().saturating_sub(most)) {
            let _ = creation.await;
        }
    }

    /// Asks the cluster for a watch, or returns the reason for a refusal.
    async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<(), String> {
        let subject = Rc::new(self.subject(&request));
        let feed = |client: &WatchClient| {
            client.feeds[usize::from(subject.is_shareable())].borrow().clone()
        };
        // A refusal may yet free the id.
        let is_taken =
            request.watch_id != 0 && self.client.watchers.borrow().contains_key(&request.watch_id);
        if is_taken || !feed(&self.client).ptr_eq(&self.creating_on) {
            self.await_creations(0).await;
        }
        let memory = self
            .client
            .share
            .admit_watch(WATCHER_BYTES + 2 * (subject.key.len() + subject.end.len()));
        // The form in which Go prints a status.
        let _memory = memory
            .map_err(|it| format!("rpc error: code = {:?} desc = {}", it.code(), it.message()))?;
        let id = self
            .choose_id(request.watch_id)
            .ok_or("mvcc: duplicate watch ID provided on the WatchStream")?;
        let (creation, created) = oneshot::channel();
        let watcher = Rc::new(Watcher {
            client: Rc::clone(&self.client),
            id,
            number: self.hub.next_number(),
            start: request.start_revision,
            next: Cell::new(request.start_revision),
            wants_notifications: request.progress_notify,
            last_request: Default::default(),
            last_notification: Default::default(),
            created_revision: self.created_revision,
            creation: Cell::new(Some(creation)),
            source: RefCell::default(),
            _memory,
        });
        self.client.watchers.borrow_mut().insert(id, Rc::clone(&watcher));
        self.hub.open(&subject, vec![Rc::clone(&watcher)]);
        // The answer will be about all watchers that the stream has then.
        if self.client.awaits_progress() {
            watcher.request_progress();
        }
        self.creating.push_back(created);
        self.creating_on = feed(&self.client);
        // A watch from what may be a future revision can be requested twice, and the next one would overtake it.
        let keeps_order = request.start_revision <= self.hub.header().revision;
        let most = if keeps_order && subject.has_short_keys() { CREATING_MAX } else { 0 };
        self.await_creations(most).await;
        Ok(())
    }

    fn subject(&self, request: &pb::WatchCreateRequest) -> Subject {
        let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
        // Copies, since slices would keep the buffer of all requests that came with this one.
        let [mut key, mut end] = [key, &request.range_end].map(Bytes::copy_from_slice);
        if !self.hub.namespace.is_all() {
            self.hub.namespace.enter(&mut key, &mut end).expect("the key is not empty");
        }
        let (filters, headers) = (request.filters().collect(), Rc::clone(&self.headers));
        Subject {
            key,
            end,
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            filters,
            headers,
            is_isolated: false,
        }
    }

    /// The wanted id if it is free, or for zero the next free one.
    fn choose_id(&mut self, wanted: i64) -> Option<i64> {
        let is_free = |id: &i64| !self.client.watchers.borrow().contains_key(id);
        if wanted != 0 {
            return Some(wanted).filter(is_free);
        }
        (self.next_id..).find(is_free).inspect(|id| self.next_id = id + 1)
    }

    async fn cancel(&mut self, id: i64) {
        self.await_creations(0).await;
        while self.client.fragmenting.get() == Some(id) {
            self.client.outbox.drained().await;
        }
        let Some(watcher) = self.client.watchers.borrow_mut().remove(&id) else { return };
        self.hub.detach(&watcher);
        self.send_canceled(id, false, String::new());
        watcher.settle_progress(self.hub.header());
    }

    fn send_canceled(&self, watch_id: i64, created: bool, cancel_reason: String) {
        let (header, canceled) = (Some(self.hub.header()), true);
        let head = pb::WatchResponse {
            header,
            watch_id,
            created,
            canceled,
            cancel_reason,
            ..Default::default()
        };
        self.client.send(&head, None);
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        self.client.watchers.take().values().for_each(|watcher| self.hub.detach(watcher));
    }
}
