//! Clients that watch through gRPC. If a stream breaks, they continue at another member.

use super::context::RunContext;
use super::net::WorldNet;
use crate::clients::grpc::Connection;
use crate::clients::grpc::watch::{create_request, observed_change};
use crate::clients::watch_model::WatchModel;
use crate::judge::invariants::watch::ObservedChange;
use crate::language::CoveragePoint;
use crate::machine::member::url;
use crate::run::Violation;
use bytes::Bytes;
use http::Uri;
use keel_proxy::WatchProxy;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tonic::Status;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;

/// Pause between two streams.
const PAUSE: Duration = Duration::from_millis(200);
/// A stream that is silent for this long is broken: progress notifications are more frequent.
const SILENCE: Duration = Duration::from_secs(3);

/// A watcher on the clients' host.
pub(super) struct WorldWatcher {
    pub(super) context: Rc<RunContext>,
    pub(super) net: WorldNet,
    pub(super) number: usize,
    pub(super) model: Rc<RefCell<WatchModel>>,
    pub(super) proxy: WatchProxy,
}

/// A gRPC proxy for these members. It has room for a few responses, so that slow watchers leave its shared watches.
pub(super) fn proxy(net: WorldNet, members: Range<usize>) -> WatchProxy {
    let endpoints: Vec<String> = members.map(|at| url(at, 2379)).collect();
    WatchProxy::new(net, &endpoints, Duration::from_millis(500), 1024).expect("they are URLs")
}

impl WorldWatcher {
    /// Opens one stream after the other, without an end.
    pub(super) async fn live(self) {
        loop {
            let member = self.context.any_member(&mut self.model.borrow_mut().random);
            let through_proxy = self.context.knobs.proxy;
            // Why a stream ends does not matter: the next one continues where it stopped.
            if through_proxy > 0 && self.happens(through_proxy) {
                let _ = self.stream(self.proxy.clone()).await;
            } else if let Ok(line) = Connection::open(&self.net, member).await {
                let _ = self.stream(line).await;
            }
            self.on_stream_end();
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Handles the end of a stream. Sometimes the watcher then starts another watch.
    fn on_stream_end(&self) {
        let model = &mut *self.model.borrow_mut();
        model.current_watch.on_stream_broken();
        if !self.context.quiet.get() && self.number > 0 && model.random.happens(100) {
            model.start_new_watch();
        }
    }

    /// Reads one stream until it breaks or the watcher leaves it.
    async fn stream<S>(&self, line: S) -> Result<(), Status>
    where
        S: GrpcService<Body>,
        S::ResponseBody:
            http_body::Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    {
        let mut client = WatchClient::with_origin(line, Uri::from_static("http://keel"))
            .max_decoding_message_size(usize::MAX);
        // Sending must not block: a server may read the next request only after its responses were read.
        let (ask, asks) = mpsc::unbounded_channel();
        let send = |union| {
            let request = pb::WatchRequest { request_union: Some(union) };
            ask.send(request).map_err(|_| Status::unavailable("the stream is gone"))
        };
        send(RequestUnion::CreateRequest(self.create_request()))?;
        let asks = tokio_stream::wrappers::UnboundedReceiverStream::new(asks);
        let opened = tokio::time::timeout(SILENCE, client.watch(asks)).await;
        let mut answers = opened.map_err(|_| Status::unavailable("silent"))??.into_inner();
        loop {
            let next = tokio::time::timeout(SILENCE, answers.next()).await;
            let next = next.map_err(|_| Status::unavailable("silent"))?;
            let answer = next.ok_or_else(|| Status::unavailable("ended"))??;
            if !self.take(answer) {
                return Ok(());
            }
            let quiet = self.context.quiet.get();
            // Sometimes the watcher leaves by itself: a connection may break at any time.
            if !quiet && self.happens(5) {
                return Ok(());
            }
            if self.happens(20) {
                send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))?;
            }
            let linger = self.context.knobs.linger;
            if !quiet && !linger.is_zero() {
                let takes = self.model.borrow_mut().random.span(linger);
                tokio::time::sleep(takes).await;
            }
        }
    }

    fn happens(&self, per_mille: u64) -> bool {
        self.model.borrow_mut().random.happens(per_mille)
    }

    fn create_request(&self) -> pb::WatchCreateRequest {
        let model = &mut *self.model.borrow_mut();
        if model.current_watch.received_up_to > 1 {
            self.context.count_reached(CoveragePoint::WatchMoved);
        }
        if model.current_watch.next() > self.context.committed_history.borrow().last_revision() + 1
        {
            self.context.count_reached(CoveragePoint::WatchFuture);
        }
        model.current_watch.on_stream_opened();
        create_request(&model.current_watch)
    }

    /// Handles a response; returns false if the stream is to end.
    fn take(&self, answer: pb::WatchResponse) -> bool {
        let model = &mut *self.model.borrow_mut();
        if answer.compact_revision > 0 {
            // The compacted events are gone: the watcher starts again at the compacted revision.
            self.context.count_reached(CoveragePoint::WatchCompacted);
            model.current_watch.on_compacted(answer.compact_revision);
            return false;
        }
        if answer.created || answer.canceled {
            return !answer.canceled;
        }
        let checked = if answer.events.is_empty() {
            self.context.count_reached(CoveragePoint::WatchProgress);
            model.current_watch.on_progress(answer.header.map_or(0, |header| header.revision))
        } else {
            if answer.fragment {
                self.context.count_reached(CoveragePoint::WatchPieces);
            }
            let changes: Result<Vec<ObservedChange>, Violation> =
                answer.events.iter().map(|event| self.observed_change(event)).collect();
            changes.and_then(|changes| model.current_watch.on_events(changes, answer.fragment))
        };
        if let Err(broken) = checked {
            self.context.record_violation(broken);
        }
        true
    }

    /// Converts an event. Its sub revision is only known from the committed history.
    fn observed_change(&self, event: &mvccpb::Event) -> Result<ObservedChange, Violation> {
        let mut observed = observed_change(event);
        let (key, main) = (&observed.change.key, observed.at.0);
        let sub = self.context.committed_history.borrow().sub_revision(key, main);
        observed.at.1 = sub.ok_or_else(|| {
            let what = format!("received {key} at {main}, which no member has applied");
            Violation::new("watch", what)
        })?;
        Ok(observed)
    }
}
