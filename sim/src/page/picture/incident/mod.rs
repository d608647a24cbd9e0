//! The recordings of a cluster's members on one timeline.
//!
//! ```text
//!   each process ─► replay ─► observer ─► Lane of its member ─► merge: sends meet their arrivals ─► model
//! ```

mod lane;
mod merge;
mod observer;
mod words;

use super::model::Micros;
use crate::page::recording::{Recording, Until, replay_recording};
use jiff::Timestamp;
use keel_core::{Instant, NodeId};
use lane::Lane;
use observer::LaneObserver;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// What the page of an incident shows.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct IncidentOptions {
    /// Leave out what happened before this date.
    pub from: Option<Timestamp>,
    /// Leave out what happened after this date.
    pub until: Option<Timestamp>,
    /// Show the values of writes, and the messages of panics, which may quote them.
    pub show_values: bool,
}

impl IncidentOptions {
    fn window(&self) -> RangeInclusive<Micros> {
        let micros = |date: Timestamp| Micros::try_from(date.as_microsecond()).unwrap_or(0);
        self.from.map_or(0, micros)..=self.until.map_or(Micros::MAX, micros)
    }
}

/// The replayed recordings of a cluster.
#[derive(Debug, Default)]
pub struct Incident {
    lanes: BTreeMap<NodeId, Lane>,
    /// All members that the recordings know of, recorded or not.
    names: BTreeMap<NodeId, String>,
    failures: Vec<String>,
}

impl Incident {
    /// Replays all processes in these recorder directories.
    ///
    /// # Errors
    ///
    /// If a directory has no recording, or nothing is left to show.
    pub fn replay(dirs: &[PathBuf], options: &IncidentOptions) -> Result<Incident, String> {
        let mut processes = Vec::new();
        for dir in dirs {
            processes.extend(Recording::processes(dir)?.into_iter().map(|it| (dir, it)));
        }
        processes.sort_by_key(|(_, process)| process.epoch());
        let mut incident = Incident::default();
        for (dir, process) in processes {
            if let Err(why) = incident.add(&process, options) {
                incident.failures.push(format!("{}: {}: {why}", dir.display(), process.name()));
            }
        }
        if incident.lanes.is_empty() {
            let empty = "nothing was recorded in that time: widen --from-time and --until-time";
            return Err(incident.failures.pop().unwrap_or_else(|| String::from(empty)));
        }
        Ok(incident)
    }

    /// The processes that the page lacks wholly or in part, each with the reason.
    #[must_use]
    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// Builds the page.
    #[must_use]
    pub fn page(&self) -> String {
        super::html(merge::page_model(self))
    }

    fn add(&mut self, process: &Recording, options: &IncidentOptions) -> Result<(), String> {
        let Some(lasts) = options.window().end().checked_sub(process.epoch()) else {
            return Ok(());
        };
        let until = Until { time: Some(Instant(lasts.saturating_mul(1000))), ..Until::default() };
        let mut observer = LaneObserver::new(process.epoch(), options);
        let member = replay_recording(process, until, &mut observer)?;
        let replay =
            member.replay.as_ref().ok_or("it panics at its start: see `keel-sim replay`")?;
        if let Some(lane) = observer.finish(&member.end) {
            self.lanes.entry(replay.node().status().id).or_default().append(lane);
            for (id, member) in &replay.node().view().cluster.members {
                let name = self.names.entry(*id).or_default();
                if !member.name.is_empty() {
                    name.clone_from(&member.name);
                }
            }
        }
        if member.is_true() { Ok(()) } else { Err("it diverges: see `keel-sim replay`".into()) }
    }
}
