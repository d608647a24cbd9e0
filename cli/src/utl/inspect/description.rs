//! What is printed of a log entry.

use keel_host::text::readable_json;
use serde_json::Value;

/// A description: the entry's kind, the rest of the line, and the same as JSON.
pub(super) struct EntryDescription {
    pub(super) kind: &'static str,
    pub(super) text: String,
    pub(super) json: Value,
}

pub(super) fn described(
    kind: &'static str,
    text: impl Into<String>,
    json: Value,
) -> EntryDescription {
    // Names and URLs are the text of users, too.
    EntryDescription { kind, text: readable_json(&text.into()), json }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_neither_commands_the_terminal_nor_forges_a_line() {
        let text = described("user-add", "zoë\x1b[2J\nforged", Value::Null).text;
        assert_eq!(text, r"zoë\u001b[2J\u000aforged");
    }
}
