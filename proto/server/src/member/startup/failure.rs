//! Why a step of the server has failed.

use keel_host::Failure;
use std::fmt::Display;
use std::io;
use thiserror::Error;
use tonic::Status;

/// Why an attempt that needs other members has failed.
#[derive(Debug, Error)]
pub(super) enum AttemptError {
    /// A retry may succeed.
    #[error("{0}")]
    Transient(String),
    /// No retry will succeed.
    #[error(transparent)]
    Permanent(#[from] Failure),
}

impl AttemptError {
    pub(super) fn transient(why: impl Display) -> AttemptError {
        AttemptError::Transient(why.to_string())
    }
}

impl From<String> for AttemptError {
    fn from(why: String) -> AttemptError {
        AttemptError::Transient(why)
    }
}

impl From<io::Error> for AttemptError {
    fn from(error: io::Error) -> AttemptError {
        AttemptError::Transient(error.to_string())
    }
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> AttemptError {
        AttemptError::Transient(status.message().to_owned())
    }
}
