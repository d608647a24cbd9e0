//! `snapshot salvage`: saves the newest sound state in a damaged data directory as a snapshot.

use super::args::Salvage;
use super::common::Common;
use super::database::write_snapshot;
use super::source::{Source, contents, replayed, state_and_log};
use keel_core::Index;
use keel_core::planner::Salvaged;
use keel_core::state::Checkpoint;
use keel_storage::offline::StoppedDataDir;
use keel_storage::portable::sync_dir;
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_tools::stdout::say;
use keel_wire::files::bbolt::{Contents, export};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

pub(super) fn run(common: &Common, args: &Salvage) -> Result<(), ExitError> {
    let Salvage { data_dir, file, wal_dir } = args;
    let json = common.wants_json()?;
    if Path::new(file).exists() {
        return Err(ExitError::new(format!("{file} exists: name another file")));
    }
    let stopped = Source::open_ours(common, data_dir, wal_dir.as_deref())?;
    let stopped = stopped
        .ok_or_else(|| ExitError::new(format!("{data_dir} is no data directory of keel's")))?;
    let mut is_damaged = false;
    let mut warn = |error: String| {
        is_damaged = true;
        common.logger.warn("passing over damage", &[("error", error.into())]);
    };
    let (state, last_known) = newest_sound(&stopped, &mut warn)?;
    if state.index == Index(0) {
        return Err(ExitError::new(format!(
            "{data_dir} holds neither a whole checkpoint nor the beginning of its log: restore a backup"
        )));
    }
    save(contents(&state)?, Path::new(file))
        .map_err(|error| go_errors::path("write", file, &error))?;
    let (revision, left_out) = (state.kv.revision(), last_known.0.saturating_sub(state.index.0));
    if json {
        let index = state.index.0;
        return say(json!({
            "damaged": is_damaged,
            "file": file,
            "revision": revision,
            "index": index,
            "entriesLeftOut": left_out,
        }));
    }
    let rest = match left_out {
        0 if is_damaged => String::from("later entries may be lost: see the warnings"),
        0 => String::from("the files name no later entry"),
        count if is_damaged => format!("later entries that are left out: at least {count}"),
        count => format!("later entries that are lost or not known as committed: {count}"),
    };
    say(format_args!("salvaged everything up to revision {revision} to {file}; {rest}"))
}

/// The newest sound state, and the last entry that the files name.
fn newest_sound(
    stopped: &StoppedDataDir,
    warn: &mut impl FnMut(String),
) -> Result<(Arc<Checkpoint>, Index), ExitError> {
    match stopped.way_back().map(|_| state_and_log(stopped)) {
        Some(Ok((state, log))) => {
            let last = log.entries.last().map_or(state.index, |entry| entry.index);
            return Ok((state, last));
        }
        Some(Err(error)) => warn(format!("{error}; keel's own files lack what etcd has written")),
        None => {}
    }
    let Salvaged { recovered, last_known, damage } = stopped.salvage(&mut *warn)?;
    for found in damage {
        let path = stopped.path_of(found.file);
        warn(format!("{}: damaged at offset {}: {}", path.display(), found.at, found.why));
    }
    Ok((replayed(recovered)?, last_known))
}

/// The file gets its name when it is complete.
fn save(contents: Contents, path: &Path) -> io::Result<()> {
    let part = path.with_added_extension("part");
    let saved = write_snapshot(export(contents), &part);
    if let Err(error) = saved.and_then(|()| fs::rename(&part, path)) {
        // An incomplete snapshot is useless.
        let _ = fs::remove_file(&part);
        return Err(error);
    }
    sync_dir(path.parent().filter(|home| !home.as_os_str().is_empty()).unwrap_or(Path::new(".")))
}
