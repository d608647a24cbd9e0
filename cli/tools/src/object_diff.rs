//! What differs between two versions of a Kubernetes object.

use crate::kubernetes;
use similar::TextDiff;
use std::time::Duration;

/// How long the shortest difference between two objects is searched; then a longer one is shown.
const LONGEST_SEARCH: Duration = Duration::from_millis(500);

/// The lines of YAML that differ between two values, with some around them; `None` if one of the values is
/// no Kubernetes object.
pub fn changed_lines(before: Option<&[u8]>, after: Option<&[u8]>) -> Option<String> {
    let yaml = |value: Option<&[u8]>| match value {
        Some(value) => Some(kubernetes::object(value)? + "\n"),
        None => Some(String::new()),
    };
    let (before, after) = (yaml(before)?, yaml(after)?);
    let lines = TextDiff::configure().timeout(LONGEST_SEARCH).diff_lines(&before, &after);
    Some(lines.unified_diff().to_string().trim_end().to_owned())
}
