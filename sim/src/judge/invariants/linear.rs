//! Checks linearizability without a search. A response contains a revision, which is the
//! operation's position in the total order, so that order is checked against the values and against
//! real time. Acknowledged operations must be in the committed history. Failed operations and those
//! without a response may be in it at most once, and not before they were sent. A retry is a
//! separate operation: none, one or both of the attempts may have happened, but nothing happens
//! more often than it was requested.

use super::Violation;
use super::committed::CommittedHistory;
use crate::language::CoveragePoint;
use crate::run::history::{Call, History, Operation, Outcome, second_value};
use keel_core::Instant;
use std::collections::{BTreeMap, BTreeSet};

/// The versions of each key by revision; `None` for a deletion.
type Versions<'a> = BTreeMap<&'a str, BTreeMap<i64, Option<&'a str>>>;
/// The revisions that wrote each value and that are not yet matched with an operation.
type Written<'a> = BTreeMap<&'a str, BTreeSet<i64>>;

/// Compares clients' operations with the committed history. Returns the coverage points that were
/// reached.
///
/// # Errors
///
/// The first operation that does not fit the order.
pub fn check(history: &History, canon: &CommittedHistory) -> Result<Vec<CoveragePoint>, Violation> {
    let (mut versions, mut written) = (Versions::new(), Written::new());
    for (main, _, change, _) in canon.modelled_changes() {
        let value = change.value.as_deref();
        versions.entry(&change.key).or_default().insert(main, value);
        if let Some(value) = value {
            written.entry(value).or_default().insert(main);
        }
    }
    let mut places = Vec::new();
    let twice = written.values().filter(|revisions| revisions.len() > 1).count();
    places.resize(twice, CoveragePoint::HappenedTwice);
    // A response identifies its own write. The remaining writes are matched with operations without
    // a response, in the order in which those began: if any assignment is valid, this one is.
    let (mut points, mut silent) = (Vec::new(), Vec::new());
    for operation in &history.0 {
        match operation.successful_outcome() {
            Some(answer) => {
                points.extend(find_position(operation, answer, &versions, &mut written)?)
            }
            None => silent.push(operation),
        }
    }
    for operation in silent {
        let left = operation.call.writes().and_then(|value| written.get(value)?.first().copied());
        if let Some(revision) = left {
            match_write(operation, revision, &versions, &mut written)?;
            points.push(OrderPosition { operation, revision, changes: true, ended: None });
            places.push(CoveragePoint::SilentSuccess);
        }
    }
    if let Some((value, left)) = written.iter().find(|(_, left)| !left.is_empty()) {
        let what = format!("{value:?} was also written at {left:?}, more often than requested");
        return Err(Violation::new("linearizable", what));
    }
    check_real_time_order(points)?;
    Ok(places)
}

/// An operation's position in the order.
struct OrderPosition<'a> {
    operation: &'a Operation,
    revision: i64,
    changes: bool,
    ended: Option<Instant>,
}

/// Finds the position of a successful operation, and checks what it saw there.
fn find_position<'a>(
    operation: &'a Operation,
    (ended, outcome): (Instant, &Outcome),
    versions: &Versions<'_>,
    written: &mut Written<'_>,
) -> Result<Option<OrderPosition<'a>>, Violation> {
    let broken = |why| Err(linearizability_violation(why, operation));
    let point = |revision, changes| {
        Some(OrderPosition { operation, revision, changes, ended: Some(ended) })
    };
    match (outcome, &operation.call) {
        (Outcome::Wrote { revision, changed: true }, Call::Delete { key }) => {
            let gone = versions.get(key.as_str()).and_then(|of| of.get(revision));
            if gone != Some(&None) {
                return broken(String::from("acknowledged, but not deleted at that revision"));
            }
            Ok(point(*revision, true))
        }
        (Outcome::Wrote { revision, changed: true }, _) => {
            match_write(operation, *revision, versions, written)?;
            Ok(point(*revision, true))
        }
        (Outcome::Wrote { revision, changed: false }, Call::Delete { key }) => {
            match seen_at(versions, key, *revision) {
                None => Ok(point(*revision, false)),
                Some(there) => broken(format!("deleted nothing, but {there:?} existed")),
            }
        }
        (
            Outcome::Read { revision, found },
            Call::Get { key } | Call::SerializableGet { key } | Call::CompareAndSwap { key, .. },
        ) => {
            let there = seen_at(versions, key, *revision);
            let found = found.as_ref().map(|(value, at)| (value.as_str(), *at));
            if found != there {
                return broken(format!("the key had {there:?}"));
            }
            if let Call::CompareAndSwap { from, .. } = &operation.call
                && found.map(|(value, _)| value) == from.as_deref()
            {
                return broken(String::from("the compared value was equal, but was not replaced"));
            }
            let stale = matches!(operation.call, Call::SerializableGet { .. });
            Ok(point(*revision, false).filter(|_| !stale))
        }
        (Outcome::Lease { .. } | Outcome::Done, _) => Ok(None),
        _ => broken(String::from("the response belongs to another type of request")),
    }
}

