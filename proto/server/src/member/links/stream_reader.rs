//! Reads a peer's stream: connects, reads, and connects again.

use super::{LinkContext, SILENCE_TIMEOUT};
use crate::peer::{Channel, PeerInput, ProgressMeter, StreamReader, headers};
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use keel_core::NodeId;
use keel_core::raft::Message;
use keel_host::http1::{Connection, ConnectionTask, read_response_body};
use keel_host::tls::handshake_error_text;
use keel_host::{Host, Time};
use keel_wire::messages::DecodeError;
use serde_json::Value;
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::body::Body;

/// The pause between two attempts, as in etcd.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause after a connection that worked: a process that dies closes its sockets one by one, and
/// its followers should learn of it soon.
const REDIAL_DELAY: Duration = Duration::from_millis(10);
/// The largest text of a refusal, in bytes.
const REASON_MAX: usize = 1024;
/// The bytes of one stream that may wait for the driver, besides a message. A leader of etcd sends hundreds of
/// megabytes at once to a follower that lags.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;

/// Reads one channel of a peer until the link is dropped.
pub(super) async fn listen<H: Host>(mut way: LinkContext<H>, channel: Channel) {
    // Whether a refusal was reported: only the first one in a row is.
    let mut complained = false;
    let mut is_removal_reported = false;
    let mut silence = PeerActivity::default();
    loop {
        let mut pause = PAUSE;
        let opened = way.time().within(way.dial_timeout, open(&way, channel)).await;
        match opened.unwrap_or_else(|over| Err(over.into())) {
            Ok((response, life)) if response.status() == StatusCode::OK => {
                let version = headers::version(response.headers()).unwrap_or_default();
                complained = false;
                way.report_input(PeerInput::Up { peer: way.peer, version }).await;
                let fields = stream_fields(&way, channel);
                way.logger.info("established TCP streaming connection with remote peer", &fields);
                read(&way, channel, response.into_body(), life).await;
                way.logger.warn("lost TCP streaming connection with remote peer", &fields);
                (silence, pause) = (PeerActivity::after_stream(), REDIAL_DELAY);
            }
            Ok((response, _)) if headers::proves_removal(&response, way.me.cluster) => {
                if !std::mem::replace(&mut is_removal_reported, true) {
                    way.report_input(PeerInput::RemovedFromCluster).await;
                }
            }
            Ok((response, life)) if response.status() == StatusCode::PRECONDITION_FAILED => {
                way.failed();
                if !std::mem::replace(&mut complained, true) {
                    let cluster = headers::cluster(response.headers());
                    let why = reason(&way, response, life).await;
                    log_cluster_mismatch(&way, cluster, &why);
                    way.report_input(PeerInput::RejectedByPeer { peer: way.peer, why }).await;
                }
            }
            Ok(_) => way.failed(),
            Err(error) => {
                way.failed();
                if let Some(why) = handshake_error_text(&error)
                    && !std::mem::replace(&mut complained, true)
                {
                    way.report_input(PeerInput::TlsFailure { peer: way.peer, why }).await;
                }
                let urls = way.urls.lock().len();
                if silence.is_process_gone(error.kind(), urls) {
                    way.report_input(PeerInput::ProcessGone { peer: way.peer }).await;
                }
            }
        }
        way.report_input(PeerInput::Down { peer: way.peer }).await;
        way.time().sleep(pause).await;
    }
}

