//! The error for bytes that no etcd member writes.

use super::refusal::BadRequest;
use keel_core::{Index, Term};
use thiserror::Error;

/// Why data from a peer or a log is unusable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// A message or an entry is none of etcd's.
    #[error("{0}")]
    Message(String),
    /// A stream's framing is broken, so no later message can be found.
    #[error("{0}")]
    Stream(String),
    /// An entry of the leader's log cannot be parsed: without it no later entry can be applied.
    #[error("{why}")]
    Entry {
        /// The entry's index.
        index: Index,
        /// The entry's term.
        term: Term,
        /// What is wrong with it.
        why: String,
    },
}

impl From<prost::DecodeError> for DecodeError {
    fn from(error: prost::DecodeError) -> DecodeError {
        DecodeError::Message(error.to_string())
    }
}

impl From<BadRequest> for DecodeError {
    fn from(bad: BadRequest) -> DecodeError {
        DecodeError::Message(bad.status().message().to_owned())
    }
}
