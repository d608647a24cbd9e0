//! Decides when a group commit starts.
//!
//! If CPU cores are available, a commit starts as soon as the previous one is done, with the writes
//! that have arrived. If cores are scarce, that is inefficient: each commit costs every member a
//! sync, messages and a turn of the event loop, no matter whether it contains ten writes or a
//! hundred, and all clients wait for that work. Then a commit waits for the clients that were just
//! answered to send their next writes. This needs less CPU time per write and shortens the latency
//! of concurrent reads.
//!
//! Waiting is useless if writes arrive at a steady rate that does not depend on responses: then it
//! would last until the time limit. The rate of writes during a commit shows this, because clients
//! that wait for a response send nothing then.
//!
//! On a slow disk the wait for the commit in flight is up to half of a write's latency. If the disk can overlap
//! commits, they start at even intervals instead, so that a write waits only for a part of one.

use crate::basics::Instant;
use alloc::collections::VecDeque;
use core::time::Duration;

/// Cores count as scarce if the event loop waits for one for more than 1/12 of its time. Where
/// members and clients share cores, the part is 0.3 and more; with a core of its own, a member
/// hardly ever waits.
const SCARCE_FRACTION: u32 = 12;

/// The minimum time between two checks of the time spent waiting for a core, because a check is
/// expensive compared with a small commit.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// The number of checks after which old ones have lost most of their weight in the average.
const AVERAGED_CHECKS: u32 = 32;

/// A commit starts when this many tenths of the expected writes have arrived.
const ENOUGH_TENTHS: u64 = 9;

/// The same if writes arrive at a steady rate. It is lower, since more writes do not depend on the
/// responses; but some wait is needed to keep measuring the rate.
const ENOUGH_STEADY_TENTHS: u64 = 6;

/// Writes count as steady if their rate during a commit is more than this many tenths of the rate
/// during the wait before it. The rates of both kinds of clients overlap on busy machines, but a
/// wrong decision costs little.
const STEADY_TENTHS: u128 = 8;

/// The time span over which the rates of writes are averaged.
const RATE_WINDOW: Duration = Duration::from_millis(50);

/// The next commit starts at the latest after this many times the duration of the last one, counted
/// from the start of the last one.
const WAIT_FACTOR: u32 = 8;

/// The upper limit of that time, for slow disks.
const WAIT_MAX: Duration = Duration::from_millis(15);

/// The most commits in flight. Twice as many would save another tenth of the latency at best.
const OVERLAP_MAX: u32 = 4;

/// The least time between overlapping commits: each costs CPU, and one of the I/O operations that cloud
/// volumes ration. A disk is slow if a commit takes two such intervals.
const OVERLAP_INTERVAL_MIN: Duration = Duration::from_micros(500);

/// A disk whose last commit took longer is sick or saturated, and gets one commit at a time.
const OVERLAP_COMMIT_MAX: Duration = Duration::from_millis(100);

/// The estimate of the disk's latency falls at once, and rises by at most this part of a commit's duration, so a
/// stall does not make a fast disk look slow. Nor do scarce cores, during which it does not rise at all.
const LATENCY_RISE_PARTS: u32 = 32;

/// Decides when the next commit starts, based on the previous ones.
#[derive(Debug, Default)]
pub struct GroupCommit {
    /// When each commit in flight started, and the number of its entries. Oldest first.
    in_flight: VecDeque<(Instant, u64)>,
    is_overlap_allowed: bool,
    is_disk_sick: bool,
    /// The duration of the fastest recent commits; zero before the first.
    latency: Duration,
    /// The number of entries expected for the next commit, if all answered clients write again.
    expected: u64,
    /// The time limit of the wait for them.
    until: Instant,
    cores: CoreWait,
    closed_loop: ClosedLoop,
}

impl GroupCommit {
    /// Whether a commit of this size starts at once, whatever [`until`](GroupCommit::until) says.
    #[must_use]
    pub fn is_large(bytes: u64) -> bool {
        bytes >= crate::basics::limits::LARGE_COMMIT_BYTES
    }

    /// Sets whether the disk can have several commits in flight.
    #[doc(hidden)]
    pub fn allow_overlap(&mut self, is_allowed: bool) {
        self.is_overlap_allowed = is_allowed;
    }

