//! The error for files that do not give a member's state.

use super::bbolt::Damage;
use super::wal::WalDamage;
use std::io;
use thiserror::Error;

/// Why the state cannot be read from etcd's files.
#[derive(Debug, Error)]
pub enum FileError {
    /// The database is damaged.
    #[error(transparent)]
    Database(#[from] Damage),
    /// The log is damaged.
    #[error(transparent)]
    Log(#[from] WalDamage),
    /// The files are sound, but their contents do not fit together, or this version does not know
    /// them.
    #[error("{0}")]
    Content(String),
    /// The records cannot be spilled.
    #[error(transparent)]
    Spill(#[from] io::Error),
}

impl From<String> for FileError {
    fn from(why: String) -> FileError {
        FileError::Content(why)
    }
}

impl From<&str> for FileError {
    fn from(why: &str) -> FileError {
        FileError::Content(why.to_owned())
    }
}
