//! `archive`: what is in the continuous archive of a cluster, and a new cluster from any moment in it. etcd
//! has no such command.
//!
//! ```text
//!   Catalog (lists names) ─► Moment ─► recover: checkpoint, then entries ─► state ─► NewMember
//! ```

mod changes;
mod freshness;
mod prune;
mod restore;
mod status;
mod verify;
mod walk;

pub(crate) use moment::{Millis, parse_time};
pub(crate) use walk::{Walk, WalkStep, shown_user};

use super::common::Common;
use catalog::ArchivePart;
use clap::Subcommand;
use keel_core::Checkpoint;
use keel_tools::archive::{catalog, moment, recover};
use keel_tools::exit::ExitError;
use moment::Moment;
use recover::Recovery;
use std::sync::Arc;

/// Subcommands of `archive`.
#[derive(Debug, Subcommand)]
pub(super) enum ArchiveCommand {
    /// Shows an archive's timelines, restorable time ranges and size
    Status(status::ArchiveStatus),
    /// Lists what was deleted or changed below a prefix, when and by whom
    Changes(changes::Changes),
    /// Restores a point in time to the data directory of a new cluster's member
    Restore(Box<restore::ArchiveRestore>),
    /// Reads all objects, and compares restored states with the hashes that the cluster had
    Verify(verify::Verify),
    /// Deletes objects older than the retention
    Prune(prune::Prune),
}

pub(super) async fn run(common: &Common, command: ArchiveCommand) -> Result<(), ExitError> {
    match command {
        ArchiveCommand::Status(args) => status::run(common, &args).await,
        ArchiveCommand::Changes(args) => changes::run(common, &args).await,
        ArchiveCommand::Restore(args) => restore::run(common, *args).await,
        ArchiveCommand::Verify(args) => verify::run(common, &args).await,
        ArchiveCommand::Prune(args) => prune::run(common, &args).await,
    }
}

/// The state of a cluster at a time in its archive; by default the newest one.
pub(crate) async fn state_at(
    common: &Common,
    url: &str,
    part: ArchivePart,
    at: Option<Millis>,
) -> Result<Arc<Checkpoint>, ExitError> {
    let catalog = common.catalog(&part.at(url), part.line).await?;
    let mut recovery = Recovery::new(&catalog, &common.logger, &std::env::temp_dir())?;
    recovery.line = part.line;
    Ok(recovery.recover(Moment::at(at)).await?.replay.state())
}
