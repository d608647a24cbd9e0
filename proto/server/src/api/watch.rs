//! The service `Watch`: each client's stream is a stream of the shard's hub.

use super::ServiceContext;
use super::event_source::{EventFields, EventSource, overtaken};
use super::identity::CallerIdentity;
use super::open_streams::{StreamClient, StreamEnd};
use super::pieces::{LargeResponse, PIECE_BYTES, Pieces};
use super::redirect::fails_over;
use crate::admission::Charge;
use crate::node::hub;
use crate::telemetry::audit::KeyAction;
use crate::telemetry::metrics::SentTogether;
use crate::telemetry::spans::Span;
use futures_util::stream;
use keel_core::watch::{
    Delivery, Outgoing, StoredDelivery, StoredResponse, Watch, WatchPermit, WatchResponse,
};
use keel_core::{Event, Refusal};
use keel_wire::messages::convert::keys;
use keel_wire::messages::health::{CANNOT_SERVE, FAILOVER_HEADER};
use keel_wire::messages::refusal;
use keel_wire::messages::watch_created::CreatedRevision;
use keel_wire::messages::wire::{Change, etcdserverpb as pb};
use pb::watch_request::RequestUnion;
use prometheus::IntCounter;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

/// The watches that a stream may ask for before it has read the responses. Further requests wait in its
/// window.
const UNANSWERED_MAX: usize = 256;

/// The memory of a watch besides its keys.
const WATCH_BYTES: usize = 672;

/// A stream with fewer watches is not taken for a leak, whatever else its connection holds.
const MODEST_WATCHES: usize = 64;

#[tonic::async_trait]
impl pb::WatchService for ServiceContext {
    type WatchStream = WatchStream;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<WatchStream>, Status> {
        let by = self.hold_token(self.extract_caller(&request));
        let stream = self.hub.open_for(Some(&by.account));
        let large = LargeResponse::of(&request).expect("no other service calls it");
        let stream_end = self.open_streams.register_watch_stream(StreamClient::of(&request));
        let wants_resume_points = request.metadata().contains_key(FAILOVER_HEADER);
        let resumes = fails_over(request.metadata().as_ref());
        let created_revision = CreatedRevision::for_client(request.metadata().as_ref());
        let requests = Some(request.into_inner());
        let context = self.clone();
        let (permission_check, encoded, watches) = (None, None, StreamWatches::default());
        let received = self.metrics.received_messages("etcdserverpb.Watch", "Watch");
        Ok(Response::new(WatchStream {
            context,
            by,
            requests,
            received,
            over: false,
            permission_check,
            stream_end,
            ending: None,
            resumes,
            wants_resume_points,
            created_revision,
            stream,
            large,
            has_sent_large: false,
            encoded,
            watches,
            sent: SentTogether::default(),
        }))
    }
}

/// A client's stream: passes its requests to the hub, and the hub's responses back.
pub(crate) struct WatchStream {
    context: ServiceContext,
    by: CallerIdentity,
    /// `None` once the client has closed its side: its watches continue.
    requests: Option<Streaming<pb::WatchRequest>>,
    /// Counts them.
    received: IntCounter,
    /// Whether the stream has ended with an error.
    over: bool,
    /// The permission check of a new watch. Later requests wait for it.
    permission_check: Option<PermissionCheck>,
    stream_end: StreamEnd,
    /// The error with which it ends as soon as its watches know where to resume.
    ending: Option<Status>,
    /// Whether its client is known to log in again and resume its watches if it ends.
    resumes: bool,
    /// Whether all its watches take a progress notification then, as those of keel's tools do.
    wants_resume_points: bool,
    created_revision: CreatedRevision,
    stream: hub::HubStream,
    /// Takes the responses that are sent in pieces.
    large: LargeResponse,
    /// Whether the last response went there.
    has_sent_large: bool,
    /// The newest encoded events: many watches get the same ones.
    encoded: Option<EncodedResponse>,
    watches: StreamWatches,
    /// The responses since the stream last had nothing to send.
    sent: SentTogether,
}

/// A stream's watches, each from creation to end.
#[derive(Debug, Default)]
struct StreamWatches {
    /// Those without a response from the hub yet, in order.
    pending: VecDeque<OpenWatch>,
    begun: BTreeMap<i64, OpenWatch>,
}

/// What lasts as long as a watch.
#[derive(Debug, Default)]
struct OpenWatch {
    _span: Span,
    _memory: Charge,
    wants_progress: bool,
    /// Its client would resume from this revision or a later one.
    resumes_from: i64,
}

