//! File operations that must succeed. A failure names the operation and the path.

use crate::tool::ToolOutput;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};
use tempfile::TempDir;

/// A new directory, which is removed when dropped.
#[track_caller]
pub fn temp_dir() -> TempDir {
    must("create a directory in", &std::env::temp_dir(), TempDir::new())
}

/// The bytes of a file.
#[track_caller]
pub fn read(path: impl AsRef<Path>) -> Vec<u8> {
    must("read", path.as_ref(), fs::read(path.as_ref()))
}

/// The text of a file.
#[track_caller]
pub fn read_to_string(path: impl AsRef<Path>) -> String {
    must("read", path.as_ref(), fs::read_to_string(path.as_ref()))
}

/// Creates or replaces a file.
#[track_caller]
pub fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    must("write", path.as_ref(), fs::write(path.as_ref(), content.as_ref()));
}

/// Moves a file or a directory.
#[track_caller]
pub fn rename(path: impl AsRef<Path>, to: impl AsRef<Path>) {
    must("rename", path.as_ref(), fs::rename(path.as_ref(), to.as_ref()));
}

/// Creates a directory and its parents.
#[track_caller]
pub fn create_dir_all(path: impl AsRef<Path>) {
    must("create", path.as_ref(), fs::create_dir_all(path.as_ref()));
}

/// Removes a file.
#[track_caller]
pub fn remove_file(path: impl AsRef<Path>) {
    must("remove", path.as_ref(), fs::remove_file(path.as_ref()));
}

/// Removes a directory with all that is in it.
#[track_caller]
pub fn remove_dir_all(path: impl AsRef<Path>) {
    must("remove", path.as_ref(), fs::remove_dir_all(path.as_ref()));
}

/// The paths of a directory's entries, sorted.
#[track_caller]
pub fn list(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = must("list", dir, paths);
    paths.sort();
    paths
}

/// Copies what is in one directory into another, which is created if necessary.
#[track_caller]
pub fn copy_dir(from: &Path, to: &Path) {
    create_dir_all(to);
    ToolOutput::of(Command::new("cp").arg("-a").arg(from.join(".")).arg(to)).ok();
}

/// Writes a file until its disk, which has to be a small one, is full.
#[track_caller]
pub fn fill_disk(path: &Path) {
    let filled = io::copy(&mut io::repeat(0), &mut must("create", path, fs::File::create(path)));
    assert_eq!(filled.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
}

/// A pipe that is full after one page, where the system allows that.
pub fn small_pipe() -> (io::PipeReader, io::PipeWriter) {
    let (reader, writer) = io::pipe().expect("a pipe can be created");
    #[cfg(target_os = "linux")]
    rustix::pipe::fcntl_setpipe_size(&writer, 4096).expect("an empty pipe can shrink");
    (reader, writer)
}

#[track_caller]
fn must<T>(verb: &str, path: &Path, result: io::Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("cannot {verb} {}: {error}", path.display()),
    }
}
