//! The watches of a stream, as its client knows them from the responses.

use super::resume::{ResumeCost, ResumeHabit, ResumePoint};
use crate::admission::Charge;
use crate::telemetry::spans::Span;
use keel_core::Keys;
use keel_core::store::mvcc::KvView;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The id of a progress notification for all watches of a stream.
const ALL_WATCHES: i64 = -1;

/// The watches that were created. Their stream shares them with the [task that may end it](super::open_streams).
#[derive(Debug, Default)]
pub(super) struct OpenWatches {
    habit: ResumeHabit,
    by_id: Mutex<BTreeMap<i64, OpenWatch>>,
}

/// A watch for which the hub has no response yet.
#[derive(Debug)]
pub(super) struct RequestedWatch {
    pub(super) span: Span,
    pub(super) memory: Charge,
    pub(super) keys: Keys,
    pub(super) start: i64,
    pub(super) wants_progress: bool,
}

/// What lasts as long as a watch.
#[derive(Debug)]
struct OpenWatch {
    _span: Span,
    _memory: Charge,
    wants_progress: bool,
    point: ResumePoint,
}

impl OpenWatches {
    pub(super) fn new(habit: ResumeHabit) -> OpenWatches {
        OpenWatches { habit, by_id: Mutex::default() }
    }

    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn on_created(&self, id: i64, revision: i64, watch: RequestedWatch, store: &KvView) {
        let RequestedWatch { span, memory, keys, start, wants_progress } = watch;
        let point = match start {
            0 => ResumePoint::created_at(revision, &keys, store, self.habit),
            _ => ResumePoint::at(start),
        };
        // keel's tools take a notification at the end of any watch.
        let wants_progress = wants_progress || self.habit == ResumeHabit::AfterHeader;
        self.lock().insert(id, OpenWatch { _span: span, _memory: memory, wants_progress, point });
    }

    pub(super) fn on_events(&self, id: i64, last_revision: i64) {
        if let Some(watch) = self.lock().get_mut(&id) {
            watch.point = ResumePoint::at(last_revision + 1);
        }
    }

    pub(super) fn on_progress(&self, id: i64, revision: i64) {
        let ids = if id == ALL_WATCHES { i64::MIN..=i64::MAX } else { id..=id };
        for (_, watch) in self.lock().range_mut(ids) {
            watch.point = watch.point.after_progress(revision, self.habit);
        }
    }

    /// Such a watch stays in the hub until the client cancels it.
    pub(super) fn on_compacted(&self, id: i64) {
        if let Some(watch) = self.lock().get_mut(&id) {
            (watch._span, watch.point) = (Span::default(), ResumePoint::NEVER);
        }
    }

    pub(super) fn on_canceled(&self, id: i64) {
        self.lock().remove(&id);
    }

    /// Whether a watch has asked for progress, and a last notification at this revision would not take it back.
    pub(super) fn takes_last_progress(&self, id: i64, revision: i64) -> bool {
        self.lock()
            .get(&id)
            .is_some_and(|it| it.after_last_progress(revision, self.habit).is_some())
    }

    pub(super) fn would_resume_compacted(&self, id: i64, store: &KvView) -> bool {
        self.lock().get(&id).is_some_and(|it| it.point.cost(store) == ResumeCost::Watch)
    }

    /// The highest cost of any watch, if the stream ended now.
    pub(super) fn resume_cost(&self, store: &KvView) -> ResumeCost {
        let cost = |watch: &OpenWatch| {
            let point = watch.after_last_progress(store.revision(), self.habit);
            point.unwrap_or(watch.point).cost(store)
        };
        self.lock().values().map(cost).max().unwrap_or(ResumeCost::Nothing)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, OpenWatch>> {
        self.by_id.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenWatch {
    /// Where it resumes after the notification that it gets at the end of its stream, if it gets one.
    fn after_last_progress(&self, revision: i64, habit: ResumeHabit) -> Option<ResumePoint> {
        let point = self.point.after_progress(revision, habit);
        (self.wants_progress && !point.is_before(self.point)).then_some(point)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::ResumeCost::{Modest, Nothing, Watch};
    use super::ResumeHabit::{AfterHeader, AfterProgress, AtHeader};
    use super::*;
    use keel_core::command::Put;
    use keel_core::store::mvcc::Store;

    /// A store in which `a` has changed at revision 2, and `b` at revisions 3 and 4.
    pub(in crate::api) fn store(compacted: Option<i64>) -> KvView {
        let mut store = Store::new();
        for key in ["a", "b", "b"] {
            store.put(&Put { key: key.into(), ..Put::default() }, &|_| false).expect("a plain put");
        }
        if let Some(revision) = compacted {
            store.compact(revision).expect("it has that revision");
        }
        store.view()
    }

    /// One watch, with the id 0 and no start revision.
    pub(in crate::api) fn watch(
        key: &'static str,
        created: i64,
        wants_progress: bool,
        habit: ResumeHabit,
    ) -> OpenWatches {
        let (span, memory, keys) = (Span::default(), Charge::default(), Keys::One(key.into()));
        let watch = RequestedWatch { span, memory, keys, start: 0, wants_progress };
        let watches = OpenWatches::new(habit);
        watches.on_created(0, created, watch, &store(None));
        watches
    }

    #[test]
    fn a_watch_without_events_resumes_where_it_was_created() {
        for (case, key, created, wants_progress, compacted, costs) in [
            ("after another key", "a", 3, false, None, [Nothing, Nothing, Nothing]),
            ("after its own key", "a", 2, false, None, [Modest, Modest, Nothing]),
            ("with progress since", "a", 2, true, None, [Nothing, Nothing, Nothing]),
            ("with none since", "b", 4, true, None, [Modest, Nothing, Nothing]),
            ("at a compaction", "a", 3, false, Some(3), [Nothing, Nothing, Nothing]),
            ("before a compaction", "a", 3, false, Some(4), [Watch, Watch, Nothing]),
            ("with progress past that", "a", 3, true, Some(4), [Nothing, Nothing, Nothing]),
        ] {
            let cost =
                |habit| watch(key, created, wants_progress, habit).resume_cost(&store(compacted));
            assert_eq!([AtHeader, AfterProgress, AfterHeader].map(cost), costs, "{case}");
        }
    }

    #[test]
    fn a_notification_at_the_revision_of_the_last_event_takes_an_old_client_back() {
        for (habit, is_harmless) in [(AtHeader, false), (AfterProgress, true)] {
            let watches = watch("b", 3, true, habit);
            watches.on_events(0, 4);
            assert_eq!(watches.resume_cost(&store(None)), Nothing);
            assert_eq!(watches.takes_last_progress(0, 4), is_harmless);
            assert!(watches.takes_last_progress(0, 5));
            watches.on_progress(0, 4);
            assert_eq!(watches.resume_cost(&store(None)) == Nothing, is_harmless);
        }
    }

    #[test]
    fn a_compaction_costs_no_watch_that_has_passed_it_or_has_ended() {
        let responses: [fn(&OpenWatches); 4] = [
            |it| it.on_events(0, 3),
            |it| it.on_progress(ALL_WATCHES, 4),
            |it| it.on_compacted(0),
            |it| it.on_canceled(0),
        ];
        for respond in responses {
            let (watches, store) = (watch("b", 2, false, AtHeader), store(Some(4)));
            assert!(
                watches.would_resume_compacted(0, &store) && !watches.takes_last_progress(0, 4)
            );
            respond(&watches);
            assert_eq!(watches.resume_cost(&store), Nothing);
        }
    }
}
