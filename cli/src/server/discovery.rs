//! Finds the members of a new cluster if `--initial-cluster` does not name them.
//!
//! ```text
//!   --discovery-srv     domain    a domain's DNS records name them
//!   --discovery-token   registry  they find each other through a running cluster
//! ```

mod domain;
mod registry;

use super::settings::Settings;
use keel_storage::WAL_STAND_IN;
use keel_tools::exit::ExitError;
use std::fs;
use std::path::PathBuf;

/// Refuses flags that contradict each other.
pub(super) fn check(settings: &Settings) -> Result<(), ExitError> {
    let is_set = |flag| !settings.text(flag).is_empty();
    let ways = [
        settings.is_set(flag!("initial-cluster")),
        is_set(flag!("discovery-srv")),
        is_set(flag!("discovery-endpoints")),
    ];
    if ways.into_iter().filter(|way| *way).count() > 1 {
        return Err(ExitError::new(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    if is_set(flag!("discovery-endpoints")) != is_set(flag!("discovery-token")) {
        return Err(ExitError::new("both --discovery-token and --discovery-endpoints must be set"));
    }
    Ok(())
}

/// The settings, with the discovered members as `--initial-cluster`; `None` without discovery. A
/// member that has started before discovers nothing, as in etcd.
pub(super) fn discovered(settings: Settings) -> Result<Option<Settings>, ExitError> {
    let is_set = |flag| !settings.text(flag).is_empty();
    if has_begun(&settings) {
        return Ok(None);
    }
    if is_set(flag!("discovery-srv")) {
        let members = domain::members(&settings, settings.text(flag!("discovery-srv")))?;
        return Ok(Some(settings.with(flag!("initial-cluster"), members)));
    }
    if is_set(flag!("discovery-token")) {
        let members = registry::members(&settings)?;
        let token = settings.text(flag!("discovery-token")).to_owned();
        return Ok(Some(
            settings
                .with(flag!("initial-cluster"), members)
                .with(flag!("initial-cluster-token"), token),
        ));
    }
    Ok(None)
}

/// Whether there is a log, of keel or etcd: a member that failed to start may have left empty
/// directories.
pub(super) fn has_begun(settings: &Settings) -> bool {
    let member = settings.data_dir().join("member");
    let dirs = match settings.text(flag!("wal-dir")) {
        "" => vec![member.join("log"), member.join("wal")],
        dir => vec![PathBuf::from(dir)],
    };
    let files = dirs.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    files.map(|file| file.path()).filter(|file| !file.ends_with(WAL_STAND_IN)).any(|file| {
        file.extension().is_some_and(|kind| kind == "segment" || kind == "log" || kind == "wal")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::settings::Invocation;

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
            let Ok(Invocation::Serve(settings)) = Settings::read(args, []) else { panic!("flags") };
            assert_eq!(has_begun(&settings), begun, "{file}");
        }
    }
}