impl StreamWatches {
    /// Follows the responses of the hub, which answers requests in order.
    fn record_response(&mut self, delivery: &Delivery) {
        let id = delivery.id;
        match &delivery.answer {
            WatchResponse::Created => {
                let Some(mut watch) = self.pending.pop_front() else { return };
                if watch.resumes_from == 0 {
                    watch.resumes_from = delivery.revision;
                }
                self.begun.insert(id, watch);
            }
            WatchResponse::Refused { .. } => drop(self.pending.pop_front()),
            WatchResponse::Canceled { compacted: 0, .. } => drop(self.begun.remove(&id)),
            // It stays in the hub until the client cancels it.
            WatchResponse::Canceled { .. } => {
                if let Some(watch) = self.begun.get_mut(&id) {
                    watch._span = Span::default();
                }
            }
            WatchResponse::Events { events, .. } => {
                if let Some((watch, last)) = self.begun.get_mut(&id).zip(events.last()) {
                    watch.resumes_from = last.revision.main + 1;
                }
            }
            WatchResponse::Progress => {}
        }
    }
}

type PermittedRequest = (pb::WatchCreateRequest, WatchPermit);
type PermissionCheck = Pin<Box<dyn Future<Output = Result<PermittedRequest, Status>> + Send>>;

#[derive(Debug)]
struct EncodedResponse {
    events: Arc<[Event]>,
    prev_kv: bool,
    changes: Vec<Change>,
}

impl WatchStream {
    /// Passes a client's request to the hub.
    fn handle_request(&mut self, request: pb::WatchRequest) {
        self.received.inc();
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.begin_creation(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.stream.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.stream.progress(),
            // As in etcd, an empty request is ignored.
            None => {}
        }
    }

    /// Creates a watch, or begins the check of its permission.
    fn begin_creation(&mut self, create: pb::WatchCreateRequest) {
        let view = self.context.handle.latest();
        // The hub refuses a negative start revision without a permission check.
        if view.auth.is_enabled() && create.start_revision >= 0 {
            let check = check_permission(self.context.clone(), self.by.clone(), create);
            self.permission_check = Some(Box::pin(check));
        } else {
            self.create(create, self.by.permit_without_auth(&view));
        }
    }

    fn create(&mut self, create: pb::WatchCreateRequest, permit: WatchPermit) {
        let bytes = WATCH_BYTES + 3 * (create.key.len() + create.range_end.len());
        let admitted = if self.watches.pending.len() + self.watches.begun.len() < MODEST_WATCHES {
            self.by.account.admit_modest_watch(bytes)
        } else {
            self.by.account.admit_watch(bytes)
        };
        let memory = match admitted {
            Ok(memory) => memory,
            Err(overloaded) => return self.refuse(&overloaded.into()),
        };
        self.by.record.add_read(KeyAction::Watch, &create.key, &create.range_end);
        let span =
            if self.by.span.is_recorded() { self.by.watch(&create) } else { Span::default() };
        self.watches.pending.push_back(OpenWatch {
            _span: span,
            _memory: memory,
            wants_progress: create.progress_notify || self.wants_resume_points,
            resumes_from: create.start_revision,
        });
        self.stream.create_permitted(watch(create), permit);
    }

    /// Tells the client why a watch is not created.
    fn refuse(&mut self, why: &Status) {
        self.watches.pending.push_back(OpenWatch::default());
        // The form in which Go prints a status.
        self.stream.refuse(format!("rpc error: code = {:?} desc = {}", why.code(), why.message()));
    }

    /// Completes a pending permission check: creates the watch, or tells the client why not.
    fn poll_permission_check(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(judging) = &mut self.permission_check else { return Poll::Ready(()) };
        let judged = std::task::ready!(judging.as_mut().poll(cx));
        self.permission_check = None;
        match judged {
            Ok((create, permit)) => self.create(create, permit),
            // The token may be from a login that this member lacks, and a refusal would end the watch for good.
            Err(why) if self.resumes && why.code() == tonic::Code::Unauthenticated => {
                match self.context.outage() {
                    Some(outage) => self.begin_end(outage),
                    None => self.refuse(&why),
                }
            }
            Err(why) => self.refuse(&why),
        }
        Poll::Ready(())
    }

