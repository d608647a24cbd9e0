//! Finds the process of a member that had a given index, revision or time.

use super::files::Recording;
use super::replay::{ReplayEnd, ReplayedMember, Until, replay_recording};
use super::report::date;
use keel_core::{Note, Output};

/// Returns the process that reached the index, the revision or the time, and where its replay must
/// stop. `processes` are ordered as by [`Recording::processes`], and `time` is as for
/// [`Recording::moment`]. If none is found and one diverges, the result is that one.
///
/// # Errors
///
/// If no process had it. The text says what the nearest ones had.
pub fn locate<'a>(
    processes: &'a [Recording],
    index: Option<u64>,
    revision: Option<i64>,
    time: Option<&str>,
) -> Result<(&'a Recording, Until), String> {
    // A restart applies old entries again, so the oldest process is the one that a revision
    // happened to. Every process has the same seconds on its clock: they mean the newest.
    let mut candidates: Vec<&Recording> = processes.iter().collect();
    if index.is_none() && revision.is_none() {
        candidates.reverse();
    }
    let (mut earlier, mut later, mut failure, mut diverged) = (Vec::new(), Vec::new(), None, None);
    for process in candidates {
        let replayed = time.map(|text| process.moment(text)).transpose().and_then(|time| {
            let until = Until { index, revision, time };
            Ok((until, replay_recording(process, until, &mut ())?))
        });
        let (until, mut member) = match replayed {
            Ok(replayed) => replayed,
            Err(why) => {
                failure = Some(format!("{}: {why}", process.name()));
                continue;
            }
        };
        if !member.is_true() {
            diverged = Some((process, until));
        } else if member.end != ReplayEnd::Reached {
            earlier.extend(position(process, "ends", &member));
        } else if has_skipped(&mut member, until) {
            later.extend(position(process, "goes on", &member));
        } else {
            return Ok((process, until));
        }
    }
    diverged.ok_or_else(|| {
        let nearest = [earlier.into_iter().max(), later.into_iter().min(), failure];
        let nearest: Vec<String> = nearest.into_iter().flatten().collect();
        format!("cannot replay to that point: {}", nearest.join("; "))
    })
}

/// Whether the replay is past the point without having been there: the point lies before the
/// recording, in a gap, or within a snapshot that the member received.
fn has_skipped(member: &mut ReplayedMember, until: Until) -> bool {
    let Some(replay) = &mut member.replay else { return true };
    let view = replay.node().view();
    let is_past = until.index.is_some_and(|index| view.index.0 > index)
        || until.revision.is_some_and(|revision| view.kv.revision() > revision)
        || until.time.is_some_and(|time| replay.now() > time);
    let mut has_jumped = replay.steps() == member.header.steps;
    if is_past {
        replay.drain(|it| has_jumped |= matches!(it, Output::Note(Note::StateInstalled { .. })));
    }
    is_past && has_jumped
}

/// Where a replay stands. The texts sort like their processes.
fn position(process: &Recording, verb: &str, member: &ReplayedMember) -> Option<String> {
    let replay = member.replay.as_ref()?;
    let (view, date) = (replay.node().view(), date(&member.header, replay.now()));
    let (name, index, revision) = (process.name(), view.index.0, view.kv.revision());
    Some(format!("{name} {verb} at index {index}, revision {revision}, {date}"))
}
