//! Texts that YAML reads as something else: truth values, null, numbers and times.

use jiff::civil::{Date, Time};

/// The words for truth values, null and special numbers.
const WORDS: &str = "y Y yes Yes YES true True TRUE on On ON n N no No NO false False FALSE off Off OFF \
                     ~ null Null NULL .nan .NaN .NAN .inf .Inf .INF +.inf +.Inf +.INF -.inf -.Inf -.INF";

/// Whether a plain text would be read as another type.
pub(super) fn is_other_type(text: &str) -> bool {
    if text.is_empty() || WORDS.split(' ').any(|word| word == text) {
        return true;
    }
    match text.as_bytes()[0] {
        b'.' => is_float(text),
        b'0'..=b'9' | b'+' | b'-' => {
            let plain = text.replace('_', "");
            is_int(&plain) || is_float(&plain) || is_sexagesimal(text) || is_time(text)
        }
        _ => false,
    }
}

/// Whether it is an integer of 64 bits.
fn is_int(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let (digits, radix) = match digits.get(..2) {
        Some("0x") => (&digits[2..], 16),
        Some("0o") => (&digits[2..], 8),
        Some("0b") => (&digits[2..], 2),
        _ => (&digits[..], 10),
    };
    let most = if text.starts_with(['+', '-']) { 1 << 63 } else { u64::MAX };
    // The library accepts one more sign.
    !digits.starts_with('+')
        && u64::from_str_radix(digits, radix).is_ok_and(|number| number <= most)
}

fn is_float(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte))
        && text.parse().is_ok_and(f64::is_finite)
}

/// Whether it is a number in base 60, such as `12:30`.
fn is_sexagesimal(text: &str) -> bool {
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let Some((first, rest)) = text.split_once(':') else { return false };
    let (rest, fraction) = rest.split_once('.').unwrap_or((rest, ""));
    first.starts_with(|c: char| c.is_ascii_digit())
        && is_digits(first)
        && is_digits(fraction)
        && rest
            .split(':')
            .all(|part| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']))
}

/// Whether it is a date such as `2024-1-31`, with or without a time.
fn is_time(text: &str) -> bool {
    let (date, time) = match text.find(['T', 't', ' ']) {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    };
    let mut parts = date.split('-');
    let year = parts.next().filter(|year| year.len() == 4).and_then(|year| year.parse().ok());
    let (month, day) = (parts.next().and_then(small), parts.next().and_then(small));
    let (Some(year), Some(month), Some(day), None) = (year, month, day, parts.next()) else {
        return false;
    };
    let has_zone = !text.contains(' ');
    Date::new(year, month, day).is_ok() && time.is_none_or(|time| is_clock(time, has_zone))
}

/// A number of one or two digits.
fn small(text: &str) -> Option<i8> {
    text.parse().ok().filter(|_| text.len() <= 2 && !text.starts_with('+'))
}

/// Whether it is a time of the day such as `3:04:05.9`, and behind it `Z` or `+01:00` if it has a zone.
fn is_clock(text: &str, has_zone: bool) -> bool {
    let text = match (has_zone, text.find(['Z', '+', '-'])) {
        (false, _) => text,
        (true, Some(at)) => {
            let (time, zone) = text.split_at(at);
            let is_offset = zone.len() == 6
                && zone[1..].split_once(':').is_some_and(|(hours, minutes)| {
                    small(hours).zip(small(minutes)).is_some_and(|(h, m)| h <= 24 && m <= 60)
                });
            if zone != "Z" && (zone.starts_with('Z') || !is_offset) {
                return false;
            }
            time
        }
        (true, None) => return false,
    };
    let (text, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut parts = text.split(':').map(small);
    let (Some(Some(hour)), Some(Some(minute)), Some(Some(second)), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    !fraction.is_empty()
        && fraction.bytes().all(|byte| byte.is_ascii_digit())
        && Time::new(hour, minute, second, 0).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_texts_stay_plain() {
        for text in
            "true Yes n ~ NULL .inf 0 -1 1_000 0777 0x1F 0b101 0o7 1.5 .5 1e3 -1.e-5 12:30 1:2:3.5 \
                     2024-01-31 2024-1-2T3:4:5Z 2024-01-02T03:04:05.123+01:00"
                .split(' ')
                .chain(["", "2024-01-02 03:04:05"])
        {
            assert!(is_other_type(text), "{text}");
        }
        for text in
            "truE yEs nil - + . 0x 0xg 1.2.3 1e999 0xffffffffffffffffffff 12:60 :30 1: 2024-02-30 \
                     2024-01-02T03:04:05 24-1-1 1Gi 100m a1 e3"
                .split(' ')
        {
            assert!(!is_other_type(text), "{text}");
        }
    }
}
