//! A whole member without sockets, disk or clock: its node, its client services and its peer
//! server.
//!
//! Its time advances whenever nothing else happens, so that every wait ends.

use super::state::{assert_transferable, boot};
use crate::language::Knobs;
use crate::machine::executor::block_on;
use crate::machine::member::{CLUSTER, INLINE_PASSWORD_THREADS, config, id, url};
use http::{HeaderMap, Method, Request, Response, Uri};
use hyper::body::{Body as HttpBody, Frame};
use keel_core::store::auth::Tokens;
use keel_core::{Input, Instant, Node, Order, Output, Reply, Resources, watch};
use keel_host::Logger;
use keel_server::api::{Access, MemberInfo};
use keel_server::identity::Authentication;
use keel_server::identity::passwords::Passwords;
use keel_server::node::{LeaderCall, LeaderClient};
use keel_server::peer::headers::PeerIdentity;
use keel_server::peer::snapshot::{SnapshotAnnouncement, restored};
use keel_server::peer::{DatabasePart, PeerInput, PeerServer};
use keel_server::telemetry::audit::AuditLog;
use keel_server::telemetry::spans::Spans;
use keel_server::telemetry::timing::{SlowThresholds, Timing};
use keel_server::telemetry::top::CallCounts;
use keel_server::{
    DriverCall, Handle, HubCall, HubHandle, HubRunner, Metrics, PendingRequests, PublishedState,
    Services, StatePublisher,
};
use keel_wire::files::MemorySpill;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;

/// The most polls of a future. One that takes longer waits for an event that does not come.
const POLLS_MAX: usize = 300;
/// Capacity of each channel.
const WAITING: usize = 1024;

/// Shared, since creating them takes longer than serving a request.
static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

/// A leader without peers.
pub(super) struct TestMember {
    node: Node,
    now: Instant,
    pending: PendingRequests,
    publisher: StatePublisher,
    hub: HubRunner,
    handle: Handle,
    pub(super) services: Services,
    pub(super) peers: PeerServer,
    member_outputs: MemberOutputs,
    arriving: Option<IncomingSnapshot>,
}

/// The receiving ends of the member's channels.
struct MemberOutputs {
    inbox: mpsc::Receiver<DriverCall>,
    ahead: mpsc::Receiver<DriverCall>,
    hub: mpsc::UnboundedReceiver<HubCall>,
    peer_inputs: mpsc::Receiver<PeerInput>,
    /// Requests to a leader. Always empty, since this member is the leader.
    _asks: mpsc::Receiver<LeaderCall>,
}

/// A snapshot that is being received.
struct IncomingSnapshot {
    announced: SnapshotAnnouncement,
    pieces: mpsc::Receiver<DatabasePart>,
    answer: oneshot::Sender<Result<(), String>>,
    database: Vec<u8>,
}

impl TestMember {
    /// A member of a one-member cluster that was just elected.
    pub(super) fn new() -> TestMember {
        let node = Node::with_resources(
            config(0, &Knobs::miniature()),
            boot(),
            1,
            Instant(0),
            Resources::default(),
        );
        let (view, status) = (node.view(), node.status());
        let passwords = Passwords::new(4, INLINE_PASSWORD_THREADS);
        let authentication =
            Authentication { passwords, ..Authentication::new(INLINE_PASSWORD_THREADS) };
        let shared = PublishedState::new(view, status, 0, Tokens::new(authentication.ttl));
        let ((inbox, inbox_out), (ahead, ahead_out)) =
            (mpsc::channel(WAITING), mpsc::channel(WAITING));
        let handle = Handle::new(inbox, ahead, Arc::clone(&shared));
        let (hub, hub_out) = HubHandle::new();
        let (leader, asks) = LeaderClient::new(WAITING);
        let slow = SlowThresholds { unary: Duration::MAX, apply: Duration::MAX };
        let info = MemberInfo {
            cluster_id: CLUSTER,
            member_id: id(0).0,
            request_bytes: 64 << 10,
            txn_ops: 8,
            quota_bytes: 1 << 30,
            access: Access::default(),
            authentication,
            leader,
            timing: Timing::new(|| Instant(0), slow).0,
            spans: Spans::default(),
            logger: Logger::silent(),
            audit: AuditLog::default(),
            counts: CallCounts::default(),
        };
        let services = Services::new(handle.clone(), hub.clone(), info.into(), METRICS.clone());
        let (inputs, peer_inputs) = mpsc::channel(WAITING);
        let date = Box::new(|| String::from("2026-11-26T09:52:31Z"));
        let peers = PeerServer::new(identity(0), &services, BTreeSet::from([id(1)]), inputs, date);
        let ways = MemberOutputs {
            inbox: inbox_out,
            ahead: ahead_out,
            hub: hub_out,
            peer_inputs,
            _asks: asks,
        };
        let mut member = TestMember {
            node,
            now: Instant(0),
            pending: PendingRequests::new(),
            publisher: StatePublisher::new(shared, status, vec![hub]),
            hub: HubRunner::new(watch::HubConfig::default(), handle.clone()),
            handle,
            services,
            peers,
            member_outputs: ways,
            arriving: None,
        };
        while !member.node.status().alone {
            member.turn();
        }
        member
    }

