//! Clients that watch. If the stream breaks with its member, they continue at another one.

use super::WalkEvent;
use super::environment::Environment;
use super::hub::PacedHub;
use super::member::Process;
use super::members::Members;
use super::users::CLIENT;
use crate::clients::watch_model::WatchModel;
use crate::judge::invariants::committed::{Change, CommittedHistory};
use crate::judge::invariants::watch::ObservedChange;
use crate::judge::invariants::{permits, watch};
use crate::language::{CoveragePoint, Knobs};
use crate::run::Violation;
use crate::run::history::History;
use keel_core::store::auth::ROOT;
use keel_core::store::mvcc::record;
use keel_core::watch::{Delivery, HubInput, Outgoing, StreamId, Watch, WatchPermit, WatchResponse};
use keel_core::{Event, Index, Instant};
use std::collections::VecDeque;
use std::time::Duration;

/// How often a watcher checks its stream.
const LOOK: Duration = Duration::from_millis(200);
/// The most bytes in flight on a stream.
const CREDIT: usize = 4 << 10;

/// The lower bits of a stream's id, which contain the watcher's number.
const WHOSE: u64 = 0xffff;

pub(super) struct Watchers {
    all: Vec<WalkWatcher>,
}

/// A watch on a new stream, for the hub of a member.
pub(super) struct NewWatch {
    member: usize,
    stream: StreamId,
    watch: Watch,
    permit: WatchPermit,
}

impl NewWatch {
    pub(super) fn member(&self) -> usize {
        self.member
    }

    pub(super) fn create(self, hub: &mut PacedHub, clock: Instant) {
        let NewWatch { stream, watch, permit, .. } = self;
        hub.step(clock, HubInput::Open { stream });
        hub.step(clock, HubInput::Credit { stream, bytes: CREDIT });
        hub.step(clock, HubInput::Create { stream, watch, permit });
    }
}

/// A watcher.
struct WalkWatcher {
    model: WatchModel,
    /// Its current stream.
    current_stream: Option<StreamState>,
    /// The number of streams it has opened.
    opened: u64,
}

/// A stream at a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StreamState {
    member: usize,
    /// The member's boot number.
    boot: u64,
    stream: StreamId,
    /// The user, unless authentication was disabled.
    user: Option<&'static str>,
    /// The entry after which the watch was permitted.
    permitted_at: Index,
}

impl WalkWatcher {
    fn new(seed: u64, number: u64) -> WalkWatcher {
        WalkWatcher { model: WatchModel::new(seed, number, 1), current_stream: None, opened: 0 }
    }
}

