//! How a text is written: plain if it can only be read as this text, else in quotes or as a block.

mod other_types;

use keel_host::text::is_hidden;
use other_types::is_other_type;
use serde_json::Value;

/// A line is folded at the first space behind this column.
const WIDTH: usize = 80;

/// The form of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    Plain,
    Single,
    Double,
    Literal,
}

impl Style {
    fn of(text: &str, is_key: bool) -> Style {
        if text.contains(is_special) || text.contains(" \n") {
            return Style::Double;
        }
        if text.contains('\n') {
            let is_literal = !is_key && !text.ends_with(' ');
            return if is_literal { Style::Literal } else { Style::Double };
        }
        if is_other_type(text) {
            return Style::Double;
        }
        let marks = |c: char| "#,[]{}&*!|>'\"%@`".contains(c);
        let is_marked = text.starts_with(marks)
            || ["?", ":", "-"].iter().any(|mark| {
                text.strip_prefix(mark).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
            })
            || ["---", "..."].iter().any(|mark| text.starts_with(mark))
            || [": ", " #"].iter().any(|mark| text.contains(mark));
        if is_marked || text.starts_with(' ') || text.ends_with([' ', ':']) {
            return Style::Single;
        }
        Style::Plain
    }
}

/// Whether a character is written as an escape.
fn is_special(c: char) -> bool {
    is_hidden(c) && c != '\n' || c >= '\u{fffe}'
}

/// Writes a key and its colon. A mark precedes a long one, and one with several lines. Returns whether
/// there is none.
pub(super) fn push_key(out: &mut String, key: &str, indent: usize) -> bool {
    let is_simple = key.len() <= 128 && !key.contains('\n');
    if !is_simple {
        out.push_str("? ");
    }
    push_text(out, key, indent + 2, is_simple);
    if !is_simple {
        let end = if out.ends_with('\n') { "" } else { "\n" };
        out.push_str(end);
        out.extend(std::iter::repeat_n(' ', indent));
    }
    out.push(':');
    is_simple
}

/// Writes a value and ends the line. Its further lines are behind `indent` spaces.
pub(super) fn push_scalar(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::String(text) => push_text(out, text, indent, false),
        Value::Number(number) if number.is_f64() => {
            out.push_str(&float(number.as_f64().unwrap_or_default()));
        }
        other => out.push_str(&other.to_string()),
    }
    if !out.ends_with('\n') {
        out.push('\n');
    }
}

fn push_text(out: &mut String, text: &str, indent: usize, is_key: bool) {
    match Style::of(text, is_key) {
        Style::Plain => push_folded(out, text, indent, is_key, |out, c| out.push(c)),
        Style::Single => {
            out.push('\'');
            push_folded(out, text, indent, is_key, |out, c| {
                out.extend(std::iter::repeat_n(c, if c == '\'' { 2 } else { 1 }));
            });
            out.push('\'');
        }
        Style::Double => {
            out.push('"');
            push_double(out, text, indent, is_key);
            out.push('"');
        }
        Style::Literal => push_literal(out, text, indent),
    }
}

/// The column behind the last character.
fn column(out: &str) -> usize {
    out[out.rfind('\n').map_or(0, |at| at + 1)..].chars().count()
}

fn push_break(out: &mut String, indent: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n(' ', indent));
}

/// Writes a text, and breaks the line at single spaces.
fn push_folded(
    out: &mut String,
    text: &str,
    indent: usize,
    is_key: bool,
    push: impl Fn(&mut String, char),
) {
    let mut column = column(out);
    let mut before = None;
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let is_single = c == ' ' && before.is_some_and(|c| c != ' ');
        if is_single && !is_key && column > WIDTH && rest.peek().is_some_and(|next| *next != ' ') {
            push_break(out, indent);
            column = indent;
        } else {
            push(out, c);
            column += if c == '\'' { 2 } else { 1 };
        }
        before = Some(c);
    }
}

fn push_double(out: &mut String, text: &str, indent: usize, is_key: bool) {
    let mut before = None;
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let is_first_space = c == ' ' && before.is_some_and(|c| c != ' ');
        match rest.peek() {
            Some(next) if is_first_space && !is_key && column(out) > WIDTH => {
                push_break(out, indent);
                if *next == ' ' {
                    out.push('\\');
                }
            }
            _ => push_escaped(out, c),
        }
        before = Some(c);
    }
}

fn push_escaped(out: &mut String, c: char) {
    let name = match c {
        '\0' => '0',
        '\x07' => 'a',
        '\x08' => 'b',
        '\t' => 't',
        '\n' => 'n',
        '\x0b' => 'v',
        '\x0c' => 'f',
        '\r' => 'r',
        '\x1b' => 'e',
        '"' | '\\' => c,
        '\u{85}' => 'N',
        '\u{2028}' => 'L',
        '\u{2029}' => 'P',
        _ if is_special(c) => {
            let code = u32::from(c);
            out.push_str(&match code {
                0..=0xff => format!("\\x{code:02X}"),
                0x100..=0xffff => format!("\\u{code:04X}"),
                _ => format!("\\U{code:08X}"),
            });
            return;
        }
        _ => return out.push(c),
    };
    out.extend(['\\', name]);
}

/// Writes lines as they are. Marks say whether the first one begins with a space, and how the last ends.
fn push_literal(out: &mut String, text: &str, indent: usize) {
    out.push('|');
    if text.starts_with([' ', '\n']) {
        out.push('2');
    }
    if !text.ends_with('\n') {
        out.push('-');
    } else if text == "\n" || text.ends_with("\n\n") {
        out.push('+');
    }
    for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
        match line {
            "" => out.push('\n'),
            line => {
                push_break(out, indent);
                out.push_str(line);
            }
        }
    }
    out.push('\n');
}

/// A number as Go writes it: `2.5`, `1e-07`. A whole one has all its digits if it fits into 64 bits.
fn float(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < 2_f64.powi(64) {
        return format!("{number:.0}");
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    match exponent.parse().unwrap_or(0) {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}
