//! Moves a member's files as a whole. `member` may be a mount point or a link to a volume. Then it must keep its
//! name, so its contents move, through a directory whose name tells the next start to finish the move.

use super::change::DirChange;
use super::{MEMBER_DIR, sync_dir};
use keel_host::disk::DiskFailure;
use std::path::{Path, PathBuf};
use std::{fs, io};

const LEAVING: &str = "leaving";
const RETURNING: &str = "returning";

/// Where copies of `member` lie: beside it, or inside if it is a volume of its own.
pub(crate) fn copies_home(dir: &Path) -> PathBuf {
    let member = dir.join(MEMBER_DIR);
    // A bind mount may have its parent's device number. But a rename compares mounts before it looks for the file.
    let probe = fs::rename(member.join("keel.none"), dir.join("keel.none"));
    let is_mount = probe.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices);
    if is_mount || member.is_symlink() { member } else { dir.to_path_buf() }
}

/// Makes the files of `member` a copy in [`copies_home`].
pub(crate) fn move_out(member: &Path, copy: &Path) -> Result<(), DiskFailure> {
    if !copy.starts_with(member) {
        return rename(member, copy);
    }
    DirChange::CreateDir(copy.with_added_extension(LEAVING)).make()?;
    finish_move(member)
}

/// Replaces the files of `member` by those of a copy.
pub(crate) fn move_back(member: &Path, copy: &Path) -> Result<(), DiskFailure> {
    for path in contents(member)? {
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(cannot("remove", &path))?;
    }
    if !copy.starts_with(member) {
        return rename(copy, member);
    }
    rename(copy, &copy.with_added_extension(RETURNING))?;
    finish_move(member)
}

/// Finishes a move of the contents, if one has begun.
pub(crate) fn finish_move(member: &Path) -> Result<(), DiskFailure> {
    for path in entries(member)?.into_iter().filter(|path| is_copy(path)) {
        if path.extension().is_some_and(|it| it == LEAVING) {
            move_into(&path, contents(member)?)?;
            rename(&path, &path.with_extension(""))?;
        } else if path.extension().is_some_and(|it| it == RETURNING) {
            move_into(member, entries(&path)?)?;
            fs::remove_dir(&path).map_err(cannot("remove", &path))?;
        }
    }
    Ok(())
}

/// Whether [`move_out`] would move only empty directories.
pub(crate) fn has_no_files(member: &Path) -> bool {
    let is_empty_dir = |path: &PathBuf| fs::read_dir(path).is_ok_and(|mut it| it.next().is_none());
    contents(member).is_ok_and(|paths| paths.iter().all(is_empty_dir))
}

/// The entries of `member` that belong to the member.
fn contents(member: &Path) -> Result<Vec<PathBuf>, DiskFailure> {
    let mut paths = entries(member)?;
    paths.retain(|path| !is_copy(path) && !path.ends_with("lost+found"));
    Ok(paths)
}

fn is_copy(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"member."))
}

/// Unlike [`Path::exists`], it does not take an error for a missing file.
pub(crate) fn exists(path: &Path) -> Result<bool, DiskFailure> {
    match path.try_exists() {
        // In data format 1, `member/snap` is a file.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found.map_err(cannot("look for", path)),
    }
}

pub(crate) fn entries(dir: &Path) -> Result<Vec<PathBuf>, DiskFailure> {
    match fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(cannot("list", dir)),
    }
}

pub(crate) fn move_into(dir: &Path, files: Vec<PathBuf>) -> Result<(), DiskFailure> {
    for from in files {
        let to = dir.join(from.file_name().expect("a file has a name"));
        fs::rename(&from, to).map_err(cannot("move", &from))?;
    }
    sync_dir(dir)
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), DiskFailure> {
    DirChange::Rename { from: from.to_path_buf(), to: to.to_path_buf() }.make()
}

pub(crate) fn cannot(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskFailure {
    move |source| DiskFailure { action, path: path.display().to_string(), source }
}
