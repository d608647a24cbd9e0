//! What differs between two versions of a Kubernetes object.

use crate::kubernetes;
use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::{DiffOp, group_diff_ops};
use std::ops::Range;
use std::time::{Duration, Instant};

/// How long the shortest difference between two objects is searched; then a longer one is shown.
const LONGEST_SEARCH: Duration = Duration::from_millis(500);
/// The unchanged lines that are shown on each side of a change.
const CONTEXT_LINES: usize = 3;

/// The lines of YAML that differ between two values, with some around them; `None` if one of the values is
/// no Kubernetes object.
pub fn changed_lines(before: Option<&[u8]>, after: Option<&[u8]>) -> Option<String> {
    let yaml = |value: Option<&[u8]>| match value {
        Some(value) => Some(kubernetes::object(value)? + "\n"),
        None => Some(String::new()),
    };
    Some(unified_diff(&yaml(before)?, &yaml(after)?))
}

fn unified_diff(before: &str, after: &str) -> String {
    let [before, after] = [before, after].map(|text| text.lines().collect::<Vec<_>>());
    let mut out = String::new();
    for hunk in group_diff_ops(edits(&before, &after), CONTEXT_LINES) {
        let (old, new) =
            (hunk_range(&hunk, DiffOp::old_range), hunk_range(&hunk, DiffOp::new_range));
        out += &format!("@@ -{old} +{new} @@\n");
        for change in hunk.iter().flat_map(|edit| edit.iter_changes(&before, &after)) {
            out += &format!("{}{}\n", change.tag(), change.value());
        }
    }
    out.trim_end().to_owned()
}

/// Calls the algorithm directly: the library's functions that select one would compile all six.
fn edits(before: &[&str], after: &[&str]) -> Vec<DiffOp> {
    let mut edits = Compact::new(Replace::new(Capture::new()), before, after);
    let deadline = Some(Instant::now() + LONGEST_SEARCH);
    let Ok(()) =
        myers::diff_deadline(&mut edits, before, 0..before.len(), after, 0..after.len(), deadline);
    edits.into_inner().into_inner().into_ops()
}

/// One side of a hunk's header: its first line and its length.
fn hunk_range(hunk: &[DiffOp], side: fn(&DiffOp) -> Range<usize>) -> String {
    let start = side(&hunk[0]).start;
    match hunk.iter().map(|edit| side(edit).len()).sum() {
        0_usize => format!("{start},0"),
        1 => format!("{}", start + 1),
        len => format!("{},{len}", start + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hunks_are_in_the_unified_format() {
        let lines = |letters: &str| letters.chars().flat_map(|it| [it, '\n']).collect::<String>();
        for (before, after, expected) in [
            ("ab", "ab", ""),
            ("", "a", "@@ -0,0 +1 @@|+a"),
            ("ab", "", "@@ -1,2 +0,0 @@|-a|-b"),
            ("abcdefghi", "bcdefghx", "@@ -1,4 +1,3 @@|-a| b| c| d|@@ -6,4 +5,4 @@| f| g| h|-i|+x"),
        ] {
            assert_eq!(unified_diff(&lines(before), &lines(after)).replace('\n', "|"), expected);
        }
    }
}
