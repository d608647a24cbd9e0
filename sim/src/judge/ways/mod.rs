//! One invariant for all ways: a state is the same, by whichever way it has reached a member.
//!
//! ```text
//!   state, following entries ─► a Way, with the code that ships ─► Boot
//!     │                                                             │
//!     ▼                                                             ▼
//!   equal in every part, before the first entry, after each, and after `still` has applied all
//! ```

mod compare;
mod etcd_dir;
mod routes;
#[cfg(test)]
mod tests;

use crate::run::Violation;
use compare::same_except_keys;
pub(crate) use compare::same_state;
use keel_core::archive::without_token;
use keel_core::node::{EntryReplay, still};
use keel_core::store::mvcc::Store;
use keel_core::{Boot, Checkpoint, Entry, NodeId, RawEntry, Restored};
pub(crate) use routes::as_snapshot;
use std::sync::Arc;

/// A way by which a state reaches a member or a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Into state files and a log, and back by recovery.
    Files,
    /// As a leader's snapshot.
    Snapshot,
    /// As the snapshot of a leader whose earlier release has invented a voter, which is dropped.
    MendedSnapshot,
    /// Into etcd's directory, whose log has refused membership changes, and back by the import.
    EtcdDirectory,
    /// `snapshot save` and `snapshot restore`. That begins a new log with other members, and
    /// forgets the removed ones.
    Restore,
    /// Into an archive's snapshot and runs.
    Archive,
    /// Into files that a start refuses, and back by `snapshot salvage`.
    Salvage,
}

impl Way {
    /// All ways.
    pub(crate) const ALL: [Way; 7] = [
        Way::Files,
        Way::Snapshot,
        Way::MendedSnapshot,
        Way::EtcdDirectory,
        Way::Restore,
        Way::Archive,
        Way::Salvage,
    ];

    /// The way that a random number chooses.
    #[must_use]
    pub(crate) fn chosen_by(number: u64) -> Way {
        Way::ALL[usize::try_from(number % Way::ALL.len() as u64).expect("there are few ways")]
    }
}

/// A member's state, and what follows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample<'a> {
    /// The state.
    pub state: &'a Arc<Checkpoint>,
    /// The committed entries after it, without a gap. There may be none.
    pub following: &'a [Entry],
    /// A running member's state after the last of them, if it is known.
    pub after: Option<&'a Checkpoint>,
}

impl Sample<'_> {
    /// The member whose state it could be: every way starts from any of them alike.
    fn member(&self) -> NodeId {
        *self.state.cluster.members.keys().next().expect("states without members are not checked")
    }
}

/// Sends a state and the entries after it one way.
///
/// # Errors
///
/// The first part that differs, or the error of a step.
pub(crate) fn check(way: Way, sample: Sample<'_>) -> Result<(), Violation> {
    if sample.state.cluster.members.is_empty() {
        return Ok(());
    }
    let checked = routes::send(way, sample).and_then(|boot| check_arrival(way, sample, boot));
    let at = sample.state.index.0;
    checked.map_err(|why| Violation::new("ways", format!("the state at {at} by {way:?}: {why}")))
}

fn check_arrival(way: Way, sample: Sample<'_>, boot: Boot) -> Result<(), String> {
    let sent = |entry| if way == Way::Archive { without_token(&raw(entry)) } else { raw(entry) };
    if !boot.entries.iter().map(raw).eq(sample.following.iter().map(sent)) {
        return Err(String::from("other entries follow it"));
    }
    let mut arrived = EntryReplay::new(boot.checkpoint.clone().ok_or("no state arrives")?);
    same_state(sample.state, &arrived.state())?;
    let mut stayed = EntryReplay::new(copy(sample.state)?);
    for (entry, decoded) in sample.following.iter().zip(&boot.entries) {
        let at = |why: String| format!("at entry {}: {why}", entry.index.0);
        let (expected, found) = (stayed.apply(entry.clone()), arrived.apply(decoded.clone()));
        if expected != found {
            return Err(at(format!("the events are {found:?}, not {expected:?}")));
        }
        same_except_keys(&stayed.state(), &arrived.state()).map_err(at)?;
    }
    let stayed = stayed.state();
    let expected = sample.after.unwrap_or(&stayed);
    same_state(expected, &arrived.state()).map_err(|why| format!("after all entries: {why}"))?;
    let offline = still(sample.member(), sample.state.cluster.id, boot);
    same_state(expected, &offline).map_err(|why| format!("in an offline tool: {why}"))
}

/// A state from which a node can go on, made without any encoding.
fn copy(state: &Checkpoint) -> Result<Restored, String> {
    let records = state.kv.records().map(|it| (it.revision, it.tombstone, it.record));
    Ok(Restored {
        index: state.index,
        term: state.term,
        store: Store::from_records(records, state.kv.revision(), state.kv.compacted())?,
        leases: state.leases.clone(),
        alarms: state.alarms.to_vec(),
        cluster: (*state.cluster).clone(),
        auth: (*state.auth).clone(),
        config: state.config.clone(),
    })
}

/// An entry as a log holds it.
fn raw(Entry { term, index, payload }: &Entry) -> RawEntry {
    let bytes = payload.bytes().to_vec().into();
    RawEntry { term: *term, index: *index, kind: payload.kind(), bytes }
}
