//! Ends streams so that their clients continue at another member: all of them when this member
//! stops, and those that require a leader (metadata `hasleader`) when it has known none for too
//! long. Without a leader, new streams of the latter kind are refused, too. Watches and keep-alives
//! also end while the member [redirects](super::redirect).

use super::identity::token_header;
use super::open_watches::OpenWatches;
use super::redirect::{ConnectionRedirects, resumes_streams};
use super::resume::ResumeCost;
use http::{Extensions, HeaderMap};
use keel_core::store::mvcc::KvView;
use keel_core::{Instant, Refusal};
use keel_wire::messages::refusal;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// Consecutive checks without a leader that end streams; there is one check per election timeout.
pub(super) const LEADERLESS_CHECKS_MAX: u32 = 3;
/// Consecutive checks without a leader after which requests that require one are refused. etcd's
/// members believe in a dead leader for one or two election timeouts; this server notices at once,
/// which is when that leader's clients arrive. Watches of etcd's client do not survive a refusal.
const LEADERLESS_CHECKS_GRACE: u32 = 2;
/// That limit for streams that were redirected. They must not fail sooner than if they had stayed at any member.
const LEADERLESS_CHECKS_REDIRECTED: u32 = LEADERLESS_CHECKS_MAX + 1;
/// Consecutive checks that end streams although raft names a leader, as it does while only heartbeats get through. By
/// then, a leader that no follower reaches has stepped down and been missed.
const UNREACHABLE_CHECKS_MAX: u32 = 2 * LEADERLESS_CHECKS_MAX;

/// The open streams that may have to end early.
#[derive(Debug, Default)]
pub(crate) struct OpenStreams(Mutex<StreamRegistry>);

#[derive(Debug, Default)]
struct StreamRegistry {
    /// Checks since a leader was last reached.
    leaderless_checks: u32,
    /// Those of them in a row at which raft named no leader. These are the ones that etcd counts.
    checks_as_in_etcd: u32,
    /// Whether the member stops.
    stopping: bool,
    /// Whether streams were redirected since a leader was last reached.
    has_redirected: bool,
    streams: Vec<OpenStream>,
    /// The addresses whose resuming streams keep arriving at this unavailable member.
    visits: BTreeMap<Option<IpAddr>, Visits>,
}

#[derive(Debug)]
struct Visits {
    first: Instant,
    last: Instant,
}

impl StreamRegistry {
    fn count(&mut self, check: LeaderCheck) {
        (self.leaderless_checks, self.checks_as_in_etcd) = match check {
            LeaderCheck::Reached => (0, 0),
            LeaderCheck::Unreachable => (self.leaderless_checks + 1, 0),
            LeaderCheck::Missing | LeaderCheck::MissingHere => {
                (self.leaderless_checks + 1, self.checks_as_in_etcd + 1)
            }
        };
        if check == LeaderCheck::Reached {
            // At the next outage, all streams that are open now will have stayed.
            self.has_redirected = false;
            self.streams.iter_mut().for_each(|stream| stream.may_be_redirected = false);
        }
    }
}

/// What a check finds of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderCheck {
    Reached,
    /// Raft names one, but there is no path to it.
    Unreachable,
    /// There is none, and no other member would do better: an election is under way, or a majority is dead.
    Missing,
    /// This member knows none, while others may.
    MissingHere,
}

/// An open stream.
#[derive(Debug)]
struct OpenStream {
    kind: StreamKind,
    /// When an eviction has first found it.
    noticed: Option<Instant>,
    /// Whether it has arrived since streams were redirected, and so may be one of them.
    may_be_redirected: bool,
    client: StreamClient,
    end: oneshot::Sender<Status>,
}

/// Who has opened a stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamClient {
    wants_leader: bool,
    /// Whether it is known to open the stream again after an error.
    resumes: bool,
    /// Go's client logs in for each stream, and the token of any other may have expired by then.
    has_token: bool,
    ip: Option<IpAddr>,
}

impl StreamClient {
    pub(super) fn new(headers: &HeaderMap, extensions: &Extensions) -> StreamClient {
        StreamClient {
            wants_leader: headers.get("hasleader").is_some_and(|value| value == "true"),
            resumes: resumes_streams(headers, extensions),
            has_token: token_header(headers).is_some(),
            ip: extensions.get().and_then(ConnectionRedirects::ip),
        }
    }

    pub(super) fn of<T>(request: &tonic::Request<T>) -> StreamClient {
        StreamClient::new(request.metadata().as_ref(), request.extensions())
    }
}

