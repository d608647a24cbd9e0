//! The row `soak`: many clients that come and go for a long time, while the server's memory must
//! not grow.

use super::rows::{Figure, put_request};
use keel_load::http2::{Conn, ConnectionEvent};
use keel_load::process::{Server, Usage};
use keel_load::rpc::Rpc;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::io;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Number of clients, each with a connection, a watch and a lease.
const CLIENTS: u32 = 1000;
/// Delay between two turns of a client.
const PAUSE: Duration = Duration::from_secs(5);
/// Turns of a client before it drops its connection and starts anew.
const TURNS: usize = 12;
/// TTL of a client's lease in seconds: a client does not revoke it when it leaves.
const TTL: i64 = 30;
/// The shortest run, in seconds: ten measurements, of which the third and the last are compared.
pub(crate) const SECONDS_MIN: u64 = 120;
/// Interval between two measurements.
const LOOK: Duration = Duration::from_secs(10);

/// Runs the clients, and prints the server's resource usage at an interval.
pub(crate) async fn run(server: &Server, span: Duration) -> io::Result<Vec<Figure>> {
    let until = Instant::now() + span;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        // Their turns are spread over the interval.
        let first = PAUSE * number / CLIENTS;
        let addr = server.addr.clone();
        clients.spawn_local(async move {
            tokio::time::sleep(first).await;
            while Instant::now() < until {
                life(&addr, number, until).await?;
            }
            Ok::<_, io::Error>(())
        });
    }
    let mut looks = Vec::new();
    while Instant::now() < until {
        tokio::select! {
            biased;
            Some(end) = clients.join_next() => end.map_err(io::Error::other)??,
            () = tokio::time::sleep(LOOK) => looks.push(look(server, looks.len())?),
        }
    }
    while let Some(end) = clients.join_next().await {
        end.map_err(io::Error::other)??;
    }
    figures(&looks)
        .ok_or_else(|| io::Error::other("too few measurements in the time of the row soak"))
}

fn look(server: &Server, nth: usize) -> io::Result<Usage> {
    let usage = server.usage()?;
    let seconds = LOOK.as_secs() as usize * (nth + 1);
    let Usage { cpu, resident, anonymous, descriptors } = usage;
    let (resident, anonymous) = (resident >> 10, anonymous >> 10);
    eprintln!(
        "{seconds} s: {anonymous} KiB anonymous, {resident} KiB resident, \
         {descriptors} descriptors, {cpu:.1} CPU-s"
    );
    Ok(usage)
}

/// Compares the third tenth of the measurements with the last one: before that, buffers and caches
/// fill.
fn figures(looks: &[Usage]) -> Option<Vec<Figure>> {
    let tenth = looks.len() / 10;
    let mean = |looks: &[Usage], of: fn(&Usage) -> f64| {
        looks.iter().map(of).sum::<f64>() / looks.len() as f64
    };
    let early = looks.get(2 * tenth..3 * tenth).filter(|looks| !looks.is_empty())?;
    let late = &looks[looks.len() - tenth..];
    let anonymous = |look: &Usage| look.anonymous as f64 / 1e6;
    let descriptors = |look: &Usage| look.descriptors as f64;
    let figure = |name, value| Figure { name, value, more_is_better: false };
    Some(vec![
        figure("anonymous MB early", mean(early, anonymous)),
        figure("anonymous MB late", mean(late, anonymous)),
        figure("descriptors early", mean(early, descriptors)),
        figure("descriptors late", mean(late, descriptors)),
    ])
}

/// One connection of a client. In each turn it puts a key, renews its lease, and waits for both
/// responses and for the event of its put.
async fn life(addr: &str, number: u32, until: Instant) -> io::Result<()> {
    let mut conn = Conn::connect(addr).await?;
    let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 }.encode_to_vec();
    conn.call(&pb::LeaseGrantRequest::method(), &grant);
    let granted = message(&mut conn).await?.1;
    let lease = pb::LeaseGrantResponse::decode(granted).map_err(io::Error::other)?.id;
    let key = format!("/soak/{number:04}");
    let watch = pb::WatchCreateRequest { key: key.clone().into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(watch));
    let watching = conn.open(&pb::WatchRequest::method());
    conn.send(watching, &pb::WatchRequest { request_union }.encode_to_vec());
    let keeping = conn.open(&pb::LeaseKeepAliveRequest::method());
    let put = pb::PutRequest::method();
    let request = pb::PutRequest { lease, ..put_request(key, 256) }.encode_to_vec();
    let created = message(&mut conn).await?;
    assert_eq!(created.0, watching, "nothing else was asked");
    for _ in 0..TURNS {
        conn.send(keeping, &pb::LeaseKeepAliveRequest { id: lease }.encode_to_vec());
        let putting = conn.call(&put, &request);
        let (mut event, mut alive, mut stored) = (false, false, false);
        while !(event && alive && stored) {
            let (stream, message) = message(&mut conn).await?;
            // When the lease of this client's last connection expires, no key is deleted: the key
            // was put with the new lease.
            event |= stream == watching
                && pb::WatchResponse::decode(message)
                    .is_ok_and(|response| !response.events.is_empty());
            alive |= stream == keeping;
            stored |= stream == putting;
        }
        if Instant::now() >= until {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// The next message on any stream.
async fn message(conn: &mut Conn) -> io::Result<(u32, bytes::Bytes)> {
    loop {
        if let ConnectionEvent::Message(stream, message) = conn.next().await? {
            return Ok((stream, message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_fills_at_first_is_no_growth() {
        let look = |anonymous| Usage { anonymous, descriptors: 7, ..Usage::default() };
        let looks: Vec<Usage> = (0..20).map(|nth| look(nth.min(4) * 1_000_000)).collect();
        let values: Vec<f64> =
            figures(&looks).expect("enough").iter().map(|figure| figure.value).collect();
        assert_eq!(values, [4.0, 4.0, 7.0, 7.0]);
        assert!(figures(&looks[..9]).is_none());
    }
}
