//! Dates as etcd's log writes them.

use http::HeaderValue;
use jiff::fmt::rfc2822::DateTimePrinter;
use jiff::{SignedDuration, Timestamp};
use std::time::Duration;

/// The date of a time since 1970; the last one that can be written if it is too far away.
#[must_use]
pub fn timestamp(unix: Duration) -> Timestamp {
    let since = SignedDuration::try_from(unix).unwrap_or(SignedDuration::MAX);
    Timestamp::from_duration(since).unwrap_or(Timestamp::MAX)
}

/// Formats the time since 1970 as etcd's log does: in UTC, with microseconds.
#[must_use]
pub fn format_timestamp(unix: Duration) -> String {
    format!("{:.6}", timestamp(unix))
}

/// The time since 1970 of a date in the format of RFC 3339; `None` for other text and earlier dates.
#[must_use]
pub fn parse_timestamp(text: &str) -> Option<Duration> {
    text.parse::<Timestamp>().ok()?.as_duration().try_into().ok()
}

/// The date of a time since 1970 as HTTP's headers write it; `None` if it is too far away.
pub fn http_date(unix: Duration) -> Option<HeaderValue> {
    let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&timestamp(unix)).ok()?;
    HeaderValue::try_from(date).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_written_as_etcd_writes_them() {
        let table = [
            (0, 0, "1970-01-01T00:00:00.000000Z"),
            (951_782_399, 999_999, "2000-02-28T23:59:59.999999Z"),
            (951_782_400, 1, "2000-02-29T00:00:00.000001Z"),
            (951_868_800, 0, "2000-03-01T00:00:00.000000Z"),
            (1_704_067_199, 0, "2023-12-31T23:59:59.000000Z"),
            (1_787_238_795, 123_456, "2026-08-20T15:13:15.123456Z"),
            (4_107_542_400, 0, "2100-03-01T00:00:00.000000Z"),
        ];
        for (seconds, micros, expected) in table {
            // Digits behind the microseconds are cut.
            assert_eq!(format_timestamp(Duration::new(seconds, micros * 1000 + 999)), expected);
        }
        assert!(format_timestamp(Duration::MAX).starts_with("9999-12-"));
    }
}
