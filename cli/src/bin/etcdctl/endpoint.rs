//! `endpoint`: a request to each endpoint.

use super::client::CtlClient;
use super::json::{self, JsonObject, array, quoted, slice};
use super::member_health::MemberHealth;
use super::output::{Output, OutputFormat};
use clap::Subcommand;
use keel_tools::exit::ExitError;
use keel_tools::formats::{human, table};
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Subcommands of `endpoint`.
#[derive(Debug, Subcommand)]
pub(crate) enum EndpointCommand {
    /// Checks the health of endpoints
    Health {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Prints the status of endpoints
    Status {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Prints the hash of each endpoint's key history
    Hashkv {
        /// Hash the history up to this revision; 0 means all
        #[arg(long, default_value_t = 0)]
        rev: i64,
        #[arg(hide = true)]
        words: Vec<String>,
    },
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    command: EndpointCommand,
) -> Result<(), ExitError> {
    match command {
        EndpointCommand::Health { .. } => health(client, output).await,
        EndpointCommand::Status { .. } => status(client, output).await,
        EndpointCommand::Hashkv { rev, .. } => hashkv(client, output, rev).await,
    }
}

struct Health {
    endpoint: String,
    /// `None` if the login failed.
    took: Option<Duration>,
    error: Option<String>,
}

async fn health(client: &CtlClient, output: Output) -> Result<(), ExitError> {
    let mut asked = Vec::new();
    for endpoint in &client.endpoints {
        asked.push(tokio::spawn(health_of(client.only(endpoint)?, endpoint.clone())));
    }
    let mut all = Vec::new();
    for one in asked {
        all.push(one.await.map_err(|error| ExitError::new(error.to_string()))?);
    }
    show_health(output, &all)?;
    if all.iter().any(|one| one.error.is_some()) {
        return Err(ExitError::new("unhealthy cluster"));
    }
    Ok(())
}

async fn health_of(only: CtlClient, endpoint: String) -> Health {
    if let Err(failed) = only.log_in().await {
        return Health { endpoint, took: None, error: Some(failed.line) };
    }
    let begun = Instant::now();
    let timed_read = async { (reads(&only).await, Some(begun.elapsed())) };
    let ((read, took), health) = tokio::join!(timed_read, MemberHealth::ask(&only));
    // Older etcds give their status to root only.
    let error = match (health.ok().and_then(MemberHealth::failure), read) {
        (Some(failure), _) => Some(failure),
        (None, Ok(())) => {
            alarm(&only).await.unwrap_or_else(|_| Some("Unable to fetch the alarm list".into()))
        }
        (None, Err(failed)) => Some(failed.line),
    };
    Health { endpoint, took, error }
}

/// The error for a user without permission to read the key: a member that returns it can read.
pub(super) const DENIED: &str = "etcdserver: permission denied";

/// Whether a member can serve a linearizable read.
async fn reads(only: &CtlClient) -> Result<(), ExitError> {
    let request = pb::RangeRequest { key: "health".into(), ..Default::default() };
    match only.short(only.kv().await?.range(request)).await {
        Err(failed) if failed.line != DENIED => Err(failed),
        _ => Ok(()),
    }
}

/// The active alarms, if there are any.
async fn alarm(only: &CtlClient) -> Result<Option<String>, ExitError> {
    let request = pb::AlarmRequest::default();
    let answer = only.short(only.maintenance().await?.alarm(request)).await?;
    let name = |one: &pb::AlarmMember| format!("{} ", one.alarm().as_str_name());
    let names: String = answer.alarms.iter().map(name).collect();
    Ok((!names.is_empty()).then(|| format!("Active Alarm(s): {names}")))
}

fn show_health(output: Output, all: &[Health]) -> Result<(), ExitError> {
    let took = |one: &Health| one.took.map_or(String::new(), |took| format!("{took:?}"));
    match output.format {
        OutputFormat::Table => {
            let rows: Vec<Vec<String>> = all
                .iter()
                .map(|one| {
                    let error = one.error.clone().unwrap_or_default();
                    vec![one.endpoint.clone(), one.error.is_none().to_string(), took(one), error]
                })
                .collect();
            print(table(&["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &rows).as_bytes())?;
        }
        _ => output.forms(
            None,
            || {
                let line = |one: &Health| match &one.error {
                    None => format!(
                        "{} is healthy: successfully committed proposal: took = {}\n",
                        one.endpoint,
                        took(one)
                    ),
                    Some(error) => {
                        let endpoint = &one.endpoint;
                        eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
                        String::new()
                    }
                };
                all.iter().map(line).collect()
            },
            || {
                let one = |one: &Health| {
                    JsonObject::new()
                        .raw("endpoint", quoted(&one.endpoint))
                        .raw("health", one.error.is_none().to_string())
                        .raw("took", quoted(&took(one)))
                        .text("error", one.error.as_deref().unwrap_or_default())
                        .done()
                };
                array(all.iter().map(one).collect())
            },
            |lines| {
                for one in all {
                    lines.line("Endpoint", quoted(&one.endpoint));
                    lines.line("Health", one.error.is_none());
                    lines.line("Took", took(one));
                    lines.line("Error", one.error.as_deref().unwrap_or_default());
                    lines.text.push('\n');
                }
            },
        )?,
    }
    Ok(())
}

async fn status(client: &CtlClient, output: Output) -> Result<(), ExitError> {
    let (mut all, mut warnings) = (Vec::new(), Vec::new());
    let mut failed = false;
    for endpoint in &client.endpoints {
        let only = client.only(endpoint)?;
        let asked = match only.try_log_in().await {
            Ok(_) => MemberHealth::ask(&only).await,
            // A sick member must not hide the others.
            Err(failed) if client.endpoints.len() > 1 && failed.is_timeout => Err(failed.error),
            Err(failed) => return Err(failed.error),
        };
        match asked {
            Ok(mut health) => {
                if matches!(output.format, OutputFormat::Table) && std::io::stdout().is_terminal() {
                    health.name_implementation();
                }
                warnings.extend(health.warning(endpoint));
                all.push((endpoint.clone(), health.status));
            }
            Err(error) => {
                eprintln!("Failed to get the status of endpoint {endpoint} ({})", error.line);
                failed = true;
            }
        }
    }
    show_status(output, &all)?;
    // The rows are wider than a screen, and scripts parse them.
    if matches!(output.format, OutputFormat::Simple | OutputFormat::Table) {
        warnings.iter().for_each(|line| eprintln!("{line}"));
    }
    if failed { Err(ExitError::silent()) } else { Ok(()) }
}

const STATUS_HEADS: [&str; 16] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "STORAGE VERSION",
    "DB SIZE",
    "IN USE",
    "PERCENTAGE NOT IN USE",
    "QUOTA",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
    "DOWNGRADE TARGET VERSION",
    "DOWNGRADE ENABLED",
];

fn status_row(endpoint: &str, status: &pb::StatusResponse) -> Vec<String> {
    let header = status.header.unwrap_or_default();
    let used = status.db_size_in_use.saturating_mul(100).checked_div(status.db_size);
    let share = 100 - used.unwrap_or(100);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.to_owned(),
        format!("{:x}", header.member_id),
        status.version.clone(),
        status.storage_version.clone(),
        human(status.db_size),
        human(status.db_size_in_use),
        format!("{share}%"),
        human(status.db_size_quota),
        (status.leader == header.member_id).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn show_status(output: Output, all: &[(String, pb::StatusResponse)]) -> Result<(), ExitError> {
    let rows = || all.iter().map(|(endpoint, status)| status_row(endpoint, status));
    if output.format == OutputFormat::Table {
        print(table(&STATUS_HEADS, &rows().collect::<Vec<_>>()).as_bytes())?;
        return Ok(());
    }
    output.forms(
        None,
        || rows().map(|row| row.join(", ") + "\n").collect(),
        || {
            let one = |(endpoint, status): &(String, pb::StatusResponse)| {
                JsonObject::new()
                    .raw("Endpoint", quoted(endpoint))
                    .raw("Status", json::status(status))
                    .done()
            };
            slice(all.iter().map(one).collect())
        },
        |lines| {
            for (endpoint, status) in all {
                let downgrade = status.downgrade_info.clone().unwrap_or_default();
                let errors: Vec<String> = status.errors.iter().map(|e| quoted(e)).collect();
                lines.header(status.header.as_ref());
                lines.line("Version", quoted(&status.version));
                lines.line("StorageVersion", quoted(&status.storage_version));
                lines.line("DBSize", status.db_size);
                lines.line("DBSizeInUse", status.db_size_in_use);
                lines.line("DBSizeQuota", status.db_size_quota);
                lines.line("Leader", status.leader);
                lines.line("IsLearner", status.is_learner);
                lines.line("RaftIndex", status.raft_index);
                lines.line("RaftAppliedIndex", status.raft_applied_index);
                lines.line("Errors", format!("[{}]", errors.join(" ")));
                lines.line("Endpoint", quoted(endpoint));
                lines.line("DowngradeTargetVersion", quoted(&downgrade.target_version));
                lines.line("DowngradeEnabled", downgrade.enabled);
                lines.text.push('\n');
            }
        },
    )?;
    Ok(())
}

async fn hashkv(client: &CtlClient, output: Output, revision: i64) -> Result<(), ExitError> {
    let mut all = Vec::new();
    let mut done = Ok(());
    for endpoint in &client.endpoints {
        let only = client.only(endpoint)?;
        let request = pb::HashKvRequest { revision };
        match only.short(only.maintenance().await?.hash_kv(request)).await {
            Ok(hash) => all.push((endpoint.clone(), hash)),
            Err(failed) => {
                eprintln!("Failed to get the hash of endpoint {endpoint} ({})", failed.line);
                done = Err(failed);
            }
        }
    }
    show_hashes(output, &all)?;
    done
}

fn show_hashes(output: Output, all: &[(String, pb::HashKvResponse)]) -> Result<(), ExitError> {
    let row = |(endpoint, hash): &(String, pb::HashKvResponse)| {
        vec![endpoint.clone(), hash.hash.to_string(), hash.hash_revision.to_string()]
    };
    if output.format == OutputFormat::Table {
        let rows: Vec<_> = all.iter().map(row).collect();
        print(table(&["ENDPOINT", "HASH", "HASH REVISION"], &rows).as_bytes())?;
        return Ok(());
    }
    output.forms(
        None,
        || all.iter().map(|one| row(one).join(", ") + "\n").collect(),
        || {
            let one = |(endpoint, hash): &(String, pb::HashKvResponse)| {
                let value = JsonObject::new()
                    .header("header", hash.header.as_ref())
                    .uint("hash", hash.hash.into())
                    .int("compact_revision", hash.compact_revision)
                    .int("hash_revision", hash.hash_revision)
                    .done();
                JsonObject::new().raw("Endpoint", quoted(endpoint)).raw("HashKV", value).done()
            };
            slice(all.iter().map(one).collect())
        },
        |lines| {
            for (endpoint, hash) in all {
                lines.header(hash.header.as_ref());
                lines.line("Endpoint", quoted(endpoint));
                lines.line("Hash", hash.hash);
                lines.line("HashRevision", hash.hash_revision);
                lines.text.push('\n');
            }
        },
    )?;
    Ok(())
}
