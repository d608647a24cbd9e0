//! The service `Watch`: each client's stream is a stream of the shard's hub.

use super::ServiceContext;
use super::event_source::{EventFields, EventSource, overtaken};
use super::identity::CallerIdentity;
use super::open_streams::{StreamClient, StreamEnd};
use super::open_watches::{OpenWatches, RequestedWatch};
use super::pieces::{LargeResponse, PIECE_BYTES, Pieces};
use super::redirect::fails_over;
use super::resume::ResumeHabit;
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
use keel_wire::messages::health::CANNOT_SERVE;
use keel_wire::messages::refusal;
use keel_wire::messages::watch_created::CreatedRevision;
use keel_wire::messages::wire::{Change, etcdserverpb as pb};
use pb::watch_request::RequestUnion;
use prometheus::IntCounter;
use std::collections::VecDeque;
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
        let watches = Arc::new(OpenWatches::new(ResumeHabit::of(request.metadata().as_ref())));
        let stream_end =
            self.open_streams.register_watch_stream(StreamClient::of(&request), &watches);
        let resumes = fails_over(request.metadata().as_ref());
        let created_revision = CreatedRevision::for_client(request.metadata().as_ref());
        let requests = Some(request.into_inner());
        let context = self.clone();
        let (permission_check, encoded, requested) = (None, None, VecDeque::new());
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
            created_revision,
            stream,
            large,
            has_sent_large: false,
            encoded,
            requested,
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
    created_revision: CreatedRevision,
    stream: hub::HubStream,
    /// Takes the responses that are sent in pieces.
    large: LargeResponse,
    /// Whether the last response went there.
    has_sent_large: bool,
    /// The newest encoded events: many watches get the same ones.
    encoded: Option<EncodedResponse>,
    /// The watches without a response from the hub yet, in order; `None` for one that is refused.
    requested: VecDeque<Option<RequestedWatch>>,
    watches: Arc<OpenWatches>,
    /// The responses since the stream last had nothing to send.
    sent: SentTogether,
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
        let admitted = if self.watch_count() < MODEST_WATCHES {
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
        self.requested.push_back(Some(RequestedWatch {
            span,
            memory,
            keys: keys(first(&create.key), create.range_end.clone()),
            start: create.start_revision,
            wants_progress: create.progress_notify,
        }));
        self.stream.create(watch(create), permit);
    }

    fn watch_count(&self) -> usize {
        self.requested.len() + self.watches.count()
    }

    /// Tells the client why a watch is not created.
    fn refuse(&mut self, why: &Status) {
        self.requested.push_back(None);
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

    /// Whether the client gets a progress notification of the hub. At the end of a stream the hub has one for each
    /// watch, but programs that have asked for none take the last event of every response unchecked.
    fn takes_progress(&self, &Delivery { id, revision, .. }: &Delivery) -> bool {
        let is_asked_for = || self.watches.takes_last_progress(id, revision);
        if self.ending.is_some() {
            // One for the whole stream would also advance a watch that the hub has just ended.
            is_asked_for()
        } else if self.stream.is_over() {
            // The member stops, so this watch would be canceled as soon as it resumes.
            let is_saved = || {
                self.context.may_redirect()
                    && self.watches.would_resume_compacted(id, &self.context.handle.latest().kv)
            };
            is_asked_for() || is_saved()
        } else {
            true
        }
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
            delivery.answer = WatchResponse::Progress;
        } else if is_denial && self.watch_count() == 1 {
            self.begin_end(access_changed());
        }
        let is_progress = matches!(delivery.answer, WatchResponse::Progress);
        (!is_progress || self.takes_progress(&delivery)).then_some(delivery)
    }

    /// Follows the responses of the hub, which answers requests in order.
    fn record_response(&mut self, &Delivery { id, revision, ref answer, .. }: &Delivery) {
        match answer {
            WatchResponse::Created => {
                if let Some(watch) = self.requested.pop_front().flatten() {
                    let view = self.context.handle.latest_on_shard();
                    self.watches.on_created(id, revision, watch, &view.kv);
                }
            }
            WatchResponse::Refused { .. } => drop(self.requested.pop_front()),
            WatchResponse::Canceled { compacted: 0, .. } => self.watches.on_canceled(id),
            WatchResponse::Canceled { .. } => self.watches.on_compacted(id),
            WatchResponse::Events { events, .. } => {
                if let Some(last) = events.last() {
                    self.watches.on_events(id, last.revision.main);
                }
            }
            WatchResponse::Progress => self.watches.on_progress(id, revision),
        }
    }

    /// The stream's error. If it has none, its hub has ended because the member stops.
    fn finish(&mut self) -> Status {
        self.over = true;
        self.ending.take().unwrap_or_else(|| refusal::status(Refusal::Stopped))
    }

    /// The response for tonic; `None` if it is sent in pieces.
    fn answer(&mut self, delivery: Delivery) -> Option<pb::WatchResponse> {
        self.sent.add(&self.context.info.timing, &delivery.answer);
        let revision = match (&delivery.answer, self.requested.front()) {
            (WatchResponse::Created, Some(Some(watch))) => {
                self.created_revision.of_watch(watch.start, delivery.revision)
            }
            _ => delivery.revision,
        };
        self.record_response(&delivery);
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
            if self.poll_permission_check(cx).is_pending() || self.requested.len() >= UNANSWERED_MAX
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
                this.watches.on_events(stored.id, stored.last_revision());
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
