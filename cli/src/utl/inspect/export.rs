//! `inspect export`: writes the log entries that a data directory still holds as etcd's files.
//!
//! They begin with the first entry that is still there, even if a checkpoint made it obsolete long
//! ago. If entries before it are gone, a snapshot comes first: etcd's tools read from the newest
//! snapshot on. Logins lose their tokens, which may still be valid.

use super::{InspectFormat, Page, RevisionArgs};
use crate::utl::common::{Common, may_exist};
use crate::utl::source::LogEntries;
use crate::utl::to_etcd::{LogFiles, put};
use clap::Args;
use keel_core::archive::without_token;
use keel_core::raft::Configuration;
use keel_core::store::mvcc;
use keel_core::{Checkpoint, Index, Term};
use keel_storage::portable::create_private_dir;
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_wire::files::wal::{Snapshot, WalRecord, WalWriter, snap_file};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// Arguments of `inspect export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    at: RevisionArgs,
    /// Directory to create: an etcd data directory without a database
    #[arg(long)]
    output_dir: PathBuf,
}

pub(super) fn run(common: &Common, form: InspectFormat, export: &Export) -> Result<(), ExitError> {
    let found = export.at.open_log(common)?.log(common)?;
    let out = export.output_dir.as_path();
    let shown = &out.display().to_string();
    if may_exist(out) && !fs::read_dir(out).is_ok_and(|mut all| all.next().is_none()) {
        return Err(ExitError::new(format!("output-dir {shown:?} not empty or could not be read")));
    }
    if found.entries.is_empty() {
        return Err(ExitError::new("the log contains no entries"));
    }
    write(out, &found).map_err(|error| go_errors::path("write", shown, &error))?;
    let (first, last) = (found.base.0 + 1, found.base.0 + found.entries.len() as u64);
    let mut page = Page::new();
    match form {
        InspectFormat::Simple => {
            page.line(format_args!("entries {first} to {last} written to {shown}"))?
        }
        InspectFormat::Json => {
            page.line(json!({ "outputDir": shown, "first": first, "last": last }))?
        }
    }
    page.turn()
}

fn write(out: &Path, found: &LogEntries) -> io::Result<()> {
    let (snap, wal) = (out.join("member/snap"), out.join("member/wal"));
    for dir in [&snap, &wal] {
        create_private_dir(dir)?;
    }
    let (cluster, node) = found.owner;
    let mut files = LogFiles::begin(WalWriter::new(cluster, node), &wal);
    files.writer.record(&WalRecord::Snapshot(Snapshot::default()));
    if found.base > Index(0) {
        // The term of the entry before is unknown: it was no later than the next one's.
        let (index, term) = (found.base, found.entries[0].term);
        let config = Some(found.config.clone());
        files.writer.record(&WalRecord::Snapshot(Snapshot { index, term, config }));
        let (name, bytes) = snap_file(&empty(found, index, term));
        put(&snap.join(name), &bytes)?;
    }
    for entry in &found.entries {
        files.entry(&without_token(entry))?;
    }
    files.writer.record(&WalRecord::State(found.hard));
    files.finish()
}

/// An empty state that only records where the log begins.
fn empty(found: &LogEntries, index: Index, term: Term) -> Checkpoint {
    let (cluster, _) = found.owner;
    Checkpoint {
        index,
        term,
        lineage: 0,
        kv: mvcc::Store::new().view(),
        leases: Vec::new(),
        alarms: Arc::default(),
        cluster: Arc::new(keel_core::members::Cluster { id: cluster, ..Default::default() }),
        auth: Arc::default(),
        config: Configuration { ..found.config.clone() },
    }
}
