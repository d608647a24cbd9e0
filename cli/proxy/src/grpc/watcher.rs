//! A watcher of a proxy's client: which responses it gets from its feed, and how they are sent.

use super::message::framed;
use bytes::Bytes;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use mvccpb::event::EventType;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tonic::Status;

/// Identifies a watcher: the number of its client's stream, and its watch id.
pub(super) type WatcherKey = (u64, i64);

/// What is sent to a client.
#[derive(Debug)]
pub(super) enum ProxyResponse {
    /// A response in its frame.
    Answer(Bytes),
    /// Ends the stream with an error.
    End(Status),
}

/// A client's stream, shared by all watchers on it.
#[derive(Debug)]
pub(super) struct StreamSender {
    pub(super) out: mpsc::Sender<ProxyResponse>,
    /// Number of watchers whose requested progress is not known yet.
    pub(super) asked: Cell<usize>,
    /// The lowest progress of the others; an error if one has not begun.
    reached: RefCell<SendResult>,
    /// Ids of watchers that the cluster rejected: the ids are free again.
    pub(super) refused: RefCell<Vec<i64>>,
}

type SendResult = Result<Option<pb::ResponseHeader>, TooEarly>;

/// A watcher starts at a future revision.
#[derive(Clone, Copy, Debug)]
struct TooEarly;

impl StreamSender {
    pub(super) fn new(out: mpsc::Sender<ProxyResponse>) -> StreamSender {
        let (reached, refused) = (RefCell::new(Ok(None)), RefCell::default());
        StreamSender { out, asked: Cell::default(), reached, refused }
    }

    /// Sends a response; returns whether there was room for it.
    pub(super) fn send(&self, answer: &pb::WatchResponse) -> bool {
        let sent = self.out.try_send(ProxyResponse::Answer(framed(answer)));
        // A client that has left needs no response.
        !matches!(sent, Err(mpsc::error::TrySendError::Full(_)))
    }

    /// Records the progress of a watcher, or its end. Once all requested ones are known, the client
    /// gets the lowest; if there is no room for that response, it has to ask again. As in etcd
    /// there is no response while a watcher has not begun.
    fn reached(&self, header: SendResult) {
        let mut reached = self.reached.borrow_mut();
        let before = std::mem::replace(&mut *reached, Ok(None));
        *reached = before.and_then(|before| {
            let both = before.into_iter().chain(header?);
            Ok(both.min_by_key(|header| header.revision))
        });
        self.asked.set(self.asked.get() - 1);
        if self.asked.get() == 0
            && let Ok(Some(header)) = std::mem::replace(&mut *reached, Ok(None))
        {
            let answer =
                pb::WatchResponse { header: Some(header), watch_id: ALL, ..Default::default() };
            self.send(&answer);
        }
    }
}

/// The watch id in a response about all watchers of a stream, or about one that could not be
/// created.
pub(super) const ALL: i64 = -1;

/// A watcher of a client.
#[derive(Debug)]
pub(super) struct ProxyWatcher {
    client: Rc<StreamSender>,
    id: i64,
    /// The first revision that was not sent yet; zero is the latest, before the feed has begun.
    pub(super) next: i64,
    /// Types of events that the client does not want.
    unwanted: Vec<EventType>,
    /// Whether the client wants periodic progress notifications.
    progress: bool,
    /// Whether the client waits for a requested progress notification.
    pub(super) asks: bool,
}

impl ProxyWatcher {
    pub(super) fn new(
        client: Rc<StreamSender>,
        id: i64,
        request: &pb::WatchCreateRequest,
    ) -> ProxyWatcher {
        use pb::watch_create_request::FilterType;
        let unwanted = request.filters().map(|filter| match filter {
            FilterType::Noput => EventType::Put,
            FilterType::Nodelete => EventType::Delete,
        });
        ProxyWatcher {
            client,
            id,
            next: request.start_revision,
            unwanted: unwanted.collect(),
            progress: request.progress_notify,
            asks: false,
        }
    }

    /// Sends the part of a feed's response that is new to this watcher. Returns `false` if there is
    /// no room; then nothing was sent.
    pub(super) fn deliver(&mut self, answer: &pb::WatchResponse) -> bool {
        let header = answer.header.unwrap_or_default();
        if answer.watch_id == ALL && !answer.created {
            if std::mem::take(&mut self.asks) {
                let begun = header.revision + 1 >= self.next;
                self.client.reached(if begun { Ok(Some(header)) } else { Err(TooEarly) });
            }
            return true;
        }
        let version = |event: &mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let new = answer.events.iter().filter(|event| version(event) >= self.next);
        let events: Vec<_> =
            new.filter(|event| !self.unwanted.contains(&event.r#type())).cloned().collect();
        let changes = !answer.events.is_empty();
        let idle = !changes && !answer.created && !answer.canceled;
        if !(changes && events.is_empty() || idle && !self.progress) {
            let answer = pb::WatchResponse {
                // A rejected watch has no id.
                watch_id: if answer.watch_id == ALL { ALL } else { self.id },
                events,
                ..answer.clone()
            };
            if !self.client.send(&answer) {
                return false;
            }
            if answer.created && answer.canceled {
                self.client.refused.borrow_mut().push(self.id);
            }
        }
        match answer.events.last() {
            Some(last) => {
                self.next = self.next.max(version(last) + i64::from(!answer.fragment));
            }
            None if self.next == 0 => self.next = header.revision + 1,
            None => {}
        }
        true
    }

    /// The room to wait for before the next response.
    pub(super) fn room(&self) -> SendWindow {
        SendWindow(self.client.out.clone())
    }

    /// Ends the client's whole stream with an error.
    pub(super) fn fail(&self, status: &Status) {
        let (out, status) = (self.client.out.clone(), status.clone());
        spawn_local(async move { drop(out.send(ProxyResponse::End(status)).await) });
    }
}

impl Drop for ProxyWatcher {
    fn drop(&mut self) {
        if self.asks {
            self.client.reached(Ok(None));
        }
    }
}

/// Room in the buffer of a slow client.
#[derive(Debug)]
pub(super) struct SendWindow(mpsc::Sender<ProxyResponse>);

impl SendWindow {
    /// Waits for room; a client that has left needs none.
    pub(super) async fn comes(&self) {
        let _ = self.0.reserve().await;
    }
}
