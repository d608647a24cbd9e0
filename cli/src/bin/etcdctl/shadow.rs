//! `shadow status`: the report of a server that runs with `--shadow-of`.

use super::client::CtlClient;
use super::output::OutputFormat;
use bytes::Bytes;
use clap::Subcommand;
use hyper::{Method, StatusCode};
use keel_tools::exit::ExitError;
use keel_tools::formats::{human, table};
use keel_tools::stdout::print;
use keel_wire::messages::shadow::{
    KeyDifference, MemberFigures, REPORT_PATH, ShadowReport, ShadowVerdict,
};

/// The exit codes of two verdicts. etcdctl's errors have lower ones.
const PENDING: u8 = 10;
const BLOCKED: u8 = 11;

/// Subcommands of `shadow`.
#[derive(Debug, Subcommand)]
pub(crate) enum ShadowCommand {
    /// Shows what the shadow at the endpoint has compared, and what would stop a migration
    #[command(
        after_help = "The exit code is 0 if the verdict is ready, 10 if pending, and 11 if blocked."
    )]
    Status,
}

pub(super) async fn status(client: &CtlClient, format: OutputFormat) -> Result<(), ExitError> {
    let endpoint = &client.endpoints[0];
    let answer = client.http(Method::GET, REPORT_PATH, Bytes::new()).await;
    let (code, body) =
        answer.map_err(|error| error.behind(&format!("{endpoint} does not answer")))?;
    let (StatusCode::OK, Ok(report)) = (code, serde_json::from_slice::<ShadowReport>(&body)) else {
        return Err(ExitError::new(format!(
            "{endpoint} has no shadow's report ({code}): set --endpoints to the shadow's client URL"
        )));
    };
    match format {
        OutputFormat::Simple | OutputFormat::Table => print(screen(&report).as_bytes())?,
        OutputFormat::Json => print(&body)?,
        _ => return Err(ExitError::feature("shadow status writes only simple, table or json")),
    }
    match report.verdict {
        ShadowVerdict::Ready => Ok(()),
        ShadowVerdict::Pending => Err(ExitError::silent().with_code(PENDING)),
        ShadowVerdict::Blocked => Err(ExitError::silent().with_code(BLOCKED)),
    }
}

fn screen(report: &ShadowReport) -> String {
    let counts = report.counts;
    let verdict = match report.verdict {
        ShadowVerdict::Ready => "ready: nothing found that would stop a migration",
        ShadowVerdict::Pending => "pending",
        ShadowVerdict::Blocked => "blocked",
    };
    let [age, uptime] = [report.age_seconds, report.uptime_seconds].map(span);
    let compared = |all, different| format!("{all} compared, {different} different");
    let keys = compared(counts.keys_compared, counts.keys_different);
    let mut lines = vec![
        ("Verdict", verdict.to_owned()),
        ("Member ID", report.member_id.clone()),
        ("Running", format!("{age} since it joined, {uptime} since start {}", counts.starts)),
        ("Applied", format!("{} entries; snapshots: {}", report.entries_applied, counts.snapshots)),
        ("Hashes", compared(counts.hashes_compared, counts.hashes_different)),
        ("Keys", format!("{keys}; full passes: {}", counts.passes)),
        ("Disk", size(report.disk_bytes)),
    ];
    lines.extend(report.first_difference.iter().map(|it| ("First key", difference(it))));
    lines.extend(report.blockers.iter().map(|it| ("Blocker", it.clone())));
    lines.extend(report.waiting_for.iter().map(|it| ("Waiting for", it.clone())));
    let lines: String = lines.iter().map(|(name, text)| format!("{name:<13}{text}\n")).collect();
    let rows: Vec<_> = report.members.iter().map(row).collect();
    lines + &table(&["MEMBER", "ROLE", "VERSION", "MEMORY", "DB SIZE", "LAG"], &rows)
}

fn difference(KeyDifference { key, revision, how, .. }: &KeyDifference) -> String {
    let key = key.as_deref().unwrap_or("(named in the shadow's log)");
    format!("{key}, written at revision {revision}: {how}")
}

fn row(it: &MemberFigures) -> Vec<String> {
    let MemberFigures { member, role, version, memory_bytes, database_bytes, lag_entries } =
        it.clone();
    let memory = memory_bytes.map(size).unwrap_or_default();
    vec![member, role, version, memory, size(database_bytes), lag_entries.to_string()]
}

fn size(bytes: u64) -> String {
    human(bytes.cast_signed())
}

fn span(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60) {
        (0, 0, minutes) => format!("{minutes}m{}s", seconds % 60),
        (0, hours, minutes) => format!("{hours}h{minutes}m"),
        (days, hours, _) => format!("{days}d{hours}h"),
    }
}
