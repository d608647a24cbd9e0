//! The log that a tool for files writes to standard error, reduced to what is compared.

use super::masks::folded;

/// The part of standard error that is compared, line by line.
pub(super) fn compared(stderr: &str) -> Vec<String> {
    let mut shown: Vec<String> = Vec::new();
    let stderr = folded(stderr);
    let mut lines = stderr.lines().peekable();
    while let Some(line) = lines.next() {
        // The location of a logger: a function, and its position after a tab.
        let is_place = |line: &str| line.starts_with('\t');
        if is_place(line) || lines.peek().is_some_and(|next| is_place(next)) {
            continue;
        }
        let part = match logged(line) {
            Some(part) => part,
            None => Some(line.to_owned()),
        };
        // etcd prints some errors twice, before and after its help.
        if let Some(part) = part.filter(|part| !shown.contains(part)) {
            shown.push(part);
        }
    }
    shown
}

/// Lines that only one of the tools prints, or that differ.
const OWN: [&str; 5] = [
    "Trimming",
    "resolved URL",
    "the snapshot is damaged",
    "retrying WAL",
    "the database may be stale",
];

/// The fields that are compared.
const FIELDS: [&str; 9] = [
    "path",
    "data-dir",
    "storage-version",
    "new-storage-version",
    "error",
    "target-storage-version",
    "cluster-id",
    "added-peer-id",
    "added-peer-peer-urls",
];

/// The part of a log line that is compared, if there is one: level, message and some fields, but no
/// times and locations. `None` if this is no log line.
fn logged(line: &str) -> Option<Option<String>> {
    let mut columns = line.split('\t').peekable();
    let time = columns.next()?;
    if !(time.starts_with("20") && time.ends_with('Z')) {
        return None;
    }
    let level = columns.next()?;
    // The name of a logger contains no line number.
    if columns.next_if(|column| !column.contains(':')).is_some() {
        return Some(None);
    }
    let message = columns.nth(1)?;
    if OWN.iter().any(|own| message.starts_with(own)) {
        return Some(None);
    }
    let fields = columns.next().unwrap_or("{}");
    let fields: serde_json::Value = serde_json::from_str(fields).expect("fields are JSON");
    let part: Vec<String> =
        FIELDS.iter().filter_map(|name| Some(format!(" {name}={}", fields.get(name)?))).collect();
    Some(Some(format!("{level} {message}{}", part.concat())))
}
