//! `snapshot status`, `hashkv` and `defrag`.

use super::common::{Common, exactly_one};
use super::report::{Report, ReportFormat};
use super::source::{SMALLEST, Source, database_of, size_of};
use keel_core::store::mvcc;
use keel_storage::offline::{lock, map_open};
use keel_storage::portable::{private_file, sync_dir};
use keel_tools::exit::ExitError;
use keel_tools::formats::human;
use keel_tools::live_keys::revision_error;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_tools::{go_errors, progress};
use keel_wire::files::bbolt::{self, SummaryBuilder, Survey, Trailer};
use keel_wire::files::restored_dir::{RESTORED_TRANSACTION, has_mark};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Instant;

/// Bytes per write.
const PIECE: usize = 1024 * 1024;
/// Versions hashed between two updates of the progress bar.
const STEP: usize = 4096;
const STATUS_HEADS: [&str; 5] = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StatusStyle {
    Current,
    /// It lacks the version, counts the items of all buckets as keys, and draws its table in ASCII.
    Etcd35,
}

pub(super) async fn status(
    common: &Common,
    words: &[String],
    logs: Option<&Path>,
    style: StatusStyle,
) -> Result<(), ExitError> {
    let [from] = words else {
        return Err(ExitError::arguments("snapshot status requires exactly one argument"));
    };
    let from = SnapshotLocation::parse(from)?;
    let source = Source::locate(common, &from, logs).await?;
    if let Source::Database(bytes) = &source {
        let len = match &from {
            SnapshotLocation::File(path) => size_of(Path::new(path))?,
            SnapshotLocation::Stdio | SnapshotLocation::Object(_) => bytes.len() as u64,
        };
        if len < SMALLEST {
            return Err(ExitError::new(format!("file size too small {len}")));
        }
    }
    let format = ReportFormat::parse(&common.write_out)?;
    let (buckets, size) = source.buckets(common).map_err(|error| {
        let line = "snapshot file integrity check failed. 1 errors found.";
        ExitError { line: format!("{line}\n{error}"), ..error }
    })?;
    let bar = progress::bytes(size.unwrap_or_default());
    let mut items = 0;
    let summary = SummaryBuilder::new(buckets).finish(size, |bytes| {
        items += 1;
        bar.inc(bytes as u64);
    });
    bar.finish_and_clear();
    let mut summary = summary?;
    if style == StatusStyle::Etcd35 {
        summary.keys = items;
    }
    let mut report = Report {
        heads: &STATUS_HEADS[..4],
        row: vec![
            format!("{:x}", summary.hash),
            summary.revision.to_string(),
            summary.keys.to_string(),
            human(i64::try_from(summary.size).unwrap_or(i64::MAX)),
        ],
        fields: vec![
            ("Hash", summary.hash.to_string()),
            ("Revision", summary.revision.to_string()),
            ("Keys", summary.keys.to_string()),
            ("Size", summary.size.to_string()),
        ],
        json: format!(
            r#"{{"hash":{},"revision":{},"totalKey":{},"totalSize":{}"#,
            summary.hash, summary.revision, summary.keys, summary.size,
        ),
    };
    if style == StatusStyle::Current {
        report.heads = &STATUS_HEADS;
        report.json +=
            &format!(r#","version":{}"#, serde_json::Value::from(summary.version.as_str()));
        report.row.push(summary.version.clone());
        report.fields.push(("Version", summary.version));
    }
    report.json.push('}');
    match (style, format) {
        (StatusStyle::Etcd35, ReportFormat::Table) => report.print_ascii_table(),
        _ => report.print(format),
    }
}

pub(super) async fn hashkv(
    common: &Common,
    words: &[OsString],
    rev: i64,
    logs: Option<&Path>,
) -> Result<(), ExitError> {
    let [path] = words else { return Err(exactly_one(words, &["hashkv"])) };
    let format = ReportFormat::parse(&common.write_out)?;
    let state = Source::open_with(common, Path::new(path), logs)?.state(common).await?;
    let hash = hash(&state.kv, rev)?;
    let report = Report {
        heads: &["HASH", "HASH REVISION", "COMPACT REVISION"],
        row: vec![hash.hash.to_string(), hash.revision.to_string(), hash.compacted.to_string()],
        fields: vec![
            ("Hash", hash.hash.to_string()),
            ("Hash revision", hash.revision.to_string()),
            ("Compact revision", hash.compacted.to_string()),
        ],
        json: format!(
            r#"{{"hash":{},"hashRevision":{},"compactRevision":{}}}"#,
            hash.hash, hash.revision, hash.compacted
        ),
    };
    report.print(format)
}

fn hash(view: &mvcc::KvView, revision: i64) -> Result<mvcc::Hash, ExitError> {
    let refused = |refusal| ExitError::new(revision_error(&refusal));
    let mut hasher = match view.hasher(revision).map_err(refused)? {
        Ok(hash) => return Ok(hash),
        Err(hasher) => hasher,
    };
    let bar = progress::things(view.usage().records, "versions");
    while !hasher.step(STEP) {
        bar.inc(STEP as u64);
    }
    bar.finish_and_clear();
    Ok(hasher.hash())
}

pub(super) fn defrag(common: &Common, data_dir: &Path) -> Result<(), ExitError> {
    let done = defragmented(common, data_dir);
    done.map_err(|error| {
        error.wrapped(&format!("Failed to defragment etcd data[{}]", data_dir.display()))
    })
}

/// Scripts wait for this line.
const FINISHED: &str = "finished defragmenting directory";

fn defragmented(common: &Common, data_dir: &Path) -> Result<(), ExitError> {
    let begun = Instant::now();
    if Source::open_ours(common, data_dir, None)?.is_some() {
        let fields = [("path", data_dir.display().to_string().into())];
        common
            .logger
            .info("nothing to defragment: a running member rewrites its files by itself", &fields);
        common.logger.info(FINISHED, &fields);
        return Ok(());
    }
    let db = database_of(data_dir);
    let path = db.display().to_string();
    let before = size_of(&db)?;
    common.logger.info(
        "defragmenting",
        &[
            ("path", path.as_str().into()),
            ("current-db-size-bytes", before.into()),
            ("current-db-size", shown(before).into()),
        ],
    );
    rewrite(common, &db, bbolt::copy)?;
    let after = size_of(&db)?;
    common.logger.info(
        FINISHED,
        &[
            ("path", path.into()),
            ("current-db-size-bytes-diff", (after.cast_signed() - before.cast_signed()).into()),
            ("current-db-size-bytes", after.into()),
            ("current-db-size", shown(after).into()),
            ("took", format!("{:?}", begun.elapsed()).into()),
        ],
    );
    Ok(())
}

fn shown(bytes: u64) -> String {
    human(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// Writes a new database file and renames it into the old one's place: after a crash there is one
/// of them, complete. The mark of a restore stays.
pub(super) fn rewrite(
    common: &Common,
    db: &Path,
    buckets: impl FnOnce(&bytes::Bytes) -> Result<Vec<bbolt::Bucket>, bbolt::Damage>,
) -> Result<(), ExitError> {
    let shown = db.display().to_string();
    let cannot = |verb: &'static str| {
        let shown = shown.clone();
        move |error: io::Error| go_errors::path(verb, &shown, &error)
    };
    // NFS grants an exclusive lock only to a writer. A file without write permission can still be replaced.
    let old = File::options().read(true).write(true).open(db).or_else(|_| File::open(db));
    let old = old.map_err(cannot("open"))?;
    // An exclusive lock, since the file is about to be replaced. It belongs to the open file, which
    // the mapping keeps.
    lock(&old, true, common.patience).map_err(cannot("lock"))?;
    let bytes = map_open(old).map_err(cannot("read"))?;
    let mut survey = Survey::new(buckets(&bytes)?);
    while !survey.step(usize::MAX) {}
    let beside = db.with_file_name("db.tmp.defrag");
    let permissions = fs::metadata(db).map_err(cannot("stat"))?.permissions();
    let export = match has_mark(&bytes) {
        true => survey.finish().at_transaction(RESTORED_TRANSACTION),
        false => survey.finish(),
    };
    let written = write(export, &beside);
    // Windows replaces no file that is mapped, and with the mapping goes the lock.
    if cfg!(windows) {
        drop(bytes);
    }
    let placed = written
        .and_then(|()| fs::set_permissions(&beside, permissions))
        .and_then(|()| fs::rename(&beside, db));
    if let Err(error) = placed {
        // An incomplete database is useless.
        let _ = fs::remove_file(&beside);
        return Err(go_errors::path("write", &beside.display().to_string(), &error));
    }
    let home = db.parent().unwrap_or(Path::new("."));
    sync_dir(home).map_err(cannot("sync"))
}

/// Writes and syncs a new database file. It replaces one that an interrupted command left: others
/// may read that, or have it open.
pub(super) fn write(export: bbolt::Export, path: &Path) -> io::Result<()> {
    write_pages(export, path, |_| {})?.sync_all()
}

/// The same for a snapshot, which ends with the hash of the database.
pub(super) fn write_snapshot(export: bbolt::Export, path: &Path) -> io::Result<()> {
    let mut trailer = Trailer::new();
    let mut file = write_pages(export, path, |piece| trailer.update(piece))?;
    file.write_all(&trailer.finish())?;
    file.sync_all()
}

fn write_pages(
    mut export: bbolt::Export,
    path: &Path,
    mut written: impl FnMut(&[u8]),
) -> io::Result<File> {
    let bar = progress::bytes(export.total_len());
    // If it cannot be removed, it cannot be created either.
    let _ = fs::remove_file(path);
    let mut file = private_file().write(true).create_new(true).open(path)?;
    while let Some(piece) = export.try_next_piece(PIECE).map_err(io::Error::other)? {
        file.write_all(&piece)?;
        written(&piece);
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    Ok(file)
}
