//! Finds the members of a new cluster if `--initial-cluster` does not name them.
//!
//! ```text
//!   --discovery-srv     domain    a domain's DNS records name them
//!   --discovery-token   registry  they find each other through a running cluster
//! ```

mod domain;
mod registry;

use super::flags::Options;
use keel_storage::WAL_STAND_IN;
use keel_tools::exit::ExitError;
use std::fs::{self, DirEntry};
use std::io;
use std::path::Path;

/// Refuses flags that contradict each other.
pub(super) fn check(options: &Options) -> Result<(), ExitError> {
    let ways = [
        options.written.is_set(flag!("initial-cluster")),
        options.discovery_srv.is_some(),
        options.discovery_endpoints.is_some(),
    ];
    if ways.into_iter().filter(|way| *way).count() > 1 {
        return Err(ExitError::new(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    match (&options.discovery_endpoints, &options.discovery_token) {
        (Some(_), Some(_)) if !has_begun(options)? => registry::check(options),
        (Some(_), Some(_)) | (None, None) => Ok(()),
        _ => Err(ExitError::new("both --discovery-token and --discovery-endpoints must be set")),
    }
}

/// Sets `--initial-cluster` to the discovered members; `false` without discovery. A member that has
/// started before discovers nothing, as in etcd.
pub(super) fn find_members(options: &mut Options) -> Result<bool, ExitError> {
    options.initial_cluster = Some(match (&options.discovery_srv, &options.discovery_token) {
        (None, None) => return Ok(false),
        _ if has_begun(options)? => return Ok(false),
        (Some(domain), _) => domain::members(options, domain)?,
        (None, Some(token)) => {
            options.initial_cluster_token.clone_from(token);
            registry::members(options, token)?
        }
    });
    Ok(true)
}

/// Whether there is a log, of keel or etcd: a member that failed to start may have left empty
/// directories. A directory that cannot be read proves nothing, so that is an error.
pub(super) fn has_begun(options: &Options) -> Result<bool, ExitError> {
    let member = options.data_dir().join("member");
    let (flag, dirs) = match &options.wal_dir {
        None => (flag!("data-dir"), vec![member.join("log"), member.join("wal")]),
        Some(dir) => (flag!("wal-dir"), vec![dir.clone()]),
    };
    for dir in dirs {
        let unreadable = |error| format!("--{flag}: cannot read {}: {error}", dir.display());
        if has_log(&dir).map_err(unreadable)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a directory has files of a log.
pub(super) fn has_log(dir: &Path) -> io::Result<bool> {
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        files => files?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut files = files.iter().map(DirEntry::path).filter(|file| !file.ends_with(WAL_STAND_IN));
    Ok(files.any(|file| {
        file.extension().is_some_and(|kind| kind == "segment" || kind == "log" || kind == "wal")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Settings;

    #[test]
    fn only_a_log_tells_that_a_member_has_begun() {
        for (file, begun) in [
            ("data/member/log/1.log.tmp", false),
            ("data/member/snap/db", false),
            ("data/member/wal/keel.wal", false),
            ("data/member/log/1.segment", true),
            ("data/member/log/1.log", true),
            ("data/member/wal/0-0.wal", true),
            ("logs/1.log", true),
        ] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().expect("a directory")).expect("there is room");
            fs::write(path, "").expect("there is room");
            let mut args = vec![format!("--data-dir={}/data", dir.path().display())];
            if file.starts_with("logs") {
                args.push(format!("--wal-dir={}/logs", dir.path().display()));
            }
            let options = Options::of(&Settings::of_line(&args)).expect("they are valid");
            assert_eq!(has_begun(&options), Ok(begun), "{file}");
        }
    }

    #[test]
    fn a_directory_that_cannot_be_read_is_not_taken_for_empty() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::os::unix::fs::symlink("member", dir.path().join("member")).expect("there is room");
        let args = [format!("--data-dir={}", dir.path().display())];
        let options = Options::of(&Settings::of_line(&args)).expect("they are valid");
        assert!(
            has_begun(&options)
                .is_err_and(|error| error.line.starts_with("--data-dir: cannot read "))
        );
    }
}
