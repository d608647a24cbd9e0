//! `autopilot`: how a cluster that looks after itself is, and the steps that it leaves to an operator.
//!
//! All commands read a member's page over HTTP, which needs no login, no quorum and no state.

mod quarantine;
mod recover;
mod report;

pub(super) use recover::PEER_VARIABLES;
pub(super) use report::{Condition, MEMBER_HEADS, member_activities, member_row, summary};

use super::client::CtlClient;
use super::global::Global;
use super::output::{Output, OutputFormat};
use bytes::Bytes;
use clap::Subcommand;
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use keel_tools::exit::ExitError;
use keel_tools::formats::NO_PROTOBUF;
use keel_tools::stdout::print;
use keel_wire::messages::autopilot::{DetailedPage, STATUS_PATH, StatusPage};

/// The exit code of `status` for a cluster that serves, and is not as declared. etcdctl's errors have
/// lower ones.
const UNSETTLED: u8 = 10;
/// The same for a cluster without a healthy quorum.
const NO_QUORUM: u8 = 11;

/// Subcommands of `autopilot`.
#[derive(Debug, Subcommand)]
pub(crate) enum AutopilotCommand {
    /// Shows how many failures the cluster tolerates, and what it is doing or waiting for
    #[command(
        after_help = "The exit code is 0 if the cluster has its desired membership, 10 if it only \
                            has a\nhealthy quorum, and 11 if it has none."
    )]
    Status,
    /// Rebuilds the cluster from its best survivor if the majority is lost, or confirms that it has moved
    Recover(recover::RecoverArgs),
    /// Lists, restores and deletes quarantined data
    Quarantine {
        #[command(subcommand)]
        command: quarantine::QuarantineCommand,
    },
}

pub(super) async fn run(
    client: &CtlClient,
    global: &Global,
    output: Output,
    command: AutopilotCommand,
) -> Result<(), ExitError> {
    if output.format == OutputFormat::Protobuf {
        return Err(ExitError::feature(NO_PROTOBUF));
    }
    match command {
        AutopilotCommand::Status => status(client, output.format).await,
        AutopilotCommand::Recover(args) => recover::run(client, global, output.format, args).await,
        AutopilotCommand::Quarantine { command } => {
            quarantine::run(client, global, output.format, command).await
        }
    }
}

async fn status(client: &CtlClient, format: OutputFormat) -> Result<(), ExitError> {
    let DetailedPage { page, quarantine, .. } = detailed_page(client).await?;
    print(report::status(&page, format).as_bytes())?;
    // A repair is over within seconds, and the copy is all that tells of a failing disk.
    if matches!(format, OutputFormat::Simple | OutputFormat::Table) {
        quarantine.iter().for_each(|copy| eprint!("{}", quarantine::notice(&page, copy)));
    }
    match Condition::of(&page) {
        Condition::AtRest => Ok(()),
        Condition::Unsettled => Err(ExitError::silent().with_code(UNSETTLED)),
        Condition::NoQuorum => Err(ExitError::silent().with_code(NO_QUORUM)),
    }
}

/// The page of the endpoint that knows most: a member that is cut off, or not in the cluster, knows less than
/// the leader.
pub(super) async fn best_page(client: &CtlClient) -> Result<StatusPage, ExitError> {
    Ok(detailed_page(client).await?.page)
}

async fn detailed_page(client: &CtlClient) -> Result<DetailedPage, ExitError> {
    let answers = join_all(client.endpoints.iter().map(|endpoint| page(client, endpoint))).await;
    let rank = |page: &StatusPage| {
        let own = page.members.iter().find(|member| member.url == page.url);
        let leads = own.is_some_and(|own| own.role == "leader");
        let has_state = own.is_some_and(|own| own.applied > 0);
        (page.failure_tolerance.is_some(), leads, has_state, page.members.len())
    };
    // An endpoint without the autopilot says more than one that is down.
    let worth = |answer: &Result<DetailedPage, ExitError>| match answer {
        Ok(details) => (Some(rank(&details.page)), true),
        Err(error) => (None, error.code == 1),
    };
    answers.into_iter().rev().max_by_key(worth).expect("a client has an endpoint")
}

async fn page(client: &CtlClient, endpoint: &str) -> Result<DetailedPage, ExitError> {
    let member = client.only(endpoint)?;
    let answer = member.http(Method::GET, STATUS_PATH, Bytes::new()).await;
    match answer.map_err(|error| error.behind(&format!("{endpoint} does not answer")))? {
        (StatusCode::OK, body) => serde_json::from_slice(&body).map_err(|error| {
            ExitError::new(format!(
                "{endpoint}{STATUS_PATH} is not the autopilot's status endpoint: {error}"
            ))
        }),
        (StatusCode::NOT_FOUND, _) => Err(ExitError::new(format!(
            "{endpoint} runs without the autopilot: start the members with --autopilot-peers"
        ))),
        (code, _) => Err(ExitError::new(format!("{endpoint}{STATUS_PATH} responds with {code}"))),
    }
}
