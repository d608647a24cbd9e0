//! The links to the peers: they send the node's messages and receive those of the peers.
//!
//! ```text
//!   driver ─► PeerLinks::send ─┬─► queue of appends  ─┐  endless responses to the peer's readers,
//!                              ├─► queue of messages ─┘  written by this member's peer server
//!                              └─► pipeline: one POST per message, while the peer has no reader;
//!                                  the only way to unknown senders
//!   driver ◄─ PeerInput ◄─ stream_reader ×2: this member's readers of the peer's responses
//! ```
//!
//! Large forwarded proposals take the queue of appends, which a follower has no other use for. So acknowledgements,
//! reads and small writes do not wait behind them.
//!
//! Nothing here waits: if a queue is full the message is lost and reported as such, which raft
//! expects.

mod forwarded;
mod grpc;
mod keep_alives;
mod leader_pool;
mod leader_requests;
pub(super) mod member_list;
mod missing_names;
mod pipeline;
mod probe;
mod reader_shards;
mod routes;
mod snapshot;
mod stream_reader;

pub use grpc::GrpcConnection;
pub(super) use leader_requests::route_leader_calls;
pub use leader_requests::serve_leader_calls;
pub(super) use reader_shards::ReaderQueue;
pub(super) use routes::SharedRoutes;
pub use snapshot::take as take_state;
pub(super) use snapshot::{DatabaseImport, next_piece, receive_database};

use crate::Metrics;
use crate::admission::Admission;
use crate::peer::headers::PeerIdentity;
use crate::peer::{Channel, PeerInput, StreamMessage};
use keel_core::members::Cluster;
use keel_core::raft::{Body, Message};
use keel_core::{Checkpoint, NodeId};
use keel_host::{Host, Logger, TaskGuard, Time};
use reader_shards::ReaderShards;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;

/// How long a peer's connection may be silent, as in etcd. The operator can allow a stream more.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of keep-alives while there are no messages.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(5000 / 3);
/// Messages that may wait to be posted, as in etcd.
const POSTS: usize = 64;
/// The most unknown senders that get responses: any client can pretend to be a member.
const STRANGERS_MAX: usize = 16;

/// The URLs of a peer. Its tasks share them with the link, which follows the membership.
#[derive(Clone)]
struct SharedUrls {
    listed: Arc<Mutex<Vec<String>>>,
    routes: SharedRoutes,
}

impl SharedUrls {
    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All links of a member.
pub struct PeerLinks<H> {
    host: H,
    me: PeerIdentity,
    inputs: mpsc::Sender<PeerInput>,
    metrics: Metrics,
    logger: Logger,
    /// The timeout for connecting.
    dial_timeout: Duration,
    /// How long a peer's stream may be silent.
    read_timeout: Duration,
    /// Members that are reached before the log names them.
    initial_peers: BTreeMap<NodeId, Vec<String>>,
    links: BTreeMap<NodeId, PeerLink>,
    /// Senders that this member's log does not name yet: etcd's remotes.
    unknown_peers: BTreeMap<NodeId, PeerLink>,
    /// Removed members, to which the messages of the same turn are still sent.
    removed_peers: BTreeMap<NodeId, PeerLink>,
    /// Holds the snapshots that are being sent.
    admission: Admission,
    reader_shards: ReaderShards,
    routes: SharedRoutes,
}

impl<H> PeerLinks<H> {
    /// Whether this is a known peer that has no stream of messages open.
    pub(super) fn awaits_stream(&self, peer: NodeId) -> bool {
        let link = self.links.get(&peer);
        link.is_some_and(|link| link.messages.as_ref().is_none_or(mpsc::Sender::is_closed))
    }
}

impl<H: Host> PeerLinks<H> {
    /// No links, except for the members that are known beforehand.
    pub fn new(
        host: H,
        me: PeerIdentity,
        inputs: mpsc::Sender<PeerInput>,
        metrics: Metrics,
        patience: Duration,
        introduced: BTreeMap<NodeId, Vec<String>>,
    ) -> PeerLinks<H> {
        let (links, strangers, parting) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        PeerLinks {
            host,
            me,
            inputs,
            metrics,
            logger: Logger::silent(),
            dial_timeout: patience,
            read_timeout: SILENCE_TIMEOUT,
            initial_peers: introduced,
            links,
            unknown_peers: strangers,
            removed_peers: parting,
            admission: Admission::default(),
            reader_shards: ReaderShards::default(),
            routes: SharedRoutes::default(),
        }
    }

