//! Go's text form of durations: `1h30m`, `300ms`, `1.5s`.

use std::time::Duration;

/// Units and their seconds. Go knows the first [`GO_UNITS`].
const UNITS: [(&str, f64); 10] = [
    ("ns", 1e-9),
    ("us", 1e-6),
    // The micro sign, and the Greek letter.
    ("\u{b5}s", 1e-6),
    ("\u{3bc}s", 1e-6),
    ("ms", 1e-3),
    ("s", 1.0),
    ("m", 60.0),
    ("h", 3600.0),
    ("d", 86_400.0),
    ("w", 604_800.0),
];
const GO_UNITS: usize = 8;

/// Parses a duration that is not negative.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    parse_in(text, &UNITS[..GO_UNITS])
}

/// The same with days and weeks, which Go lacks: `30d`, `1w12h`.
#[must_use]
pub fn parse_with_days(text: &str) -> Option<Duration> {
    parse_in(text, &UNITS)
}

fn parse_in(text: &str, units: &[(&str, f64)]) -> Option<Duration> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    if rest.is_empty() {
        return None;
    }
    let mut sum = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, behind) = rest.split_at(digits);
        let unit = behind.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(unit);
        let (_, seconds) = units.iter().find(|(name, _)| *name == unit)?;
        let number: f64 = number.parse().ok()?;
        sum = sum.checked_add(Duration::try_from_secs_f64(number * seconds).ok()?)?;
        rest = behind;
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_gos() {
        assert_eq!(parse("1h30m"), Some(Duration::from_secs(5400)));
        assert_eq!(parse("1.5s"), Some(Duration::from_millis(1500)));
        assert_eq!(parse("100ms"), Some(Duration::from_millis(100)));
        assert_eq!(parse("0"), Some(Duration::ZERO));
        for bad in ["", "5", "s", "1x", "-1s", "1h x", "30d"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(parse_with_days("30d"), parse("720h"));
        assert_eq!(parse_with_days("1w1d12h"), parse("204h"));
    }
}
