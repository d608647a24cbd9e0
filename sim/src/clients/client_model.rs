//! The client model: chooses a client's next request and its time, and remembers responses. All drivers use it.

use crate::language::Knobs;
use crate::machine::random::Random;
use crate::run::history::{Call, Outcome};
use keel_core::LeaseId;
use std::time::Duration;
use tonic::Code;

/// Whether an error is transient, as etcd's clients decide by its code: there was no leader, or the
/// request timed out. The operation may have happened all the same.
pub(crate) fn is_transient(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::DeadlineExceeded)
}

/// Successful operations that each client must have in the quiescent phase.
pub(crate) const QUIET_SUCCESSES: u64 = 3;

/// The time from one call of a client to its next. It varies, so that calls meet ticks and each other in any phase.
pub(crate) fn interval(knobs: &Knobs, random: &mut Random) -> Duration {
    let think = knobs.call_interval();
    think / 2 + think * u32::try_from(random.below(1024)).expect("it is small") / 1024
}

/// The value that operation `number` writes, padded with dots.
fn value(knobs: &Knobs, number: usize) -> String {
    let name = format!("v{number}");
    let size = usize::try_from(knobs.value_size).expect("a value fits into memory");
    let padding = ".".repeat(size.saturating_sub(name.len()));
    name + &padding
}

/// The state of one simulated client.
pub(crate) struct ClientModel {
    /// The randomness of its requests.
    pub(crate) random: Random,
    /// The randomness of its retries. It is a separate stream, so that retries do not change the
    /// other requests.
    retries: Random,
    /// The last call, if its outcome is unknown.
    unresolved_call: Option<Call>,
    /// The client's own lease.
    lease: LeaseId,
    /// The last known value of each key: a swap expects it.
    last_values: Vec<Option<String>>,
    /// The newest revision in a response.
    newest: i64,
}

impl ClientModel {
    pub(crate) fn new(seed: u64, number: u64) -> ClientModel {
        let random = Random::stream(seed, &format!("client {number}"));
        let retries = Random::stream(seed, &format!("retries of client {number}"));
        let (lease, unsure) = (LeaseId::NONE, None);
        ClientModel {
            random,
            retries,
            unresolved_call: unsure,
            lease,
            last_values: Vec::new(),
            newest: 0,
        }
    }

    /// Chooses the next call, as operation `number` of the run: a new one, or a retry of a call
    /// whose outcome is unknown, although that may have happened or may still happen. In the
    /// quiescent phase no client creates a lease. `next_lease` is the counter of lease ids.
    pub(crate) fn choose(
        &mut self,
        knobs: &Knobs,
        number: usize,
        quiet: bool,
        next_lease: &mut i64,
    ) -> Call {
        if let Some(again) = self.unresolved_call.take()
            && self.retries.happens(knobs.retries)
        {
            return again;
        }
        let keys = usize::try_from(knobs.keys).expect("keys are few");
        self.last_values.resize(keys, None);
        let at = usize::try_from(self.random.below(knobs.keys)).expect("keys are few");
        let key = format!("k{at}");
        if self.random.happens(knobs.reads) {
            return match self.random.happens(200) {
                true => Call::SerializableGet { key },
                false => Call::Get { key },
            };
        }
        if !quiet && self.random.happens(knobs.leases) {
            let lease = self.lease;
            return match self.random.below(3) {
                _ if lease == LeaseId::NONE => {
                    *next_lease += 1;
                    self.lease = LeaseId(*next_lease);
                    Call::Grant { lease: self.lease, ttl: knobs.lease_ttl.as_secs().cast_signed() }
                }
                0 => Call::Renew { lease },
                1 => {
                    // This renewal is the last one.
                    self.lease = LeaseId::NONE;
                    Call::Renew { lease }
                }
                _ => {
                    let key = format!("leased {} {}", lease.0, self.random.below(3));
                    // Every fifth put removes its key from the lease, so that the key outlives it.
                    let lease = if number.is_multiple_of(5) { LeaseId::NONE } else { lease };
                    Call::Put { key, value: value(knobs, number), lease }
                }
            };
        }
        let value = value(knobs, number);
        match self.random.below(10) {
            0 => Call::Delete { key },
            1..4 => Call::CompareAndSwap { key, from: self.last_values[at].clone(), to: value },
            4 if keys > 1 => {
                let other = format!("k{}", (at + 1) % keys);
                // Some transactions read an old revision, which may be compacted already.
                let back = self.random.below(20).cast_signed();
                let past = if self.random.happens(500) { (self.newest - back).max(0) } else { 0 };
                Call::PutBoth { key, value, other, past }
            }
            _ => Call::Put { key, value, lease: LeaseId::NONE },
        }
    }

    /// The call timed out.
    pub(crate) fn on_timeout(&mut self, call: &Call) {
        self.unresolved_call = Some(call.clone());
    }

    /// The call got a response.
    pub(crate) fn on_response(&mut self, call: &Call, outcome: &Outcome) {
        if let Outcome::Refused { passes: true, .. } = outcome {
            self.unresolved_call = Some(call.clone());
        }
        let key = match call {
            Call::Get { key }
            | Call::CompareAndSwap { key, .. }
            | Call::Put { key, .. }
            | Call::PutBoth { key, .. } => key.strip_prefix('k'),
            _ => None,
        };
        if let Some(at) = key.and_then(|at| at.parse::<usize>().ok()) {
            self.last_values[at] = match &outcome {
                Outcome::Read { found, .. } => found.as_ref().map(|(value, _)| value.clone()),
                Outcome::Wrote { .. } => call.writes().map(String::from),
                _ => self.last_values[at].take(),
            };
        }
        if let Outcome::Wrote { revision, .. } | Outcome::Read { revision, .. } = &outcome {
            self.newest = self.newest.max(*revision);
        }
    }
}
