//! The owner of a new data directory. root restores it, but the server runs as another user: what
//! root creates gets the owner of the parent directory, as if that user had created it.

use super::common::Common;
use rustix::fd::{AsFd, OwnedFd};
use rustix::fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, fstat, openat};
use rustix::io::Result;
use std::ffi::{CString, OsStr, OsString};
use std::path::Path;

/// Opens a directory itself, not a symbolic link in its place.
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The parent directory, and the name of the new entry in it.
pub(super) struct DirOwner {
    above: OwnedFd,
    name: OsString,
}

impl DirOwner {
    /// Finds the parent directory of a data directory that is missing or empty.
    pub(super) fn of(dir: &Path) -> Result<DirOwner> {
        let (mut above, mut name) = (dir, OsStr::new("member"));
        while !above.as_os_str().is_empty() && !above.exists() {
            name = above.file_name().unwrap_or_default();
            above = above.parent().unwrap_or(Path::new("/"));
        }
        let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
        let above = openat(CWD, above, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(DirOwner { above, name: name.to_owned() })
    }

    fn takes(self) -> Result<()> {
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        let owner = fstat(&self.above)?;
        let (user, group) = (Uid::from_raw(owner.st_uid), Gid::from_raw(owner.st_gid));
        let name = CString::new(self.name.into_encoded_bytes()).unwrap_or_default();
        give(&self.above, &name, (user, group))
    }
}

/// Changes the owner of what was created since; only root can. If that fails, the directory is
/// complete nevertheless, so there is only a warning.
pub(super) fn hand_over(common: &Common, heir: Result<DirOwner>) {
    if let Err(error) = heir.and_then(DirOwner::takes) {
        let fields = [("error", error.to_string().into())];
        common.logger.warn("the new directory remains owned by root", &fields);
    }
}

/// Descends by file descriptors: the directory's owner can change the paths in it at any time.
fn give(above: impl AsFd, name: &std::ffi::CStr, owner: (Uid, Gid)) -> Result<()> {
    let dir = openat(&above, name, DIRECTORY, Mode::empty())?;
    for entry in Dir::read_from(&dir)? {
        let entry = entry?;
        match (entry.file_name().to_bytes(), entry.file_type()) {
            (b"." | b"..", _) => {}
            (_, FileType::Directory) => give(&dir, entry.file_name(), owner)?,
            _ => {
                let (user, group) = (Some(owner.0), Some(owner.1));
                chownat(&dir, entry.file_name(), user, group, AtFlags::SYMLINK_NOFOLLOW)?;
            }
        }
    }
    rustix::fs::fchown(&dir, Some(owner.0), Some(owner.1))
}
