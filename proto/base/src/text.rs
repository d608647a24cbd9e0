//! Users' text: how editors save it, and which characters must be escaped before a person reads it.

use std::borrow::Cow;
use std::fmt::Write;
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
#[doc(hidden)]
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

/// A text file without what programs on Windows add: a byte-order mark, or two bytes for each letter.
#[doc(hidden)]
#[must_use]
pub fn without_marks(text: &[u8]) -> Cow<'_, [u8]> {
    let narrow = |text: &[u8], letter: fn([u8; 2]) -> u16| {
        let letters = text.as_chunks().0.iter().copied().map(letter);
        let text: String = char::decode_utf16(letters).filter_map(Result::ok).collect();
        Cow::Owned(text.into_bytes())
    };
    match text {
        [0xef, 0xbb, 0xbf, text @ ..] => Cow::Borrowed(text),
        [0xff, 0xfe, text @ ..] => narrow(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => narrow(text, u16::from_be_bytes),
        _ => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn json_keeps_its_meaning() {
        assert_eq!(readable_json("\"ü\u{202e}\u{e0041}\""), r#""ü\u202e\udb40\udc41""#);
    }
}
