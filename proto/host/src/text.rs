//! Users' text: how editors save it, and which characters must be escaped before a person reads it.

use std::borrow::Cow;
use std::fmt::Write;
use thiserror::Error;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Whether a character is a letter, mark, number, punctuation, symbol or the ASCII space, as with Go's
/// `strconv.IsPrint`.
#[must_use]
pub fn is_printable(char: char) -> bool {
    if char.is_ascii() {
        return !char.is_ascii_control();
    }
    let group = char.general_category_group();
    !matches!(group, GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other)
}

/// Whether a character takes no room, commands a terminal, or changes the order or the lines of what is
/// shown: all that are not printable, but for spaces of other widths.
#[must_use]
pub fn is_hidden(char: char) -> bool {
    let is_line_break = char.is_control() || matches!(char, '\u{2028}' | '\u{2029}');
    is_line_break || !(char.is_whitespace() || is_printable(char))
}

/// Which end of a text has a blank or another character that cannot be seen: `"start"` or `"end"`. Editors and
/// clipboards add these, and in a password they lock its owner out.
#[must_use]
pub fn invisible_end(text: &str) -> Option<&'static str> {
    // Letters, marks and symbols to Unicode, but nothing is drawn for them.
    let is_filler = |char| {
        matches!(
            char,
            '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
                | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}'
                | '\u{e0100}'..='\u{e01ef}'
        )
    };
    let is_invisible = |char| char == ' ' || !is_printable(char) || is_filler(char);
    let start = text.starts_with(is_invisible).then_some("start");
    start.or(text.ends_with(is_invisible).then_some("end"))
}

/// Appends a character as an escape of JSON.
pub fn push_json_escape(out: &mut String, char: char) {
    for unit in char.encode_utf16(&mut [0; 2]) {
        // Writing into a string cannot fail.
        let _ = write!(out, "\\u{unit:04x}");
    }
}

/// One line of JSON, with the same meaning and without hidden characters.
#[must_use]
pub fn readable_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for char in json.chars() {
        if is_hidden(char) { push_json_escape(&mut out, char) } else { out.push(char) }
    }
    out
}

/// Decodes a file that a person has saved: it is UTF-8, unless a byte-order mark says otherwise.
#[must_use]
pub fn decode(file: &[u8]) -> Decoded<'_> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(file);
    Decoded { text, encoding: encoding.name(), has_errors }
}

/// The text of a file. It has no `Debug`, since the file may hold a secret.
pub struct Decoded<'a> {
    text: Cow<'a, str>,
    encoding: &'static str,
    has_errors: bool,
}

impl<'a> Decoded<'a> {
    /// The text, if each byte of the file is a part of it.
    ///
    /// # Errors
    ///
    /// The file has another encoding, or is no text.
    pub fn exact(self) -> Result<Cow<'a, str>, NotText> {
        if !self.has_errors {
            return Ok(self.text);
        }
        let valid = self.text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        Err(NotText { line: 1 + valid.matches('\n').count(), encoding: self.encoding })
    }

    /// The text with U+FFFD for invalid bytes. That suits only formats in which all but the comments is ASCII.
    #[must_use]
    pub fn lossy(self) -> Cow<'a, str> {
        self.text
    }
}

/// A file cannot be decoded. The message has nothing of its content.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("line {line} is not valid {encoding}: save the file as UTF-8")]
pub struct NotText {
    line: usize,
    encoding: &'static str,
}

/// Go's `%q` of bytes that are mostly text.
pub fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\x07' => out.push_str("\\a"),
                '\x08' => out.push_str("\\b"),
                '\x0b' => out.push_str("\\v"),
                '\x0c' => out.push_str("\\f"),
                c if c.is_ascii_control() => out.push_str(&format!("\\x{:02x}", u32::from(c))),
                c if is_printable(c) => out.push(c),
                ..='\u{ffff}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
                c => out.push_str(&format!("\\U{:08x}", u32::from(c))),
            }
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_quoted_as_go_quotes_them() {
        assert_eq!(quoted(b"a\"b\\\n\x00\xff"), "\"a\\\"b\\\\\\n\\x00\\xff\"");
        assert_eq!(quoted("gr\u{fc}n\u{9b}".as_bytes()), "\"gr\u{fc}n\\u009b\"");
        assert_eq!(quoted("\u{202e}\u{a0}\u{e0041}".as_bytes()), r#""\u202e\u00a0\U000e0041""#);
    }

    #[test]
    fn what_cannot_be_seen_is_hidden() {
        let hidden = "\0\n\x1b\x7f\u{85}\u{9b}\u{ad}\u{61c}\u{200b}\u{200e}\u{2028}\u{202e}\u{2066}\
                      \u{e000}\u{feff}\u{e0041}";
        assert!(hidden.chars().all(|char| is_hidden(char) && !is_printable(char)));
        assert!("a \\\"'ü\u{301}א鍵🔑".chars().all(|char| is_printable(char) && !is_hidden(char)));
        assert!("\u{a0}\u{3000}".chars().all(|char| !is_printable(char) && !is_hidden(char)));
    }

    #[test]
    fn only_the_ends_of_a_text_must_be_visible() {
        for char in " \t\u{a0}\u{200b}\u{200e}\u{3000}\u{3164}\u{fe0f}\u{feff}".chars() {
            let texts = [format!("{char}a"), format!("a{char}"), format!("a{char}b")];
            assert_eq!(texts.map(|it| invisible_end(&it)), [Some("start"), Some("end"), None]);
        }
        assert_eq!(["", "鍵🔑", "u\u{308}"].map(invisible_end), [None; 3]);
    }

    #[test]
    fn a_file_is_its_text_or_an_error_that_names_the_line() {
        let table: [(&[u8], Result<&str, &str>); 8] = [
            (b"", Ok("")),
            (b"f\xc3\xbcr\r\n", Ok("für\r\n")),
            (b"\xef\xbb\xbff\xc3\xbcr", Ok("für")),
            (b"\xff\xfef\0\xfc\0r\0", Ok("für")),
            (b"\xfe\xff\0f\0\xfc\0r", Ok("für")),
            (b"a\nf\xfcr", Err("line 2 is not valid UTF-8: save the file as UTF-8")),
            (b"\xff\xfea\0b", Err("line 1 is not valid UTF-16LE: save the file as UTF-8")),
            (b"\xfe\xff\xd8\0\0a", Err("line 1 is not valid UTF-16BE: save the file as UTF-8")),
        ];
        for (file, expected) in table {
            let text = decode(file).exact().map_err(|error| error.to_string());
            assert_eq!(text.as_deref().map_err(String::as_str), expected, "{file:?}");
        }
    }

    #[test]
    fn json_keeps_its_meaning() {
        assert_eq!(readable_json("\"ü\u{202e}\u{e0041}\""), r#""ü\u202e\udb40\udc41""#);
    }
}
