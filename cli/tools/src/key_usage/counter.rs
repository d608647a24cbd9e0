//! Counts what the prefixes on each level of the key space take up, and finds the keys that stand out.

use super::highest::Highest;
use super::old_versions::{OldVersions, OldVersionsByName};
use crate::key_levels::KeyLevels;
use clap::Args;
use std::collections::BTreeMap;
use std::ffi::OsString;

/// Which rows are shown.
#[derive(Debug, Args)]
pub struct UsageRows {
    /// Separator between the parts of a key
    #[arg(long, default_value = "/")]
    separator: OsString,
    /// Number of levels to show below the prefix; 0 means each key by itself
    #[arg(long, default_value_t = 3)]
    depth: u64,
    /// Maximum number of prefixes, the largest first; 0 means all
    #[arg(long, default_value_t = 20)]
    limit: u64,
    /// Maximum number of the largest keys, and of the most often changed ones
    #[arg(long, default_value_t = 10)]
    top: u64,
}

/// The totals of a group of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupTotals {
    pub(super) keys: u64,
    /// Bytes of the current keys and values.
    pub(super) living: u64,
    pub(super) old: OldVersions,
}

impl GroupTotals {
    /// Bytes of all versions.
    pub(super) fn bytes(&self) -> u64 {
        self.living + self.old.bytes
    }
}

/// What is shown of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyFigures {
    pub(super) bytes: u64,
    pub(super) versions: u64,
}

/// What was counted.
#[derive(Debug)]
pub struct KeyUsage {
    /// Whether the history was counted.
    pub(super) has_history: bool,
    pub(super) levels: KeyLevels,
    pub(super) total: GroupTotals,
    pub(super) prefixes: Highest<GroupTotals>,
    /// The largest keys, with their size and the number of puts since their creation.
    pub(super) largest: Highest<KeyFigures>,
    /// The keys with the most stored versions, and what their history takes up. Without a history, the
    /// keys with the most puts since their creation, and their size.
    pub(super) changed: Highest<KeyFigures>,
}

/// Takes the history first, in any order, and then the living keys, in ascending order. So only the
/// prefixes of the last key can get more keys, and memory does not grow with the number of keys.
#[derive(Debug)]
pub struct UsageCounter {
    levels: KeyLevels,
    old_by_prefix: OldVersionsByName,
    old_by_key: OldVersionsByName,
    /// The prefixes of the last key, the shortest first.
    open: Vec<(Vec<u8>, GroupTotals)>,
    usage: KeyUsage,
}

/// The most that the names of a history take up, in bytes: a few hundred thousand of them.
const ROOM: usize = 32 * 1024 * 1024;

impl UsageCounter {
    /// For the keys with a prefix.
    pub fn new(prefix: &[u8], rows: &UsageRows, has_history: bool) -> UsageCounter {
        let number = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let separator = rows.separator.as_encoded_bytes().to_vec();
        let levels = KeyLevels { from: prefix.len(), separator, depth: rows.depth };
        UsageCounter {
            levels: levels.clone(),
            old_by_prefix: OldVersionsByName::new(ROOM, |old| old.bytes),
            old_by_key: OldVersionsByName::new(ROOM, |old| old.count),
            open: Vec::new(),
            usage: KeyUsage {
                has_history,
                levels,
                total: GroupTotals::default(),
                prefixes: Highest::new(match rows.limit {
                    0 => usize::MAX,
                    limit => number(limit),
                }),
                largest: Highest::new(number(rows.top)),
                changed: Highest::new(number(rows.top)),
            },
        }
    }

    /// Counts a version that the next compaction removes.
    pub fn add_old(&mut self, key: &[u8], bytes: u64) {
        for end in self.levels.ends(key) {
            self.old_by_prefix.add(&key[..end], bytes);
        }
        self.old_by_key.add(key, bytes);
        self.usage.total.old.add(bytes);
    }

    /// Counts a living key; `version` is the number of puts since its creation.
    pub fn add_living(&mut self, key: &[u8], bytes: u64, version: i64) {
        self.open_prefixes(key);
        let open = self.open.iter_mut().map(|(_, totals)| totals);
        for totals in open.chain([&mut self.usage.total]) {
            totals.keys += 1;
            totals.living += bytes;
        }
        let figures = KeyFigures { bytes, versions: version.unsigned_abs() };
        self.usage.largest.add(bytes, key, figures);
        if self.usage.has_history {
            let old = self.old_by_key.take(key);
            self.usage.add_changed(key, KeyFigures { bytes: old.bytes, versions: old.count + 1 });
        } else {
            self.usage.add_changed(key, figures);
        }
    }

    /// Opens the prefixes of a key, after closing those that it lacks.
    fn open_prefixes(&mut self, key: &[u8]) {
        let is_deepest =
            self.open.len() as u64 == self.levels.depth && !self.levels.separator.is_empty();
        // As most keys do, it has the prefixes of the key before.
        if is_deepest && self.open.last().is_some_and(|(prefix, _)| key.starts_with(prefix)) {
            return;
        }
        let same = self.open.iter().zip(self.levels.ends(key));
        let same = same.take_while(|((prefix, _), end)| key[..*end] == prefix[..]).count();
        self.close(same);
        for end in self.levels.ends(key).skip(same) {
            self.open.push((key[..end].to_vec(), GroupTotals::default()));
        }
    }

