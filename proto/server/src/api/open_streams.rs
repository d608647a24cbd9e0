//! Ends streams so that their clients continue at another member: all of them when this member
//! stops, and those that require a leader (metadata `hasleader`) when it has known none for too
//! long. Without a leader, new streams of the latter kind are refused, too. Watches and keep-alives
//! also end while the member [redirects](super::redirect).

use super::redirect::fails_over;
use keel_core::{Instant, Refusal};
use keel_wire::messages::refusal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Consecutive checks without a leader that end streams; there is one check per election timeout.
pub(super) const LEADERLESS_CHECKS_MAX: u32 = 3;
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
    kind: StreamKind,
    /// When an eviction has first found it.
    noticed: Option<Instant>,
    wants_leader: bool,
    /// Whether its client opens it again after an error.
    resumes: bool,
    /// Whether it ends as soon as the member stops.
    stops: bool,
    end: oneshot::Sender<Status>,
}

#[derive(Clone, Debug)]
enum StreamKind {
    Health,
    /// Not a stream, but Go's client opens none while it waits for one.
    Login,
    Observer,
    Watches,
    KeepAlives {
        has_renewed: Arc<AtomicBool>,
    },
}

/// One round in which an unavailable member ends streams.
#[derive(Clone, Copy, Debug)]
pub(super) struct Eviction {
    pub(super) now: Instant,
    /// Since when the member is unavailable.
    pub(super) since: Instant,
    /// How long a stream stays whose client may not resume it.
    pub(super) grace: Duration,
    /// How long a login or a stream's first renewal may take.
    pub(super) timeout: Duration,
    /// Whether there is a path to the leader.
    pub(super) may_renew: bool,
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
        self.register(metadata, StreamKind::Health, true)
    }

    /// The early end of a login, if its client would repeat it.
    pub(super) fn register_login(&self, metadata: &MetadataMap) -> StreamEnd {
        match fails_over(metadata.as_ref()) {
            true => self.register(metadata, StreamKind::Login, false),
            false => StreamEnd { ended: None, kind: StreamKind::Login },
        }
    }

    pub(super) fn register_observer(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, StreamKind::Observer, true)
    }

    pub(super) fn register_keep_alives(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, StreamKind::KeepAlives { has_renewed: Arc::default() }, true)
    }

    /// The early end of a watch stream: when the member stops, it ends with its hub instead.
    pub(super) fn register_watch_stream(&self, metadata: &MetadataMap) -> StreamEnd {
        self.register(metadata, StreamKind::Watches, wants_leader(metadata))
    }

    fn register(&self, metadata: &MetadataMap, kind: StreamKind, stops: bool) -> StreamEnd {
        let (end, ended) = oneshot::channel();
        let can_resume = !matches!(kind, StreamKind::Health | StreamKind::Observer);
        let resumes = can_resume && fails_over(metadata.as_ref());
        let open = OpenStream {
            kind: kind.clone(),
            noticed: None,
            wants_leader: wants_leader(metadata),
            resumes,
            stops,
            end,
        };
        let mut inner = self.lock();
        if inner.stopping && stops {
            open.end(Refusal::Stopped);
        } else {
            inner.streams.push(open);
        }
        StreamEnd { ended: Some(ended), kind }
    }

    /// Ends the streams that are due. Returns how many were still open.
    pub(super) fn redirect(&self, eviction: Eviction, why: &Status) -> usize {
        let mut inner = self.lock();
        inner.has_redirected = true;
        let streams = inner.streams.extract_if(.., |stream| stream.is_due(eviction));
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
    fn is_due(&mut self, Eviction { now, since, grace, timeout, may_renew }: Eviction) -> bool {
        let waited = now.since(since.max(*self.noticed.get_or_insert(now)));
        let is_stuck = match &self.kind {
            StreamKind::Health => false,
            StreamKind::Login => !may_renew && waited >= timeout,
            StreamKind::KeepAlives { has_renewed } if may_renew => {
                !has_renewed.load(Ordering::Relaxed) && waited >= timeout
            }
            _ => true,
        };
        is_stuck && (self.resumes || waited >= grace)
    }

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
pub(super) struct StreamEnd {
    ended: Option<oneshot::Receiver<Status>>,
    kind: StreamKind,
}

impl StreamEnd {
    pub(super) fn record_renewal(&self) {
        if let StreamKind::KeepAlives { has_renewed } = &self.kind {
            has_renewed.store(true, Ordering::Relaxed);
        }
    }

    pub(super) async fn wait(mut self) -> Status {
        std::future::poll_fn(|cx| self.poll(cx).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// The status that ends the stream, once it has to end.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        let Poll::Ready(ended) = std::pin::Pin::new(self.ended.as_mut()?).poll(cx) else {
            return None;
        };
        self.ended = None;
        // If the services are gone, so is the server.
        Some(ended.unwrap_or_else(|_| refusal::status(Refusal::Stopped)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    /// An eviction at this second of an outage that began at another.
    fn evict(streams: &OpenStreams, (since, now): (u64, u64), may_renew: bool) {
        let [since, now] = [since, now].map(|it| Instant(0).after(Duration::from_secs(it)));
        let timeout = Duration::from_secs(1);
        let eviction = Eviction { now, since, grace: Duration::from_secs(3), timeout, may_renew };
        streams.redirect(eviction, &Status::unavailable("sick"));
    }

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
        evict(&streams, (0, 0), false);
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
    fn other_clients_keep_their_streams_through_short_outages() {
        let (streams, plain) = (OpenStreams::default(), MetadataMap::new());
        let mut health = streams.register_stream(&plain);
        let mut open = [
            streams.register_watch_stream(&plain),
            streams.register_observer(&plain),
            streams.register_keep_alives(&plain),
        ];
        for (time, has_ended) in
            [((0, 0), false), ((0, 2), false), ((9, 11), false), ((9, 12), true)]
        {
            evict(&streams, time, false);
            assert_eq!(open.each_mut().map(|it| ends(it).is_some()), [has_ended; 3], "at {time:?}");
        }
        assert_eq!(ends(&mut health), None);
    }

    #[test]
    fn keep_alives_that_work_stay_while_there_is_a_path_to_the_leader() {
        let (streams, mut failover) = (OpenStreams::default(), MetadataMap::new());
        failover.insert("keel-failover", "true".parse().expect("a value"));
        let mut open = [(); 2].map(|()| streams.register_keep_alives(&failover));
        open[0].record_renewal();
        for (now, may_renew, ended) in
            [(0, true, [false, false]), (60, true, [false, true]), (61, false, [true, false])]
        {
            evict(&streams, (0, now), may_renew);
            assert_eq!(open.each_mut().map(|it| ends(it).is_some()), ended, "after {now} s");
        }
    }

    #[test]
    fn a_login_that_is_repeated_does_not_wait_long_at_a_member_that_is_cut_off() {
        let (streams, mut failover) = (OpenStreams::default(), MetadataMap::new());
        failover.insert("keel-failover", "true".parse().expect("a value"));
        let mut open = [failover, MetadataMap::new()].map(|it| streams.register_login(&it));
        for (now, may_renew, has_ended) in [(0, false, false), (5, true, false), (6, false, true)] {
            evict(&streams, (0, now), may_renew);
            assert_eq!(
                open.each_mut().map(|it| ends(it).is_some()),
                [has_ended, false],
                "after {now} s"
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
