//! Where a snapshot is written to or read from: the argument of `snapshot save`, `restore` and `status`.

use keel_host::Failure;
use keel_host::settings::endpoint::public_servers;
use keel_storage::object_storage::{StorageUrl, StoredObject};
use std::fmt;

/// Where a snapshot is.
#[derive(Debug)]
pub enum SnapshotLocation {
    /// `-`: standard output or input.
    Stdio,
    /// A file, also by its URL.
    File(String),
    /// An object in S3, Google Cloud Storage or Azure.
    Object(StoredObject),
}

impl SnapshotLocation {
    /// Parses the argument. `./` before a name makes it a file's in any case.
    ///
    /// # Errors
    ///
    /// What is wrong with the URL, or with the variables that describe its store.
    pub fn parse(text: &str) -> Result<SnapshotLocation, Failure> {
        if text == "-" {
            return Ok(SnapshotLocation::Stdio);
        }
        if !StorageUrl::is_url(text) {
            return Ok(SnapshotLocation::File(text.to_owned()));
        }
        match StorageUrl::parse(text)? {
            StorageUrl::File(path) => Ok(SnapshotLocation::File(path.display().to_string())),
            StorageUrl::Object { .. } => {
                Ok(SnapshotLocation::Object(StoredObject::locate(text, &public_servers())?))
            }
        }
    }
}

impl fmt::Display for SnapshotLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotLocation::Stdio => f.write_str("-"),
            SnapshotLocation::File(path) => f.write_str(path),
            SnapshotLocation::Object(object) => object.fmt(f),
        }
    }
}
