//! `snapshot salvage`: saves the newest sound state in a damaged data directory as a snapshot.

use super::args::Salvage;
use super::common::Common;
use super::database::write_snapshot;
use super::directory::{MemberData, describe, warn_of_damage};
use super::source::{Source, contents};
use keel_core::node::idle_config;
use keel_core::storage::planner::{Salvaged, salvage_skipping_damage};
use keel_core::{Checkpoint, Index, NodeId};
use keel_host::reader::{EtcdCopy, Reconciled};
use keel_storage::offline::StoppedDataDir;
use keel_storage::portable::sync_dir;
use keel_tools::database_file::spilled;
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_tools::stdout::say;
use keel_wire::files::bbolt::{Contents, export};
use keel_wire::files::import::salvage_stream;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

pub(super) fn run(common: &Common, args: &Salvage) -> Result<(), ExitError> {
    let Salvage { data_dir, file, wal_dir, skip_damaged } = args;
    let json = common.wants_json()?;
    let (shown_dir, shown_file) = (data_dir.display(), file.display().to_string());
    if file.try_exists().map_err(|error| go_errors::path("write", &shown_file, &error))? {
        return Err(ExitError::new(format!("{shown_file} exists: name another file")));
    }
    let mut is_damaged = false;
    let mut warn = |error: String| {
        is_damaged = true;
        warn_of_damage(&common.logger, &error);
    };
    let stopped = Source::open_ours(common, data_dir, wal_dir.path())?;
    let (state, last_known) = match &stopped {
        Some(stopped) => newest_sound(stopped, &mut warn)?,
        None => Source::read_restored(data_dir, wal_dir.path())?
            .map(|restored| (restored.state, restored.hard.commit))
            .ok_or_else(|| ExitError::new(format!("{shown_dir} is not a keel data directory")))?,
    };
    let partial = match stopped.as_ref().filter(|_| *skip_damaged) {
        Some(stopped) => newer_with_gaps(stopped, state.index, &mut warn)?,
        None => None,
    };
    let extent = if partial.is_some() { "what is intact" } else { "everything" };
    let state = partial.unwrap_or(state);
    if state.index == Index(0) {
        return Err(ExitError::new(format!(
            "{shown_dir} holds neither a complete checkpoint nor the beginning of its log: restore \
             a backup, or try --skip-damaged"
        )));
    }
    save(contents(&state)?, file).map_err(|error| go_errors::path("write", &shown_file, &error))?;
    let (revision, left_out) = (state.kv.revision(), last_known.0.saturating_sub(state.index.0));
    if json {
        let index = state.index.0;
        return say(json!({
            "damaged": is_damaged,
            "file": shown_file,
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
    say(format_args!("salvaged {extent} up to revision {revision} to {shown_file}; {rest}"))
}

/// The newest sound state, and the last entry that the files name.
fn newest_sound(
    stopped: &StoppedDataDir,
    warn: &mut impl FnMut(String),
) -> Result<(Arc<Checkpoint>, Index), ExitError> {
    let Salvaged { recovered: mut own, last_known, damage } = stopped.salvage(&mut *warn)?;
    damage.iter().for_each(|damage| warn(describe(stopped, damage)));
    let etcds = stopped
        .rollback_files()
        .and_then(|dir| dir.copy().map_err(|why| warn(why.to_string())).ok());
    let Some(mut etcds) = etcds else { return Ok((MemberData::recovered(own)?.state, last_known)) };
    let reconciled = etcds.reconcile(Ok(&own));
    match &reconciled {
        Ok(_) => etcds.damage().for_each(|damage| warn(damage.into())),
        Err(refusal) => warn(refusal.to_string()),
    }
    let last = etcds.log.last().0;
    let last_known = match reconciled {
        Ok(Reconciled::CatchUp(_) | Reconciled::Import(_)) => last,
        Ok(Reconciled::Own(_)) | Err(_) => last.max(last_known),
    };
    let other = match reconciled {
        Ok(Reconciled::CatchUp(rest)) => {
            rest.append_to(&mut own);
            None
        }
        // The copies differ. etcd's can be restored from its database, keel's only from here.
        Err(refusal) if !refusal.is_damage() => None,
        Ok(Reconciled::Import(_) | Reconciled::Own(_)) | Err(_) => etcds_state(&etcds, warn),
    };
    let own = MemberData::recovered(own).map(|own| own.state);
    let Some(other) = other else { return Ok((own?, last_known)) };
    let own = own.map_err(|why| warn(why.to_string())).ok();
    let newer = own.filter(|own| (own.term, own.index) > (other.term, other.index));
    Ok((newer.unwrap_or(other), last_known))
}

/// The state without the damaged frames of its checkpoint, if that reaches beyond an entry.
fn newer_with_gaps(
    stopped: &StoppedDataDir,
    after: Index,
    warn: &mut impl FnMut(String),
) -> Result<Option<Arc<Checkpoint>>, ExitError> {
    let Salvaged { recovered, damage, .. } =
        salvage_skipping_damage(&stopped.readable_files(drop)?);
    let state = MemberData::recovered(recovered)?.state;
    if state.index <= after {
        return Ok(None);
    }
    damage.iter().for_each(|damage| warn(describe(stopped, damage)));
    Ok(Some(state))
}

/// The state in etcd's database, and in its log up to the first entry that is lost.
fn etcds_state(etcds: &EtcdCopy, warn: &mut impl FnMut(String)) -> Option<Arc<Checkpoint>> {
    let database = etcds.database.as_ref()?;
    let (mut spill, member) = (spilled(database.bytes.len()), idle_config(NodeId::NONE, 0));
    let salvaged = salvage_stream(&etcds.log, &database.bytes, &mut spill, Some(&member));
    let salvaged = futures_lite::future::block_on(salvaged);
    let salvaged = salvaged.map_err(|why| warn(format!("{}: {why}", database.path))).ok()?;
    Some(MemberData::imported(salvaged).state)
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
