//! Measures the round-trip time to a peer and the difference of the clocks with a small request
//! every few seconds, like etcd's prober. Logs why a peer cannot be reached.

use super::LinkContext;
use bytes::Bytes;
use http::Method;
use keel_core::Instant;

use keel_host::http1::{Connection, full, read_response_body};
use keel_host::logger::go_duration;
use keel_host::tls::go_error_text;
use keel_host::{Host, Time, parse_timestamp};
use serde_json::Value;
use std::io;
use std::time::Duration;

const PATH: &str = "/raft/probing";
/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// The largest response, in bytes.
const ANSWER_MAX: usize = 4096;
/// The largest difference of two clocks without a warning, as in etcd.
const DRIFT_MAX: Duration = Duration::from_secs(1);
/// The shortest time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The result of a probe.
struct Measurement {
    round_trip: Duration,
    drift: Duration,
}

/// Sends probes until the link is dropped.
pub(super) async fn probe<H: Host>(mut way: LinkContext<H>) {
    let mut kept = None;
    let (mut next_failure_warning, mut next_drift_warning) = (Instant(0), Instant(0));
    loop {
        way.time().sleep(PROBE_INTERVAL).await;
        let probed = way.time().within(PROBE_INTERVAL, once(&way, &mut kept)).await;
        match probed.unwrap_or_else(|over| Err(over.into())) {
            Ok(None) => {}
            Ok(Some(Measurement { round_trip, drift })) => {
                way.metrics.round_trip(way.peer, round_trip.as_secs_f64());
                if drift > DRIFT_MAX && is_due(&mut next_drift_warning, way.time().now()) {
                    let drift = ("clock-drift", go_duration(drift).into());
                    warn(&way, "prober found high clock drift", drift, round_trip);
                }
            }
            Err(error) => {
                if is_due(&mut next_failure_warning, way.time().now()) {
                    let (url, why) = (way.url().unwrap_or_default(), go_error_text(&error));
                    let error = ("error", format!("Get \"{url}{PATH}\": {why}").into());
                    warn(&way, "prober detected unhealthy status", error, Duration::ZERO);
                }
                kept = None;
                way.failed();
            }
        }
    }
}

/// Whether a warning is due. If so, the next one is put off.
fn is_due(next: &mut Instant, now: Instant) -> bool {
    let is_due = now >= *next;
    if is_due {
        *next = now.after(WARNING_INTERVAL);
    }
    is_due
}

fn warn<H>(way: &LinkContext<H>, message: &str, finding: (&str, Value), round_trip: Duration) {
    let fields = [
        ("round-tripper-name", "ROUND_TRIPPER_RAFT_MESSAGE".into()),
        ("remote-peer-id", way.peer.to_string().into()),
        finding,
        ("rtt", go_duration(round_trip).into()),
    ];
    way.logger.warn(message, &fields);
}

/// Sends one probe; `None` if the peer refuses it.
async fn once<H: Host>(
    way: &LinkContext<H>,
    kept: &mut Option<Connection>,
) -> io::Result<Option<Measurement>> {
    let mut connection = match kept.take().filter(Connection::is_open) {
        Some(connection) => connection,
        None => {
            let url = way.url().ok_or(io::ErrorKind::NotFound)?;
            Connection::open(&way.host, &url).await?
        }
    };
    let headers = way.me.request_headers(way.peer);
    let (asked, date) = (way.time().now(), way.time().unix());
    let response = connection.send(Method::GET, PATH, headers, full(Bytes::new())).await?;
    let well = response.status().is_success();
    let body = read_response_body(response, ANSWER_MAX).await?;
    *kept = Some(connection);
    let round_trip = way.time().now().since(asked);
    let drift = drift(&body, date, round_trip).unwrap_or_default();
    Ok(well.then_some(Measurement { round_trip, drift }))
}

/// How far a peer's clock is ahead or behind at least. The peer has read it at some moment of the
/// round trip that began at `asked`, so a slow response is never taken for a wrong clock.
fn drift(response: &[u8], asked: Duration, round_trip: Duration) -> Option<Duration> {
    let response: Value = serde_json::from_slice(response).ok()?;
    let theirs = parse_timestamp(response.get("Now")?.as_str()?)?;
    Some(theirs.abs_diff(theirs.clamp(asked, asked + round_trip)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_round_trip_cannot_explain_is_drift() {
        let seconds = |now: &str| {
            let response = format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n");
            let drift = drift(response.as_bytes(), Duration::from_secs(60), Duration::from_secs(3));
            drift.map(|drift| drift.as_secs())
        };
        assert_eq!(seconds("1970-01-01T00:00:50Z"), Some(10));
        assert_eq!(seconds("1970-01-01T00:01:02.5Z"), Some(0));
        assert_eq!(seconds("1970-01-01T02:01:10.000000001+02:00"), Some(7), "etcd names its zone");
        assert_eq!(seconds("soon"), None);
    }
}