    /// The same links, which log what happens to their connections.
    #[must_use]
    pub(super) fn with_logger(self, logger: Logger) -> PeerLinks<H> {
        PeerLinks { logger, ..self }
    }

    /// The same links, which bear a longer silence. etcd sends three keep-alives within its own timeout, so a shorter one
    /// here would end each idle stream.
    #[must_use]
    pub(super) fn with_read_timeout(self, timeout: Duration) -> PeerLinks<H> {
        PeerLinks { read_timeout: timeout.max(SILENCE_TIMEOUT), ..self }
    }

    /// The same links, whose snapshots give way when writes need their disk space.
    #[must_use]
    pub(super) fn with_admission(self, admission: Admission) -> PeerLinks<H> {
        PeerLinks { admission, ..self }
    }

    /// The same links, which dial their peers where the autopilot finds them.
    #[must_use]
    pub(super) fn with_routes(self, routes: SharedRoutes) -> PeerLinks<H> {
        PeerLinks { routes, ..self }
    }

    /// Lets another shard read some streams of the links to come.
    pub(super) fn add_reader_shard(&mut self) -> ReaderQueue {
        self.reader_shards.add()
    }

    /// Follows the membership: connects to new members, and keeps removed ones until
    /// `drop_removed_peers`.
    pub fn follow(&mut self, cluster: &Cluster) {
        let me = self.me.member;
        let mut wanted: BTreeMap<NodeId, Vec<String>> =
            cluster.members.iter().map(|(id, member)| (*id, member.peer_urls.clone())).collect();
        if !wanted.contains_key(&me) && !cluster.removed.contains(&me) {
            // This member is still joining: those that will send it the log must be reachable
            // before.
            let introduced = self.initial_peers.iter().map(|(id, urls)| (*id, urls.clone()));
            wanted.extend(introduced.filter(|(id, _)| !cluster.removed.contains(id)));
        }
        self.unknown_peers
            .retain(|id, _| !wanted.contains_key(id) && !cluster.removed.contains(id));
        // As in etcd, a member counts itself.
        self.metrics.known(me, me, wanted.remove(&me).is_some());
        for (id, link) in self.links.extract_if(.., |id, _| !wanted.contains_key(id)) {
            self.metrics.reached(me, id, false);
            self.metrics.known(me, id, false);
            self.routes.missing_names.forget(id);
            self.removed_peers.insert(id, link);
        }
        for (id, urls) in wanted {
            match self.links.get(&id) {
                Some(link) => *link.urls.lock() = urls,
                None => {
                    let link = self.link(id, urls);
                    self.metrics.known(me, id, true);
                    self.links.insert(id, link);
                }
            }
        }
    }

    fn link(&mut self, peer: NodeId, urls: Vec<String>) -> PeerLink {
        let mut link = self.new_send_only_link(peer, urls);
        for channel in [Channel::Appends, Channel::Messages] {
            link.tasks.push(self.reader_shards.spawn(self.link_context(peer, &link.urls), channel));
        }
        link.tasks.push(self.host.spawn_guarded(probe::probe(self.link_context(peer, &link.urls))));
        link
    }

    /// A link that only sends.
    fn new_send_only_link(&self, peer: NodeId, urls: Vec<String>) -> PeerLink {
        let urls = SharedUrls { listed: Arc::new(Mutex::new(urls)), routes: self.routes.clone() };
        let (post, posts) = mpsc::channel(POSTS);
        let has_lost_post = Rc::default();
        let pipeline =
            pipeline::post(self.link_context(peer, &urls), posts, Rc::clone(&has_lost_post));
        PeerLink {
            urls,
            appends: None,
            messages: None,
            checks_term: false,
            takes_extensions: false,
            post,
            large_proposals: None,
            proposals: forwarded::QueuedProposals::default(),
            has_lost_post,
            state: None,
            tasks: vec![self.host.spawn_guarded(pipeline)],
        }
    }

    /// Sets the URLs of a sender that the log does not name yet.
    pub(crate) fn add_unknown_peer(&mut self, peer: NodeId, urls: Vec<String>) {
        if self.links.contains_key(&peer) {
            return;
        }
        if let Some(link) = self.unknown_peers.get(&peer) {
            *link.urls.lock() = urls;
        } else if self.unknown_peers.len() < STRANGERS_MAX {
            let link = self.new_send_only_link(peer, urls);
            self.unknown_peers.insert(peer, link);
        }
    }

