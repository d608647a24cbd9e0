//! Splits a line into words as etcd does: at blanks, except within quotes.

use keel_tools::exit::ExitError;
use std::ffi::OsString;

/// The words of a line. A quote within a word is part of it; a quote that is never closed is
/// skipped.
///
/// # Errors
///
/// The text between double quotes is no valid Go string.
pub(super) fn split(line: &str) -> Result<Vec<OsString>, ExitError> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let word = match first {
            '"' if closed(rest).is_some() => {
                Some(quoted(rest).ok_or_else(|| ExitError::input("invalid syntax"))?)
            }
            '"' => None,
            '\'' => rest[1..].split_once('\'').map(|(word, behind)| (word.into(), behind)),
            _ => {
                let (word, behind) =
                    rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
                Some((word.into(), behind))
            }
        };
        rest = match word {
            Some((word, behind)) => {
                words.push(argument(word)?);
                behind.trim_start()
            }
            None => rest[1..].trim_start(),
        };
    }
    Ok(words)
}

/// A word as an argument, which may hold any bytes.
#[cfg(unix)]
fn argument(word: Vec<u8>) -> Result<OsString, ExitError> {
    Ok(std::os::unix::ffi::OsStringExt::from_vec(word))
}

/// A word as an argument, which is text on Windows.
#[cfg(windows)]
fn argument(word: Vec<u8>) -> Result<OsString, ExitError> {
    let text = String::from_utf8(word).map(OsString::from);
    text.map_err(|_| ExitError::input("on Windows, words must be valid UTF-8"))
}

/// The offset of the closing quote of a string at the start of a text.
fn closed(text: &str) -> Option<usize> {
    let mut chars = text.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some(at),
            '\\' => drop(chars.next()?),
            _ => {}
        }
    }
    None
}

/// Parses a Go string in double quotes at the start of a text; returns it, and the rest of the
/// text.
pub(super) fn quoted(text: &str) -> Option<(Vec<u8>, &str)> {
    let inside = text.strip_prefix('"')?;
    let end = closed(text)?;
    let (mut rest, behind) = (&inside[..end - 1], &text[end + 1..]);
    let mut unquoted = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        unquoted.extend_from_slice(plain.as_bytes());
        rest = unescaped(escape, &mut unquoted)?;
    }
    unquoted.extend_from_slice(rest.as_bytes());
    Some((unquoted, behind))
}

/// Parses an escape sequence after its backslash; returns the rest of the text.
fn unescaped<'a>(text: &'a str, unquoted: &mut Vec<u8>) -> Option<&'a str> {
    let letter = text.chars().next()?;
    let number = |from: usize, digits: usize, radix: u32| {
        let digits = text.get(from..from + digits)?;
        let number = u32::from_str_radix(digits, radix).ok()?;
        digits.chars().all(|digit| digit.is_digit(radix)).then_some(number)
    };
    let (byte, length) = match letter {
        'a' => (7, 1),
        'b' => (8, 1),
        'f' => (12, 1),
        'n' => (b'\n', 1),
        'r' => (b'\r', 1),
        't' => (b'\t', 1),
        'v' => (11, 1),
        '\\' | '"' => (letter as u8, 1),
        'x' => (u8::try_from(number(1, 2, 16)?).ok()?, 3),
        '0'..='7' => (u8::try_from(number(0, 3, 8)?).ok()?, 3),
        'u' | 'U' => {
            let digits = if letter == 'u' { 4 } else { 8 };
            let character = char::from_u32(number(1, digits, 16)?)?;
            unquoted.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            return text.get(1 + digits..);
        }
        _ => return None,
    };
    unquoted.push(byte);
    text.get(length..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_words_together() {
        let words = |line| split(line).expect("words");
        assert_eq!(
            words(r#"put key1 "a \"b\" c" 'd  e' """#),
            ["put", "key1", "a \"b\" c", "d  e", ""]
        );
        assert_eq!(words(r#"a"b c' "d"e"#), ["a\"b", "c'", "d", "e"]);
        assert_eq!(words("'a\\nb' \"open c"), ["a\\nb", "open", "c"]);
        assert_eq!(words("\""), [""; 0]);
    }

    #[test]
    fn strings_are_read_as_go_reads_them() {
        let unquote = |text| quoted(text).map(|(unquoted, _)| unquoted);
        assert_eq!(
            unquote(r#""\x41\102\u00e9\U0001F600\t\\""#),
            Some("AB\u{e9}\u{1f600}\t\\".into())
        );
        assert_eq!(unquote(r#""\xff""#), Some(vec![0xff]));
        assert_eq!(quoted(r#""k") = "v""#), Some((b"k".to_vec(), r#") = "v""#)));
        for text in
            [r#""\q""#, r#""\x4""#, r#""\x+4""#, r#""\400""#, r#""\ud800""#, r#""open"#, "k"]
        {
            assert_eq!(unquote(text), None, "{text}");
        }
        assert_eq!(split(r#"put "\q" x"#).expect_err("a mistake").line, "invalid syntax");
    }
}