impl Watchers {
    pub(super) fn new(knobs: &Knobs) -> Watchers {
        Watchers {
            all: (0..knobs.watchers).map(|number| WalkWatcher::new(knobs.seed, number)).collect(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// A watcher looks at its stream, and gives up a broken one. Returns a member and an input for its hub.
    pub(super) fn look(
        &mut self,
        number: usize,
        serving: &[usize],
        members: &Members,
        env: &mut Environment,
    ) -> Option<(usize, HubInput)> {
        let poll = Some(env.knobs().progress_poll).filter(|interval| !interval.is_zero());
        env.schedule_after(poll.unwrap_or(LOOK), WalkEvent::Watch { watcher: number });
        let lives = self.stream_of(number, members).filter(|at| serving.contains(&at.member));
        let watcher = &mut self.all[number];
        // Sometimes the watcher leaves by itself: a client's connection may break at any time.
        if let Some(at) = lives
            && !watcher.model.random.happens(20)
        {
            let asks = poll.is_some() || watcher.model.random.happens(100);
            return asks.then_some((at.member, HubInput::Progress { stream: at.stream }));
        }
        watcher.model.current_watch.on_stream_broken();
        watcher.current_stream = None;
        if !env.is_quiet() && number > 0 && watcher.model.random.happens(100) {
            watcher.model.start_new_watch();
        }
        lives.map(|at| (at.member, HubInput::Close { stream: at.stream }))
    }

    pub(super) fn has_stream(&self, number: usize) -> bool {
        self.all[number].current_stream.is_some()
    }

    /// Opens a watcher's next stream at one of these members, if it can be reached.
    pub(super) fn open_stream(
        &mut self,
        number: usize,
        serving: &[usize],
        members: &Members,
        env: &mut Environment,
    ) -> Option<NewWatch> {
        let watcher = &mut self.all[number];
        let at = *watcher.model.random.pick(serving);
        let member = &members[at];
        let life = member.running_process.as_ref()?;
        if member.hidden || member.suspended_until > env.now() {
            return None;
        }
        if watcher.model.current_watch.received_up_to > 1 {
            env.count_reached(CoveragePoint::WatchMoved);
        }
        if watcher.model.current_watch.next() > life.node.view().kv.revision() + 1 {
            env.count_reached(CoveragePoint::WatchFuture);
        }
        watcher.opened += 1;
        let stream = StreamId(watcher.opened * (WHOSE + 1) + number as u64);
        let view = life.node.view();
        let keys = &watcher.model.current_watch.watch_request.keys;
        let mut users = [None, Some(CLIENT), Some(ROOT)].into_iter();
        let user = users.find(|user| permits::check(*user, keys, &view).is_ok()).flatten();
        let permit = match user {
            None => WatchPermit::anonymous(&view),
            Some(ROOT) => WatchPermit::by_certificate(ROOT.into(), &view),
            Some(user) => WatchPermit::by_token(user.into(), &view),
        };
        let (boot, permitted_at) = (member.boot, view.index);
        watcher.current_stream = Some(StreamState { member: at, boot, stream, user, permitted_at });
        watcher.model.current_watch.on_stream_opened();
        let wish = watcher.model.current_watch.watch_request.clone();
        let watch = Watch {
            id: 0,
            keys: Some(wish.keys),
            start: watcher.model.current_watch.next(),
            progress: true,
            no_put: wish.no_put,
            no_delete: wish.no_delete,
            prev_kv: wish.prev_kv,
            fragment: wish.fragment,
        };
        Some(NewWatch { member: at, stream, watch, permit })
    }

    /// The member of a stream, if the watcher still has that.
    pub(super) fn member_of(
        &self,
        watcher: usize,
        stream: StreamId,
        members: &Members,
    ) -> Option<usize> {
        self.stream_of(watcher, members).filter(|at| at.stream == stream).map(|at| at.member)
    }

    /// A watcher's stream, if the process it was opened at still runs.
    fn stream_of(&self, watcher: usize, members: &Members) -> Option<StreamState> {
        let lives = |at: &StreamState| {
            let member = &members[at.member];
            member.running_process.is_some() && member.boot == at.boot
        };
        self.all[watcher].current_stream.filter(lives)
    }

    /// Delivers the responses of a member's hub to the watchers.
    pub(super) fn deliver(
        &mut self,
        at: usize,
        life: &mut Process,
        members: &Members,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        let clock = members[at].clock.reading_at(env.now());
        let mut loaded = VecDeque::new();
        while let Some(delivery) = next_delivery(&mut life.hub, &mut loaded) {
            let number = usize::try_from(delivery.stream.0 & WHOSE).expect("watchers are few");
            let watcher = &mut self.all[number];
            // The watcher has another stream, so it does not read this one.
            let Some(open) = watcher.current_stream.filter(|at| at.stream == delivery.stream)
            else {
                continue;
            };
            match delivery.answer {
                WatchResponse::Events { events, prev_kv, fragment } => {
                    if life.published.index >= open.permitted_at {
                        let keys = &watcher.model.current_watch.watch_request.keys;
                        permits::check(open.user, keys, &life.published)?;
                    }
                    let changes: Vec<ObservedChange> =
                        events.iter().map(|event| observed_change(event, prev_kv)).collect();
                    let forgotten = watcher.model.current_watch.seen_compactions.last();
                    let last = |observed: &ObservedChange| Some(&observed.at.0) == forgotten;
                    if changes
                        .iter()
                        .any(|observed| last(observed) && observed.change.value.is_none())
                    {
                        env.count_reached(CoveragePoint::DeletedAtCompaction);
                    }
                    if fragment {
                        env.count_reached(CoveragePoint::WatchPieces);
                    }
                    watcher.model.current_watch.on_events(changes, fragment)?;
                }
                WatchResponse::Progress => {
                    env.count_reached(CoveragePoint::WatchProgress);
                    watcher.model.current_watch.on_progress(delivery.revision)?;
                }
                WatchResponse::Canceled { compacted, .. } if compacted > 0 => {
                    // The compacted events are gone: the watcher starts again at the compacted
                    // revision.
                    env.count_reached(CoveragePoint::WatchCompacted);
                    watcher.model.current_watch.on_compacted(compacted);
                    watcher.current_stream = None;
                    life.hub.step(clock, HubInput::Close { stream: delivery.stream });
                }
                // The user has lost the permission: the watcher goes on as another one.
                WatchResponse::Canceled { .. } | WatchResponse::Refused { .. } => {
                    watcher.current_stream = None;
                    life.hub.step(clock, HubInput::Close { stream: delivery.stream });
                }
                WatchResponse::Created => {}
            }
            let (stream, bytes) = (delivery.stream, delivery.cost);
            if env.is_quiet() || env.knobs().linger.is_zero() {
                life.hub.step(clock, HubInput::Credit { stream, bytes });
                continue;
            }
            let takes = self.all[number].model.random.span(env.knobs().linger);
            env.schedule_after(takes, WalkEvent::ResponseRead { watcher: number, stream, bytes });
        }
        Ok(())
    }

    /// Whether each watcher has all its events; the error says which has not.
    pub(super) fn check_caught_up(&self, committed: &CommittedHistory) -> Result<(), String> {
        for (number, watcher) in self.all.iter().enumerate() {
            if let Some(due) = watcher.model.current_watch.missing_revision(committed) {
                return Err(format!("watcher {number} has not received revision {due}"));
            }
        }
        Ok(())
    }

    /// Checks all that they have seen.
    pub(super) fn check(
        &self,
        committed: &CommittedHistory,
        history: &History,
    ) -> Result<(), Violation> {
        let mut watches = self.all.iter().flat_map(|watcher| watcher.model.all());
        watches.try_for_each(|seen| watch::check(seen, committed, history))
    }
}

/// The next response of a hub. Some find no room, and are read from the history like large ones.
fn next_delivery(hub: &mut PacedHub, loaded: &mut VecDeque<Delivery>) -> Option<Delivery> {
    while loaded.is_empty() {
        match hub.poll_within(|delivery| delivery.revision % 3 != 0)? {
            Outgoing::Whole(delivery) => return Some(delivery),
            Outgoing::Stored(stored) => {
                loaded.extend(
                    stored.load(hub.readable_states()).expect("the hub's state has its events"),
                );
            }
        }
    }
    loaded.pop_front()
}

/// The change that an event reports to its watcher.
fn observed_change(event: &Event, prev_kv: bool) -> ObservedChange {
    let prev = event.prev.as_ref().filter(|_| prev_kv).map(|record| {
        let fields = record::fields(record);
        (String::from_utf8_lossy(fields.value).into_owned(), fields.modified)
    });
    ObservedChange {
        at: (event.revision.main, event.revision.sub),
        change: Change::of(event),
        prev,
    }
}
