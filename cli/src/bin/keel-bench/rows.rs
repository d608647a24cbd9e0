//! The rows of the table: the load for each server.

use super::calls::{Make, Push, closed_loop, ping_pong};
use super::meter::Meter;
use super::stats::Samples;
use keel_load::cluster::Cluster;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_load::rpc::{Rpc, call};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use prost::encoding::decode_varint;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::runtime::Builder;
use tokio::task::LocalSet;

/// One figure of a row.
#[derive(Clone, Debug)]
pub(crate) struct Figure {
    /// Its name and unit.
    pub(crate) name: &'static str,
    /// Its value.
    pub(crate) value: f64,
    /// Whether more is better.
    pub(crate) more_is_better: bool,
}

/// Size of a value, in bytes.
const VALUE: usize = 256;
/// Size of a large value, in bytes.
const LARGE: usize = 64 * 1024;

/// The rows in which the servers take several turns. Large values come last, because a server goes
/// on writing them to its files during the next rows.
pub(crate) const ROWS: [&str; 10] = [
    "put",
    "put-1",
    "put-1000",
    "range-lin",
    "range-ser",
    "txn",
    "get-while-put",
    "keepalive",
    "watch",
    "put-large",
];

/// One server's turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    /// Its duration.
    pub(crate) span: Duration,
    /// Maximum number of calls started per second; `None` means no limit.
    pub(crate) pace: Option<u32>,
}

impl Turn {
    fn push(self, clients: usize) -> Push {
        Push { clients, conns: clients.div_ceil(10), span: self.span, pace: self.pace }
    }
}

/// Runs one row once.
pub(crate) async fn run(row: &str, cluster: &Cluster, turn: Turn) -> io::Result<Vec<Figure>> {
    let addrs = cluster.addrs();
    let meter = Meter::start(cluster)?;
    let begun = Instant::now();
    let mut outcome = match row {
        "put" => put(&addrs, 100, VALUE, turn).await?,
        "put-1" => put(&addrs, 1, VALUE, turn).await?,
        "put-1000" => put(&addrs, 1000, VALUE, turn).await?,
        "put-large" => put(&addrs, 10, LARGE, turn).await?,
        "range-lin" => range(&addrs, 1000, false, turn).await?,
        "range-ser" => range(&addrs, 1000, true, turn).await?,
        "txn" => txn(&addrs, 100, turn).await?,
        "get-while-put" => return get_while_put(&addrs, turn).await,
        "keepalive" => keepalive(&addrs, 100, turn).await?,
        "watch" => return watch(cluster, 5000, turn).await,
        other => return Err(io::Error::other(format!("unknown row {other:?}"))),
    };
    let took = begun.elapsed().as_secs_f64();
    let count = outcome.count() as f64;
    let [cpu, main_thread, device] = meter.finish(count)?;
    Ok(vec![
        Figure { name: "calls/s", value: count / took, more_is_better: true },
        cpu,
        main_thread,
        device,
        Figure { name: "p50 ms", value: outcome.percentile(0.5), more_is_better: false },
        Figure { name: "p99 ms", value: outcome.percentile(0.99), more_is_better: false },
        Figure { name: "p99.9 ms", value: outcome.percentile(0.999), more_is_better: false },
    ])
}

/// A pseudo-random number from a call's number: keys are spread, and the same for every server.
fn scatter(number: u64) -> u64 {
    let mut x = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

pub(super) fn put_request(key: String, size: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; size].into(), ..Default::default() }
}

async fn put(addrs: &[String], clients: usize, size: usize, turn: Turn) -> io::Result<Samples> {
    let make: Make = Rc::new(move |number| {
        put_request(format!("/bench/{:08}", scatter(number) % 100_000), size).encode_to_vec()
    });
    closed_loop(addrs, turn.push(clients), &pb::PutRequest::method(), make).await
}

async fn range(
    addrs: &[String],
    clients: usize,
    serializable: bool,
    turn: Turn,
) -> io::Result<Samples> {
    let key = "/bench/one";
    call(&addrs[0], &put_request(key.to_owned(), 256)).await?;
    let request =
        pb::RangeRequest { key: key.into(), serializable, ..Default::default() }.encode_to_vec();
    let make: Make = Rc::new(move |_| request.clone());
    closed_loop(addrs, turn.push(clients), &pb::RangeRequest::method(), make).await
}

/// Compares a key's version, then puts two keys or reads one.
async fn txn(addrs: &[String], clients: usize, turn: Turn) -> io::Result<Samples> {
    use pb::request_op::Request;
    let make: Make = Rc::new(|number| {
        let key = format!("/bench/{:08}", scatter(number) % 100_000);
        let other = format!("/bench/{:08}", scatter(number + 1) % 100_000 + 100_000);
        let op = |request| pb::RequestOp { request: Some(request) };
        let compare = pb::Compare {
            key: key.clone().into(),
            result: pb::compare::CompareResult::Greater.into(),
            target: pb::compare::CompareTarget::Version.into(),
            target_union: Some(pb::compare::TargetUnion::Version(-1)),
            ..Default::default()
        };
        let success = vec![
            op(Request::RequestPut(put_request(key.clone(), 256))),
            op(Request::RequestPut(put_request(other, 256))),
        ];
        let range = pb::RangeRequest { key: key.into(), ..Default::default() };
        let failure = vec![op(Request::RequestRange(range))];
        pb::TxnRequest { compare: vec![compare], success, failure }.encode_to_vec()
    });
    closed_loop(addrs, turn.push(clients), &pb::TxnRequest::method(), make).await
}

