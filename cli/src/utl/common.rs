//! What several commands need.

use keel_core::archive::Timeline;
use keel_core::command::AlarmKind;
use keel_host::Logger;
use keel_host::logger::{Level, LogFormat};
use keel_machine::clock::Clock;
use keel_storage::encryption::Identities;
use keel_tools::archive::catalog::{ArchiveArgs, Catalog};
use keel_tools::decryption;
use keel_tools::exit::ExitError;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What every command needs.
pub(super) struct Common {
    /// The value of `--write-out`, not yet parsed.
    pub(super) write_out: String,
    /// Timeout for locking a file; zero means none.
    pub(super) patience: Duration,
    pub(super) logger: Logger,
    /// The files that `--identity` names, and their secret keys.
    pub(super) identity_files: Vec<PathBuf>,
    pub(super) identities: Identities,
}

impl Common {
    pub(super) fn new(
        patience: Duration,
        write_out: String,
        identity_files: Vec<PathBuf>,
    ) -> Result<Common, ExitError> {
        #[cfg(unix)]
        keel_storage::disk::name_unreadable_files();
        let sink = Box::new(std::io::stderr());
        let logger = Logger::new(Level::Info, LogFormat::Console, Clock::machine(), vec![sink]);
        let identities = decryption::identities(&identity_files)?;
        Ok(Common { write_out, patience, logger, identity_files, identities })
    }

    /// The archive of the only cluster at a URL, or of the one that is asked for by its id or a timeline.
    pub(super) async fn catalog(
        &self,
        args: &ArchiveArgs,
        line: Option<Timeline>,
    ) -> Result<Catalog, ExitError> {
        Ok(Catalog::open_with_line(args, line).await?.with_identities(&self.identities))
    }

    /// The archives of all clusters at a URL, or of the one that is asked for.
    pub(super) async fn catalogs(&self, args: &ArchiveArgs) -> Result<Vec<Catalog>, ExitError> {
        let all = Catalog::all(args).await?.into_iter();
        Ok(all.map(|catalog| catalog.with_identities(&self.identities)).collect())
    }

    /// Whether a command that has only the formats `simple` and `json` prints the second.
    pub(super) fn wants_json(&self) -> Result<bool, ExitError> {
        match self.write_out.as_str() {
            "simple" => Ok(false),
            "json" => Ok(true),
            other => Err(ExitError::feature(format!("{other} not supported as output format"))),
        }
    }
}

/// Whether nothing proves that a path is free.
pub(super) fn may_exist(path: &Path) -> bool {
    let is_missing = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
    !path.symlink_metadata().is_err_and(|error| is_missing(error.kind()))
}

/// etcd's name of an alarm.
pub(super) fn alarm_name(alarm: AlarmKind) -> &'static str {
    match alarm {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// etcd's error for a command that takes exactly one argument.
pub(super) fn exactly_one(words: &[OsString], command: &'static [&'static str]) -> ExitError {
    ExitError::new(format!("accepts 1 arg(s), received {}", words.len())).with_usage(command)
}
