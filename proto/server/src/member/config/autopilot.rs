//! The autopilot's settings, and what it needs from the process.

use super::RootPassword;
use super::backups::Backups;
use crate::telemetry::autopilot::AutopilotStatus;
use keel_core::membership::autopilot::{Deployment, Peers};
use keel_core::membership::startup::RestoreRequest;
use keel_host::Stop;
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
    /// Enables authentication before clients are served (`--autopilot-root-password-file`).
    pub root_password: Option<RootPassword>,
    /// Reads the archive and the source to restore, if there is either.
    pub backups: Option<Arc<dyn Backups>>,
    /// `--autopilot-restore-from`.
    pub restore_from: Option<RestoreRequest>,
    /// `--archive-interval`.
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
            root_password: None,
            backups: None,
            restore_from: None,
            archive_interval: Duration::ZERO,
            restart: Stop::new(),
            status: AutopilotStatus::default(),
        }
    }
}