#[derive(Clone, Debug)]
enum StreamKind {
    Health,
    /// Not a stream, but Go's client opens none while it waits for one.
    Login,
    Observer,
    Watches(Weak<OpenWatches>),
    KeepAlives {
        has_renewed: Arc<AtomicBool>,
    },
}

/// One round in which an unavailable member ends streams.
#[derive(Clone, Copy, Debug)]
pub(super) struct Eviction<'a> {
    pub(super) now: Instant,
    /// Since when the member is unavailable.
    pub(super) since: Instant,
    pub(super) scope: EvictionScope,
    pub(super) election: Duration,
    /// Whether there is a path to the leader.
    pub(super) may_renew: bool,
    /// Whether a peer has reported for some time that it serves.
    pub(super) is_peer_serving: bool,
    pub(super) store: &'a KvView,
}

impl Eviction<'_> {
    /// For how long a client that comes back may just have had bad luck.
    fn search_time(self) -> Duration {
        self.election * LEADERLESS_CHECKS_MAX
    }
}

/// Whose streams an eviction ends. None ends at the [cost of a watch](ResumeCost::Watch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EvictionScope {
    /// Those that cost nothing to resume, or little if a peer serves.
    Resuming,
    /// Also keep-alives from before the outage, whose leases would expire if others serve.
    ResumingAndRenewing,
    All,
}

impl OpenStreams {
    /// Whether a member without a leader has had none for some time.
    pub(super) fn is_past_grace(&self) -> bool {
        self.lock().leaderless_checks >= LEADERLESS_CHECKS_GRACE
    }

    /// Whether a redirected stream that requires a leader may still come back without one.
    pub(super) fn readmits(&self) -> bool {
        let inner = self.lock();
        inner.has_redirected && inner.leaderless_checks < LEADERLESS_CHECKS_REDIRECTED
    }

    /// The early end of a stream that has no end of its own.
    pub(super) fn register_stream(&self, client: StreamClient) -> StreamEnd {
        self.register(StreamClient { resumes: false, ..client }, StreamKind::Health)
    }

    /// The early end of a login, if its client would repeat it.
    pub(super) fn register_login(&self, client: StreamClient) -> StreamEnd {
        match client.resumes {
            // It may carry the previous token, but needs none.
            true => self.register(StreamClient { has_token: false, ..client }, StreamKind::Login),
            false => StreamEnd { ended: None, kind: StreamKind::Login },
        }
    }

    pub(super) fn register_observer(&self, client: StreamClient) -> StreamEnd {
        self.register(StreamClient { resumes: false, ..client }, StreamKind::Observer)
    }

    pub(super) fn register_keep_alives(&self, client: StreamClient) -> StreamEnd {
        self.register(client, StreamKind::KeepAlives { has_renewed: Arc::default() })
    }

    pub(super) fn register_watch_stream(
        &self,
        client: StreamClient,
        watches: &Arc<OpenWatches>,
    ) -> StreamEnd {
        self.register(client, StreamKind::Watches(Arc::downgrade(watches)))
    }

    fn register(&self, client: StreamClient, kind: StreamKind) -> StreamEnd {
        let (end, ended) = oneshot::channel();
        let mut inner = self.lock();
        let may_be_redirected = inner.has_redirected && client.resumes;
        let open = OpenStream { kind: kind.clone(), noticed: None, may_be_redirected, client, end };
        if inner.stopping && open.ends_at_stop() {
            open.end(Refusal::Stopped);
        } else {
            inner.streams.push(open);
        }
        StreamEnd { ended: Some(ended), kind }
    }

    /// Ends the streams that are due. Returns how many were still open.
    pub(super) fn redirect(&self, eviction: Eviction<'_>, why: &Status) -> usize {
        let StreamRegistry { has_redirected, streams, visits, .. } = &mut *self.lock();
        *has_redirected = true;
        visits.retain(|_, it| {
            it.last >= eviction.since && eviction.now.since(it.last) < eviction.search_time()
        });
        let streams = streams.extract_if(.., |stream| stream.is_due(eviction, visits));
        streams.filter_map(|stream| stream.end.send(why.clone()).ok()).count()
    }

    /// Ends the streams of all clients.
    pub(super) fn end_all(&self, why: &Status) {
        self.lock().streams.drain(..).for_each(|stream| drop(stream.end.send(why.clone())));
    }