/// Ten readers while 200 clients write: measures the latency of the reads.
async fn get_while_put(addrs: &[String], turn: Turn) -> io::Result<Vec<Figure>> {
    let readers = thread::spawn({
        let addrs = addrs.to_vec();
        move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            LocalSet::new().block_on(&runtime, get(&addrs, turn))
        }
    });
    let writes = put(addrs, 200, VALUE, turn).await;
    let reads = readers.join().map_err(|_| io::Error::other("the readers panicked"))?;
    let (mut reads, writes) = (reads?, writes?);
    Ok(vec![
        Figure { name: "get p50 ms", value: reads.percentile(0.5), more_is_better: false },
        Figure { name: "get p99 ms", value: reads.percentile(0.99), more_is_better: false },
        Figure { name: "get p99.9 ms", value: reads.percentile(0.999), more_is_better: false },
        Figure {
            name: "puts/s beside",
            value: writes.count() as f64 / turn.span.as_secs_f64(),
            more_is_better: true,
        },
    ])
}

/// Ten readers, on a thread of their own: on the writers' thread a get would also wait until the
/// load generator has read the responses to their puts. There are some for every member, since a
/// leader handles reads in another way than a follower.
async fn get(addrs: &[String], turn: Turn) -> io::Result<Samples> {
    let request =
        pb::RangeRequest { key: "/bench/one".into(), ..Default::default() }.encode_to_vec();
    let make: Make = Rc::new(move |_| request.clone());
    let push = Push { clients: 10, conns: addrs.len(), span: turn.span, pace: None };
    closed_loop(addrs, push, &pb::RangeRequest::method(), make).await
}

async fn keepalive(addrs: &[String], clients: usize, turn: Turn) -> io::Result<Samples> {
    let mut leases = Vec::new();
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    for _ in 0..clients {
        leases.push(call(&addrs[0], &grant).await?.id);
    }
    let make: Make = Rc::new(move |number| {
        let id = leases[usize::try_from(number).unwrap_or(0) % leases.len()];
        pb::LeaseKeepAliveRequest { id }.encode_to_vec()
    });
    let method = pb::LeaseKeepAliveRequest::method();
    ping_pong(addrs, turn.push(clients), &method, make).await
}

/// What watchers have received since the last report.
#[derive(Clone, Copy, Debug, Default)]
struct EventCounter {
    answers: usize,
    events: usize,
}

/// The number of events in an encoded response, which may contain several revisions. Only the tags
/// are read, since decoding would cost more than serving.
fn events_in(answer: &[u8]) -> usize {
    const EVENTS: u64 = 11;
    let mut rest = answer;
    let mut events = 0;
    while !rest.is_empty() {
        let Ok(key) = decode_varint(&mut rest) else { break };
        match key & 7 {
            0 => drop(decode_varint(&mut rest)),
            2 => {
                let len = decode_varint(&mut rest).ok().and_then(|len| usize::try_from(len).ok());
                let Some(behind) = len.and_then(|len| rest.get(len..)) else { break };
                rest = behind;
                events += usize::from(key >> 3 == EVENTS);
            }
            _ => break,
        }
    }
    events
}

/// Many watchers of one key: measures how many events arrive per second.
async fn watch(cluster: &Cluster, watchers: usize, turn: Turn) -> io::Result<Vec<Figure>> {
    let addrs = cluster.addrs();
    let conns = 50;
    let request = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest { key: "/bench/watched".into(), ..Default::default() },
        )),
    }
    .encode_to_vec();
    let method = pb::WatchRequest::method();
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel::<EventCounter>();
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..conns {
        let mut conn = Conn::connect(&addrs[n % addrs.len()]).await?;
        let (request, method, sender) = (request.clone(), method.clone(), sender.clone());
        tasks.spawn_local(async move {
            for _ in 0..watchers / conns {
                let stream = conn.open(&method);
                conn.send(stream, &request);
            }
            let mut received = EventCounter::default();
            while let Ok(ConnectionEvent::Message(_, message)) = conn.next().await {
                received.answers += 1;
                received.events += events_in(&message);
                if !conn.has_more() {
                    if sender.send(received).is_err() {
                        break;
                    }
                    received = EventCounter::default();
                }
            }
        });
    }
    let mut wait_for = async |wanted: usize, count: fn(EventCounter) -> usize| -> io::Result<()> {
        let mut received = 0;
        while received < wanted {
            match tokio::time::timeout(Duration::from_secs(30), receiver.recv()).await {
                Ok(Some(more)) => received += count(more),
                _ => {
                    return Err(io::Error::other(format!(
                        "received only {received} of {wanted} events"
                    )));
                }
            }
        }
        Ok(())
    };
    wait_for(watchers, |counter| counter.answers).await?;
    let put = put_request("/bench/watched".to_owned(), 256).encode_to_vec();
    let mut writer = Conn::connect(&addrs[0]).await?;
    let put_method = pb::PutRequest::method();
    let before = cluster.usage()?.cpu;
    let begun = Instant::now();
    let mut events = 0;
    while begun.elapsed() < turn.span {
        // A few revisions in flight keep the fan-out busy without measuring a backlog.
        let burst = 4;
        for _ in 0..burst {
            writer.call(&put_method, &put);
        }
        writer.flush().await?;
        wait_for(burst * watchers, |counter| counter.events).await?;
        events += burst * watchers;
        while !matches!(writer.next().await?, ConnectionEvent::End(_)) {}
    }
    let took = begun.elapsed().as_secs_f64();
    let cpu = cluster.usage()?.cpu - before;
    tasks.abort_all();
    Ok(vec![
        Figure { name: "events/s", value: events as f64 / took, more_is_better: true },
        Figure {
            name: "CPU-s per 1,000",
            value: cpu / events as f64 * 1000.0,
            more_is_better: false,
        },
    ])
}
