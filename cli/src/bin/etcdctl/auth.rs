//! `auth`: enables and disables authentication.

use super::client::CtlClient;
use super::json::JsonObject;
use super::output::Output;
use clap::Subcommand;
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use keel_wire::messages::pb::etcdserverpb as pb;

/// Subcommands of `auth`.
#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Enables authentication
    Enable {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Disables authentication
    Disable {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Shows whether authentication is enabled
    Status {
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: Auth,
) -> Result<(), ExitError> {
    let (name, words) = match &command {
        Auth::Enable { words } => ("enable", words),
        Auth::Disable { words } => ("disable", words),
        Auth::Status { words } => ("status", words),
    };
    if !words.is_empty() {
        let line = format!("auth {name} command does not accept any arguments");
        return Err(ExitError::arguments(line));
    }
    match command {
        Auth::Enable { .. } => {
            client.log_in().await?;
            client.in_time(enable(client)).await?;
            say("Authentication Enabled")?;
        }
        Auth::Disable { .. } => {
            client.short(client.auth().await?.auth_disable(pb::AuthDisableRequest {})).await?;
            say("Authentication Disabled")?;
        }
        Auth::Status { .. } => {
            let request = pb::AuthStatusRequest {};
            status(output, &client.short(client.auth().await?.auth_status(request)).await?)?;
        }
    }
    Ok(())
}

/// The server's error if the user root lacks the role root.
const ROOT_ROLE_MISSING: &str = "etcdserver: root user does not have root role";

/// Enables authentication. The user root gets the role root if it lacks it: otherwise no user could
/// disable authentication again.
async fn enable(client: &CtlClient) -> Result<(), ExitError> {
    let mut auth = client.auth().await?;
    while let Err(status) = auth.auth_enable(pb::AuthEnableRequest {}).await {
        if status.message() != ROOT_ROLE_MISSING {
            return Err(status.into());
        }
        auth.role_add(pb::AuthRoleAddRequest { name: "root".into() }).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(grant).await?;
    }
    Ok(())
}

fn status(output: Output, status: &pb::AuthStatusResponse) -> Result<(), ExitError> {
    let (enabled, revision) = (status.enabled, status.auth_revision);
    output.without_fields(
        status,
        || {
            JsonObject::new()
                .header("header", status.header.as_ref())
                .flag("enabled", enabled)
                .uint("authRevision", revision)
                .done()
        },
        || format!("Authentication Status: {enabled}\nAuthRevision: {revision}\n"),
    )
}
