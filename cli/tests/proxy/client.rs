//! A client that reads only on request, so that flow control holds back the rest.

use keel_testing::calls::put_request;
use keel_testing::http::http_get;
use keel_testing::wait::TIMEOUT;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

pub(crate) const MB: usize = 1_000_000;
/// The budget under a memory limit of 128 MiB.
pub(crate) const BUDGET_FLAG: &str = "--client-memory-bytes=33554432";

pub(crate) async fn connect(endpoint: &str) -> Channel {
    let endpoint =
        Endpoint::from_shared(format!("http://{endpoint}")).expect("the address makes a valid URL");
    let endpoint = endpoint.initial_stream_window_size(1 << 16).timeout(TIMEOUT);
    endpoint.connect().await.expect("the server accepts connections")
}

pub(crate) async fn put(endpoint: &str, key: &str, size: usize) {
    let request = put_request(key, &"v".repeat(size));
    KvClient::new(connect(endpoint).await).put(request).await.expect("the put succeeds");
}

pub(crate) fn authorized<T>(message: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
    }
    request
}

/// The value of the first series on a page that begins with this text.
pub(crate) fn metric(endpoint: &str, page: &str, series: &str) -> u64 {
    let page = http_get(endpoint, page).expect("the page is served");
    let line = page.lines().find(|line| line.starts_with(series)).expect("the page has the series");
    line.rsplit(' ')
        .next()
        .and_then(|value| value.parse().ok())
        .expect("the value is a whole number")
}

/// A request to watch the keys with a prefix.
pub(crate) fn prefix(key: &str) -> pb::WatchCreateRequest {
    let (key, range_end) = (key.to_owned().into(), format!("{key}~").into());
    pb::WatchCreateRequest { key, range_end, ..Default::default() }
}

/// A watch stream on a connection of its own.
pub(crate) struct Watches {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watches {
    pub(crate) async fn open(endpoint: &str, token: Option<&str>) -> Watches {
        let (requests, receiver) = mpsc::unbounded_channel();
        let request = authorized(UnboundedReceiverStream::new(receiver), token);
        let mut client =
            WatchClient::new(connect(endpoint).await).max_decoding_message_size(usize::MAX);
        Watches {
            requests,
            responses: client.watch(request).await.expect("the watch stream opens").into_inner(),
        }
    }

    /// A stream with one watch.
    pub(crate) async fn of(endpoint: &str, request: pb::WatchCreateRequest) -> Watches {
        let mut watches = Watches::open(endpoint, None).await;
        watches.create(request).await.expect("the watch is accepted");
        watches
    }

    fn send(&self, request: RequestUnion) {
        self.requests
            .send(pb::WatchRequest { request_union: Some(request) })
            .expect("the stream stays open");
    }

    /// The error is the reason for a refusal.
    pub(crate) async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<(), String> {
        self.send(RequestUnion::CreateRequest(request));
        let response = self.next().await.expect("the watch stream stays open");
        assert!(response.created, "{response:?}");
        if response.canceled { Err(response.cancel_reason) } else { Ok(()) }
    }

    pub(crate) fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    pub(crate) async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let next = tokio::time::timeout(TIMEOUT, self.responses.message()).await;
        Ok(next
            .expect("a response arrives in time")?
            .expect("a watch stream ends only with an error"))
    }

    /// The revisions of the next events, between which nothing else may come.
    pub(crate) async fn revisions(&mut self, count: usize) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.len() < count {
            let response = self.next().await.expect("the watch stream stays open");
            assert!(!response.events.is_empty(), "{response:?}");
            revisions
                .extend(response.events.iter().flat_map(|it| &it.kv).map(|kv| kv.mod_revision));
        }
        revisions
    }
}
