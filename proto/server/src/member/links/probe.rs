//! Measures the round-trip time to a peer with a small request every few seconds, like etcd's
//! prober.

use super::LinkContext;
use bytes::Bytes;
use http::Method;
use keel_host::http1::{Connection, full, read_response_body};
use keel_host::{Host, Time};
use std::io;
use std::time::Duration;

/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// The largest response, in bytes.
const ANSWER_MAX: usize = 4096;

/// Sends probes until the link is dropped.
pub(super) async fn probe<H: Host>(mut way: LinkContext<H>) {
    let mut kept = None;
    loop {
        way.time().sleep(PROBE_INTERVAL).await;
        if !matches!(way.time().within(PROBE_INTERVAL, once(&way, &mut kept)).await, Ok(Ok(()))) {
            kept = None;
            way.failed();
        }
    }
}

async fn once<H: Host>(way: &LinkContext<H>, kept: &mut Option<Connection>) -> io::Result<()> {
    let mut connection = match kept.take().filter(Connection::is_open) {
        Some(connection) => connection,
        None => {
            let url = way.url().ok_or(io::ErrorKind::NotFound)?;
            Connection::open(&way.host, &url).await?
        }
    };
    let headers = way.me.request_headers(way.peer);
    let asked = way.time().now();
    let response =
        connection.send(Method::GET, "/raft/probing", headers, full(Bytes::new())).await?;
    let well = response.status().is_success();
    read_response_body(response, ANSWER_MAX).await?;
    if well {
        way.metrics.round_trip(way.peer, way.time().now().since(asked).as_secs_f64());
    }
    *kept = Some(connection);
    Ok(())
}
