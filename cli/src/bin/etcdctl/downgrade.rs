//! `downgrade`: to the previous minor version.

use super::client::CtlClient;
use super::json;
use super::output::Output;
use clap::Subcommand;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;

/// Subcommands of `downgrade`.
#[derive(Debug, Subcommand)]
pub(crate) enum Downgrade {
    /// Checks whether the cluster can be downgraded to a version
    Validate {
        /// Target version
        words: Vec<String>,
    },
    /// Starts a downgrade to a version
    Enable {
        /// Target version
        words: Vec<String>,
    },
    /// Cancels the ongoing downgrade
    Cancel {
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: Downgrade,
) -> Result<(), ExitError> {
    let (action, name, version) = match &command {
        Downgrade::Validate { words } => (DowngradeAction::Validate, "validate", target(words)?),
        Downgrade::Enable { words } => (DowngradeAction::Enable, "enable", target(words)?),
        Downgrade::Cancel { .. } => (DowngradeAction::Cancel, "cancel", String::new()),
    };
    let request = pb::DowngradeRequest { action: action.into(), version };
    let answer = client.short(client.maintenance().await?.downgrade(request)).await?;
    output.without_fields(
        &answer,
        || json::downgrade(&answer),
        || format!("Downgrade {name} success, cluster version {}\n", answer.version),
    )?;
    Ok(())
}

fn target(words: &[String]) -> Result<String, ExitError> {
    match words {
        [] => Err(ExitError::arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() => Err(ExitError::arguments("target version not provided")),
        [version] => Ok(version.clone()),
        _ => Err(ExitError::arguments("too many arguments")),
    }
}
