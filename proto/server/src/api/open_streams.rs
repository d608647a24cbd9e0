//! Ends streams so that their clients continue at another member: all of them when this member
//! stops, and those that require a leader (metadata `hasleader`) when it has known none for too
//! long. Without a leader, new streams of the latter kind are refused, too. Watches and keep-alives of
//! etcd's own clients also end while the member [redirects](super::redirect).

use super::redirect::fails_over;
use keel_core::Refusal;
use keel_wire::messages::refusal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Consecutive checks without a leader that end streams; there is one check per election timeout.
const LEADERLESS_CHECKS_MAX: u32 = 3;
/// Consecutive checks without a leader after which requests that require one are refused. etcd's
/// members believe in a dead leader for one or two election timeouts; this server notices at once,
/// which is when that leader's clients arrive. Watches of etcd's client do not survive a refusal.
const LEADERLESS_CHECKS_GRACE: u32 = 2;
/// Both limits for streams that were redirected. They must not fail sooner than if they had stayed at any member.
const LEADERLESS_CHECKS_REDIRECTED: u32 = LEADERLESS_CHECKS_MAX + 1;

/// The open streams that may have to end early.
#[derive(Debug, Default)]
pub(crate) struct OpenStreams(Mutex<StreamRegistry>);

#[derive(Debug, Default)]
struct StreamRegistry {
    /// Checks since a leader was last known.
    leaderless_checks: u32,
    /// Whether the member stops.
    stopping: bool,
    /// Whether streams were redirected since a leader was last known.
    has_redirected: bool,
    streams: Vec<OpenStream>,
}

impl StreamRegistry {
    fn spares_redirected(&self) -> bool {
        self.has_redirected && self.leaderless_checks < LEADERLESS_CHECKS_REDIRECTED
    }
}

/// An open stream.
#[derive(Debug)]
struct OpenStream {
    wants_leader: bool,
    /// Whether its client opens it again after an error.
    resumes: bool,
    /// Whether it ends as soon as the member stops.
    stops: bool,
    end: oneshot::Sender<Status>,
}

impl OpenStreams {
    /// Whether a member without a leader has had none for some time.
    pub(super) fn is_past_grace(&self) -> bool {
        self.lock().leaderless_checks >= LEADERLESS_CHECKS_GRACE
    }

    /// Whether a redirected stream that requires a leader may still come back without one.
    pub(super) fn readmits(&self) -> bool {
        self.lock().spares_redirected()
    }

    /// The early end of a stream that has no end of its own.
    pub(super) fn register_stream(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, false, true)
    }

    pub(super) fn register_keep_alives(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, true, true)
    }

    /// The early end of a watch stream: when the member stops, it ends with its hub instead.
    pub(super) fn register_watch_stream(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, true, wants_leader(metadata))
    }

    fn register(&self, metadata: &MetadataMap, can_resume: bool, stops: bool) -> StreamEnd {
        let (end, ended) = oneshot::channel();
        let resumes = can_resume && fails_over(metadata.as_ref());
        let open = OpenStream { wants_leader: wants_leader(metadata), resumes, stops, end };
        let mut inner = self.lock();
        if inner.stopping && stops {
            open.end(Refusal::Stopped);
        } else {
            inner.streams.push(open);
        }
        StreamEnd(Some(ended))
    }

    /// Ends the streams that their clients resume. Returns how many were still open.
    pub(super) fn redirect(&self, why: &Status) -> usize {
        let mut inner = self.lock();
        inner.has_redirected = true;
        let streams = inner.streams.extract_if(.., |stream| stream.resumes);
        streams.filter_map(|stream| stream.end.send(why.clone()).ok()).count()
    }

    /// Ends the streams of all clients.
    pub(super) fn end_all(&self, why: &Status) {
        self.lock().streams.drain(..).for_each(|stream| drop(stream.end.send(why.clone())));
    }

    /// Records whether there is a leader; the third check in a row without one ends streams.
    pub(super) fn record_leader_check(&self, led: bool) {
        let mut inner = self.lock();
        inner.leaderless_checks = if led { 0 } else { inner.leaderless_checks + 1 };
        inner.has_redirected &= !led;
        inner.streams.retain(|stream| !stream.end.is_closed());
        if inner.leaderless_checks >= LEADERLESS_CHECKS_MAX {
            let spares = inner.spares_redirected();
            let ended = inner
                .streams
                .extract_if(.., |stream| stream.wants_leader && !(spares && stream.resumes));
            ended.for_each(|stream| stream.end(Refusal::NoLeader));
        }
    }

    /// Ends all streams because the member stops, and all that begin later.
    pub(super) fn stop(&self) {
        let mut inner = self.lock();
        inner.stopping = true;
        inner
            .streams
            .extract_if(.., |stream| stream.stops)
            .for_each(|stream| stream.end(Refusal::Stopped));
    }

    fn lock(&self) -> MutexGuard<'_, StreamRegistry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenStream {
    fn end(self, why: Refusal) {
        // The client may have gone.
        let _ = self.end.send(refusal::status(why));
    }
}