    /// Ends the streams that require a leader after too many checks without one.
    ///
    /// A stream that has stayed learns of it exactly when it would from etcd. Any later, its lease might not last until it
    /// has found another member. Any sooner, a short fault of the whole network would cost it a login. Once the peers are
    /// back, it may as well wait for their election.
    pub(super) fn record_leader_check(&self, check: LeaderCheck) {
        let mut inner = self.lock();
        inner.count(check);
        inner.streams.retain(|stream| !stream.end.is_closed());
        let checks = inner.checks_as_in_etcd;
        let is_long = inner.leaderless_checks >= UNREACHABLE_CHECKS_MAX;
        let are_peers_back = inner.has_redirected && check == LeaderCheck::Missing;
        let ended = inner.streams.extract_if(.., |stream| {
            let spare = u32::from(are_peers_back || stream.may_be_redirected);
            stream.client.wants_leader && (is_long || checks >= LEADERLESS_CHECKS_MAX + spare)
        });
        ended.for_each(|stream| stream.end(Refusal::NoLeader));
    }

    /// Ends all streams because the member stops, and all that begin later.
    pub(super) fn stop(&self) {
        let mut inner = self.lock();
        inner.stopping = true;
        inner
            .streams
            .extract_if(.., |stream| stream.ends_at_stop())
            .for_each(|stream| stream.end(Refusal::Stopped));
    }

    fn lock(&self) -> MutexGuard<'_, StreamRegistry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenStream {
    fn is_due(
        &mut self,
        eviction: Eviction<'_>,
        visits: &mut BTreeMap<Option<IpAddr>, Visits>,
    ) -> bool {
        let Eviction { now, since, scope, election, may_renew, is_peer_serving, .. } = eviction;
        let arrived = since.max(*self.noticed.get_or_insert(now));
        let waited = now.since(arrived);
        let is_stuck = match &self.kind {
            StreamKind::Health => false,
            StreamKind::Login => !may_renew && waited >= election,
            StreamKind::KeepAlives { .. } if may_renew => !self.has_renewed() && waited >= election,
            _ => true,
        };
        if !is_stuck {
            return false;
        }
        let mut stay = || self.stay(arrived, eviction, visits);
        // All members may be cut off, so silence alone ends only a stream that costs nothing to resume.
        match self.resume_cost(eviction.store) {
            // Any peer would cancel that watch, which here may still outlast the outage.
            ResumeCost::Watch => false,
            _ if scope == EvictionScope::All => true,
            ResumeCost::Nothing => waited >= stay(),
            ResumeCost::Modest if is_peer_serving => waited >= stay(),
            ResumeCost::Modest | ResumeCost::Unknown => {
                scope == EvictionScope::ResumingAndRenewing
                    && self.has_renewed()
                    && waited >= eviction.search_time()
            }
        }
    }

    /// What its client would pay if it ended now.
    fn resume_cost(&self, store: &KvView) -> ResumeCost {
        let of_client = match self.client {
            StreamClient { resumes: false, .. } => ResumeCost::Unknown,
            StreamClient { has_token: true, .. } => ResumeCost::Modest,
            _ => ResumeCost::Nothing,
        };
        let watches = match &self.kind {
            StreamKind::Watches(watches) => watches.upgrade(),
            _ => None,
        };
        watches.map_or(of_client, |it| it.resume_cost(store).max(of_client))
    }

    /// For how long a stream that resumes may stay. Whoever keeps coming back has nowhere else to go, and may stay
    /// twice as long each time.
    fn stay(
        &self,
        arrived: Instant,
        eviction: Eviction<'_>,
        visits: &mut BTreeMap<Option<IpAddr>, Visits>,
    ) -> Duration {
        let now = eviction.now;
        let visits = visits.entry(self.client.ip).or_insert(Visits { first: now, last: now });
        visits.last = now;
        let stay = arrived.since(visits.first).saturating_sub(eviction.search_time());
        match self.kind {
            StreamKind::Watches(_) => stay,
            // It may be another client at that address, whose lease cannot wait.
            _ => stay.min(eviction.search_time()),
        }
    }

    fn has_renewed(&self) -> bool {
        matches!(&self.kind, StreamKind::KeepAlives { has_renewed } if has_renewed.load(Ordering::Relaxed))
    }

    /// A login is completed, and watches end with their hub, which tells them where to resume.
    fn ends_at_stop(&self) -> bool {
        !matches!(self.kind, StreamKind::Login | StreamKind::Watches(_))
    }

    fn end(self, why: Refusal) {
        // The client may have gone.
        let _ = self.end.send(refusal::status(why));
    }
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
    use super::EvictionScope::{All, Resuming, ResumingAndRenewing};
    use super::LeaderCheck::{Missing, MissingHere, Reached, Unreachable};
    use super::*;
    use crate::api::open_watches::tests::{store, watch};
    use crate::api::resume::ResumeHabit;
    use std::task::Waker;

