//! A second check of linearizability, by a third-party checker that searches for a valid order and
//! does not use revisions. Each key is a register that may be empty. The search is slower than the
//! first check, so it is applied to a sample of the runs only.

use super::Violation;
use crate::run::history::{Call, History, Outcome, second_value};
use porcupine_rs::{CheckResult, Model, Operation};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout of the search for each key, in real time. If it expires, the result of the first check
/// stands.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How many reads of a key may overlap in the search, and how many writes that nobody has read.
const CONCURRENT_MAX: usize = 4;

#[derive(Clone, Debug)]
struct Register;

#[derive(Clone, Debug)]
enum RegisterOp {
    Write(Option<String>),
    /// A deletion without a response is sent.
    MayDelete,
    /// A successful compare-and-swap.
    Swap(Option<String>, String),
    /// A compare-and-swap without a response: it may have had either result.
    MaySwap(Option<String>, String),
    Read(Option<String>),
    Impossible,
}

impl RegisterOp {
    /// The value that it has read, or must have found in order to succeed.
    fn needs(&self) -> Option<&String> {
        match self {
            RegisterOp::Read(value)
            | RegisterOp::Swap(value, _)
            | RegisterOp::MaySwap(value, _) => value.as_ref(),
            RegisterOp::Write(_) | RegisterOp::MayDelete | RegisterOp::Impossible => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct RegisterState {
    value: Option<String>,
    /// The deletions without a response that may still happen. They are all alike, and an outage leaves hundreds.
    /// Counting them spares the search their subsets.
    deletions: usize,
}

impl RegisterState {
    /// The state in which an operation finds this value, if need be because a deletion has just happened.
    fn finding(&self, value: &Option<String>) -> Option<RegisterState> {
        if *value == self.value {
            return Some(self.clone());
        }
        let deletions = self.deletions.checked_sub(1).filter(|_| value.is_none())?;
        Some(RegisterState { value: None, deletions })
    }

    fn with(&self, value: Option<&String>) -> RegisterState {
        RegisterState { value: value.cloned(), deletions: self.deletions }
    }
}

impl Model for Register {
    type State = RegisterState;
    type Op = RegisterOp;
    type Metadata = ();

    fn init() -> RegisterState {
        RegisterState::default()
    }

    fn step(state: &RegisterState, op: &RegisterOp) -> (bool, RegisterState) {
        let swapped = |from, to| state.finding(from).map(|it| it.with(Some(to)));
        let next = match op {
            RegisterOp::Write(value) => Some(state.with(value.as_ref())),
            RegisterOp::MayDelete => {
                Some(RegisterState { deletions: state.deletions + 1, ..state.clone() })
            }
            RegisterOp::Swap(from, to) => swapped(from, to),
            RegisterOp::MaySwap(from, to) => swapped(from, to).or_else(|| Some(state.clone())),
            RegisterOp::Read(seen) => state.finding(seen),
            RegisterOp::Impossible => None,
        };
        (next.is_some(), next.unwrap_or_default())
    }
}

/// Searches for an order that explains all responses.
///
/// # Errors
///
/// If there is none for a key.
pub fn check(history: &History) -> Result<(), Violation> {
    let mut keys: BTreeMap<&str, Vec<Operation<Register>>> = BTreeMap::new();
    for operation in &history.0 {
        let answer = operation.successful_outcome();
        for (key, act) in register_ops(&operation.call, answer.map(|(_, outcome)| outcome)) {
            let ended = match answer {
                Some((ended, _)) => nanos(ended.0),
                None if matches!(act, RegisterOp::MayDelete) => nanos(operation.begun.0),
                None => i64::MAX,
            };
            let op = Operation { return_time: ended, ..open(operation.begun.0, act) };
            keys.entry(key).or_default().push(op);
        }
    }
    for (key, operations) in keys {
        let operations = thinned(operations);
        let result =
            porcupine_rs::check_operations_timeout::<Register>(&operations, SEARCH_TIMEOUT);
        if result == CheckResult::Illegal {
            let what =
                format!("the {} operations on {key} have no linearizable order", operations.len());
            return Err(Violation::new("search", what));
        }
    }
    Ok(())
}

/// An outage ends with hundreds of calls at once, whose orders no search would get through. So only a few concurrent
/// reads stay, and a few of the writes whose values nobody has needed. A valid order stays valid without the others.
fn thinned(mut operations: Vec<Operation<Register>>) -> Vec<Operation<Register>> {
    operations.sort_by_key(|it| (it.return_time, Reverse(it.call_time)));
    let mut reads = Concurrency::default();
    operations.retain(|it| !matches!(it.op, RegisterOp::Read(_)) || reads.admits(it));
    let needed: BTreeSet<String> =
        operations.iter().filter_map(|it| it.op.needs().cloned()).collect();
    let mut writes = Concurrency::default();
    operations.retain_mut(|it| match &it.op {
        RegisterOp::Write(Some(value)) if !needed.contains(value) => writes.admits(it),
        RegisterOp::MaySwap(_, value) => needed.contains(value),
        RegisterOp::Write(None) if !writes.admits(it) => {
            // A deletion may always explain something.
            (it.op, it.return_time) = (RegisterOp::MayDelete, it.call_time);
            true
        }
        _ => true,
    });
    operations
}

/// When the last operations of a kind have ended, the newest first.
#[derive(Default)]
struct Concurrency([Option<i64>; CONCURRENT_MAX]);

impl Concurrency {
    /// Takes operations in the order of their ends. One without a response proves nothing.
    fn admits(&mut self, operation: &Operation<Register>) -> bool {
        let has_room = self.0[CONCURRENT_MAX - 1].is_none_or(|ended| ended < operation.call_time);
        let is_admitted = has_room && operation.return_time < i64::MAX;
        if is_admitted {
            self.0.rotate_right(1);
            self.0[0] = Some(operation.return_time);
        }
        is_admitted
    }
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
        (Call::Delete { key }, None) => vec![(key, RegisterOp::MayDelete)],
        (Call::Delete { key }, _) => vec![(key, RegisterOp::Write(None))],
        (Call::CompareAndSwap { key, from, .. }, Some(Outcome::Read { found, .. })) => {
            // One that has failed although it found its value fits no order.
            let seen = value(found);
            vec![(key, if *from == seen { RegisterOp::Impossible } else { RegisterOp::Read(seen) })]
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
    fn a_deletion_without_a_response_explains_one_absence_after_it_was_sent() {
        let absent = || Outcome::Read { revision: 0, found: None };
        let history = |deletions: &[u64]| {
            let delete = |at: &u64| (*at, None, Call::Delete { key: "k".into() }, wrote());
            let answered = [
                (10, Some(11), put("a"), wrote()),
                (12, Some(13), get(), absent()),
                (20, Some(21), put("b"), wrote()),
                (22, Some(23), get(), absent()),
            ];
            deletions.iter().map(delete).chain(answered).collect()
        };
        for (deletions, has_order) in
            [([0, 0], true), ([12, 22], true), ([0, 24], false), ([14, 15], false)]
        {
            assert_eq!(judged(history(&deletions)).is_ok(), has_order, "{deletions:?}");
        }
    }

    #[test]
    fn a_stale_read_is_found_behind_hundreds_of_calls_that_have_waited() {
        let waiting = (2..400).map(|begun| match begun % 2 {
            0 => (begun, Some(500 + begun), put(&format!("unread {begun}")), wrote()),
            _ => (begun, Some(500 + begun), get(), saw("a")),
        });
        let others = [(0, Some(1), put("a"), wrote()), (1001, Some(1002), get(), saw("a"))];
        assert!(judged(waiting.chain(others).collect()).is_err());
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
