//! Parses flag values as Go does, with its error messages.

use super::duration;
use crate::text::quoted;
use std::num::IntErrorKind;
use std::time::Duration;

/// Go's `strconv.ParseBool`.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(refusal("ParseBool", text, "invalid syntax")),
    }
}

/// Go's `strconv.ParseInt` with base 0: a prefix selects the base.
pub fn integer(text: &str) -> Result<i64, String> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let why = |why| refusal("ParseInt", text, why);
    let value = number(digits).map_err(why)?;
    i64::try_from(sign * value).map_err(|_| why("value out of range"))
}

/// Go's `strconv.ParseInt` with a given base.
pub fn integer_in(text: &str, radix: u32) -> Result<i64, String> {
    i64::from_str_radix(text, radix).map_err(|error| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => {
            refusal("ParseInt", text, "value out of range")
        }
        _ => refusal("ParseInt", text, "invalid syntax"),
    })
}

/// Go's `strconv.ParseUint` with base 0.
pub fn unsigned(text: &str) -> Result<u64, String> {
    let why = |why| refusal("ParseUint", text, why);
    let value = number(text).map_err(why)?;
    u64::try_from(value).map_err(|_| why("value out of range"))
}

fn refusal(function: &str, text: &str, why: &str) -> String {
    format!("strconv.{function}: parsing {}: {why}", quoted(text.as_bytes()))
}

/// Digits in any base (`10`, `0x1f`, `0o17`, `017`, `0b11`), with underscores between them.
fn number(digits: &str) -> Result<i128, &'static str> {
    if digits.starts_with('_') || digits.ends_with('_') || digits.contains("__") {
        return Err("invalid syntax");
    }
    let lower = digits.to_ascii_lowercase().replace('_', "");
    let (radix, digits) = match lower.get(..2) {
        Some("0x") => (16, &lower[2..]),
        Some("0o") => (8, &lower[2..]),
        Some("0b") => (2, &lower[2..]),
        Some(octal) if octal.starts_with('0') => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(radix)) {
        return Err("invalid syntax");
    }
    // A number that exceeds i128 exceeds every type used here.
    i128::from_str_radix(digits, radix).map_err(|_| "value out of range")
}

/// What [`duration()`] makes of a negative duration.
pub const NEGATIVE: Duration = Duration::from_nanos(1);

/// Go's `time.ParseDuration`. A negative duration becomes the shortest positive one, which is over
/// at once: zero can mean forever.
pub fn duration(text: &str) -> Result<Duration, String> {
    let below_zero = text.strip_prefix('-').filter(|rest| !rest.starts_with('+'));
    let span = duration::parse(below_zero.unwrap_or(text)).map(|span| match below_zero {
        Some(_) if !span.is_zero() => NEGATIVE,
        _ => span,
    });
    span.ok_or_else(|| match text.parse::<f64>() {
        Ok(_) => format!("time: missing unit in duration {text:?}"),
        Err(_) => format!("time: invalid duration {text:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_with_their_sign() {
        assert_eq!(duration("-0"), Ok(Duration::ZERO));
        assert_eq!(duration("-1h"), Ok(Duration::from_nanos(1)));
        assert_eq!(duration("--1h"), Err(String::from("time: invalid duration \"--1h\"")));
    }

    #[test]
    fn numbers_are_read_in_their_base() {
        let read = ["10", "-0x1f", "017", "0b11", "1_000", "-9223372036854775808"].map(integer);
        assert_eq!(read.map(Result::ok), [10, -31, 15, 3, 1000, i64::MIN].map(Some));
        assert!(["_1", "1_", "1__0"].map(integer).iter().all(Result::is_err));
        let error = |text| integer(text).expect_err("no number");
        assert_eq!(error("x"), "strconv.ParseInt: parsing \"x\": invalid syntax");
        assert_eq!(error("-"), "strconv.ParseInt: parsing \"-\": invalid syntax");
        assert!(error("9223372036854775808").ends_with("value out of range"));
        assert!(error(&"9".repeat(60)).ends_with("value out of range"));
        assert!(unsigned("-1").expect_err("negative").ends_with("invalid syntax"));
    }
}
