//! `inspect verify`: reads and checks everything.

use super::{InspectFormat, Page, RevisionArgs};
use crate::common::Common;
use keel_tools::exit::ExitError;
use serde_json::json;

/// Opening a source checks its pages; recovering the state checks every record, frame and checksum.
/// The log is read from its first file on, which a server's start would not do.
pub(super) async fn run(
    common: &Common,
    form: InspectFormat,
    at: &RevisionArgs,
) -> Result<(), ExitError> {
    let source = at.open(common)?;
    source.buckets(common)?;
    let state = source.state().await?;
    let log = match source.has_log() {
        true => Some(source.log(common)?),
        false => None,
    };
    let entries = log.as_ref().map_or(0, |log| log.entries.len());
    let files = log.as_ref().map_or(0, |log| log.files.len());
    let usage = state.kv.usage();
    let mut page = Page::new();
    match form {
        InspectFormat::Json => page.line(json!({
            "kind": source.kind(),
            "sound": true,
            "versions": usage.records,
            "entries": entries,
            "logFiles": files,
        }))?,
        InspectFormat::Simple => page.line(format_args!(
            "sound: {}, {} versions of keys, {entries} entries in {files} log files",
            source.kind(),
            usage.records
        ))?,
    }
    page.turn()
}
