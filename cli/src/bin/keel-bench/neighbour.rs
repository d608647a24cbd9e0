//! The row `neighbour`: a polite client, which puts and gets every 10 ms, beside each kind of rude one.

use super::rows::{Figure, put_request};
use super::secure::{OBJECT_BYTES, SecureMember, below, cost, gather, repeat, timed, txn};
use super::stats::Samples;
use keel_load::http2::Method;
use keel_load::rpc::Rpc;
use keel_load::tls::SecurePort;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use prost::Message;
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::sleep;

const KEYS: usize = 20_000;
/// Where the keys with large values are, and those with small ones.
const PODS: &str = "/pods/";
const SMALL: &str = "/small/";
const PAUSE: Duration = Duration::from_millis(10);

/// Callers who repeat one call.
struct Rude {
    /// The names of the polite client's p99 beside them, of the server's heap, and of their own rate.
    figures: [&'static str; 3],
    connections: usize,
    calls_each: usize,
    call: (Method, Vec<u8>),
}

fn rude_clients() -> [Rude; 5] {
    use pb::range_request::{SortOrder, SortTarget};
    let sorted = pb::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Mod.into(),
        ..below(SMALL)
    };
    let lists = txn([
        Request::RequestPut(put_request("/rude".into(), 1)),
        Request::RequestRange(below(SMALL)),
    ]);
    let pb::RangeRequest { key, range_end, .. } = below(SMALL);
    let result = pb::compare::CompareResult::Greater.into();
    let compare = vec![pb::Compare { key, range_end, result, ..Default::default() }; 128];
    let compares = pb::TxnRequest { compare, ..Default::default() };
    let rude =
        |figures, connections, calls_each, call| Rude { figures, connections, calls_each, call };
    [
        rude(
            ["p99 ms beside 200 sorted ranges", "heap MB beside them", "sorted ranges/s"],
            10,
            20,
            encoded(&sorted),
        ),
        rude(
            ["p99 ms beside 50 writes that list", "heap MB beside those writes", "such writes/s"],
            5,
            10,
            encoded(&lists),
        ),
        rude(
            ["p99 ms beside 4 times 128 long compares", "heap MB beside compares", "compares/s"],
            4,
            1,
            encoded(&compares),
        ),
        rude(
            ["p99 ms beside 200 puts of 1 MiB", "heap MB beside puts", "such puts/s"],
            10,
            20,
            encoded(&put_request("/rude".into(), 1 << 20)),
        ),
        rude(
            ["p99 ms beside 40 lists of 120 MB", "heap MB beside lists", "lists/s"],
            40,
            1,
            encoded(&below(PODS)),
        ),
    ]
}

fn encoded<R: Rpc>(request: &R) -> (Method, Vec<u8>) {
    (timed::<R>(), request.encode_to_vec())
}

pub(crate) async fn run(member: &SecureMember, span: Duration) -> io::Result<Vec<Figure>> {
    member.fill(PODS, KEYS, OBJECT_BYTES).await?;
    member.fill(SMALL, KEYS, 20).await?;
    let mut figures = Vec::new();
    for Rude { figures: [wait, heap, rate], connections, calls_each, call } in rude_clients() {
        // The server finishes what the ones before have left.
        sleep(span).await;
        let mut conns = Vec::new();
        for _ in 0..connections {
            conns.push(member.port.connect().await?.discarding());
        }
        let (until, port, mut rude) = (Instant::now() + span, member.port.clone(), JoinSet::new());
        // On a thread of its own, so that it waits only for the server.
        let polite = thread::spawn(move || {
            Builder::new_current_thread().enable_all().build()?.block_on(be_polite(&port, until))
        });
        for conn in conns {
            rude.spawn_local(repeat(conn, call.clone(), calls_each, until));
        }
        let mut most = 0;
        while !polite.is_finished() {
            most = most.max(member.server().usage()?.anonymous);
            sleep(10 * PAUSE).await;
        }
        let ended = gather(rude).await?;
        let served = ended.count() as f64 - ended.failed as f64;
        let mut samples =
            polite.join().map_err(|_| io::Error::other("the polite client panicked"))??;
        figures.extend([cost(wait, samples.percentile(0.99)), cost(heap, most as f64 / 1e6)]);
        figures.push(Figure {
            name: rate,
            value: served / span.as_secs_f64(),
            more_is_better: true,
        });
    }
    Ok(figures)
}

/// A call that fails counts with the time that it took.
async fn be_polite(port: &SecurePort, until: Instant) -> io::Result<Samples> {
    let get = pb::RangeRequest { key: "/polite".into(), ..Default::default() }.encode_to_vec();
    let calls = [
        (timed::<pb::PutRequest>(), put_request("/polite".into(), 256).encode_to_vec()),
        (timed::<pb::RangeRequest>(), get),
    ];
    let (mut conn, mut samples) = (port.connect().await?, Samples::default());
    while Instant::now() < until || samples.count() == 0 {
        for (method, message) in &calls {
            let begun = Instant::now();
            if let Err(error) = conn.ask(method, message).await {
                eprintln!("neighbour: the polite client: {error}");
            }
            samples.add(begun.elapsed());
        }
        sleep(PAUSE).await;
    }
    Ok(samples)
}
