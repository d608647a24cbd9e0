//! Announces the expiry of certificates. Open connections outlive it, so it would show only at a restart.

use crate::Metrics;
use keel_host::tls::Credentials;
use keel_host::{Logger, Time, timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Less than the 30 days at which cert-manager renews by default.
const WARNING_DAYS: i64 = 21;
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// Keeps the gauge current, and warns once a day. Returns if there are no certificates.
pub(in crate::member) async fn monitor(
    time: impl Time,
    tls: Credentials,
    metrics: Metrics,
    logger: Logger,
) {
    let mut warned = BTreeMap::new();
    while let expiries @ [_, ..] = &tls.expiries()[..] {
        for (path, end) in expiries {
            let file = path.display().to_string();
            metrics.certificate_expires(&file, *end);
            if let Some((days, message)) = warning(time.unix(), *end)
                && warned.insert(file.clone(), days) != Some(days)
            {
                let not_after = timestamp(*end).to_string();
                logger.warn(message, &[("file", file.into()), ("not-after", not_after.into())]);
            }
        }
        time.sleep(CHECK_INTERVAL).await;
    }
}

/// The whole days that are left, and what to say, if the end is near or past.
fn warning(now: Duration, end: Duration) -> Option<(i64, &'static str)> {
    let days = (end.as_secs().cast_signed() - now.as_secs().cast_signed()).div_euclid(DAY_SECONDS);
    let message = match days {
        ..0 => "a certificate has expired; replace its file, which needs no restart",
        0..WARNING_DAYS => "a certificate expires soon; replace its file, which needs no restart",
        WARNING_DAYS.. => return None,
    };
    Some((days, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_three_weeks_ahead_and_change_at_the_expiry() {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        let at = |hour| {
            warning(hours(hour), hours(21 * 24)).map(|(days, text)| (days, text.contains("soon")))
        };
        let expected = [None, Some((20, true)), Some((0, true)), Some((-1, false))];
        assert_eq!([0, 1, 21 * 24, 21 * 24 + 1].map(at), expected);
    }
}