/// The fields of etcd's lines about a stream, for which start scripts wait.
fn stream_fields<H>(way: &LinkContext<H>, channel: Channel) -> [(&'static str, Value); 3] {
    let kind = match channel {
        Channel::Appends => "stream MsgApp v2",
        Channel::Messages => "stream Message",
    };
    [
        ("stream-reader-type", kind.into()),
        ("local-member-id", way.me.member.to_string().into()),
        ("remote-peer-id", way.peer.to_string().into()),
    ]
}

/// Writes etcd's line if a peer refuses for the reason that it belongs to another cluster.
fn log_cluster_mismatch<H>(way: &LinkContext<H>, cluster: Option<u64>, why: &str) {
    if why != "cluster ID mismatch" {
        return;
    }
    let fields = [
        ("remote-peer-id", way.peer.to_string().into()),
        ("remote-peer-cluster-id", cluster.map(|id| format!("{id:x}")).unwrap_or_default().into()),
        ("local-member-id", way.me.member.to_string().into()),
        ("local-member-cluster-id", format!("{:x}", way.me.cluster).into()),
        ("error", why.into()),
    ];
    way.logger.warn("request sent was ignored by remote peer due to cluster ID mismatch", &fields);
}

/// What has happened since the last message from a peer.
///
/// The end of a connection alone proves little: networks end connections. If the host then refuses
/// the next one, it is alive and no process listens, so the peer's process has ended. This is
/// reported once, and not again before another message from the peer: a port that is closed for
/// other reasons must not raise ten alarms a second.
#[derive(Debug, Default, PartialEq)]
struct PeerActivity {
    /// The number of its URLs that have refused in a row; `None` if refusals prove nothing.
    refused: Option<usize>,
}

impl PeerActivity {
    fn after_stream() -> PeerActivity {
        PeerActivity { refused: Some(0) }
    }

    /// Records a failed attempt. Returns whether it proves that the peer's process has ended.
    fn is_process_gone(&mut self, error: io::ErrorKind, urls: usize) -> bool {
        let Some(refused) = &mut self.refused else { return false };
        *refused = if error == io::ErrorKind::ConnectionRefused { *refused + 1 } else { 0 };
        let all = *refused >= urls.max(1);
        if all {
            self.refused = None;
        }
        all
    }
}

/// The reason why the peer refuses the stream: another cluster's id, another version.
async fn reason<H: Host>(
    way: &LinkContext<H>,
    response: Response<Incoming>,
    mut life: ConnectionTask,
) -> String {
    let body = way
        .time()
        .within(SILENCE_TIMEOUT, life.until(read_response_body(response, REASON_MAX)))
        .await;
    let body = body.ok().and_then(Result::ok).unwrap_or_default();
    String::from_utf8_lossy(&body).trim_end().to_owned()
}

async fn open<H: Host>(
    way: &LinkContext<H>,
    channel: Channel,
) -> io::Result<(Response<Incoming>, ConnectionTask)> {
    let (mut connection, mut life) = way.dial(Connection::open_undriven).await?;
    let path = channel.path(way.me.member);
    let headers = way.me.request_headers(way.peer);
    let answer = life.until(connection.send(Method::GET, &path, headers, Body::empty())).await?;
    Ok((answer, life))
}

/// Reads messages until the connection ends, is silent for too long, or has invalid data.
async fn read<H: Host>(
    way: &LinkContext<H>,
    channel: Channel,
    mut body: Incoming,
    mut life: ConnectionTask,
) {
    let received = way.metrics.received_from(way.peer);
    let (mut reader, mut queued) = (StreamReader::new(channel), QueuedBytes::default());
    let (mut progress, mut waits_since) = (ProgressMeter::default(), None);
    while let Ok(Some(Ok(frame))) =
        way.time().within(way.read_timeout, life.until(body.frame())).await
    {
        let Ok(bytes) = frame.into_data() else { continue };
        received.inc_by(bytes.len() as u64);
        let waited = waits_since.map_or(Duration::ZERO, |at| way.time().now().since(at));
        if progress.count(bytes.len(), waited) {
            let message = Message::progress();
            way.report_input(PeerInput::Message { from: way.peer, message }).await;
        }
        queued.admit(bytes.len(), &way.inputs).await;
        reader.feed(&bytes);
        loop {
            match reader.take() {
                Ok(Some(message)) => {
                    way.report_input(PeerInput::Message { from: way.peer, message }).await
                }
                Ok(None) => break,
                Err(why) => {
                    way.metrics.unreadable(way.peer);
                    let goes_on =
                        channel == Channel::Messages && matches!(why, DecodeError::Message(_));
                    way.report_input(refused(way.peer, why)).await;
                    if !goes_on {
                        return;
                    }
                }
            }
        }
        waits_since = reader.is_within_message().then(|| way.time().now());
    }
}

/// The bytes that were read since the driver's queue was last seen empty. The queue itself counts only messages.
#[derive(Default)]
struct QueuedBytes(usize);

impl QueuedBytes {
    /// Waits until there is room for more.
    async fn admit(&mut self, bytes: usize, queue: &mpsc::Sender<PeerInput>) {
        if self.0 + bytes > QUEUED_BYTES_MAX {
            // All places are free only in an empty queue. If the receiver is gone, the server is about to end.
            drop(queue.reserve_many(queue.max_capacity()).await);
            self.0 = 0;
        }
        self.0 += bytes;
    }
}

fn refused(peer: NodeId, why: DecodeError) -> PeerInput {
    match why {
        DecodeError::Stream(why) | DecodeError::Message(why) => PeerInput::BadMessage { peer, why },
        DecodeError::Entry { index, term, why } => PeerInput::Unreadable { peer, index, term, why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, TimedOut};
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    fn a_reader_waits_for_the_driver_after_a_mebibyte() {
        let ((queue, mut driver), mut queued) = (mpsc::channel(100), QueuedBytes::default());
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..2 {
            let half = pin!(queued.admit(QUEUED_BYTES_MAX / 2, &queue));
            assert!(half.poll(&mut cx).is_ready());
            queue.try_send(PeerInput::RemovedFromCluster).expect("there is room");
        }
        let mut more = pin!(queued.admit(1, &queue));
        for _ in 0..2 {
            assert!(more.as_mut().poll(&mut cx).is_pending());
            driver.try_recv().expect("it was sent");
        }
        assert!(more.poll(&mut cx).is_ready());
        assert_eq!(queue.capacity(), 100);
    }

    #[test]
    fn a_peer_is_gone_once_all_its_urls_refuse_after_it_was_heard() {
        let mut never_active = PeerActivity::default();
        assert!(!never_active.is_process_gone(ConnectionRefused, 1));
        let mut silence = PeerActivity::after_stream();
        let attempts = [
            (ConnectionReset, false),
            (ConnectionRefused, false),
            (TimedOut, false),
            (ConnectionRefused, false),
            (ConnectionRefused, true),
            // It is reported only once.
            (ConnectionRefused, false),
            (ConnectionRefused, false),
        ];
        for (nth, (error, death)) in attempts.into_iter().enumerate() {
            assert_eq!(silence.is_process_gone(error, 2), death, "attempt {nth}");
        }
    }
}