fn wants_leader(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value == "true")
}

/// The signal that ends a stream early.
#[derive(Debug)]
pub(super) struct StreamEnd(Option<oneshot::Receiver<Status>>);

impl StreamEnd {
    /// The status that ends the stream, once it has to end.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        let Poll::Ready(ended) = std::pin::Pin::new(self.0.as_mut()?).poll(cx) else { return None };
        self.0 = None;
        // If the services are gone, so is the server.
        Some(ended.unwrap_or_else(|_| refusal::status(Refusal::Stopped)))
    }
}

#[cfg(test)]
mod tests {
    use super::{OpenStreams, StreamEnd};
    use std::task::{Context, Waker};
    use tonic::metadata::MetadataMap;

    fn ends(leaving: &mut StreamEnd) -> Option<String> {
        let mut cx = Context::from_waker(Waker::noop());
        leaving.poll(&mut cx).map(|status| status.message().to_owned())
    }

    fn wants_leader() -> MetadataMap {
        let mut wants = MetadataMap::new();
        wants.insert("hasleader", "true".parse().expect("a value"));
        wants
    }

    #[test]
    fn streams_that_want_a_leader_end_at_the_third_look_without_one() {
        let leaderless = OpenStreams::default();
        let (mut one, mut other) = (
            leaderless.register_stream(&wants_leader()),
            leaderless.register_stream(&MetadataMap::new()),
        );
        for led in [false, false, true, false, false] {
            leaderless.record_leader_check(led);
            assert_eq!(ends(&mut one), None);
        }
        leaderless.record_leader_check(false);
        assert_eq!(ends(&mut one).as_deref(), Some("etcdserver: no leader"));
        assert_eq!(ends(&mut other), None);
    }

    #[test]
    fn a_redirected_stream_may_come_back_for_longer_than_it_could_have_stayed() {
        let (streams, mut failover) = (OpenStreams::default(), wants_leader());
        failover.insert("keel-failover", "true".parse().expect("a value"));
        let mut both = [&failover, &wants_leader()].map(|it| streams.register_watch_stream(it));
        streams.redirect(&tonic::Status::unavailable("sick"));
        assert_eq!(both.each_mut().map(ends), [Some(String::from("sick")), None]);

        both[0] = streams.register_watch_stream(&failover);
        for (ended, readmits) in [
            ([false, false], true),
            ([false, false], true),
            ([false, true], true),
            ([true, false], false),
        ] {
            streams.record_leader_check(false);
            assert_eq!(
                (both.each_mut().map(|it| ends(it).is_some()), streams.readmits()),
                (ended, readmits)
            );
        }
    }

    #[test]
    fn all_streams_end_when_the_member_stops_and_those_that_still_begin() {
        let leaderless = OpenStreams::default();
        let mut open =
            [wants_leader(), MetadataMap::new()].map(|wants| leaderless.register_stream(&wants));
        leaderless.stop();
        for leaving in open.iter_mut().chain([&mut leaderless.register_stream(&MetadataMap::new())])
        {
            assert_eq!(ends(leaving).as_deref(), Some("etcdserver: server stopped"));
        }
    }

    #[test]
    fn who_wants_a_leader_is_let_in_while_one_is_being_elected() {
        let leaderless = OpenStreams::default();
        let old = [false, true, false, false, true].map(|led| {
            leaderless.record_leader_check(led);
            leaderless.is_past_grace()
        });
        assert_eq!(old, [false, false, false, true, false]);
    }
}
