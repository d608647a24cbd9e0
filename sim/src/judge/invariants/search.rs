//! A second check of linearizability, by a third-party checker that searches for a valid order and
//! does not use revisions. Each key is a register that may be empty. The search is slower than the
//! first check, so it is applied to a sample of the runs only.

use super::Violation;
use crate::run::history::{Call, History, Outcome, second_value};
use porcupine_rs::{CheckResult, Model, Operation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout of the search for each key, in real time. If it expires, the result of the first check
/// stands.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
struct Register;

#[derive(Clone, Debug)]
enum RegisterOp {
    Write(Option<String>),
    /// A successful compare-and-swap.
    Swap(Option<String>, String),
    /// A compare-and-swap without a response: it may have had either result.
    MaySwap(Option<String>, String),
    Read(Option<String>),
    /// A failed compare-and-swap, which read the value.
    NotSwapped(Option<String>, Option<String>),
}

impl Model for Register {
    type State = Option<String>;
    type Op = RegisterOp;
    type Metadata = ();

    fn init() -> Option<String> {
        None
    }

    fn step(state: &Option<String>, act: &RegisterOp) -> (bool, Option<String>) {
        match act {
            RegisterOp::Write(value) => (true, value.clone()),
            RegisterOp::Swap(from, to) => (from == state, Some(to.clone())),
            RegisterOp::MaySwap(from, to) if from == state => (true, Some(to.clone())),
            RegisterOp::MaySwap(..) => (true, state.clone()),
            RegisterOp::Read(seen) => (seen == state, state.clone()),
            RegisterOp::NotSwapped(from, seen) => (seen == state && from != state, state.clone()),
        }
    }
}

/// Searches for an order that explains all responses.
///
/// # Errors
///
/// If there is none for a key.
pub fn check(history: &History) -> Result<(), Violation> {
    let found: BTreeSet<&str> = history.0.iter().filter_map(found).collect();
    let mut keys: BTreeMap<&str, Vec<Operation<Register>>> = BTreeMap::new();
    for operation in &history.0 {
        let answer = operation.successful_outcome();
        // An operation without a response may have happened at any later time. A write whose value
        // was never read explains nothing and is skipped; a deletion may always explain something.
        let explains = operation.call.writes().is_none_or(|value| {
            let both = matches!(operation.call, Call::PutBoth { .. });
            found.contains(value) || both && found.contains(second_value(value).as_str())
        });
        if answer.is_none() && !explains {
            continue;
        }
        let ended = answer.map_or(i64::MAX, |(ended, _)| nanos(ended.0));
        for (key, act) in register_ops(&operation.call, answer.map(|(_, outcome)| outcome)) {
            let op = Operation { return_time: ended, ..open(operation.begun.0, act) };
            keys.entry(key).or_default().push(op);
        }
    }
    for (key, operations) in keys {
        let found = porcupine_rs::check_operations_timeout::<Register>(&operations, SEARCH_TIMEOUT);
        if found == CheckResult::Illegal {
            let what =
                format!("the {} operations on {key} have no linearizable order", operations.len());
            return Err(Violation::new("search", what));
        }
    }
    Ok(())
}

/// The register operations of a request, as its response describes them or as they may have
/// happened.
fn register_ops<'a>(call: &'a Call, outcome: Option<&Outcome>) -> Vec<(&'a str, RegisterOp)> {
    let write = |value: &str| RegisterOp::Write(Some(value.to_owned()));
    match (call, outcome) {
        // Keys with leases also change without a request.
        (Call::Put { lease, .. }, _) if lease.0 != 0 => Vec::new(),
        (Call::Put { key, value, .. }, _) => vec![(key, write(value))],
        (Call::PutBoth { key, value, other, .. }, _) => {
            vec![(key, write(value)), (other, write(&second_value(value)))]
        }
        (Call::Delete { key }, _) => vec![(key, RegisterOp::Write(None))],
        (Call::CompareAndSwap { key, from, .. }, Some(Outcome::Read { found, .. })) => {
            vec![(key, RegisterOp::NotSwapped(from.clone(), value(found)))]
        }
        (Call::CompareAndSwap { key, from, to }, None) => {
            vec![(key, RegisterOp::MaySwap(from.clone(), to.clone()))]
        }
        (Call::CompareAndSwap { key, from, to }, _) => {
            vec![(key, RegisterOp::Swap(from.clone(), to.clone()))]
        }
        (Call::Get { key }, Some(Outcome::Read { found, .. })) => {
            vec![(key, RegisterOp::Read(value(found)))]
        }
        _ => Vec::new(),
    }
}

