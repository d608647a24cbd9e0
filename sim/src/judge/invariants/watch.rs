//! The guarantees of a watch: a watcher gets every requested change from its start revision on,
//! once and in order. A revision is split into fragments only if the watcher allowed that, and
//! events contain the previous version if it asked for them. A progress notification never precedes
//! an event that it covers, is never older than an event that was sent, and never comes before the
//! start revision. After a broken stream the watcher continues behind the last revision that it
//! saw. It is canceled with a compacted revision only if a client compacted there.

use super::Violation;
use super::committed::{Change, CommittedHistory};
use crate::run::history::{Call, History};
use keel_core::command::Keys;

/// The options of a watch.
#[derive(Clone, Debug)]
pub struct WatchRequest {
    /// The keys.
    pub keys: Keys,
    /// Deletions only.
    pub no_put: bool,
    /// Puts only.
    pub no_delete: bool,
    /// Whether events contain the previous version.
    pub prev_kv: bool,
    /// Whether a revision may be split into fragments.
    pub fragment: bool,
}

impl WatchRequest {
    /// All changes of all keys, without fragments.
    #[must_use]
    pub fn all() -> WatchRequest {
        WatchRequest {
            keys: Keys::All,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        }
    }

    fn wants(&self, change: &Change) -> bool {
        let leave_out = if change.value.is_some() { self.no_put } else { self.no_delete };
        !leave_out && self.keys.contain(change.key.as_bytes())
    }
}

/// A change that a watcher received.
#[derive(Clone, Debug)]
pub struct ObservedChange {
    /// The main and sub revision.
    pub at: (i64, i64),
    /// The change.
    pub change: Change,
    /// The previous value and the revision that wrote it, if the event contained them.
    pub prev: Option<(String, i64)>,
}

/// What one watcher received, over all its streams.
#[derive(Clone, Debug)]
pub struct ObservedWatch {
    /// The options.
    pub watch_request: WatchRequest,
    /// The first requested revision.
    pub from: i64,
    /// The received changes.
    pub changes: Vec<ObservedChange>,
    /// The watcher has received everything up to this revision.
    pub received_up_to: i64,
    /// The compacted revisions with which its watches were canceled.
    pub seen_compactions: Vec<i64>,
    /// The start revision of the current stream.
    stream_start: i64,
}

impl ObservedWatch {
    /// A watcher that starts at a revision.
    #[must_use]
    pub fn starting_at(revision: i64, wish: WatchRequest) -> ObservedWatch {
        let (changes, forgotten) = (Vec::new(), Vec::new());
        ObservedWatch {
            watch_request: wish,
            from: revision,
            changes,
            received_up_to: revision - 1,
            seen_compactions: forgotten,
            stream_start: revision,
        }
    }

    /// The start revision of the next stream.
    #[must_use]
    pub fn next(&self) -> i64 {
        self.received_up_to + 1
    }

    /// A stream is opened at [`ObservedWatch::next`]. It is silent until that revision exists.
    pub fn on_stream_opened(&mut self) {
        self.stream_start = self.next();
    }

    /// Records a response with changes. If `more` is true, the last revision is not complete.
    ///
    /// # Errors
    ///
    /// If changes are repeated or out of order, or fragmented without permission.
    pub fn on_events(&mut self, changes: Vec<ObservedChange>, more: bool) -> Result<(), Violation> {
        if more && !self.watch_request.fragment {
            return Err(Violation::new(
                "watch",
                "fragments although the watch does not allow them",
            ));
        }
        let before = self.received_up_to;
        for observed in changes {
            let last = self.changes.last().map_or((before, i64::MAX), |last| last.at);
            if observed.at.0 <= before || observed.at <= last {
                let what =
                    format!("{:?} at {:?} is sent after {last:?}", observed.change, observed.at);
                return Err(Violation::new("watch", what));
            }
            // If the revision is not complete, only the one before it is.
            self.received_up_to = self.received_up_to.max(observed.at.0 - i64::from(more));
            self.changes.push(observed);
        }
        Ok(())
    }

    /// The stream broke: the fragments of an incomplete revision will be sent again.
    pub fn on_stream_broken(&mut self) {
        let received_up_to = self.received_up_to;
        self.changes.retain(|observed| observed.at.0 <= received_up_to);
    }

    /// The start revision was compacted: the watcher starts again at the compacted revision.
    pub fn on_compacted(&mut self, compacted: i64) {
        self.seen_compactions.push(compacted);
        self.from = self.from.max(compacted);
        self.received_up_to = self.received_up_to.max(compacted - 1);
        let from = self.from;
        self.changes.retain(|observed| observed.at.0 >= from);
    }

