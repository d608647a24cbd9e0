//! Watches that outlive their connection: when a stream breaks, a new one continues after the last
//! event.

use super::client::CtlClient;
use keel_tools::exit::ExitError;
use keel_tools::redirects::WatchRetries;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Streaming};

/// Responses buffered for the caller.
const ANSWERS: usize = 16;
/// Retry delay after a broken stream.
const PAUSE: Duration = Duration::from_millis(100);

/// Several watches on one stream. Dropping this ends them.
pub(super) struct Watcher {
    ask: mpsc::UnboundedSender<WatcherRequest>,
    answers: mpsc::Receiver<Result<WatchUpdate, ExitError>>,
    watches: usize,
}

/// A response for a watch.
pub(super) struct WatchUpdate {
    /// The watch's number; `None` for a requested progress notification, which is for all watches.
    pub(super) watch: Option<usize>,
    pub(super) answer: pb::WatchResponse,
}

enum WatcherRequest {
    Create(usize, pb::WatchCreateRequest),
    Progress,
}

impl Watcher {
    /// Opens a stream for changes to come.
    pub(super) fn open(client: &CtlClient) -> Watcher {
        Watcher::start(client, true)
    }

    /// Opens a stream with a watch of the history, which a member has without a leader, too.
    pub(super) fn on_history(client: &CtlClient, request: pb::WatchCreateRequest) -> Watcher {
        let mut watcher = Watcher::start(client, false);
        watcher.create(request);
        watcher
    }

    /// Opens the stream in a task of its own: etcd's server sends nothing, not even that the stream
    /// is open, before the first request.
    fn start(client: &CtlClient, needs_leader: bool) -> Watcher {
        let (ask, asks) = mpsc::unbounded_channel();
        let (updates, answers) = mpsc::channel(ANSWERS);
        let streams =
            Streams { client: client.clone(), needs_leader, asks, updates, watches: Vec::new() };
        tokio::spawn(streams.run());
        Watcher { ask, answers, watches: 0 }
    }

    /// Opens a stream with a single watch.
    pub(super) fn on(client: &CtlClient, request: pb::WatchCreateRequest) -> Watcher {
        let mut watcher = Watcher::open(client);
        watcher.create(request);
        watcher
    }

    /// Requests a watch and returns its number.
    pub(super) fn create(&mut self, request: pb::WatchCreateRequest) -> usize {
        let number = self.watches;
        self.watches += 1;
        self.ask(WatcherRequest::Create(number, request));
        number
    }

    /// Requests a progress notification.
    pub(super) fn progress(&self) {
        self.ask(WatcherRequest::Progress);
    }

    fn ask(&self, ask: WatcherRequest) {
        // If the stream has ended, `next` returns the reason.
        let _ = self.ask.send(ask);
    }

    /// The next response. There are none after a watch's cancellation.
    pub(super) async fn next(&mut self) -> Result<WatchUpdate, ExitError> {
        let update = self.answers.recv().await;
        update.unwrap_or_else(|| Err(ExitError::new("the watch stream is closed")))
    }
}

/// A watch, and the request that resumes it.
struct ResumableWatch {
    number: usize,
    request: pb::WatchCreateRequest,
    /// Its id on the current stream.
    id: Option<i64>,
    /// Whether the caller got the response that the watch was created.
    begun: bool,
}

/// Runs one stream after the other.
struct Streams {
    client: CtlClient,
    needs_leader: bool,
    asks: mpsc::UnboundedReceiver<WatcherRequest>,
    updates: mpsc::Sender<Result<WatchUpdate, ExitError>>,
    watches: Vec<ResumableWatch>,
}

/// Why a stream ended.
enum StreamEnd {
    /// The connection broke, or the member cannot serve.
    Broken,
    /// The caller dropped the watcher.
    Alone,
}

impl Streams {
    async fn run(mut self) {
        let mut retries = WatchRetries::default();
        loop {
            match self.stream(&mut retries).await {
                Ok(StreamEnd::Broken) => tokio::time::sleep(PAUSE).await,
                Ok(StreamEnd::Alone) => return,
                Err(failed) => {
                    // The caller may be gone, too.
                    let _ = self.updates.send(Err(failed)).await;
                    return;
                }
            }
        }
    }

