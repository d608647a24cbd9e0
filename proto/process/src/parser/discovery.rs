//! The flags of discovery, and whether a member has started before, which makes them idle.

use super::flags::Options;
use super::tls::check_client;
use keel_host::settings::SettingError;
use keel_host::settings::endpoint::TlsFlags;
use keel_server::config::InitialMembership;
use keel_storage::WAL_STAND_IN;
use std::fs::{self, DirEntry};
use std::io;
use std::path::Path;

/// Refuses flags that contradict each other.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    let ways = [
        options.written.is_set(flag!("initial-cluster")),
        options.discovery_srv.is_some(),
        options.discovery_endpoints.is_some(),
    ];
    if ways.into_iter().filter(|way| *way).count() > 1 {
        return Err(SettingError::new(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    match (&options.discovery_endpoints, &options.discovery_token) {
        (Some(_), Some(_)) if !has_begun(options)? => check_registry(options),
        (Some(_), Some(_)) | (None, None) => Ok(()),
        _ => Err(SettingError::new("both --discovery-token and --discovery-endpoints must be set")),
    }
}

/// Refuses flags with which a new member could not register.
fn check_registry(options: &Options) -> Result<(), SettingError> {
    if options.initial_cluster_state == InitialMembership::Existing {
        return Err(SettingError::new(
            "discovery URL should not be set when joining existing initial cluster",
        ));
    }
    if endpoints(options).any(str::is_empty) {
        return Err(SettingError::new("--discovery-endpoints must not contain empty endpoints"));
    }
    check_client(tls_flags(options), endpoints(options))
}

/// The URLs of `--discovery-endpoints`.
pub fn endpoints(options: &Options) -> impl Iterator<Item = &str> {
    options.discovery_endpoints.iter().flat_map(|list| list.split(',')).map(str::trim)
}

/// The flags are those of etcd's client.
pub fn tls_flags(options: &Options) -> TlsFlags<'_> {
    TlsFlags {
        cert: options.discovery_cert.as_deref(),
        key: options.discovery_key.as_deref(),
        cacert: options.discovery_cacert.as_deref(),
        plain: options.discovery_insecure_transport,
        blind: options.discovery_insecure_skip_tls_verify,
        domain: options.discovery_server_name.as_deref(),
    }
}

/// Whether there is a log, of keel or etcd: a member that failed to start may have left empty
/// directories. A directory that cannot be read proves nothing, so that is an error.
pub fn has_begun(options: &Options) -> Result<bool, SettingError> {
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
pub fn has_log(dir: &Path) -> io::Result<bool> {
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
    use crate::parser::Settings;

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
