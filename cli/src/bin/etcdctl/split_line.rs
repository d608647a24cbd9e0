//! Splits a line into words as etcd does: at the blanks of ASCII, except within quotes.

use keel_tools::exit::ExitError;
use std::ffi::OsString;

/// The words of a line. A quote within a word is part of it; a quote that is never closed is
/// skipped.
///
/// # Errors
///
/// The text between double quotes is no valid Go string.
pub(super) fn split(line: &[u8]) -> Result<Vec<OsString>, ExitError> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.first() {
        let length = match first {
            b'"' => closed(rest).map(|at| at + 1),
            b'\'' => rest[1..].iter().position(|byte| *byte == b'\'').map(|at| at + 2),
            _ => rest.iter().position(u8::is_ascii_whitespace).or(Some(rest.len())),
        };
        if let Some(length) = length {
            words.push(argument(without_quotes(&rest[..length])?)?);
        }
        rest = rest[length.unwrap_or(1)..].trim_ascii_start();
    }
    Ok(words)
}

fn without_quotes(word: &[u8]) -> Result<Vec<u8>, ExitError> {
    match word {
        [b'\'', inside @ .., b'\''] => Ok(inside.to_vec()),
        [b'"', ..] => {
            let string = quoted(as_text(word)?).map(|(string, _)| string);
            string.ok_or_else(|| ExitError::input("invalid syntax"))
        }
        _ => Ok(word.to_vec()),
    }
}

/// Bytes in which strings are scanned. etcd's tool replaces each byte that is not UTF-8, and so names another key.
pub(super) fn as_text(bytes: &[u8]) -> Result<&str, ExitError> {
    let why =
        r"a byte in double quotes or in a compare is not UTF-8: write it as an escape like \xe9";
    str::from_utf8(bytes).map_err(|_| ExitError::input(why))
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
fn closed(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Parses a Go string in double quotes or backquotes at the start of a text; returns it, and the
/// rest of the text.
pub(super) fn quoted(text: &str) -> Option<(Vec<u8>, &str)> {
    if let Some(raw) = text.strip_prefix('`') {
        return raw.split_once('`').map(|(string, behind)| (string.into(), behind));
    }
    let inside = text.strip_prefix('"')?;
    let end = closed(text.as_bytes())?;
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
