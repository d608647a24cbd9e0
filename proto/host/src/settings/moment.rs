//! Times and timelines of an archive, as operators write them.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};
use keel_core::archive::Timeline;

/// A time in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Millis(pub u64);

/// Parses a time as people and programs write it. Without a zone it is in that of this machine.
pub fn parse_time(text: &str) -> Result<Millis, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    let parsed = since_epoch(&text).or_else(|| before_now(&text)).or_else(|| on_calendar(&text));
    let parsed = parsed.ok_or(
        "write a time as 2026-12-24T18:30:00Z, \"2026-12-24 19:30 +0100\", \"10m ago\" or seconds \
         since 1970; without a zone it is local",
    )?;
    u64::try_from(parsed.as_millisecond())
        .map(Millis)
        .map_err(|_| String::from("the time is before 1970"))
}

/// Seconds or milliseconds since 1970. A number with other digits may be a date.
fn since_epoch(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.chars().chain(fraction.chars()).all(|c| c.is_ascii_digit()) {
        return None;
    }
    let millis = match (whole.len(), fraction) {
        (9 | 10, _) => format!("{whole}{fraction:0<3.3}"),
        (13, "") => whole.to_owned(),
        _ => return None,
    };
    Timestamp::from_millisecond(millis.parse().ok()?).ok()
}

/// `now`, `10m ago`, `2 days ago`.
fn before_now(text: &str) -> Option<Timestamp> {
    if text == "now" {
        return Some(Timestamp::now());
    }
    let span: Span = text.ends_with(" ago").then_some(text)?.parse().ok()?;
    let back = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Timestamp::now().checked_add(back).ok()
}

/// A date and time. Of the names of zones only UTC's count: others, such as CST, mean several.
fn on_calendar(text: &str) -> Option<Timestamp> {
    let words: Vec<&str> = text.split(' ').collect();
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    let zoned = match words[..] {
        // Go prints the zone's name behind its offset.
        [ref time @ .., offset, _] | [ref time @ .., offset] if is_offset(offset) => {
            time.join(" ") + offset
        }
        [ref time @ .., "utc" | "gmt" | "z"] => time.join(" ") + "z",
        _ => text.to_owned(),
    };
    if let Ok(time) = zoned.parse() {
        return Some(time);
    }
    let local: DateTime = text.parse().ok()?;
    TimeZone::system().to_ambiguous_timestamp(local).compatible().ok()
}

/// Parses the name of a line.
pub fn parse_timeline(text: &str) -> Result<Timeline, String> {
    Timeline::parse(&text.trim().to_ascii_lowercase())
        .ok_or_else(|| String::from("see `etcdutl archive status` for the timelines"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let utc = parse_time("2026-12-24T18:30:00Z");
        assert_eq!(utc, Ok(Millis(1_798_137_000_000)));
        for same in [
            "2026-12-24T19:30:00+01:00",
            " 2026-12-24 18:30:00Z\n",
            "2026-12-24 18:30 UTC",
            "2026-12-24  19:30:00 +0100",
            "2026-12-24 13:30:00.000 -0500 EST",
            "1798137000",
            "@1798137000.0004",
            "1798137000000",
        ] {
            assert_eq!(parse_time(same), utc, "{same}");
        }
        for local in ["2026-12-24T18:30", "2026-12-24 18:30:05", "2026-12-24"] {
            assert!(parse_time(local).is_ok(), "{local}");
        }
        for wrong in
            ["", "yesterday", "18:30", "1960-01-01T00:00:00Z", "10m", "2026-12-24 18:30 CST"]
        {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
        for (text, seconds) in [("10m ago", 600), ("1 Hour 30 min ago", 5400), ("now", 0)] {
            let Ok(Millis(time)) = parse_time(text) else { panic!("{text} is a time") };
            let ago = Timestamp::now().as_millisecond().unsigned_abs() - time;
            assert!((seconds..seconds + 30).contains(&(ago / 1000)), "{text}: {ago}");
        }
    }
}
