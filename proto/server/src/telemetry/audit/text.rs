//! Text of lines. Nothing in a client's text ends a line, or reaches a terminal as a command.

use keel_host::format_timestamp;
use keel_host::text::{is_hidden, push_json_escape};
use std::fmt::Write;
use std::time::Duration;

/// Appends a text, in quotes.
pub(super) fn quote(out: &mut String, text: &str) {
    out.push('"');
    escape(out, text, "\\\\");
    out.push('"');
}

/// Appends bytes that are mostly text, in quotes. A byte that is not UTF-8 becomes `\xff`, and a
/// backslash two of them, so different bytes never look the same.
pub(super) fn quote_bytes(out: &mut String, bytes: &[u8]) {
    out.push('"');
    // Without an early end, many bytes are looked at in one step.
    let are_plain = bytes.iter().fold(true, |all, byte| all & is_plain(*byte));
    match str::from_utf8(bytes) {
        Ok(text) if are_plain => out.push_str(text),
        _ => escape_bytes(out, bytes),
    }
    out.push('"');
}

fn escape_bytes(out: &mut String, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        escape(out, chunk.valid(), "\\\\\\\\");
        for byte in chunk.invalid() {
            // Writing into a string cannot fail.
            let _ = write!(out, "\\\\x{byte:02x}");
        }
    }
}

/// Appends a number without the machinery of `write!`, since each line has several.
pub(super) fn number(out: &mut String, number: impl itoa::Integer) {
    out.push_str(itoa::Buffer::new().format(number));
}

/// Appends the microseconds behind a time's whole seconds, as six digits.
pub(super) fn fraction(out: &mut String, time: Duration) {
    // The seventh digit keeps the leading zeros.
    out.push_str(&itoa::Buffer::new().format(1_000_000 + time.subsec_micros())[1..]);
}

/// Nearly all text is plain, so whole pieces of it are copied.
fn escape(out: &mut String, text: &str, backslash: &str) {
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|byte| !is_plain(byte)) {
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        let mut chars = special.chars();
        match chars.next() {
            Some('"') => out.push_str("\\\""),
            Some('\\') => out.push_str(backslash),
            Some(hidden) if is_hidden(hidden) => push_json_escape(out, hidden),
            other => out.extend(other),
        }
        rest = chars.as_str();
    }
    out.push_str(rest);
}

/// Whether a byte is a printable ASCII character that JSON takes as it is.
fn is_plain(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\'
}

/// Dates of lines. Formatting one takes as long as all the rest of a line, so that of a second is
/// kept.
#[derive(Debug, Default)]
pub(super) struct DateText {
    second: u64,
    /// Up to the point before the fraction; empty at first.
    text: String,
}

impl DateText {
    /// Appends a time since 1970, as etcd's log writes it.
    pub(super) fn write(&mut self, out: &mut String, time: Duration) {
        if self.text.is_empty() || self.second != time.as_secs() {
            self.second = time.as_secs();
            self.text = format_timestamp(Duration::from_secs(self.second));
            self.text.truncate(self.text.len() - "000000Z".len());
        }
        out.push_str(&self.text);
        fraction(out, time);
        out.push('Z');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_servers_log() {
        let (mut dates, mut written) = (DateText::default(), String::new());
        for (second, nanos) in [(0, 0), (1, 999_999_999), (1, 1_000), (951_782_399, 5)] {
            let time = Duration::new(second, nanos);
            written.clear();
            dates.write(&mut written, time);
            assert_eq!(written, format_timestamp(time));
        }
    }

    #[test]
    fn text_of_clients_stays_text() {
        let table: [(&[u8], &str, &str); 7] = [
            (b"/registry/pods/a", r#""/registry/pods/a""#, "/registry/pods/a"),
            (b"a\"}\n{\"", r#""a\"}\u000a{\"""#, "a\"}\n{\""),
            (b"\x1b[2J\x7f", r#""\u001b[2J\u007f""#, "\x1b[2J\x7f"),
            ("\u{9b}1m\u{202e}ü".as_bytes(), r#""\u009b1m\u202eü""#, "\u{9b}1m\u{202e}ü"),
            (b"a\xffb", r#""a\\xffb""#, r"a\xffb"),
            (br"a\xffb", r#""a\\\\xffb""#, r"a\\xffb"),
            (b"", r#""""#, ""),
        ];
        for (bytes, expected, read) in table {
            let mut out = String::new();
            quote_bytes(&mut out, bytes);
            assert_eq!(out, expected);
            assert_eq!(serde_json::from_str::<String>(&out).expect("it is JSON"), read);
        }
        let mut name = String::new();
        quote(&mut name, "DOMAIN\\ann\r");
        assert_eq!(name, r#""DOMAIN\\ann\u000d""#);
    }
}