fn open(begun: u64, op: RegisterOp) -> Operation<Register> {
    Operation {
        client_id: None,
        call_time: nanos(begun),
        return_time: i64::MAX,
        op,
        metadata: None,
    }
}

fn nanos(at: u64) -> i64 {
    i64::try_from(at).expect("runs are shorter than 2^63 ns")
}

/// The value that an operation read, or must have found in order to succeed.
fn found(operation: &crate::run::history::Operation) -> Option<&str> {
    match (&operation.end, &operation.call) {
        (Some((_, Outcome::Read { found, .. })), _) => {
            found.as_ref().map(|(value, _)| value.as_str())
        }
        (_, Call::CompareAndSwap { from, .. }) => from.as_deref(),
        _ => None,
    }
}

fn value(found: &Option<(String, i64)>) -> Option<String> {
    found.as_ref().map(|(value, _)| value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Instant, LeaseId};

    fn judged(operations: Vec<(u64, Option<u64>, Call, Outcome)>) -> Result<(), Violation> {
        let mut history = History::default();
        for (begun, ended, call, outcome) in operations {
            let number = history.begin(0, call, Instant(begun));
            if let Some(ended) = ended {
                history.end(number, Instant(ended), outcome);
            }
        }
        check(&history)
    }

    fn put(value: &str) -> Call {
        Call::Put { key: "k".into(), value: value.into(), lease: LeaseId::NONE }
    }

    fn get() -> Call {
        Call::Get { key: "k".into() }
    }

    /// All revisions are wrong here: the search must not need them.
    fn wrote() -> Outcome {
        Outcome::Wrote { revision: 0, changed: true }
    }

    fn saw(value: &str) -> Outcome {
        Outcome::Read { revision: 0, found: Some((value.to_owned(), 0)) }
    }

    #[test]
    fn an_order_is_found_where_there_is_one() {
        judged(vec![
            (0, Some(1), put("a"), wrote()),
            (2, None, put("b"), wrote()),
            (3, Some(4), get(), saw("a")),
            (5, Some(6), get(), saw("b")),
        ])
        .expect("b came between the two");
    }

    #[test]
    fn who_asks_again_may_have_both_or_one() {
        let swap =
            || Call::CompareAndSwap { key: "k".into(), from: Some("a".into()), to: "b".into() };
        judged(vec![
            (0, Some(1), put("a"), wrote()),
            (2, None, swap(), wrote()),
            (3, Some(4), swap(), wrote()),
            (5, Some(6), get(), saw("b")),
        ])
        .expect("the first attempt came to nothing");
        judged(vec![
            (0, None, put("a"), wrote()),
            (1, Some(2), put("a"), wrote()),
            (3, Some(4), put("b"), wrote()),
            (5, Some(6), swap(), wrote()),
        ])
        .expect("the first attempt came last");
    }

    #[test]
    fn a_history_without_an_order_is_seen() {
        let stale = vec![
            (0, Some(1), put("a"), wrote()),
            (2, Some(3), put("b"), wrote()),
            (4, Some(5), get(), saw("a")),
        ];
        assert!(judged(stale).is_err(), "a stale read");
        let swap = Call::CompareAndSwap { key: "k".into(), from: Some("a".into()), to: "c".into() };
        let lost = vec![
            (0, Some(1), put("a"), wrote()),
            (2, Some(3), put("b"), wrote()),
            (4, Some(5), swap, wrote()),
        ];
        assert!(judged(lost).is_err(), "a swap of what was not there");
    }
}