    /// Records a progress notification.
    ///
    /// # Errors
    ///
    /// If it is older than an event that was sent, or if the watch would resume before its start. Unlike
    /// etcd, a member answers a request at the revision just before that.
    pub fn on_progress(&mut self, revision: i64) -> Result<(), Violation> {
        if revision < self.received_up_to.max(self.stream_start - 1) {
            let ObservedWatch { received_up_to, stream_start: opened, .. } = self;
            let what = format!(
                "progress to {revision}, but events were sent up to {received_up_to}, and the \
                 watch starts at {opened}"
            );
            return Err(Violation::new("watch", what));
        }
        self.received_up_to = revision;
        Ok(())
    }

    /// The newest change that the watcher has not received yet.
    #[must_use]
    pub fn missing_revision(&self, canon: &CommittedHistory) -> Option<i64> {
        let newest =
            canon.changes().rev().find(|(_, _, change, _)| self.watch_request.wants(change));
        newest.map(|(main, ..)| main).filter(|main| *main > self.received_up_to)
    }
}

/// Compares what a watcher received with the committed history and the compactions.
///
/// # Errors
///
/// The first change that is missing, or that never happened.
pub fn check(
    seen: &ObservedWatch,
    canon: &CommittedHistory,
    history: &History,
) -> Result<(), Violation> {
    let broken = |what| Err(Violation::new("watch", what));
    let compactions: Vec<i64> = history.0.iter().filter_map(compacts).collect();
    if let Some(never) = seen.seen_compactions.iter().find(|at| !compactions.contains(at)) {
        return broken(format!(
            "canceled with compacted revision {never}, which was never compacted"
        ));
    }
    let due = canon.changes().filter(|(main, ..)| (seen.from..=seen.received_up_to).contains(main));
    let due = due.filter(|(_, _, change, _)| seen.watch_request.wants(change));
    let received = seen.changes.iter().filter(|observed| observed.at.0 <= seen.received_up_to);
    let mut received = received.peekable();
    for (main, sub, change, _) in due {
        // As in etcd, a compaction keeps only the last change of a key in its own revision.
        let may_be_gone =
            compactions.contains(&main) && canon.changes_again(&change.key, (main, sub));
        if may_be_gone && received.peek().is_none_or(|next| next.at != (main, sub)) {
            continue;
        }
        match received.next() {
            Some(next) if next.at == (main, sub) && next.change == *change => {
                check_previous_version(seen, next, canon, &compactions)?;
            }
            next => {
                return broken(format!("expected {change:?} at {main}.{sub}, received {next:?}"));
            }
        }
    }
    match received.next() {
        None => Ok(()),
        Some(more) => broken(format!("received {more:?}, expected no more events")),
    }
}

fn compacts(operation: &crate::run::history::Operation) -> Option<i64> {
    match operation.call {
        Call::Compact { revision } => Some(revision),
        _ => None,
    }
}