/// Matches a write with an operation, and checks the operation's precondition.
fn match_write(
    operation: &Operation,
    at: i64,
    versions: &Versions<'_>,
    written: &mut Written<'_>,
) -> Result<(), Violation> {
    let broken = |why| Err(linearizability_violation(why, operation));
    let mut take = |value: &str| written.get_mut(value).is_some_and(|left| left.remove(&at));
    if !operation.call.writes().is_some_and(&mut take) {
        return broken(format!("acknowledged, but not written at {at}"));
    }
    match &operation.call {
        Call::CompareAndSwap { key, from, .. } => {
            let before = seen_at(versions, key, at - 1).map(|(value, _)| value);
            if before != from.as_deref() {
                return broken(format!("the compared value was {before:?}, but was replaced"));
            }
        }
        Call::PutBoth { value, .. } if !take(&second_value(value)) => {
            return broken(format!("only one of two keys is written at {at}"));
        }
        _ => {}
    }
    Ok(())
}

fn linearizability_violation(why: String, operation: &Operation) -> Violation {
    Violation::new("linearizable", format!("{why}: {operation:?}"))
}

/// The number of the operation that a violation of this check quotes.
pub(crate) fn accused(violation: &Violation, operations: &[Operation]) -> Option<usize> {
    let (_, begun) = violation.what.rsplit_once(" begun: ")?;
    // The time is cheaper to compare than a value.
    operations.iter().position(|it| {
        begun.starts_with(&format!("{:?}", it.begun))
            && violation.what.ends_with(&format!("{it:?}"))
    })
}

/// A key's value at a revision, and the revision that wrote it.
fn seen_at<'a>(versions: &Versions<'a>, key: &str, revision: i64) -> Option<(&'a str, i64)> {
    let (at, value) = versions.get(key)?.range(..=revision).next_back()?;
    value.map(|value| (value, *at))
}