    /// Whether the next commit need not wait for those in flight.
    #[doc(hidden)]
    #[must_use]
    pub fn may_overlap(&self) -> bool {
        self.is_overlap_allowed
            && !self.is_disk_sick
            && self.latency >= 2 * OVERLAP_INTERVAL_MIN
            && self.in_flight.len() < OVERLAP_MAX as usize
    }

    /// A commit with this many entries starts.
    pub fn begin(&mut self, now: Instant, entries: u64) {
        self.in_flight.push_back((now, entries));
        self.closed_loop.on_commit_start(now, entries);
    }

    /// The oldest commit is done, and `staged` entries are waiting. `queued` returns the total
    /// time that the event loop has waited for a core. Returns the duration of the commit.
    pub fn end(
        &mut self,
        now: Instant,
        staged: u64,
        queued: impl FnOnce() -> Duration,
    ) -> Duration {
        let (begun, entries) = self.in_flight.pop_front().unwrap_or((now, 0));
        let took = now.since(begun);
        if now.since(self.cores.seen.0) >= CHECK_INTERVAL {
            self.cores.note(now, queued());
        }
        // A commit without entries only advances the commit index, and no client waits for it.
        if entries > 0 {
            let rise =
                if self.cores.is_scarce() { Duration::ZERO } else { took / LATENCY_RISE_PARTS };
            self.latency =
                if self.latency.is_zero() { took } else { took.min(self.latency + rise) };
            self.is_disk_sick = took > OVERLAP_COMMIT_MAX;
            self.expected = entries + staged;
            self.until = begun.after((took * WAIT_FACTOR).min(WAIT_MAX));
            self.closed_loop.on_commit_end(took, staged);
            if self.until(now, staged).is_some() {
                self.closed_loop.awaited = Some((now, staged));
            }
        }
        took
    }

    /// The time until which the next commit waits for more entries, if `staged` have arrived;
    /// `None` if it should start now.
    #[must_use]
    pub fn until(&self, now: Instant, staged: u64) -> Option<Instant> {
        if self.may_overlap() {
            let interval = (self.latency / OVERLAP_MAX).max(OVERLAP_INTERVAL_MIN);
            let (newest, _) = self.in_flight.iter().rfind(|(_, entries)| *entries > 0)?;
            return Some(newest.after(interval)).filter(|due| now < *due);
        }
        let enough =
            if self.closed_loop.is_steady() { ENOUGH_STEADY_TENTHS } else { ENOUGH_TENTHS };
        let enough = staged * 10 >= self.expected * enough;
        let waits =
            self.in_flight.is_empty() && !enough && now < self.until && self.cores.is_scarce();
        waits.then_some(self.until)
    }
}

/// How much of the recent time the event loop has waited for a core.
#[derive(Debug, Default)]
struct CoreWait {
    /// The last check: its time, and the total waiting time then.
    seen: (Instant, Duration),
    /// The elapsed time, as a decaying sum.
    passed: Duration,
    /// The time spent waiting, as a decaying sum.
    queued: Duration,
}

impl CoreWait {
    fn note(&mut self, now: Instant, queued: Duration) {
        let (then, before) = core::mem::replace(&mut self.seen, (now, queued));
        let faded = |span: Duration| span * (AVERAGED_CHECKS - 1) / AVERAGED_CHECKS;
        self.passed = faded(self.passed) + now.since(then);
        self.queued = faded(self.queued) + queued.saturating_sub(before);
    }

    fn is_scarce(&self) -> bool {
        self.queued * SCARCE_FRACTION > self.passed
    }
}

/// Detects whether clients wait for responses before they write again.
#[derive(Debug, Default)]
struct ClosedLoop {
    /// When the wait for the next commit started, and the number of entries at that time.
    awaited: Option<(Instant, u64)>,
    /// Whether the commit in progress had waited.
    waited: bool,
    /// The rate of entries during such waits.
    before: EntryRate,
    /// The rate of entries during the commits after them.
    during: EntryRate,
}

impl ClosedLoop {
    /// A commit with this many entries starts.
    fn on_commit_start(&mut self, now: Instant, entries: u64) {
        let awaited = self.awaited.take();
        self.waited = awaited.is_some();
        if let Some((since, staged)) = awaited {
            self.before.note(entries.saturating_sub(staged), now.since(since));
        }
    }

    /// This many entries arrived during the commit.
    fn on_commit_end(&mut self, took: Duration, entries: u64) {
        if self.waited {
            self.during.note(entries, took);
        }
    }

