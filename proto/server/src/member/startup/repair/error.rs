//! Why a member has not got a state from the others. Each attempt is repeated later.

use crate::member::startup::failure::AttemptError;
use keel_wire::files::FileError;
use std::io;
use thiserror::Error;
use tonic::Status;

/// Why one attempt has failed. "It" is the peer that was asked.
#[derive(Debug, Error)]
pub(in crate::member::startup) enum FetchError {
    #[error("{url}: {why}")]
    At { url: String, why: Box<FetchError> },
    #[error("no other member serves clients")]
    NoSource,
    #[error("not a URL")]
    InvalidUrl,
    /// No response came from its peer port, so it may still answer as to a client.
    #[error(transparent)]
    Unreachable(io::Error),
    #[error("no answer")]
    NoAnswer,
    #[error("no majority answers")]
    NoQuorum,
    #[error("it runs another version")]
    OtherVersion,
    /// With the reason that it gave.
    #[error("{0}")]
    Refused(String),
    #[error("it stopped sending")]
    Stalled,
    #[error("the cluster found its state corrupt")]
    Corrupt,
    /// The core rejects the state.
    #[error("{0}")]
    InvalidState(&'static str),
    #[error(transparent)]
    Database(#[from] FileError),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl FetchError {
    /// Adds the peer's URL.
    pub(super) fn at(self, url: &str) -> FetchError {
        FetchError::At { url: url.to_owned(), why: Box::new(self) }
    }

    /// Whether this member's disk is the cause, so that no other peer would help.
    pub(super) fn is_out_of_space(&self) -> bool {
        match self {
            FetchError::At { why, .. } => why.is_out_of_space(),
            FetchError::Io(error) | FetchError::Database(FileError::Spill(error)) => {
                error.kind() == io::ErrorKind::StorageFull
            }
            _ => false,
        }
    }

    /// The failure of the attempt, with what the member was doing.
    pub(in crate::member::startup) fn during(self, activity: &str) -> AttemptError {
        match self.is_out_of_space() {
            true => AttemptError::NoRoom,
            false => AttemptError::Transient(format!("{activity}: {self}")),
        }
    }
}

impl From<&'static str> for FetchError {
    fn from(why: &'static str) -> FetchError {
        FetchError::InvalidState(why)
    }
}

impl From<Status> for FetchError {
    fn from(status: Status) -> FetchError {
        FetchError::Refused(status.message().to_owned())
    }
}
