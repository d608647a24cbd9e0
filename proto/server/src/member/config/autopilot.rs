//! The autopilot's settings, and what it needs from the process.

use super::RootPassword;
use super::backups::Backups;
use crate::telemetry::autopilot::AutopilotStatus;
use keel_core::Checkpoint;
use keel_core::membership::autopilot::{Deployment, Peers};
use keel_core::membership::startup::RestoreRequest;
use keel_host::{BoxedTask, Stop};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// The settings of the autopilot. The member's own place is the first of its advertised peer URLs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AutopilotConfig {
    /// The peer URLs of all members (`--autopilot-peers`, `--autopilot-size`). Without any, those of the
    /// member's state count.
    pub peers: Peers,
    /// The deployment that this member belongs to (`--autopilot-name`).
    pub deployment: Deployment,
    /// Whether a cluster of one may be founded (`--autopilot-found-alone`).
    pub may_found_alone: bool,
    /// Whether members that are all empty restore the archive (`--autopilot-restore`).
    pub may_restore: bool,
    /// The archive, if there is one.
    pub archive: Option<Arc<dyn ArchiveReader>>,
    /// Enables authentication before clients are served (`--autopilot-root-password-file`).
    pub root_password: Option<RootPassword>,
    /// Takes the place of `archive`, and also reads the source to restore.
    #[doc(hidden)]
    pub backups: Option<Arc<dyn Backups>>,
    /// `--autopilot-restore-from`.
    #[doc(hidden)]
    pub restore_from: Option<RestoreRequest>,
    /// `--archive-interval`.
    #[doc(hidden)]
    pub archive_interval: Duration,
    /// Set when the server ends in order to be started again: it was removed, or is to recover its cluster.
    pub restart: Stop,
    /// What the page `/autopilot` and the metrics show.
    pub status: AutopilotStatus,
}

impl AutopilotConfig {
    /// For these members, without any consent.
    #[must_use]
    pub fn new(peers: Peers) -> AutopilotConfig {
        AutopilotConfig {
            deployment: Deployment::unnamed(peers.first().map_or("", String::as_str)),
            peers,
            may_found_alone: false,
            may_restore: false,
            archive: None,
            root_password: None,
            backups: None,
            restore_from: None,
            archive_interval: Duration::ZERO,
            restart: Stop::new(),
            status: AutopilotStatus::default(),
        }
    }
}

/// Reads the archive for a member that is about to found a cluster. Its tasks run on any runtime and must not
/// block. An error is one line for the operator; the call is repeated later.
pub trait ArchiveReader: Debug + Send + Sync {
    /// Whether the archive holds anything of any cluster.
    fn holds_data(&self) -> BoxedTask<Result<bool, String>>;

    /// The state at the newest moment of the archive.
    fn newest_state(&self) -> BoxedTask<Result<Arc<Checkpoint>, String>>;
}