    fn link_context(&self, peer: NodeId, urls: &SharedUrls) -> LinkContext<H> {
        LinkContext {
            host: self.host.clone(),
            me: self.me.clone(),
            peer,
            urls: urls.clone(),
            inputs: self.inputs.clone(),
            metrics: self.metrics.clone(),
            logger: self.logger.clone(),
            dial_timeout: self.dial_timeout,
            read_timeout: self.read_timeout,
            url_index: 0,
        }
    }

    /// A peer has opened a stream, whose queue replaces an older one.
    pub(crate) fn attach_stream(
        &mut self,
        peer: NodeId,
        channel: Channel,
        queue: mpsc::Sender<StreamMessage>,
        checks_term: bool,
    ) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        self.host.spawn(keep_alive(self.host.time().clone(), queue.downgrade()));
        match channel {
            Channel::Appends => {
                link.appends = Some(queue);
                link.large_proposals = checks_term.then(forwarded::QueuedProposals::default);
            }
            Channel::Messages => (link.messages, link.checks_term) = (Some(queue), checks_term),
        }
    }

    /// Says whether the reader of a peer's current stream of messages takes extensions.
    pub(super) fn set_takes_extensions(&mut self, peer: NodeId, takes: bool) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.takes_extensions = takes;
        }
    }

    /// Sends an extension to that reader, or to nobody: a post could reach a process of another version.
    pub(super) fn send_extension(&mut self, to: NodeId, message: Message) {
        if let Some(link) = self.links.get_mut(&to).filter(|link| link.takes_extensions)
            && let Some(queue) = &link.messages
            && let queued = length(queue) + length(&link.post)
            && let Ok(place) = queue.try_reserve()
            && link.proposals.admit(&message, queued)
        {
            place.send(StreamMessage::Message(message));
        }
    }

    /// The connected peers that run this release or a newer one.
    pub(crate) fn peers_of_this_release(&self) -> impl Iterator<Item = NodeId> {
        let known = self.links.iter().filter(|(_, link)| {
            link.checks_term && link.messages.as_ref().is_some_and(|it| !it.is_closed())
        });
        known.map(|(id, _)| *id)
    }

    /// Begins to send a snapshot to a peer, in place of an older one that is still being sent;
    /// `false` if there is no link to it.
    pub fn send_state(&mut self, to: NodeId, message: Message, state: Arc<Checkpoint>) -> bool {
        let Some(urls) = self.links.get(&to).map(|link| link.urls.clone()) else {
            return false;
        };
        let (way, admission) = (self.link_context(to, &urls), self.admission.clone());
        let sending = self.host.spawn_guarded(snapshot::send(way, message, state, admission));
        if let Some(link) = self.links.get_mut(&to) {
            link.state = Some(sending);
        }
        true
    }

    /// The runtime that the links run on.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// The channel for events from peers, and the metrics.
    pub(crate) fn inputs_and_metrics(&self) -> (mpsc::Sender<PeerInput>, Metrics) {
        (self.inputs.clone(), self.metrics.clone())
    }

    /// The id of the links' cluster.
    pub fn cluster(&self) -> u64 {
        self.me.cluster
    }

    /// Drops the links to removed members, after the last messages to them.
    pub(crate) fn drop_removed_peers(&mut self) {
        self.removed_peers.clear();
    }

    /// Sends a message if there is room for it; `false` if it is lost, or a post before it was.
    pub fn send(&mut self, to: NodeId, message: Message) -> bool {
        let others = [&mut self.unknown_peers, &mut self.removed_peers];
        let link = self.links.get_mut(&to);
        let link = link.or_else(|| others.into_iter().find_map(|links| links.get_mut(&to)));
        let has_lost_post = link.as_ref().is_some_and(|link| link.has_lost_post.take());
        let sent = link.is_some_and(|link| link.send(message));
        if !sent {
            self.metrics.lost(to);
        }
        sent && !has_lost_post
    }
}