    const PLAIN: StreamClient =
        StreamClient { wants_leader: false, resumes: false, has_token: false, ip: None };
    const WANTS_LEADER: StreamClient = StreamClient { wants_leader: true, ..PLAIN };
    const RESUMES: StreamClient = StreamClient { resumes: true, ..PLAIN };

    /// An eviction at this second of a silence.
    fn eviction(second: u64, scope: EvictionScope, store: &KvView) -> Eviction<'_> {
        let (since, election) = (Instant(0), Duration::from_secs(1));
        let now = since.after(Duration::from_secs(second));
        Eviction { now, since, scope, election, may_renew: false, is_peer_serving: false, store }
    }

    fn evict(streams: &OpenStreams, second: u64, scope: EvictionScope, may_renew: bool) {
        let store = store(None);
        let eviction = Eviction { may_renew, ..eviction(second, scope, &store) };
        streams.redirect(eviction, &Status::unavailable("sick"));
    }

    fn register_watches(streams: &OpenStreams, client: StreamClient) -> StreamEnd {
        streams.register_watch_stream(client, &Arc::default())
    }

    fn ends(leaving: &mut StreamEnd) -> Option<String> {
        let mut cx = Context::from_waker(Waker::noop());
        leaving.poll(&mut cx).map(|status| status.message().to_owned())
    }

    #[test]
    fn streams_that_want_a_leader_end_at_the_third_look_without_one() {
        let leaderless = OpenStreams::default();
        let (mut one, mut other) =
            (leaderless.register_stream(WANTS_LEADER), leaderless.register_stream(PLAIN));
        for check in [Missing, Missing, Reached, Missing, Missing] {
            leaderless.record_leader_check(check);
            assert_eq!(ends(&mut one), None);
        }
        leaderless.record_leader_check(Missing);
        assert_eq!(ends(&mut one).as_deref(), Some("etcdserver: no leader"));
        assert_eq!(ends(&mut other), None);
    }

    #[test]
    fn a_stream_that_has_stayed_ends_when_it_would_on_etcd_unless_the_peers_are_back() {
        for (checks, ends_at) in [
            (&[MissingHere; 3][..], Some(2)),
            (&[Unreachable, MissingHere, MissingHere, MissingHere], Some(3)),
            (&[Unreachable, MissingHere, MissingHere, Reached], None),
            (&[MissingHere, MissingHere, Missing, Reached], None),
            (&[MissingHere, MissingHere, Missing, Missing], Some(3)),
            (&[Unreachable; 6], Some(5)),
        ] {
            for client in
                [StreamClient { has_token: true, resumes: true, ..WANTS_LEADER }, WANTS_LEADER]
            {
                let streams = OpenStreams::default();
                // It has arrived at the end of an earlier outage.
                evict(&streams, 0, Resuming, false);
                let mut stream = streams.register_keep_alives(client);
                streams.record_leader_check(Reached);
                evict(&streams, 10, Resuming, false);
                let ended = checks.iter().position(|check| {
                    streams.record_leader_check(*check);
                    ends(&mut stream).is_some()
                });
                assert_eq!(ended, ends_at, "{checks:?}, {client:?}");
            }
        }
    }

    #[test]
    fn a_redirected_stream_may_come_back_for_longer_than_it_could_have_stayed() {
        let (streams, failover) =
            (OpenStreams::default(), StreamClient { wants_leader: true, ..RESUMES });
        let mut both = [failover, WANTS_LEADER].map(|it| register_watches(&streams, it));
        evict(&streams, 0, Resuming, false);
        assert_eq!(both.each_mut().map(ends), [Some(String::from("sick")), None]);

        both[0] = register_watches(&streams, failover);
        for (ended, readmits) in [
            ([false, false], true),
            ([false, false], true),
            ([false, true], true),
            ([true, false], false),
        ] {
            streams.record_leader_check(MissingHere);
            assert_eq!(
                (both.each_mut().map(|it| ends(it).is_some()), streams.readmits()),
                (ended, readmits)
            );
        }
    }

    #[test]
    fn streams_of_unknown_clients_end_only_within_the_scope() {
        let streams = OpenStreams::default();
        let mut open = [
            streams.register_keep_alives(PLAIN),
            streams.register_keep_alives(PLAIN),
            register_watches(&streams, PLAIN),
            streams.register_observer(RESUMES),
            streams.register_stream(PLAIN),
        ];
        open[0].record_renewal();
        for (second, scope, ended) in [
            (0, ResumingAndRenewing, [0, 0, 0, 0, 0]),
            (20, Resuming, [0, 0, 0, 0, 0]),
            (21, ResumingAndRenewing, [1, 0, 0, 0, 0]),
            (22, All, [0, 1, 1, 1, 0]),
        ] {
            evict(&streams, second, scope, false);
            assert_eq!(
                open.each_mut().map(|it| u8::from(ends(it).is_some())),
                ended,
                "at {second} s"
            );
        }
    }

    #[test]
    fn the_more_a_new_stream_costs_the_better_the_grounds_for_ending_the_old_one() {
        const WITH_TOKEN: StreamClient = StreamClient { has_token: true, ..RESUMES };
        let grounds = [(Resuming, false), (Resuming, true), (All, false), (All, true)];
        let store = store(Some(3));
        // It ends on silence, again and again if a peer serves, once in a long outage, and once for that peer.
        for (cost, client, key, created, expected) in [
            ("nothing", RESUMES, "a", 4, [true, true, true, true]),
            ("a login", WITH_TOKEN, "a", 4, [false, true, true, true]),
            ("an old event", RESUMES, "b", 4, [false, true, true, true]),
            ("perhaps everything", PLAIN, "a", 4, [false, false, true, true]),
            ("a watch", RESUMES, "a", 2, [false; 4]),
            ("a watch of an unknown client", PLAIN, "a", 2, [false; 4]),
        ] {
            let watches = Arc::new(watch(key, created, false, ResumeHabit::AtHeader));
            let ended = grounds.map(|(scope, is_peer_serving)| {
                let streams = OpenStreams::default();
                let mut open = streams.register_watch_stream(client, &watches);
                let eviction = Eviction { is_peer_serving, ..eviction(0, scope, &store) };
                streams.redirect(eviction, &Status::unavailable("sick"));
                ends(&mut open).is_some()
            });
            assert_eq!(ended, expected, "a stream that costs {cost}");
        }
    }

    #[test]
    fn whoever_keeps_coming_back_is_sent_away_ever_more_rarely() {
        let streams = OpenStreams::default();
        let mut open = register_watches(&streams, RESUMES);
        let evictions = (0..100).filter(|second| {
            evict(&streams, *second, Resuming, false);
            let has_ended = ends(&mut open).is_some();
            if has_ended {
                open = register_watches(&streams, RESUMES);
            }
            has_ended
        });
        assert_eq!(evictions.collect::<Vec<_>>(), [0, 1, 2, 3, 5, 9, 17, 33, 65]);

        let ip = Some([192, 0, 2, 1].into());
        let mut newcomer = register_watches(&streams, StreamClient { ip, ..RESUMES });
        evict(&streams, 100, Resuming, false);
        assert!(ends(&mut newcomer).is_some());

        let mut neighbour = streams.register_keep_alives(RESUMES);
        (101..=104).for_each(|second| evict(&streams, second, Resuming, false));
        assert!(ends(&mut neighbour).is_some() && ends(&mut open).is_none());
    }

    #[test]
    fn keep_alives_that_work_stay_while_there_is_a_path_to_the_leader() {
        let streams = OpenStreams::default();
        let mut open = [(); 2].map(|()| streams.register_keep_alives(RESUMES));
        open[0].record_renewal();
        for (now, may_renew, ended) in
            [(0, true, [false, false]), (60, true, [false, true]), (61, false, [true, false])]
        {
            evict(&streams, now, Resuming, may_renew);
            assert_eq!(open.each_mut().map(|it| ends(it).is_some()), ended, "after {now} s");
        }
    }

    #[test]
    fn a_login_that_is_repeated_does_not_wait_long_at_a_member_that_is_cut_off() {
        let streams = OpenStreams::default();
        let mut open = [StreamClient { has_token: true, ..RESUMES }, PLAIN]
            .map(|it| streams.register_login(it));
        for (now, may_renew, has_ended) in [(0, false, false), (5, true, false), (6, false, true)] {
            evict(&streams, now, Resuming, may_renew);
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
        let mut open = [WANTS_LEADER, PLAIN].map(|wants| leaderless.register_stream(wants));
        leaderless.stop();
        for leaving in open.iter_mut().chain([&mut leaderless.register_stream(PLAIN)]) {
            assert_eq!(ends(leaving).as_deref(), Some("etcdserver: server stopped"));
        }
    }

    #[test]
    fn who_wants_a_leader_is_let_in_while_one_is_being_elected() {
        let leaderless = OpenStreams::default();
        let old = [Missing, Reached, Missing, Missing, Reached].map(|check| {
            leaderless.record_leader_check(check);
            leaderless.is_past_grace()
        });
        assert_eq!(old, [false, false, false, true, false]);
    }
}
