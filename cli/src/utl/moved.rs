//! The commands that etcd 3.6 has moved from etcdctl to etcdutl. Installers and cron jobs still call etcdctl for
//! them, often on a host that has no other tool.

use super::args::Restore;
use super::common::Common;
use super::database::{self, StatusStyle};
use super::restore;
use keel_tools::exit::ExitError;
use std::path::PathBuf;
use std::time::Duration;

/// etcdctl has no flag for it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
#[non_exhaustive]
pub enum MovedCommand {
    SnapshotRestore(Box<Restore>),
    SnapshotStatus { words: Vec<String> },
    Defrag { data_dir: PathBuf },
}

impl MovedCommand {
    pub async fn run(self, write_out: &str) -> Result<(), ExitError> {
        let common = Common::new(LOCK_TIMEOUT, write_out.to_owned(), Vec::new())?;
        match self {
            MovedCommand::SnapshotRestore(args) => restore::run(&common, *args).await,
            MovedCommand::SnapshotStatus { words } => {
                database::status(&common, &words, None, StatusStyle::Etcd35).await
            }
            MovedCommand::Defrag { data_dir } => database::defrag(&common, &data_dir),
        }
    }
}
