//! How the lines that `archive verify` has read fit together, and how old their newest moment is.

use super::moment::shown;
use keel_core::Index;
use keel_core::archive::{ArchiveLabel, CheckpointFolder, Timeline};
use keel_host::logger::go_duration;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// A line from which something can be restored.
#[derive(Clone, Debug)]
pub(super) struct RestorableTimeline {
    pub(super) line: Timeline,
    /// The earlier lines of its cluster, as far as it names them.
    pub(super) follows: Vec<Timeline>,
    /// Its oldest whole checkpoint.
    pub(super) first: CheckpointFolder,
    /// Its last entry that can be restored, and its newest moment, in milliseconds since 1970.
    pub(super) last: Index,
    pub(super) until: u64,
}

/// What can be restored of a cluster.
#[derive(Clone, Debug)]
pub(super) struct RestorableCluster {
    pub(super) labels: BTreeSet<ArchiveLabel>,
    /// Oldest first.
    pub(super) lines: Vec<RestorableTimeline>,
}

impl RestorableCluster {
    /// Whether another cluster of its deployment began after its end, as one does in a recovery or a restore. Only
    /// the name tells: unrelated clusters may have equal peer URLs.
    pub(super) fn is_replaced_by(&self, other: &RestorableCluster) -> bool {
        let end = self.lines.iter().map(|it| it.until).max();
        let is_later = end.zip(other.lines.first()).is_some_and(|(end, it)| it.line.begun > end);
        is_later && self.labels.intersection(&other.labels).any(|label| label.name().is_some())
    }
}

/// Describes the times between the lines of a cluster, oldest first, that none of them holds.
pub(super) fn holes(lines: &[RestorableTimeline]) -> Vec<String> {
    let hole = |(at, later): (usize, &RestorableTimeline)| {
        let earlier = lines[..at].iter().max_by_key(|it| it.until)?;
        let is_joined = later.follows.contains(&earlier.line) && earlier.last >= later.first.index;
        (!is_joined && earlier.until < later.first.time).then(|| {
            let (from, to) = (shown(earlier.until), shown(later.first.time));
            format!(
                "from {from} to {to}, between the timelines {} and {}",
                earlier.line, later.line
            )
        })
    };
    lines.iter().enumerate().filter_map(hole).collect()
}

/// The newest line, and those that were still written when it began and that no line follows: they belong
/// to other clusters with the same id.
pub(super) fn current(lines: &[RestorableTimeline]) -> Vec<&RestorableTimeline> {
    let Some(newest) = lines.last() else { return Vec::new() };
    let is_followed = |line| lines.iter().any(|other| other.follows.contains(line));
    let is_rival = |it: &&RestorableTimeline| it.until > newest.line.begun;
    lines
        .iter()
        .filter(|it| it.line == newest.line || is_rival(it) && !is_followed(&it.line))
        .collect()
}

/// Why the [`current`] lines of a cluster are too old, if any of them is. They were read during `read`.
pub(super) fn staleness(
    current: &[&RestorableTimeline],
    read: Range<u64>,
    max_age: Duration,
) -> Option<String> {
    let distance = |it: &RestorableTimeline| {
        let (behind, ahead) =
            (read.start.saturating_sub(it.until), it.until.saturating_sub(read.end));
        Duration::from_millis(behind.max(ahead))
    };
    let stale = current.iter().find(|it| distance(it) > max_age)?;
    let (until, distance) = (shown(stale.until), go_duration(distance(stale)));
    let what = match stale.until <= read.start {
        true => format!("{distance} old, more than --max-age: see the logs of the servers"),
        false => format!("{distance} ahead: set the clocks of this machine and of the servers"),
    };
    let mut text =
        format!("the newest recovery point of timeline {}, {until}, is {what}", stale.line);
    if current.len() > 1 {
        let lines: Vec<_> = current.iter().map(|it| it.line.to_string()).collect();
        text += &format!(
            "; clusters with equal ids wrote here, choose with --line of {}",
            lines.join(", ")
        );
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{NodeId, Term};

    /// A line from one time to another, in which an entry has the index of its time.
    fn line(begun: u64, until: u64, follows: &[&RestorableTimeline]) -> RestorableTimeline {
        let (index, member) = (Index(begun), NodeId(1));
        RestorableTimeline {
            line: Timeline { begun, member },
            follows: follows.iter().map(|it| it.line).collect(),
            first: CheckpointFolder { index, term: Term(1), revision: 1, time: begun, member },
            last: Index(until),
            until,
        }
    }

    #[test]
    fn a_living_cluster_does_not_hide_that_its_twin_is_no_longer_archived() {
        let stale = |lines: &[RestorableTimeline]| {
            staleness(&current(lines), 1000..1000, Duration::from_millis(100))
        };
        let old = line(0, 500, &[]);
        assert!(stale(std::slice::from_ref(&old)).is_some_and(|it| it.contains("500ms old")));
        assert_eq!(stale(&[old.clone(), line(600, 950, &[])]), None, "it was restored");
        assert_eq!(stale(&[old.clone(), line(490, 950, &[&old])]), None, "it is one cluster");
        for twins in [[old.clone(), line(300, 950, &[])], [line(0, 950, &[]), line(300, 500, &[])]]
        {
            assert!(stale(&twins).is_some_and(|it| it.contains("choose with --line")), "{twins:?}");
        }
        assert!(stale(&[line(0, 5000, &[])]).is_some_and(|it| it.contains("4s ahead")));
    }

    #[test]
    fn only_a_later_cluster_of_the_same_deployment_replaces_one() {
        let cluster = |names: &[&str], peer: &str, begun| {
            let names = names.iter().map(|name| ArchiveLabel::of_name(name));
            let labels = names.chain([ArchiveLabel::of_peer(peer), ArchiveLabel::of_url("s3://b")]);
            RestorableCluster {
                labels: labels.collect(),
                lines: vec![line(begun, begun + 500, &[])],
            }
        };
        for (old, new, is_replaced) in [
            (cluster(&["prod"], "a", 0), cluster(&["prod"], "b", 600), true),
            (cluster(&["prod"], "a", 0), cluster(&["prod"], "a", 400), false),
            (cluster(&["prod"], "a", 0), cluster(&["test"], "a", 600), false),
            (cluster(&[], "a", 0), cluster(&[], "a", 600), false),
        ] {
            assert_eq!(old.is_replaced_by(&new), is_replaced, "{old:?} {new:?}");
            assert!(!new.is_replaced_by(&old) && !old.is_replaced_by(&old));
        }
    }

    #[test]
    fn a_hole_is_a_time_that_no_line_holds() {
        let old = line(0, 500, &[]);
        assert_eq!(holes(&[old.clone(), line(600, 700, &[&old])]).len(), 1);
        let filled = RestorableTimeline { last: Index(600), ..old.clone() };
        assert_eq!(holes(&[filled.clone(), line(600, 700, &[&old])]).len(), 0);
        assert_eq!(
            holes(&[filled, line(600, 700, &[])]).len(),
            1,
            "its entries are another history"
        );
    }
}