/// Checks that an operation which began after another one had ended also follows it in the order.
fn check_real_time_order(mut points: Vec<OrderPosition<'_>>) -> Result<(), Violation> {
    let mut ended: Vec<(Instant, i64)> =
        points.iter().filter_map(|point| Some((point.ended?, point.revision))).collect();
    ended.sort_unstable();
    points.sort_by_key(|point| point.operation.begun);
    let mut ended = ended.into_iter().peekable();
    let mut newest = 0;
    for point in points {
        while let Some((_, revision)) = ended.next_if(|(at, _)| *at < point.operation.begun) {
            newest = newest.max(revision);
        }
        let behind = if point.changes { point.revision > newest } else { point.revision >= newest };
        if !behind {
            let what = format!(
                "a response had revision {newest} before an operation began that has revision {}: \
                 {:?}",
                point.revision, point.operation
            );
            return Err(Violation::new("linearizable", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::LeaseId;

    const KEY: &str = "k";

    fn put(value: &str) -> Call {
        Call::Put { key: KEY.into(), value: value.into(), lease: LeaseId::NONE }
    }

    fn get() -> Call {
        Call::Get { key: KEY.into() }
    }

    fn wrote(revision: i64) -> Outcome {
        Outcome::Wrote { revision, changed: true }
    }

    fn read(revision: i64, found: Option<(&str, i64)>) -> Outcome {
        Outcome::Read { revision, found: found.map(|(value, at)| (value.to_owned(), at)) }
    }

    /// Operations: begin, end, request and outcome.
    type Asked = Vec<(u64, u64, Call, Option<Outcome>)>;

    /// Checks operations against a history with `a` at revision 2 and `b` at 3.
    fn check_operations(operations: Asked) -> Result<Vec<CoveragePoint>, Violation> {
        judged_by(&["a", "b"], operations)
    }

    /// Checks operations against a history with these values, from revision 2 on.
    fn judged_by(values: &[&str], operations: Asked) -> Result<Vec<CoveragePoint>, Violation> {
        let mut canon = CommittedHistory::default();
        for (revision, value) in (2..).zip(values) {
            canon.add_change(revision, KEY, Some(value), Instant(0));
        }
        let mut history = History::default();
        for (begun, ended, call, outcome) in operations {
            let number = history.begin(0, call, Instant(begun));
            if let Some(outcome) = outcome {
                history.end(number, Instant(ended), outcome);
            }
        }
        check(&history, &canon)
    }

    #[test]
    fn an_honest_history_passes() {
        let places = check_operations(vec![
            (0, 1, put("a"), Some(wrote(2))),
            (0, 9, put("b"), None),
            (2, 3, get(), Some(read(2, Some(("a", 2))))),
            (4, 5, get(), Some(read(3, Some(("b", 3))))),
        ])
        .expect("it is honest");
        assert_eq!(places, [CoveragePoint::SilentSuccess], "b was never answered, and is there");
    }

    #[test]
    fn who_asks_again_may_get_it_twice_and_nobody_else() {
        let aba = |operations| judged_by(&["a", "b", "a"], operations);
        let b = || (4, 5, put("b"), Some(wrote(3)));
        let silent = || (0, 9, put("a"), None);
        let places = aba(vec![silent(), (2, 3, put("a"), Some(wrote(2))), b()]);
        let twice = vec![CoveragePoint::HappenedTwice, CoveragePoint::SilentSuccess];
        assert_eq!(places, Ok(twice), "the first attempt came last");
        for (lie, operations) in [
            ("one attempt, two writes", vec![(2, 3, put("a"), Some(wrote(2))), b()]),
            ("no answer, two writes", vec![silent(), b()]),
            (
                "two answers for one write",
                vec![
                    silent(),
                    (1, 2, put("a"), Some(wrote(2))),
                    (2, 3, put("a"), Some(wrote(2))),
                    b(),
                ],
            ),
        ] {
            assert!(aba(operations).is_err(), "{lie} passes");
        }
        let early = vec![silent(), (4, 5, put("b"), Some(wrote(4))), (6, 9, put("a"), None)];
        assert!(judged_by(&["a", "a", "b"], early).is_err(), "written before it was asked again");
    }

    #[test]
    fn a_swap_that_happened_fails_when_it_is_asked_for_again() {
        let swap =
            || Call::CompareAndSwap { key: KEY.into(), from: Some("a".into()), to: "b".into() };
        let again = |found| {
            check_operations(vec![
                (0, 1, put("a"), Some(wrote(2))),
                (2, 9, swap(), None),
                (4, 5, swap(), Some(read(3, Some(found)))),
            ])
        };
        assert_eq!(again(("b", 3)), Ok(vec![CoveragePoint::SilentSuccess]));
        assert!(again(("a", 2)).is_err(), "it held what was asked for");
    }

    #[test]
    fn every_lie_is_seen() {
        let a = || (0, 1, put("a"), Some(wrote(2)));
        let b = || (2, 3, put("b"), Some(wrote(3)));
        let lies = [
            ("a stale read", vec![a(), b(), (4, 5, get(), Some(read(2, Some(("a", 2)))))]),
            ("a lost write", vec![a(), b(), (4, 5, put("c"), Some(wrote(4)))]),
            ("a wrong value", vec![a(), b(), (4, 5, get(), Some(read(3, Some(("a", 2)))))]),
            ("a missing value", vec![a(), b(), (4, 5, get(), Some(read(3, None)))]),
            ("a value of nobody", vec![a()]),
            (
                "half a transaction",
                vec![
                    a(),
                    (
                        2,
                        3,
                        Call::PutBoth {
                            key: KEY.into(),
                            value: "b".into(),
                            other: "l".into(),
                            past: 0,
                        },
                        Some(wrote(3)),
                    ),
                ],
            ),
            ("an order against time", vec![(4, 5, put("a"), Some(wrote(2))), b()]),
            (
                "a write before it was asked for",
                vec![a(), (4, 5, get(), Some(read(3, Some(("b", 3))))), (6, 7, put("b"), None)],
            ),
        ];
        for (lie, operations) in lies {
            assert!(check_operations(operations).is_err(), "{lie} passes");
        }
    }
}