    /// Whether this is a progress notification for a watch that has asked for none. Programs take the first event
    /// of such a watch's responses unchecked. But a watch that would resume at a compacted revision needs it, and
    /// its cancellation would have no events either. One for the whole stream would also advance a watch that the
    /// hub has just ended, and which is to resume where it was.
    fn is_needless(&self, delivery: &Delivery) -> bool {
        let does_without = |watch: &OpenWatch| {
            !watch.wants_progress
                && watch.resumes_from >= self.context.handle.latest().kv.compacted()
        };
        matches!(delivery.answer, WatchResponse::Progress)
            && self.watches.begun.get(&delivery.id).map_or(self.ending.is_some(), does_without)
    }

    /// The one way in which a member ends a stream: the resume points first, and then an error that clients retry.
    fn begin_end(&mut self, why: Status) {
        if self.ending.is_none() {
            self.ending = Some(why);
            self.stream.report_resume_points();
        }
    }

    /// What the client gets of a response of the hub.
    ///
    /// Many libraries take a cancellation for their own, and report no error. So the stream ends in place of a watch
    /// that has lost its permit. On a new one, the watch either goes on or is refused with a reason. But an unknown
    /// client may open none, and keeps the stream for as long as that has other watches.
    fn for_client(&mut self, mut delivery: Delivery) -> Option<Delivery> {
        let is_denial = delivery.answer.is_denial();
        if delivery.answer.needs_login() || is_denial && self.resumes {
            self.begin_end(access_changed());
            if delivery.revision < self.watches.begun.get(&delivery.id)?.resumes_from {
                return None;
            }
            delivery.answer = WatchResponse::Progress;
        } else if is_denial && self.watches.begun.len() + self.watches.pending.len() == 1 {
            self.begin_end(access_changed());
        }
        (!self.is_needless(&delivery)).then_some(delivery)
    }

    /// The stream's error. If it has none, its hub has ended because the member stops.
    fn finish(&mut self) -> Status {
        self.over = true;
        self.ending.take().unwrap_or_else(|| refusal::status(Refusal::Stopped))
    }

    /// The response for tonic; `None` if it is sent in pieces.
    fn answer(&mut self, delivery: Delivery) -> Option<pb::WatchResponse> {
        self.sent.add(&self.context.info.timing, &delivery.answer);
        let revision = match (&delivery.answer, self.watches.pending.front()) {
            (WatchResponse::Created, Some(watch)) => {
                self.created_revision.of_watch(watch.resumes_from, delivery.revision)
            }
            _ => delivery.revision,
        };
        self.watches.record_response(&delivery);
        let mut response = pb::WatchResponse {
            header: self.context.header_now(revision),
            watch_id: delivery.id,
            ..Default::default()
        };
        let memory = (delivery.cost > PIECE_BYTES)
            .then(|| self.by.account.charge(hub::memory_of(&delivery)));
        let len = delivery.events_len();
        match delivery.answer {
            WatchResponse::Created => response.created = true,
            WatchResponse::Refused { reason } => {
                response.created = true;
                response.canceled = true;
                response.cancel_reason = reason;
            }
            WatchResponse::Canceled { compacted, reason } => {
                response.canceled = true;
                response.compact_revision = compacted;
                response.cancel_reason = reason;
            }
            WatchResponse::Events { events, prev_kv, fragment } => {
                let volume = || events.iter().map(|event| event.record.len()).sum();
                self.by.record.count_messages(1, volume);
                response.fragment = fragment;
                if memory.is_some() {
                    let events =
                        EventFields::new(EventSource::Memory { events, next: 0 }, prev_kv, len);
                    let pieces = Pieces::of_events(&response, events, &self.by.account, memory);
                    self.large.send(stream::iter([pieces]));
                    return None;
                }
                response.events = self.changes(events, prev_kv);
            }
            WatchResponse::Progress => {}
        }
        Some(response)
    }

    /// Encodes events once for all watches that get them together.
    fn changes(&mut self, events: Arc<[Event]>, prev_kv: bool) -> Vec<Change> {
        if let Some(encoded) = &self.encoded
            && Arc::ptr_eq(&encoded.events, &events)
            && encoded.prev_kv == prev_kv
        {
            return encoded.changes.clone();
        }
        let changes: Vec<Change> = events.iter().map(|event| Change::of(event, prev_kv)).collect();
        self.encoded = Some(EncodedResponse { events, prev_kv, changes: changes.clone() });
        changes
    }
}

fn access_changed() -> Status {
    Status::unavailable(format!(
        "{CANNOT_SERVE} this stream: permission denied, since users or roles have changed"
    ))
}

