//! `top`: what the clients of a cluster do at this moment, and how its members are.

mod layout;
mod report;
mod sample;
mod screen;
mod written;

pub(super) use sample::{counts, is_keel};
pub(super) use written::{prefix, watch_all_keys};

use super::client::CtlClient;
use super::interrupt::interrupted;
use super::output::{Output, OutputFormat};
use clap::Args as ClapArgs;
use keel_host::text::readable_json;
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_tools::formats::{NO_FIELDS, NO_PROTOBUF};
use keel_tools::stdout::say;
use layout::ListStyle;
use report::LoadReport;
use sample::Members;
use screen::Screen;
use std::time::Duration;
use written::WrittenPrefixes;

/// Arguments of `top`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Top {
    /// Print one measurement and exit
    #[arg(long)]
    once: bool,
    /// Duration of a measurement
    #[arg(long, default_value = "2s", value_parser = command_line::duration)]
    interval: Duration,
    /// Maximum number of rows in each list, the heaviest first; 0 means all
    #[arg(long, default_value_t = 10)]
    limit: u64,
    /// Use the endpoints of all cluster members
    #[arg(long)]
    cluster: bool,
    /// Print keys and prefixes that are UTF-8 as text; needs the output format json
    #[arg(long)]
    text: bool,
}

pub(super) async fn run(client: &CtlClient, output: Output, top: Top) -> Result<(), ExitError> {
    let output = output.with_text(top.text)?;
    match output.format {
        OutputFormat::Fields => return Err(ExitError::feature(NO_FIELDS)),
        OutputFormat::Protobuf => return Err(ExitError::feature(NO_PROTOBUF)),
        _ => {}
    }
    let most = match usize::try_from(top.limit) {
        Ok(limit) if limit > 0 => limit,
        _ => usize::MAX,
    };
    let mut members = Members::of(client, top.cluster).await?;
    let interrupted = interrupted()?;
    let mut before = members.sample().await;
    members.reached(&before)?;
    // etcd does not count by prefix, but a watch tells of writes.
    let mut written = WrittenPrefixes::of(before.has_counts(), client);
    let style =
        if output.format == OutputFormat::Table { ListStyle::Table } else { ListStyle::Columns };
    let screen = Screen::open(!top.once && output.format != OutputFormat::Json, style)?;
    if screen.is_live() {
        // The members are known before the first rates.
        screen.show(LoadReport::between(&before, &before, written.take(), most).text())?;
    }
    let measure = async {
        loop {
            written.follow(top.interval).await;
            // A member that restarts comes back into the picture.
            let now = members.sample().await;
            let report = LoadReport::between(&before, &now, written.take(), most);
            if output.format == OutputFormat::Json {
                say(readable_json(&report.json(output.bytes).to_string()))?;
            } else {
                screen.show(report.text())?;
            }
            if top.once {
                return members.reached(&now);
            }
            before = now;
        }
    };
    tokio::select! {
        biased;
        () = interrupted => Ok(()),
        () = screen.quit() => Ok(()),
        end = measure => end,
    }
}