    fn is_steady(&self) -> bool {
        let (before, during) = (&self.before, &self.during);
        let came = u128::from(during.entries) * before.span.as_nanos() * 10;
        came > u128::from(before.entries) * during.span.as_nanos() * STEADY_TENTHS
    }
}

/// Entries per time, over the recent past.
#[derive(Debug, Default)]
struct EntryRate {
    entries: u64,
    span: Duration,
}

impl EntryRate {
    fn note(&mut self, entries: u64, span: Duration) {
        if self.span > RATE_WINDOW {
            (self.entries, self.span) = (self.entries / 2, self.span / 2);
        }
        (self.entries, self.span) = (self.entries + entries, self.span + span);
    }
}

#[cfg(test)]
mod tests {
    use super::{
        CHECK_INTERVAL, GroupCommit, OVERLAP_INTERVAL_MIN, OVERLAP_MAX, WAIT_FACTOR, WAIT_MAX,
    };
    use crate::basics::Instant;
    use core::time::Duration;

    const SYNC: Duration = Duration::from_millis(1);
    const STEP: Duration = Duration::from_micros(50);

    /// The state after many commits without a pause, each with `entries` entries and taking a
    /// [`SYNC`], while the event loop waits for a core for `queued` percent of the time.
    fn after(queued: u32, entries: u64, staged: u64) -> (GroupCommit, Instant) {
        let mut gathering = GroupCommit::default();
        let mut now = Instant(1_000_000_000);
        for nth in 1..=100 {
            gathering.begin(now, entries);
            assert_eq!(gathering.until(now, 1), None, "the disk is busy: nothing is due");
            now = now.after(SYNC);
            assert_eq!(gathering.end(now, staged, || SYNC * nth * queued / 100), SYNC);
        }
        (gathering, now)
    }

    #[test]
    fn a_commit_waits_only_where_cores_are_short() {
        let (idle, now) = after(10, 100, 0);
        assert_eq!(idle.until(now, 1), None);
        let (busy, now) = after(30, 100, 0);
        assert!(busy.until(now, 1).is_some());
    }

    /// Clients that wait for responses. In each [`STEP`], five of the answered ones write.
    struct WaitingClients {
        answered: u64,
        staged: u64,
    }

    impl WaitingClients {
        /// More clients than ever wait at once: a steady stream of writes.
        const STEADY: u64 = u64::MAX / 2;

        fn write(&mut self) {
            let come = 5.min(self.answered);
            (self.answered, self.staged) = (self.answered - come, self.staged + come);
        }
    }

    /// Runs many commits that take a [`SYNC`] each while cores are scarce, first with `before`
    /// clients, then with `clients`. Returns how long the last commit waited and how many entries
    /// it had.
    fn settled(before: u64, clients: u64) -> (Duration, u64) {
        let mut gathering = GroupCommit::default();
        let mut now = Instant(1_000_000_000);
        let mut last = (Duration::ZERO, 0);
        for answered in [before, clients] {
            let mut clients = WaitingClients { answered, staged: 0 };
            for _ in 0..200 {
                let since = now;
                while clients.staged == 0 || gathering.until(now, clients.staged).is_some() {
                    clients.write();
                    now = now.after(STEP);
                }
                let entries = std::mem::take(&mut clients.staged);
                last = (now.since(since), entries);
                gathering.begin(now, entries);
                (0..SYNC.as_micros() / STEP.as_micros()).for_each(|_| clients.write());
                now = now.after(SYNC);
                gathering.end(now, clients.staged, || Duration::from_nanos(now.0 / 2));
                clients.answered += entries;
            }
        }
        last
    }

    #[test]
    fn who_waits_for_an_answer_is_waited_for() {
        for before in [100, WaitingClients::STEADY] {
            let (waited, brought) = settled(before, 100);
            assert!(brought >= 90, "{brought} after {waited:?}, and {before} before");
        }
    }

    #[test]
    fn a_steady_stream_is_hardly_waited_for() {
        for before in [100, WaitingClients::STEADY] {
            let (waited, brought) = settled(before, WaitingClients::STEADY);
            assert!(waited <= SYNC, "{brought} after {waited:?}, and {before} before");
        }
    }

    #[test]
    fn a_lone_client_waits_for_nobody() {
        let (gathering, now) = after(50, 1, 0);
        assert_eq!(gathering.until(now, 1), None);
    }