    /// Serves a request, and reads the response to its end.
    pub(super) fn serve(&mut self, answer: impl Future<Output = Response<Body>>) {
        let mut answer = pin!(answer);
        let Some(response) = self.wait(|cx| answer.as_mut().poll(cx)) else { return };
        let mut body = response.into_body();
        for _ in 0..POLLS_MAX {
            let frame = self.wait(|cx| Pin::new(&mut body).poll_frame(cx));
            let Some(Some(Ok(_))) = frame else { return };
        }
    }

    /// Checks that the member's state can be transferred to another member.
    pub(super) fn check(&mut self) {
        let handle = self.handle.clone();
        let mut export = pin!(handle.admin(Order::Export));
        match self.wait(|cx| export.as_mut().poll(cx)) {
            Some(Ok(Reply::Export(state))) => assert_transferable(&state),
            other => panic!("a member that leads does not export: {other:?}"),
        }
    }

    /// Polls until the result is ready. Returns `None` if it waits for an event that does not come.
    fn wait<T>(&mut self, mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..POLLS_MAX {
            if let Poll::Ready(done) = poll(&mut cx) {
                return Some(done);
            }
            self.turn();
        }
        None
    }

    fn turn(&mut self) {
        let mut still = true;
        while let Ok(call) =
            self.member_outputs.ahead.try_recv().or_else(|_| self.member_outputs.inbox.try_recv())
        {
            let input = self.pending.admit(call);
            self.node.step(self.now, input);
            still = false;
        }
        while let Ok(input) = self.member_outputs.peer_inputs.try_recv() {
            self.on_peer_input(input);
            still = false;
        }
        self.receive_snapshot();
        while let Some(output) = self.node.poll() {
            self.execute_output(output);
            still = false;
        }
        self.publisher.publish_if_changed(self.node.status());
        while let Ok(call) = self.member_outputs.hub.try_recv() {
            self.hub.turn(self.now, call);
            still = false;
        }
        let due = [self.hub.settle(), self.node.deadline()].into_iter().flatten().min();
        if still {
            self.now = due.map_or(self.now, |due| due.max(self.now));
            self.node.step(self.now, Input::Tick);
            self.hub.turn(self.now, HubCall::Tick);
        }
    }

    fn execute_output(&mut self, output: Output) {
        match output {
            Output::Persist { mark, .. } => self.node.step(self.now, Input::Persisted { mark }),
            Output::Store { mark, .. } => {
                self.node.step(self.now, Input::Stored { mark, chunks: Vec::new() });
            }
            Output::Applied(batch) => self.publisher.publish(&batch, self.node.status()),
            Output::Reply { ticket, reply } => self.pending.deliver_reply(ticket, reply),
            _ => {}
        }
    }

    fn on_peer_input(&mut self, input: PeerInput) {
        match input {
            PeerInput::Message { from, message } => {
                self.node.step(self.now, Input::Peer { from, message });
            }
            PeerInput::SnapshotStarted { announced, pieces, answer } => {
                let database = Vec::new();
                self.arriving = Some(IncomingSnapshot { announced, pieces, answer, database });
            }
            _ => {}
        }
    }

    /// Receives the parts of a snapshot, and responds once it is complete.
    fn receive_snapshot(&mut self) {
        let Some(mut state) = self.arriving.take() else { return };
        while let Ok(piece) = state.pieces.try_recv() {
            match piece {
                DatabasePart::Bytes(bytes) => state.database.extend_from_slice(&bytes),
                DatabasePart::End => {
                    let IncomingSnapshot { announced, answer, database, .. } = state;
                    let mut spill = MemorySpill::default();
                    let taken = block_on(restored(CLUSTER, &announced, &database, &mut spill));
                    // The sender may have disconnected.
                    let _ = answer.send(taken.map(drop).map_err(|error| error.to_string()));
                    return;
                }
            }
        }
        self.arriving = Some(state);
    }
}

/// The headers that identify a member to its peers.
pub(super) fn identity(at: usize) -> PeerIdentity {
    PeerIdentity { cluster: CLUSTER, member: id(at), peer_urls: [url(at, 2380)].into() }
}

/// Builds a request; `None` if the path is not valid.
pub(super) fn request(
    method: Method,
    path: &str,
    headers: HeaderMap,
    body: RequestParts,
) -> Option<Request<RequestParts>> {
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = Uri::try_from(path).ok()?;
    *request.headers_mut() = headers;
    Some(request)
}

/// The body of a request.
pub(super) struct RequestParts {
    /// The whole body, sent at once.
    pub(super) bytes: Option<bytes::Bytes>,
    /// Whether the stream stays open. No more bytes follow.
    pub(super) open: bool,
}

impl HttpBody for RequestParts {
    type Data = bytes::Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, Infallible>>> {
        match self.bytes.take() {
            Some(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            None if self.open => Poll::Pending,
            None => Poll::Ready(None),
        }
    }
}
