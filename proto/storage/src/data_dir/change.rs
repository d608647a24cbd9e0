//! Small changes of a directory. They are planned first, and then made durable one after the other.

use super::sync_dir;
use crate::portable::{create_private_dir, private_file};
use keel_host::disk::DiskFailure;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

/// One step. A kill leaves all but a write or a copy either made or not begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DirChange {
    CreateDir(PathBuf),
    /// Writes a file that nothing reads under this name.
    Write(PathBuf, Vec<u8>),
    /// The same with the bytes of another file.
    Copy {
        from: PathBuf,
        to: PathBuf,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    Remove(PathBuf),
}

impl DirChange {
    /// The steps that create or replace a file as a whole.
    pub(crate) fn replace(path: PathBuf, content: impl Into<Vec<u8>>) -> [DirChange; 2] {
        let temporary = path.with_added_extension("tmp");
        [
            DirChange::Write(temporary.clone(), content.into()),
            DirChange::Rename { from: temporary, to: path },
        ]
    }

    pub(crate) fn make(&self) -> Result<(), DiskFailure> {
        let (action, path, made) = match self {
            DirChange::CreateDir(path) => ("make", path, create_private_dir(path)),
            DirChange::Write(path, content) => ("write", path, write(path, content)),
            DirChange::Copy { from, to } => {
                ("write", to, fs::copy(from, to).and_then(|_| fs::File::open(to)?.sync_all()))
            }
            DirChange::Rename { from, to } => ("rename", to, fs::rename(from, to)),
            DirChange::Remove(path) => ("remove", path, fs::remove_file(path)),
        };
        made.map_err(|source| DiskFailure { action, path: path.display().to_string(), source })?;
        sync_dir(path.parent().expect("it lies in a directory"))
    }
}

pub(crate) fn make_all(changes: &[DirChange]) -> Result<(), DiskFailure> {
    changes.iter().try_for_each(DirChange::make)
}

fn write(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = private_file().write(true).create(true).truncate(true).open(path)?;
    file.write_all(content)?;
    file.sync_all()
}