    #[test]
    fn commits_in_quick_succession_do_not_look_at_the_cores_each_time() {
        let (mut gathering, now) = after(50, 1, 0);
        gathering.begin(now, 1);
        gathering.end(now.after(CHECK_INTERVAL / 2), 0, || panic!("it looked a moment ago"));
    }

    #[test]
    fn who_was_answered_is_waited_for_together_with_who_came_meanwhile() {
        let (gathering, now) = after(50, 60, 40);
        assert!(gathering.until(now, 40).is_some());
        assert!(gathering.until(now, 89).is_some());
        assert_eq!(gathering.until(now, 90), None);
    }

    #[test]
    fn what_only_says_how_far_the_log_is_committed_changes_nothing() {
        let (mut gathering, now) = after(50, 100, 0);
        let until = gathering.until(now, 1);
        gathering.begin(now, 0);
        gathering.end(now, 0, || SYNC * 50);
        assert_eq!(gathering.until(now, 1), until);
    }

    #[test]
    fn commits_overlap_at_intervals_and_end_in_order() {
        let (mut commits, first) = after(50, 100, 0);
        assert!(!commits.may_overlap(), "the disk cannot");
        commits.allow_overlap(true);
        let mut now = first;
        for nth in 0..OVERLAP_MAX {
            now = commits.until(now, 1).unwrap_or(now);
            assert_eq!(now.since(first), OVERLAP_INTERVAL_MIN * nth);
            assert!(commits.may_overlap() && commits.until(now, 1).is_none());
            commits.begin(now, 1);
        }
        assert!(!commits.may_overlap() && commits.until(now, 1).is_none(), "only an end helps");
        assert_eq!(commits.end(now, 1, || Duration::ZERO), now.since(first));
        assert!(commits.may_overlap());
    }

    #[test]
    fn a_sick_disk_overlaps_no_commits_until_it_recovers() {
        let (mut commits, mut now) = after(0, 1, 0);
        commits.allow_overlap(true);
        for (millis, overlaps) in [(100, true), (101, false), (3000, false), (2, true)] {
            commits.begin(now, 1);
            now = now.after(Duration::from_millis(millis));
            commits.end(now, 0, || Duration::ZERO);
            assert_eq!(commits.may_overlap(), overlaps, "after a commit of {millis} ms");
        }
    }

    #[test]
    fn a_fast_disk_with_some_slow_commits_overlaps_none() {
        let (mut commits, mut now) = after(0, 1, 0);
        commits.allow_overlap(true);
        for took in [STEP, 4 * SYNC, 10 * SYNC].repeat(100) {
            commits.begin(now, 1);
            now = now.after(took);
            commits.end(now, 0, || Duration::ZERO);
            assert!(!commits.may_overlap());
        }
    }

    #[test]
    fn commits_that_are_slow_for_lack_of_cores_do_not_overlap() {
        for (core_wait, overlaps) in [(Duration::ZERO, true), (SYNC / 2, false)] {
            let (mut commits, mut now) = (GroupCommit::default(), Instant(0));
            commits.allow_overlap(true);
            for nth in 0..200 {
                commits.begin(now, 1);
                now = now.after(if nth == 0 { STEP } else { SYNC });
                commits.end(now, 0, || core_wait * nth);
            }
            assert_eq!(commits.may_overlap(), overlaps);
        }
    }

    #[test]
    fn patience_ends() {
        let (gathering, now) = after(50, 100, 0);
        let until = gathering.until(now, 1).expect("99 are missing");
        assert_eq!(until, now.after(SYNC * (WAIT_FACTOR - 1)));
        assert_eq!(gathering.until(until, 1), None);
    }

    #[test]
    fn a_slow_disk_had_its_time() {
        let (mut gathering, now) = after(50, 100, 0);
        gathering.begin(now, 100);
        let now = now.after(WAIT_MAX);
        gathering.end(now, 0, || SYNC * 50 + WAIT_MAX);
        assert_eq!(gathering.until(now, 1), None);
    }

    #[test]
    fn cores_that_were_short_are_forgotten() {
        let (mut gathering, now) = after(50, 100, 0);
        let now = now.after(Duration::from_secs(1));
        gathering.begin(now, 100);
        let now = now.after(SYNC);
        gathering.end(now, 0, || SYNC * 50);
        assert_eq!(gathering.until(now, 1), None);
    }
}
