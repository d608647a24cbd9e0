//! A scenario's `watchers`. If a stream breaks or falls silent, they resume at another member.

use super::{BlackBox, POLL_INTERVAL};
use crate::clients::grpc::origin;
use crate::clients::grpc::watch::{create_request, observed_change};
use crate::clients::watch_model::WatchModel;
use crate::judge::invariants::watch::ObservedWatch;
use crate::run::Violation;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// A stream that is silent for this long is broken: progress notifications are more frequent.
const SILENCE: Duration = Duration::from_secs(3);
/// After so many thousandths of the responses a watcher moves on, or asks for the progress.
const MOVES: u64 = 5;
const PROGRESS_REQUESTS: u64 = 20;

pub(super) async fn run(access: impl BlackBox, model: Rc<RefCell<WatchModel>>) {
    loop {
        // However a stream ends, the next one resumes it.
        let _ = read_stream(&access, &model).await;
        model.borrow_mut().current_watch.on_stream_broken();
        sleep(POLL_INTERVAL).await;
    }
}

async fn read_stream(access: &impl BlackBox, model: &RefCell<WatchModel>) -> Result<(), Status> {
    let happens = |per_mille| model.borrow_mut().random.happens(per_mille);
    let member = *model.borrow_mut().random.pick(&access.endpoints());
    model.borrow_mut().current_watch.on_stream_opened();
    let create = create_request(&model.borrow().current_watch);
    let mut stream = WatchStream::open(access, member, create).await?;
    while let Ok(response) = timeout(SILENCE, stream.next()).await {
        let response = response?;
        if let Err(violation) = record(&mut model.borrow_mut().current_watch, &response) {
            access.report(violation);
        }
        if response.canceled || happens(MOVES) {
            break;
        }
        if happens(PROGRESS_REQUESTS) {
            stream.request_progress();
        }
        if !access.is_quiescent() && !access.knobs().linger.is_zero() {
            let linger = model.borrow_mut().random.span(access.knobs().linger);
            sleep(linger).await;
        }
    }
    Ok(())
}

/// Records a response. A watcher may be ahead of the committed history, so until the final check its
/// events are numbered by their arrival in place of their sub revisions.
pub(super) fn record(
    watch: &mut ObservedWatch,
    response: &pb::WatchResponse,
) -> Result<(), Violation> {
    if response.compact_revision > 0 {
        watch.on_compacted(response.compact_revision);
    }
    if response.created || response.canceled {
        return Ok(());
    }
    if response.events.is_empty() {
        return watch.on_progress(response.header.as_ref().map_or(0, |header| header.revision));
    }
    let mut changes: Vec<_> = response.events.iter().map(observed_change).collect();
    for (arrival, change) in (watch.changes.len() as i64..).zip(&mut changes) {
        change.at.1 = arrival;
    }
    watch.on_events(changes, response.fragment)
}

/// A stream with one watch.
pub(super) struct WatchStream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    pub(super) async fn open(
        access: &impl BlackBox,
        member: usize,
        create: pb::WatchCreateRequest,
    ) -> Result<WatchStream, Status> {
        let (requests, outbox) = mpsc::unbounded_channel();
        let request_union = Some(RequestUnion::CreateRequest(create));
        requests.send(pb::WatchRequest { request_union }).expect("the receiver is here");
        let open = async |connection| {
            let client = WatchClient::with_origin(connection, origin());
            let mut client = client.max_decoding_message_size(usize::MAX);
            client.watch(UnboundedReceiverStream::new(outbox)).await
        };
        Ok(WatchStream { requests, responses: access.request(member, open).await?.into_inner() })
    }

    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        self.responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
    }

    fn request_progress(&self) {
        let request_union = Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        // If the stream is gone, `next` says so.
        let _ = self.requests.send(pb::WatchRequest { request_union });
    }
}