    /// Runs one stream, beginning with all watches so far.
    async fn stream(&mut self, retries: &mut WatchRetries) -> Result<StreamEnd, ExitError> {
        let (say, requests) = mpsc::unbounded_channel();
        let mut asked = VecDeque::new();
        for watching in &mut self.watches {
            watching.id = None;
            asked.push_back(watching.number);
            say_create(&say, &watching.request);
        }
        let mut request = Request::new(UnboundedReceiverStream::new(requests));
        // A member without a leader then fails the stream: another member may have one.
        if self.needs_leader {
            request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
        }
        let mut service = self.client.watch().await?;
        let opening = service.watch(request);
        tokio::pin!(opening);
        let mut stream: Option<Streaming<pb::WatchResponse>> = None;
        loop {
            let answer = async {
                match &mut stream {
                    Some(stream) => stream.message().await,
                    None => {
                        stream = Some((&mut opening).await?.into_inner());
                        Ok(Some(pb::WatchResponse { watch_id: OPENED, ..Default::default() }))
                    }
                }
            };
            tokio::select! {
                biased;
                answer = answer => match answer {
                    Ok(Some(answer)) if answer.watch_id == OPENED => {}
                    Ok(Some(answer)) => {
                        if !self.on_response(answer, &mut asked).await {
                            return Ok(StreamEnd::Alone);
                        }
                    }
                    Ok(None) => return Ok(StreamEnd::Broken),
                    Err(status) if retries.resumes_after(&status) => return Ok(StreamEnd::Broken),
                    Err(status) => return Err(status.into()),
                },
                ask = self.asks.recv() => match ask {
                    Some(WatcherRequest::Create(number, request)) => {
                        say_create(&say, &request);
                        asked.push_back(number);
                        let watching = ResumableWatch { number, request, id: None, begun: false };
                        self.watches.push(watching);
                    }
                    Some(WatcherRequest::Progress) => {
                        let request = pb::WatchProgressRequest {};
                        let union = Some(RequestUnion::ProgressRequest(request));
                        let _ = say.send(pb::WatchRequest { request_union: union });
                    }
                    None => return Ok(StreamEnd::Alone),
                },
            }
        }
    }

    /// Passes on a response and records where its watch resumes. Returns whether the caller still
    /// listens.
    async fn on_response(
        &mut self,
        answer: pb::WatchResponse,
        asked: &mut VecDeque<usize>,
    ) -> bool {
        let number = match answer.created {
            true => asked.pop_front(),
            false => {
                let of = self.watches.iter().find(|one| one.id == Some(answer.watch_id));
                of.map(|watching| watching.number)
            }
        };
        let place = self.watches.iter().position(|one| Some(one.number) == number);
        let mut again = false;
        if let Some(place) = place {
            let watching = &mut self.watches[place];
            if answer.created {
                again = std::mem::replace(&mut watching.begun, true);
                watching.id = Some(answer.watch_id);
            }
            let revision = answer.header.unwrap_or_default().revision;
            let last = answer.events.last().and_then(|event| event.kv.as_ref());
            match last {
                Some(kv) => watching.request.start_revision = kv.mod_revision + 1,
                // A progress notification counts, too: the last event may be compacted by now.
                None if watching.request.start_revision == 0 || !answer.created => {
                    let start = &mut watching.request.start_revision;
                    *start = (revision + 1).max(*start);
                }
                None => {}
            }
            if answer.canceled {
                self.watches.remove(place);
            }
        } else if answer.watch_id >= 0 {
            // Its watch has ended.
            return true;
        }
        if again && !answer.canceled {
            return true;
        }
        self.updates.send(Ok(WatchUpdate { watch: number, answer })).await.is_ok()
    }
}

/// The id in a response that only says that the stream is open; no server uses it.
const OPENED: i64 = i64::MIN;

fn say_create(say: &mpsc::UnboundedSender<pb::WatchRequest>, request: &pb::WatchCreateRequest) {
    let union = Some(RequestUnion::CreateRequest(request.clone()));
    // If the stream is closed, reading from it returns the error.
    let _ = say.send(pb::WatchRequest { request_union: union });
}