/// The previous version must be that of the revision before, unless it was compacted meanwhile or
/// the change creates the key.
fn check_previous_version(
    seen: &ObservedWatch,
    observed: &ObservedChange,
    canon: &CommittedHistory,
    compactions: &[i64],
) -> Result<(), Violation> {
    let main = observed.at.0;
    let before =
        canon.value_at(&observed.change.key, main - 1).filter(|_| !canon.creates(observed.at));
    let there =
        before.map(|(value, at)| (value.to_owned(), at)).filter(|_| seen.watch_request.prev_kv);
    let gone = observed.prev.is_none() && compactions.iter().any(|revision| *revision >= main);
    // A key of the initial store goes with its lease.
    let is_initial = |(_, at): &(String, i64)| *at <= canon.initial_revision();
    let is_unknown = before.is_none() && observed.prev.as_ref().is_some_and(is_initial);
    if observed.prev == there || gone || is_unknown {
        return Ok(());
    }
    let what = format!("{observed:?} has another previous version than {there:?}");
    Err(Violation::new("watch", what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Instant, LeaseId};

    fn change(value: &str) -> Change {
        Change { key: "k".into(), value: Some(value.into()), lease: LeaseId::NONE }
    }

    fn observed(main: i64, sub: i64, value: &str) -> ObservedChange {
        ObservedChange { at: (main, sub), change: change(value), prev: None }
    }

    fn canon() -> CommittedHistory {
        let mut canon = CommittedHistory::default();
        for (main, value) in [(2, "a"), (3, "b"), (4, "c")] {
            canon.add_change(main, "k", Some(value), Instant(0));
        }
        canon
    }

    fn judged(seen: &ObservedWatch) -> Result<(), Violation> {
        check(seen, &canon(), &History::default())
    }

    #[test]
    fn who_saw_everything_is_content() {
        let mut seen = ObservedWatch::starting_at(3, WatchRequest::all());
        seen.on_events(vec![observed(3, 0, "b")], false).expect("it is new");
        assert_eq!(seen.missing_revision(&canon()), Some(4));
        seen.on_events(vec![observed(4, 0, "c")], false).expect("it is new");
        judged(&seen).expect("it saw everything");
        assert_eq!(seen.missing_revision(&canon()), None);

        let mut deletions =
            ObservedWatch::starting_at(2, WatchRequest { no_put: true, ..WatchRequest::all() });
        deletions.on_progress(4).expect("it rises");
        judged(&deletions).expect("nothing was deleted");
    }

    #[test]
    fn what_was_missed_or_invented_or_comes_again_is_seen() {
        let mut missed = ObservedWatch::starting_at(2, WatchRequest::all());
        missed.on_events(vec![observed(2, 0, "a"), observed(4, 0, "c")], false).expect("they rise");
        assert!(judged(&missed).is_err(), "3 is missing");

        let mut promised = ObservedWatch::starting_at(3, WatchRequest::all());
        promised.on_progress(3).expect("it rises");
        assert!(judged(&promised).is_err(), "progress ahead of an event");

        let mut back = ObservedWatch::starting_at(2, WatchRequest::all());
        back.on_events(vec![observed(3, 0, "b")], false).expect("it is new");
        assert!(back.on_progress(2).is_err(), "it was told of 3");
        let mut early = ObservedWatch::starting_at(9, WatchRequest::all());
        assert!(early.on_progress(7).is_err(), "it would resume from 8");
        assert!(early.on_events(vec![observed(8, 0, "x")], false).is_err(), "it asked from 9 on");

        let mut invented = ObservedWatch::starting_at(4, WatchRequest::all());
        invented
            .on_events(vec![observed(4, 0, "c"), observed(5, 0, "d")], false)
            .expect("they rise");
        assert!(judged(&invented).is_err(), "5 never was");

        let mut unwanted =
            ObservedWatch::starting_at(2, WatchRequest { no_put: true, ..WatchRequest::all() });
        unwanted.on_events(vec![observed(2, 0, "a")], false).expect("it is new");
        assert!(judged(&unwanted).is_err(), "it is filtered");

        let mut again = ObservedWatch::starting_at(2, WatchRequest::all());
        again.on_events(vec![observed(2, 0, "a")], false).expect("it is new");
        assert!(again.on_events(vec![observed(2, 0, "a")], false).is_err(), "it came before");
        assert!(again.on_events(vec![observed(2, 1, "x")], false).is_err(), "a revision in pieces");
        assert!(
            again.on_events(vec![observed(3, 0, "b")], true).is_err(),
            "pieces it did not allow"
        );

        let mut forgot = ObservedWatch::starting_at(2, WatchRequest::all());
        forgot.on_compacted(3);
        assert!(judged(&forgot).is_err(), "nobody compacted");
    }

    #[test]
    fn the_version_before_is_the_one_before() {
        let check_prev = |prev: Option<(&str, i64)>, compacted| {
            let mut seen = ObservedWatch::starting_at(
                3,
                WatchRequest { prev_kv: true, ..WatchRequest::all() },
            );
            let prev = prev.map(|(value, at)| (value.to_owned(), at));
            seen.on_events(vec![ObservedChange { prev, ..observed(3, 0, "b") }], false)
                .expect("it is new");
            let mut history = History::default();
            history.begin(0, Call::Compact { revision: compacted }, Instant(0));
            check(&seen, &canon(), &history)
        };
        check_prev(Some(("a", 2)), 0).expect("it was there");
        check_prev(None, 3).expect("it is forgotten");
        assert!(check_prev(None, 2).is_err(), "it is not forgotten");
        assert!(check_prev(Some(("a", 1)), 0).is_err(), "another revision");
        assert!(check_prev(Some(("z", 2)), 3).is_err(), "another value");
    }

    #[test]
    fn pieces_of_a_revision_are_joined_and_come_again_where_the_stream_broke() {
        let mut canon = canon();
        canon.piece(5, 0, "k", "d");
        canon.piece(5, 1, "l", "e");
        let piece = |sub, key: &str, value: &str| ObservedChange {
            at: (5, sub),
            change: Change { key: key.into(), ..change(value) },
            prev: None,
        };
        let mut seen =
            ObservedWatch::starting_at(5, WatchRequest { fragment: true, ..WatchRequest::all() });
        seen.on_events(vec![piece(0, "k", "d")], true).expect("a piece");
        assert_eq!(seen.next(), 5, "the revision is not whole");
        seen.on_stream_broken();
        seen.on_events(vec![piece(0, "k", "d")], true).expect("the same piece");
        seen.on_events(vec![piece(1, "l", "e")], false).expect("the other piece");
        assert_eq!(seen.next(), 6);
        check(&seen, &canon, &History::default()).expect("it saw both");
    }
}
