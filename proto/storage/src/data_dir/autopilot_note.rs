//! The file in which the autopilot keeps what must outlast a start.

use super::DataDir;
use super::change::{DirChange, make_all};
use keel_host::disk::DiskFailure;
use std::{fs, io};

/// It lies beside `member`, which may be moved aside.
const NOTE_FILE: &str = "keel.autopilot";

impl DataDir {
    pub(crate) fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        let path = self.path.join(NOTE_FILE);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => {
                Err(DiskFailure { action: "read", path: path.display().to_string(), source })
            }
        }
    }

    pub(crate) fn set_autopilot_note(&self, text: Option<&str>) -> Result<(), DiskFailure> {
        let path = self.path.join(NOTE_FILE);
        match text {
            Some(text) => make_all(&DirChange::replace(path, text.to_owned())),
            None => DirChange::Remove(path).make(),
        }
    }
}
