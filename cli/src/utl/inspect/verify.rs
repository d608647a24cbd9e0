//! `inspect verify`: reads and checks everything.

use super::{InspectFormat, Page, RevisionArgs};
use crate::utl::common::Common;
use crate::utl::directory::{MemberData, describe};
use crate::utl::source::{Source, contents};
use keel_core::Checkpoint;
use keel_host::reader::compare_database;
use keel_storage::offline::StoppedDataDir;
use keel_tools::exit::ExitError;
use serde_json::json;
use std::sync::Arc;

/// Opening a source checks its pages; recovering the state checks every record, frame and checksum.
/// The log is read from its first file on, which a server's start would not do.
pub(super) async fn run(
    common: &Common,
    form: InspectFormat,
    at: &RevisionArgs,
) -> Result<(), ExitError> {
    let source = at.open(common)?;
    let state = match &source {
        Source::Database(_) => {
            source.buckets(common)?;
            source.state(common).await?
        }
        Source::Keel(stopped) => {
            let state = MemberData::read(stopped).and_then(intact);
            state.inspect_err(|error| warn_of_further_damage(common, stopped, error))?
        }
        Source::Etcd(etcds) => intact(MemberData::import(etcds.copy()?)?)?,
    };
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
            "intact: {}, {} versions of keys, {entries} entries in {files} log files",
            source.kind(),
            usage.records
        ))?,
    }
    page.turn()
}

/// The state, unless anything is damaged, even if a server would start.
fn intact(data: MemberData) -> Result<Arc<Checkpoint>, ExitError> {
    let MemberData { state, mut damage, etcds, .. } = data;
    contents(&state)?;
    // etcd's database has no checksums.
    if let Some(database) = etcds.and_then(|etcds| etcds.database)
        && let Some(divergence) = compare_database(&state, &database.bytes)?
    {
        damage.push(format!("{}: it differs from keel's own files in {divergence}", database.path));
    }
    if damage.is_empty() { Ok(state) } else { Err(ExitError::new(damage.join("; "))) }
}

/// A recovery names only the first damage in keel's own files.
fn warn_of_further_damage(common: &Common, stopped: &StoppedDataDir, first: &ExitError) {
    let found = stopped.salvage(drop).map(|salvaged| salvaged.damage).unwrap_or_default();
    for damage in found.iter().map(|it| describe(stopped, it)).filter(|it| !first.line.contains(it))
    {
        common.logger.warn("found damage", &[("error", damage.into())]);
    }
}
