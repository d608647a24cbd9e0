//! The history of client operations and their outcomes, on either level.

use keel_core::{Instant, LeaseId};

/// The first byte of the keys that requests of any kind and shape write. It sorts behind the keys of a [`Call`], so
/// a range without an end covers none of those.
pub(crate) const UNMODELLED_PREFIX: char = 'x';

pub(crate) fn is_unmodelled(key: &str) -> bool {
    key.starts_with(UNMODELLED_PREFIX)
}

/// A client operation.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The client's number.
    pub client: usize,
    /// The request.
    pub call: Call,
    /// When the request was sent.
    pub begun: Instant,
    /// When the response came, and its content. `None`: the operation may have happened, or may
    /// still happen.
    pub end: Option<(Instant, Outcome)>,
}

impl Operation {
    /// When the operation succeeded, and its outcome; `None` if it is unknown whether it happened.
    #[must_use]
    pub fn successful_outcome(&self) -> Option<(Instant, &Outcome)> {
        let (at, outcome) = self.end.as_ref()?;
        (!matches!(outcome, Outcome::Refused { .. })).then_some((*at, outcome))
    }
}

/// A client request. No two operations write the same value, except for retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Put a key, with or without a lease.
    Put {
        /// The key.
        key: String,
        /// The new value.
        value: String,
        /// The lease, or [`LeaseId::NONE`].
        lease: LeaseId,
    },
    /// Delete a key.
    Delete {
        /// The key.
        key: String,
    },
    /// Put a key if it has the expected value, else read it.
    CompareAndSwap {
        /// The key.
        key: String,
        /// The expected value; `None` if the key must not exist.
        from: Option<String>,
        /// The new value.
        to: String,
    },
    /// Put two keys in one transaction, and read the first one at an older revision.
    PutBoth {
        /// The first key.
        key: String,
        /// Its new value.
        value: String,
        /// The second key, which gets [`second_value`] of that value.
        other: String,
        /// The revision at which the first key is read; zero for the newest.
        past: i64,
    },
    /// Read a key, linearizable.
    Get {
        /// The key.
        key: String,
    },
    /// Read a key from one member, serializable.
    SerializableGet {
        /// The key.
        key: String,
    },
    /// Create a lease.
    Grant {
        /// The lease.
        lease: LeaseId,
        /// Time to live in seconds.
        ttl: i64,
    },
    /// Renew a lease.
    Renew {
        /// The lease.
        lease: LeaseId,
    },
    /// Compact the history up to a revision.
    Compact {
        /// The revision.
        revision: i64,
    },
}

impl Call {
    /// The value that the request writes.
    #[must_use]
    pub fn writes(&self) -> Option<&str> {
        match self {
            Call::Put { value, .. }
            | Call::CompareAndSwap { to: value, .. }
            | Call::PutBoth { value, .. } => Some(value),
            _ => None,
        }
    }
}

/// The value that the second key of [`Call::PutBoth`] gets.
#[must_use]
pub fn second_value(value: &str) -> String {
    format!("{value} too")
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write was carried out, or there was no key to delete.
    Wrote {
        /// The store's revision after the operation.
        revision: i64,
        /// Whether the operation changed a key.
        changed: bool,
    },
    /// The key was read.
    Read {
        /// The store's revision.
        revision: i64,
        /// The value and the revision that wrote it; `None` if the key does not exist.
        found: Option<(String, i64)>,
    },
    /// The lease was created or renewed.
    Lease {
        /// Time to live in seconds; not positive if the lease is unknown.
        ttl: i64,
    },
    /// The request failed. It may have been carried out all the same.
    Refused {
        /// The error.
        why: String,
        /// Whether the error is transient: there was no leader, or the request timed out.
        passes: bool,
    },
    /// The request was carried out, and its response has no content.
    Done,
}

/// All operations, in the order in which they began.
#[derive(Clone, Debug, Default)]
pub struct History(pub Vec<Operation>);

impl History {
    /// Records the start of an operation, and returns its number.
    pub fn begin(&mut self, client: usize, call: Call, begun: Instant) -> usize {
        self.0.push(Operation { client, call, begun, end: None });
        self.0.len() - 1
    }

    /// Records the response.
    ///
    /// # Panics
    ///
    /// If the operation has a response already.
    pub fn end(&mut self, operation: usize, at: Instant, outcome: Outcome) {
        let before = self.0[operation].end.replace((at, outcome));
        assert!(before.is_none(), "operation {operation} has two responses");
    }

    /// The number of operations that succeeded.
    #[must_use]
    pub fn successes(&self) -> usize {
        self.0.iter().filter(|one| one.successful_outcome().is_some()).count()
    }
}
