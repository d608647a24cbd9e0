//! `autopilot quarantine`: the files that members have given up.

use super::detailed_page;
use super::recover::{POLL_INTERVAL, PeerRequest, new_cluster, post};
use super::report::{self, columns, known, label, wrapped};
use crate::client::CtlClient;
use crate::fields::{FieldLines, plain};
use crate::global::Global;
use crate::output::OutputFormat;
use clap::{Args, Subcommand};
use keel_core::membership::autopilot::QuarantineReason;
use keel_host::text::readable_json;
use keel_tools::exit::ExitError;
use keel_tools::formats::{quoted, table};
use keel_tools::stdout::print;
use keel_wire::messages::autopilot::{
    CopyStatus, DELETE_COPY_PATH, DetailedPage, RESTORE_COPY_PATH, StatusPage,
};
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const HEADS: [&str; 8] = ["MEMBER", "COPY", "REASON", "CLUSTER", "TERM", "INDEX", "MB", "UNIQUE"];

/// How long a deletion waits for the endpoints to hear of it.
const REPORT_WAIT: Duration = Duration::from_secs(5);

/// Subcommands of `autopilot quarantine`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuarantineCommand {
    /// Lists the quarantined copies of all members that answer
    List,
    /// Rebuilds the cluster from a copy, while the other members have no quorum
    Restore(NamedCopy),
    /// Deletes a copy permanently
    Delete(NamedCopy),
}

/// Arguments that name a copy.
#[derive(Debug, Args)]
pub(crate) struct NamedCopy {
    /// The member as the list shows it, or its peer URL
    member: String,
    /// The number of the copy
    copy: u32,
    #[command(flatten)]
    request: PeerRequest,
}

pub(super) async fn run(
    client: &CtlClient,
    global: &Global,
    format: OutputFormat,
    command: QuarantineCommand,
) -> Result<(), ExitError> {
    let details = detailed_page(client).await?;
    let page = &details.page;
    let text = match command {
        QuarantineCommand::List => listing(page, &details.quarantine, format),
        QuarantineCommand::Restore(args) => {
            let (copy, owner) = args.find(&details, client, global)?;
            let effects = "This copy becomes a new cluster, with a raised revision and a compacted \
                history. Writes that it lacks are lost. The members quarantine their files and join \
                it. Make sure that no others run behind a partition.";
            eprintln!("{}\n{}", listing(page, [copy], OutputFormat::Simple), wrapped(effects));
            args.request.confirm("restore")?;
            post(&owner, RESTORE_COPY_PATH, copy.number.to_string()).await?;
            report::status(&new_cluster(client, page).await?, format)
        }
        QuarantineCommand::Delete(args) => {
            let (copy, owner) = args.find(&details, client, global)?;
            print(listing(page, [copy], format).as_bytes())?;
            if copy.may_be_unique {
                eprintln!("{}", wrapped(deletion_risk(copy)).trim_end());
            }
            args.request.confirm("delete")?;
            post(&owner, DELETE_COPY_PATH, copy.number.to_string()).await?;
            // The copy is gone even if the endpoint does not hear of it.
            let _ = timeout(REPORT_WAIT, until_unlisted(client, copy)).await;
            eprintln!("Deleted.");
            return Ok(());
        }
    };
    print(text.as_bytes())
}

/// What the operator must know before deleting a copy that may be unique.
fn deletion_risk(copy: &CopyStatus) -> &'static str {
    if copy.reason == QuarantineReason::Damaged.name() {
        "This copy is damaged, so it cannot be compared. The cluster has its acknowledged writes, \
         unless other members have lost their data too, or the cluster was recovered or restored."
    } else {
        "This copy may hold acknowledged writes that the cluster lacks."
    }
}

/// A member shows its peers' copies as of its last survey, so a list right after a deletion would still have it.
async fn until_unlisted(client: &CtlClient, copy: &CopyStatus) {
    let is_it = |it: &CopyStatus| (&it.url, it.number) == (&copy.url, copy.number);
    while detailed_page(client).await.is_ok_and(|details| details.quarantine.iter().any(is_it)) {
        sleep(POLL_INTERVAL).await;
    }
}

impl NamedCopy {
    /// The copy, and a client for its member's peer port.
    fn find<'a>(
        &self,
        details: &'a DetailedPage,
        client: &CtlClient,
        global: &Global,
    ) -> Result<(&'a CopyStatus, CtlClient), ExitError> {
        let NamedCopy { member, copy: number, request } = self;
        let copy = details.quarantine.iter().find(|it| {
            it.number == *number && (it.url == *member || owner(&details.page, it) == *member)
        });
        let copy = copy.ok_or_else(|| {
            ExitError::new(format!(
                "{member:?} reports no copy {number}: see `etcdctl autopilot quarantine list`"
            ))
        })?;
        Ok((copy, request.peer_client(client, global.tls())?.only(&copy.url)?))
    }
}

/// What the member that has a copy is called.
pub(super) fn owner(page: &StatusPage, copy: &CopyStatus) -> String {
    let member = page.members.iter().find(|member| member.url == copy.url);
    member.map_or_else(|| plain(copy.url.as_bytes()), |member| label(page, member))
}

/// The paragraph by which `status` tells of a copy.
pub(super) fn notice(page: &StatusPage, copy: &CopyStatus) -> String {
    let (owner, reason) = (owner(page, copy), plain(copy.reason.as_bytes()));
    wrapped(&format!(
        "{owner} has quarantined a copy ({reason}): see `etcdctl autopilot quarantine list`."
    ))
}

pub(super) fn listing<'a>(
    page: &StatusPage,
    copies: impl IntoIterator<Item = &'a CopyStatus>,
    format: OutputFormat,
) -> String {
    let row = |copy: &CopyStatus| {
        vec![
            owner(page, copy),
            copy.number.to_string(),
            plain(copy.reason.as_bytes()),
            if copy.cluster.is_empty() { "-".into() } else { plain(copy.cluster.as_bytes()) },
            known(copy.last_term),
            known(copy.last_index),
            copy.bytes.div_ceil(1_000_000).to_string(),
            String::from(if copy.may_be_unique { "maybe" } else { "no" }),
        ]
    };
    let copies = copies.into_iter();
    match format {
        OutputFormat::Json => readable_json(&json!(copies.collect::<Vec<_>>()).to_string()) + "\n",
        OutputFormat::Fields => copies.map(fields).collect::<Vec<_>>().join("\n"),
        OutputFormat::Table => table(&HEADS, &copies.map(row).collect::<Vec<_>>()),
        _ => {
            let heads = std::iter::once(HEADS.map(String::from).into());
            columns(&heads.chain(copies.map(row)).collect::<Vec<_>>())
        }
    }
}

fn fields(copy: &CopyStatus) -> String {
    let mut lines = FieldLines::new(true);
    lines.line("PeerURL", quoted(copy.url.as_bytes()));
    lines.line("Number", copy.number);
    lines.line("Reason", quoted(copy.reason.as_bytes()));
    lines.line("Cluster", quoted(copy.cluster.as_bytes()));
    lines.line("LastTerm", copy.last_term);
    lines.line("LastIndex", copy.last_index);
    lines.line("Bytes", copy.bytes);
    lines.line("MayBeUnique", copy.may_be_unique);
    lines.text
}
