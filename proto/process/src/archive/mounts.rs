//! Whether the share of an archive is mounted. Its bare mount point looks like an empty archive, and takes writes that
//! the next mount hides.

use keel_host::Failure;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FSTAB: &str = "/etc/fstab";
const MOUNTS: &str = "/proc/self/mounts";

/// Checks that each file system that fstab lists on the way to a path is mounted.
///
/// # Errors
///
/// One is not, or the tables cannot be read.
pub fn check_mounted(path: &Path) -> Result<(), Failure> {
    match missing_mount(path, |table| fs::read(table))? {
        Some(share) => Err(Failure::new(format!(
            "{0} is not mounted: run `mount {0}`, or remove it from {FSTAB}",
            share.display()
        ))),
        None => Ok(()),
    }
}

/// A mount point on the way to a path that is in fstab but not mounted.
fn missing_mount(
    path: &Path,
    read: impl Fn(&str) -> io::Result<Vec<u8>>,
) -> Result<Option<PathBuf>, Failure> {
    let points_in = |table| match read(table) {
        Ok(bytes) => Ok(mount_points(&bytes)),
        Err(error) if table == FSTAB && error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Failure::new(format!(
            "cannot tell whether {} is mounted: make {table} readable: {error}",
            path.display()
        ))),
    };
    let wanted = points_in(FSTAB)?;
    for dir in directories_on_the_way(path) {
        let real = resolved(&dir);
        // Resolving every point of fstab could hang on a share that has nothing to do with the archive.
        let leads_here =
            |point: &Path| point.file_name() == real.file_name() && resolved(point) == real;
        let is_wanted = wanted.iter().any(|point| *point == dir || leads_here(point));
        // In a chroot, the root is not among the mounts.
        if is_wanted && real.parent().is_some() && !points_in(MOUNTS)?.contains(&real) {
            return Ok(Some(real));
        }
    }
    Ok(None)
}

/// The ancestors of a path, and those of each link's target among them. A target counts even if it does not exist, as
/// while its share is away.
fn directories_on_the_way(path: &Path) -> BTreeSet<PathBuf> {
    let (mut found, mut paths) = (BTreeSet::new(), vec![path.to_owned()]);
    while let Some(path) = paths.pop() {
        for dir in path.ancestors() {
            if found.insert(dir.to_owned())
                && let (Some(parent), Ok(target)) = (dir.parent(), dir.read_link())
            {
                paths.push(resolved(parent).join(target));
            }
        }
    }
    found
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}

/// The second column of a table in the format of fstab. As for `mount`, the table is bytes and has no encoding.
fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let point = |line: &[u8]| {
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        words.next().filter(|device| !device.starts_with(b"#"))?;
        words.next().map(unescaped)
    };
    table.split(|byte| *byte == b'\n').filter_map(point).collect()
}

/// A path in which `\040` stands for a space, and so on.
fn unescaped(mut word: &[u8]) -> PathBuf {
    let mut path = Vec::new();
    while let [first, rest @ ..] = word {
        let digits = rest.get(..3).filter(|_| *first == b'\\');
        let escaped =
            digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        path.push(escaped.unwrap_or(*first));
        word = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_in_fstab_must_be_mounted() {
        let fstab = b"# f\xfcr etcd\r\n/dev/a / ext4\n#nas:/ /old nfs\nnas:/ /my\\040share/ nfs\nnas:/ /a\\134b nfs";
        let table: [(_, &[u8], _); 6] = [
            ("/my share", b"", Some("/my share")),
            ("/my share/etcd", b"/dev/b /media/M\xfcller vfat", Some("/my share")),
            ("/my share", b"nas:/ /my\\040share nfs4", None),
            ("/a\\b", b"", Some("/a\\b")),
            ("/my shares", b"", None),
            ("/old", b"", None),
        ];
        for (archive, mounted, missing) in table {
            let read = |table: &str| Ok(if table == FSTAB { &fstab[..] } else { mounted }.to_vec());
            let found = missing_mount(Path::new(archive), read).expect("both can be read");
            assert_eq!(found, missing.map(PathBuf::from), "{archive}");
        }
    }

    #[test]
    fn a_link_does_not_hide_a_share() {
        let dir = tempfile::tempdir().expect("there is room");
        let root = resolved(dir.path());
        fs::create_dir_all(root.join("mnt/share/etcd")).expect("there is room");
        for (link, target) in [
            ("backups", "mnt/share/etcd"),
            ("chain", "backups"),
            ("dangling", "mnt/share/none"),
            ("media", "mnt"),
            ("loop", "mnt/../loop"),
        ] {
            std::os::unix::fs::symlink(target, root.join(link)).expect("there is room");
        }
        let line = |point: &str| format!("nas:/ {} nfs", root.join(point).display()).into_bytes();
        for (archive, listed, mounted, waits) in [
            ("backups", "mnt/share", "other", true),
            ("chain/new", "mnt/share", "other", true),
            ("dangling", "mnt/share", "other", true),
            ("mnt/share/etcd", "media/share", "other", true),
            ("backups", "mnt/share", "mnt/share", false),
            ("backups", "media/share", "mnt/share", false),
            ("loop", "mnt/share", "other", false),
        ] {
            let read = |table: &str| Ok(line(if table == FSTAB { listed } else { mounted }));
            let found = missing_mount(&root.join(archive), read).expect("both can be read");
            assert_eq!(found, waits.then(|| root.join("mnt/share")), "{archive}, {listed}");
        }
    }

    #[test]
    fn a_table_that_cannot_be_read_proves_no_mount() {
        use io::ErrorKind::{NotFound, PermissionDenied};
        for (archive, unreadable, error, waits) in [
            ("/share", FSTAB, PermissionDenied, true),
            ("/share", FSTAB, NotFound, false),
            ("/share", MOUNTS, NotFound, true),
            ("/local", MOUNTS, NotFound, false),
        ] {
            let read = |table: &str| match table == unreadable {
                true => Err(error.into()),
                false => Ok(b"nas:/ /share nfs".to_vec()),
            };
            let found = missing_mount(Path::new(archive), read);
            assert_eq!(found.is_err(), waits, "{archive}, {unreadable}: {error}");
        }
    }
}
