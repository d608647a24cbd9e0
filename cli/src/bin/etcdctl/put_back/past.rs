//! The state whose keys come back.

use super::PutBack;
use keel_core::{Checkpoint, Keys};
use keel_host::Logger;
use keel_host::logger::{Level, LogFormat};
use keel_machine::clock::Clock;
use keel_storage::encryption::Identities;
use keel_storage::object_storage::StorageUrl;
use keel_tools::archive::catalog::{ArchivePart, Catalog};
use keel_tools::archive::moment::{Moment, shown};
use keel_tools::archive::recover::Recovery;
use keel_tools::exit::ExitError;
use keel_tools::live_keys::{LiveKeys, revision_error};
use keel_tools::received::receive;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_tools::{database_file, decryption};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for a process that writes the snapshot.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct PastState {
    state: Arc<Checkpoint>,
    /// The revision at which its keys are read.
    pub(super) revision: i64,
    /// When that was, if the source tells it.
    pub(super) time: Option<String>,
}

impl PastState {
    pub(super) async fn read(args: &PutBack) -> Result<PastState, ExitError> {
        #[cfg(unix)]
        keel_storage::disk::name_unreadable_files();
        let sink = Box::new(std::io::stderr());
        let logger = Logger::new(Level::Info, LogFormat::Console, Clock::machine(), vec![sink]);
        let identities = decryption::identities(&args.identity)?;
        if !StorageUrl::is_url(&args.source) {
            return PastState::of_snapshot(args, &identities, &logger).await;
        }
        let catalog =
            match Catalog::open_with_line(&args.part.at(&args.source), args.part.line).await {
                Ok(catalog) => catalog.with_identities(&identities),
                Err(_) if is_snapshot(&args.source).await => {
                    return PastState::of_snapshot(args, &identities, &logger).await;
                }
                Err(error) => return Err(error),
            };
        let mut recovery = Recovery::new(&catalog, &logger, &std::env::temp_dir())?;
        recovery.line = args.part.line;
        let found = recovery.recover(args.moment.moment()).await?;
        let (state, revision) = (found.replay.state(), found.replay.revision());
        Ok(PastState { state, revision, time: Some(shown(found.time)) })
    }

    /// A snapshot also holds the revisions before it that were not compacted.
    async fn of_snapshot(
        args: &PutBack,
        identities: &Identities,
        logger: &Logger,
    ) -> Result<PastState, ExitError> {
        let path = &args.source;
        let revision = match (args.moment.moment(), args.part == ArchivePart::default()) {
            (Moment::Newest, true) => 0,
            (Moment::Revision(revision), true) => revision,
            _ if args.part.line.is_some() => {
                let line = format!("{path} is not an archive: --line needs the URL of one");
                return Err(ExitError::arguments(line));
            }
            _ => {
                return Err(ExitError::arguments(format!(
                    "{path} is not an archive: --at and --cluster need the URL of one"
                )));
            }
        };
        if Path::new(path).is_dir() {
            return Err(ExitError::arguments(format!(
                "{path} is a directory: name a snapshot, or the URL of an archive"
            )));
        }
        let from = SnapshotLocation::parse(path)?;
        let (bytes, hash) = match receive(&from, identities, &std::env::temp_dir()).await? {
            Some(received) => database_file::split_hash(received),
            None => database_file::open(Path::new(&from.to_string()), PATIENCE)?,
        };
        if let Some(hash) = hash {
            database_file::check_hash(logger, &bytes, &hash)?;
        }
        let state = Arc::new(database_file::state(&bytes).await?);
        let revision = if revision == 0 { state.kv.revision() } else { revision };
        Ok(PastState { state, revision, time: None })
    }

    /// The number of its keys in a range.
    pub(super) fn count(&self, keys: &Keys) -> Result<u64, ExitError> {
        let count = self.state.kv.count(keys, self.revision);
        let count = count.map_err(|refusal| ExitError::new(revision_error(&refusal)))?;
        Ok(count.unsigned_abs())
    }

    /// Its keys in a range.
    pub(super) fn keys(&self, keys: Keys) -> LiveKeys<'_> {
        LiveKeys::new(&self.state.kv, keys, self.revision)
    }
}

/// Whether a URL names one file or object.
async fn is_snapshot(url: &str) -> bool {
    match SnapshotLocation::parse(url) {
        Ok(SnapshotLocation::File(path)) => Path::new(&path).is_file(),
        Ok(SnapshotLocation::Object(object)) => object.download().await.is_ok(),
        Ok(SnapshotLocation::Stdio) | Err(_) => false,
    }
}