/// The queues for one peer. Dropping them ends the tasks that read the peer's streams.
struct PeerLink {
    urls: SharedUrls,
    appends: Option<mpsc::Sender<StreamMessage>>,
    messages: Option<mpsc::Sender<StreamMessage>>,
    /// Whether the reader of the streams accepts proposals that name a term.
    checks_term: bool,
    takes_extensions: bool,
    post: mpsc::Sender<Message>,
    proposals: forwarded::QueuedProposals,
    /// Those in the queue of appends; `None` if its reader, such as etcd, expects none there.
    large_proposals: Option<forwarded::QueuedProposals>,
    /// Whether a post has failed since the last message.
    has_lost_post: Rc<Cell<bool>>,
    /// The snapshot that is being sent.
    state: Option<TaskGuard>,
    /// The tasks that end with the link.
    tasks: Vec<TaskGuard>,
}

impl PeerLink {
    fn send(&mut self, message: Message) -> bool {
        if message.is_for_one_term() && self.messages.is_some() && !self.checks_term {
            // It was meant for the peer's previous process: the current one is of another release.
            return false;
        }
        if forwarded::is_large(&message)
            && let Some((queue, proposals)) =
                self.appends.as_ref().zip(self.large_proposals.as_mut())
            && !queue.is_closed()
        {
            return proposals.admit(&message, length(queue))
                && queue.try_send(StreamMessage::Message(message)).is_ok();
        }
        let append = matches!(message.body, Body::Append { .. });
        let queued = self.messages.as_ref().map_or(0, length) + length(&self.post);
        if !append && !self.proposals.admit(&message, queued) {
            return false;
        }
        let appends = if append { &mut self.appends } else { &mut None };
        let mut out = StreamMessage::Message(message);
        for queue in [appends, &mut self.messages] {
            let Some(sender) = queue else { continue };
            match sender.try_send(out) {
                Ok(()) => return true,
                Err(mpsc::error::TrySendError::Full(_)) => return false,
                Err(mpsc::error::TrySendError::Closed(back)) => {
                    *queue = None;
                    out = back;
                }
            }
        }
        let StreamMessage::Message(message) = out else {
            unreachable!("the frame was created from a message")
        };
        self.post.try_send(message).is_ok()
    }
}

fn length<T>(queue: &mpsc::Sender<T>) -> usize {
    queue.max_capacity() - queue.capacity()
}

/// Sends a keep-alive into a queue at each interval, for as long as the queue is in use.
async fn keep_alive(time: impl Time, queue: mpsc::WeakSender<StreamMessage>) {
    loop {
        time.sleep(KEEP_ALIVE_INTERVAL).await;
        let Some(queue) = queue.upgrade() else { return };
        // A full queue needs no keep-alive.
        if let Err(mpsc::error::TrySendError::Closed(_)) = queue.try_send(StreamMessage::KeepAlive)
        {
            return;
        }
    }
}

/// What the tasks of a link need to reach the peer.
struct LinkContext<H> {
    host: H,
    me: PeerIdentity,
    peer: NodeId,
    urls: SharedUrls,
    inputs: mpsc::Sender<PeerInput>,
    metrics: Metrics,
    logger: Logger,
    dial_timeout: Duration,
    read_timeout: Duration,
    /// The index of the current URL, modulo their number.
    url_index: usize,
}

impl<H: Host> LinkContext<H> {
    fn time(&self) -> &H::Time {
        self.host.time()
    }

    /// The current URL.
    fn url(&self) -> Option<String> {
        let urls = self.urls.routes.urls(self.peer, &self.urls.lock());
        urls.get(self.url_index % urls.len().max(1)).cloned()
    }

    /// Connects to the current URL, for tasks that do so again and again.
    async fn dial<T>(&self, connect: impl AsyncFnOnce(&H, &str) -> io::Result<T>) -> io::Result<T> {
        let url = self.url().ok_or(io::ErrorKind::NotFound)?;
        let names = &self.urls.routes.missing_names;
        names.dial(self.time(), (self.peer, &url), connect(&self.host, &url)).await
    }

    /// The current URL has failed: the next one is used from now on.
    fn failed(&mut self) {
        self.url_index += 1;
    }

    async fn report_input(&self, input: PeerInput) {
        match input {
            PeerInput::Up { peer, .. } => self.metrics.reached(self.me.member, peer, true),
            PeerInput::Down { peer } => self.metrics.reached(self.me.member, peer, false),
            _ => {}
        }
        // If the receiver is gone, the server is about to end.
        let _ = self.inputs.send(input).await;
    }
}