/// The responses for events in the history, each measured in turns before it begins.
fn stored_responses(
    context: ServiceContext,
    by: CallerIdentity,
    stored: (Box<StoredDelivery>, hub::SharedStates),
) -> impl Stream<Item = Result<Pieces, Status>> {
    stream::try_unfold((context, by, stored), async |(context, by, (mut stored, states))| {
        let StoredResponse { events, count, bytes, prev_kv, fragment } = loop {
            if stored.is_done() {
                return Ok(None);
            }
            by.account.turn().await;
            if let Some(response) = states.read(|it| stored.cut(it)).map_err(|_| overtaken())? {
                break response;
            }
        };
        context.metrics.count_stored_events(count);
        by.record.count_messages(1, || bytes);
        let header = context.header_now(stored.revision);
        let fields =
            pb::WatchResponse { header, watch_id: stored.id, fragment, ..Default::default() };
        let events = EventFields::new(EventSource::History(events, states.clone()), prev_kv, bytes);
        let pieces = Pieces::of_events(&fields, events, &by.account, None)?;
        Ok(Some((pieces, (context, by, (stored, states)))))
    })
}

/// Returns the request for a watch if the user may read its keys.
async fn check_permission(
    context: ServiceContext,
    by: CallerIdentity,
    create: pb::WatchCreateRequest,
) -> Result<PermittedRequest, Status> {
    let keys = keys(first(&create.key), create.range_end.clone());
    let permit = context.admit_watch(&by, &keys).await?;
    Ok((create, permit))
}

fn watch(create: pb::WatchCreateRequest) -> Watch {
    use pb::watch_create_request::FilterType;
    let filtered = |wanted: FilterType| create.filters.contains(&i32::from(wanted));
    Watch {
        id: create.watch_id,
        start: create.start_revision,
        progress: create.progress_notify,
        no_put: filtered(FilterType::Noput),
        no_delete: filtered(FilterType::Nodelete),
        prev_kv: create.prev_kv,
        fragment: create.fragment,
        keys: watched_keys(create.key, create.range_end),
    }
}

/// The keys of a watch: an empty key is the first possible one, and a range end that is not after
/// it is refused.
fn watched_keys(key: bytes::Bytes, range_end: bytes::Bytes) -> Option<keel_core::Keys> {
    // Copies, since slices would keep the buffer of all requests that came with this one.
    let keys = keys(
        bytes::Bytes::copy_from_slice(&first(&key)),
        bytes::Bytes::copy_from_slice(&range_end),
    );
    match &keys {
        keel_core::Keys::Span { from, to } if to <= from => None,
        _ => Some(keys),
    }
}

fn first(key: &bytes::Bytes) -> bytes::Bytes {
    if key.is_empty() { bytes::Bytes::from_static(&[0]) } else { key.clone() }
}

impl Stream for WatchStream {
    type Item = Result<pb::WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.over {
            return Poll::Ready(None);
        }
        if self.has_sent_large && self.large.is_filled() {
            return Poll::Pending;
        }
        self.has_sent_large = false;
        loop {
            if self.poll_permission_check(cx).is_pending()
                || self.watches.pending.len() >= UNANSWERED_MAX
            {
                break;
            }
            let Some(requests) = &mut self.requests else { break };
            match Pin::new(requests).poll_next(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(request))) => self.handle_request(request),
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Err(status))) => {
                    self.context.metrics.stream_failed("watch", &status);
                    self.over = true;
                    return Poll::Ready(Some(Err(status)));
                }
            }
        }
        if let Some(status) = self.stream_end.poll(cx) {
            self.begin_end(status);
        }
        let this = &mut *self;
        match this.stream.poll_outgoing(cx) {
            Poll::Ready(Some(Outgoing::Whole(delivery))) if hub::ends_resume_points(&delivery) => {
                return Poll::Ready(Some(Err(this.finish())));
            }
            Poll::Ready(Some(Outgoing::Whole(delivery))) => {
                match this.for_client(delivery).map(|it| this.answer(it)) {
                    Some(Some(response)) => return Poll::Ready(Some(Ok(response))),
                    Some(None) => this.has_sent_large = true,
                    None => cx.waker().wake_by_ref(),
                }
            }
            Poll::Ready(Some(Outgoing::Stored(stored))) => {
                let stored = (stored, this.stream.states());
                this.large.send(stored_responses(this.context.clone(), this.by.clone(), stored));
                this.has_sent_large = true;
            }
            Poll::Ready(None) => return Poll::Ready(Some(Err(this.finish()))),
            Poll::Pending => this.sent.finish(&this.context.info.timing, &this.context.metrics),
        }
        this.encoded = None;
        Poll::Pending
    }
}