    /// Closes the open prefixes but for the shortest.
    fn close(&mut self, stay: usize) {
        for (prefix, totals) in self.open.drain(stay..).rev() {
            let totals = GroupTotals { old: self.old_by_prefix.take(&prefix), ..totals };
            self.usage.prefixes.add(totals.bytes(), &prefix, totals);
        }
    }

    /// Ends the count. What is left of the history has no living keys.
    pub fn end(mut self) -> KeyUsage {
        self.close(0);
        for (prefix, old) in self.old_by_prefix.into_rest() {
            let totals = GroupTotals { old, ..GroupTotals::default() };
            self.usage.prefixes.add(totals.bytes(), &prefix, totals);
        }
        for (key, old) in self.old_by_key.into_rest() {
            self.usage.add_changed(&key, KeyFigures { bytes: old.bytes, versions: old.count });
        }
        self.usage
    }
}

impl KeyUsage {
    /// The bytes of all living keys and their values.
    pub fn living_bytes(&self) -> u64 {
        self.total.living
    }

    /// The prefixes, each with the number of those above it and followed by those below it. Of one parent the
    /// largest comes first. No prefix lacks its parent, which ranks higher.
    pub(super) fn tree(&self) -> Vec<(usize, &[u8], &GroupTotals)> {
        let ranks: BTreeMap<&[u8], usize> =
            self.prefixes.iter().enumerate().map(|(rank, (name, _))| (name, rank)).collect();
        let path = |name: &[u8]| -> Vec<usize> {
            self.levels.ends(name).filter_map(|end| ranks.get(&name[..end]).copied()).collect()
        };
        let mut rows: Vec<_> =
            self.prefixes.iter().map(|(name, totals)| (path(name), name, totals)).collect();
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        let rows = rows.into_iter();
        rows.map(|(path, name, totals)| (path.len().saturating_sub(1), name, totals)).collect()
    }

    fn add_changed(&mut self, key: &[u8], figures: KeyFigures) {
        // The first version is no change.
        if figures.versions > 1 {
            self.changed.add(figures.versions, key, figures);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The prefixes with the number of their keys, and a `'` for each old version.
    fn counted(prefix: &str, depth: u64, limit: u64) -> String {
        let mut keys = [
            "/r/pods/a/1",
            "/r/pods/a/2",
            "/r/pods/b/1",
            "/r/pods/b/1/x",
            "/r/nodes/1",
            "/r/v",
            "//",
            "z",
        ];
        keys.sort_unstable();
        let rows = UsageRows { separator: "/".into(), depth, limit, top: 0 };
        let mut counter = UsageCounter::new(prefix.as_bytes(), &rows, true);
        for key in ["/r/pods/b/1", "/r/gone/1", "z"] {
            if key.starts_with(prefix) {
                counter.add_old(key.as_bytes(), 0);
            }
        }
        for key in keys.iter().filter(|key| key.starts_with(prefix)) {
            counter.add_living(key.as_bytes(), 1, 1);
        }
        let usage = counter.end();
        let shown = |(prefix, totals): (&[u8], &GroupTotals)| {
            let old = "'".repeat(usize::try_from(totals.old.count).expect("they are few"));
            format!("{}={}{old} ", String::from_utf8_lossy(prefix), totals.keys)
        };
        usage.prefixes.iter().map(shown).collect::<String>() + &usage.total.keys.to_string()
    }

    #[test]
    fn a_prefix_stands_below_its_parent() {
        let rows = UsageRows { separator: "/".into(), depth: 3, limit: 0, top: 0 };
        let mut counter = UsageCounter::new(b"", &rows, false);
        for (key, bytes) in [("a/x/1", 1), ("a/y/1", 5), ("b/z/1", 4), ("c/1", 9)] {
            counter.add_living(key.as_bytes(), bytes, 1);
        }
        let usage = counter.end();
        let rows = usage.tree().into_iter();
        let rows = rows.map(|(depth, name, _)| format!("{depth} {}", name.escape_ascii()));
        assert_eq!(
            rows.collect::<Vec<_>>(),
            ["0 c/", "0 a/", "1 a/y/", "1 a/x/", "0 b/", "1 b/z/"]
        );
    }

    #[test]
    fn keys_count_for_each_of_their_prefixes() {
        for (prefix, depth, limit, expected) in [
            ("", 1, 9, "/r/=6'' //=1 8"),
            ("", 2, 9, "/r/=6'' /r/pods/=4' //=1 /r/nodes/=1 /r/gone/=0' 8"),
            ("", 3, 4, "/r/=6'' /r/pods/=4' /r/pods/a/=2 /r/pods/b/=2' 8"),
            ("/r/pods/", 1, 9, "/r/pods/a/=2 /r/pods/b/=2' 4"),
            ("/r/pods/b", 2, 1, "/r/pods/b/=2' 2"),
            ("/r/pods/b", 0, 0, "/r/pods/b/1=1' /r/pods/b/1/x=1 2"),
            ("z", 2, 9, "1"),
            ("none", 2, 9, "0"),
        ] {
            assert_eq!(counted(prefix, depth, limit), expected, "{prefix} {depth} {limit}");
        }
    }
}
