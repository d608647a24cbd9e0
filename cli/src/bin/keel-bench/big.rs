//! The row `big`: the memory use of a store with a million keys, and how long requests wait during
//! heavy work.

use super::rows::{Figure, put_request};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_load::process::Server;
use keel_load::rpc::{Rpc, call};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::runtime::Builder;

const TXN: usize = 100;
/// Length of the SHA-256 that ends a snapshot, in bytes.
const CHECKSUM: usize = 32;

/// Loads `keys` keys of 32 + 256 bytes and runs all heavy requests.
pub(crate) async fn run(server: &mut Server, keys: usize) -> io::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let mut add = |name, value| figures.push(Figure { name, value, more_is_better: false });
    let begun = Instant::now();
    load(&server.addr, keys).await?;
    add("load s", begun.elapsed().as_secs_f64());
    tokio::time::sleep(Duration::from_secs(2)).await;
    add("anonymous MB", server.usage()?.anonymous as f64 / 1e6);
    add("resident MB", server.usage()?.resident as f64 / 1e6);

    let (took, worst) = beside(&server.addr, count(&server.addr, keys)).await?;
    add("count s", took);
    add("wait beside count ms", worst);
    let (took, worst) = beside(&server.addr, hash(&server.addr)).await?;
    add("HashKV s", took);
    add("wait beside HashKV ms", worst);
    let (took, worst) = beside(&server.addr, snapshot(&server.addr)).await?;
    add("snapshot s", took);
    add("wait beside snapshot ms", worst);

    add("restart s", server.restart().await?.as_secs_f64());
    count(&server.addr, keys).await?;
    // Allocators return what the start has freed only after a while.
    tokio::time::sleep(Duration::from_secs(2)).await;
    add("anonymous MB after restart", server.usage()?.anonymous as f64 / 1e6);

    load(&server.addr, keys).await?;
    let (took, worst) = beside(&server.addr, compact(&server.addr)).await?;
    add("compaction s", took);
    add("wait beside compaction ms", worst);
    Ok(figures)
}

fn key(number: usize) -> String {
    format!("/registry/benchmark/key-{number:011}")
}

/// Puts every key once, not in the order of the keys.
async fn load(addr: &str, keys: usize) -> io::Result<()> {
    use pb::request_op::Request;
    let method = pb::TxnRequest::method();
    let mut conn = Conn::connect(addr).await?;
    let mut flying = 0;
    let mut answered = 0;
    // A prime that does not divide the number of keys, so that every key comes up once.
    let stride = if keys.is_multiple_of(7_919) { 1_000_003 } else { 7_919 };
    let batches: Vec<usize> = (0..keys.div_ceil(TXN)).collect();
    for batch in batches {
        let numbers = (batch * TXN..((batch + 1) * TXN).min(keys)).map(|n| n * stride % keys);
        let success = numbers
            .map(|n| Request::RequestPut(put_request(key(n), 256)))
            .map(|request| pb::RequestOp { request: Some(request) })
            .collect();
        let txn = pb::TxnRequest { success, ..Default::default() };
        conn.call(&method, &txn.encode_to_vec());
        flying += 1;
        while flying >= 16 {
            match conn.next().await? {
                ConnectionEvent::Message(..) => answered += 1,
                ConnectionEvent::End(_) => flying -= 1,
            }
        }
    }
    while flying > 0 {
        match conn.next().await? {
            ConnectionEvent::Message(..) => answered += 1,
            ConnectionEvent::End(_) => flying -= 1,
        }
    }
    if answered != keys.div_ceil(TXN) {
        return Err(io::Error::other("a transaction failed while loading"));
    }
    Ok(())
}

async fn count(addr: &str, keys: usize) -> io::Result<()> {
    let request = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        count_only: true,
        ..Default::default()
    };
    let answer = call(addr, &request).await?;
    let expected = i64::try_from(keys).unwrap_or(i64::MAX);
    // The probes may have put a key of their own.
    if answer.count != expected && answer.count != expected + 1 {
        return Err(io::Error::other(format!("found {} keys, but put {keys}", answer.count)));
    }
    Ok(())
}

async fn hash(addr: &str) -> io::Result<()> {
    call(addr, &pb::HashKvRequest::default()).await.map(drop)
}

async fn snapshot(addr: &str) -> io::Result<()> {
    let mut conn = Conn::connect(addr).await?;
    conn.call(&pb::SnapshotRequest::method(), &[]);
    let mut last = Bytes::new();
    while let ConnectionEvent::Message(_, message) = conn.next().await? {
        last = message;
    }
    let last = pb::SnapshotResponse::decode(last).map_err(io::Error::other)?;
    if last.blob.len() != CHECKSUM {
        return Err(io::Error::other("the snapshot broke off"));
    }
    Ok(())
}

async fn compact(addr: &str) -> io::Result<()> {
    let request = pb::RangeRequest { key: b"x".as_slice().into(), ..Default::default() };
    let answer = call(addr, &request).await?;
    let revision = answer.header.unwrap_or_default().revision;
    call(addr, &pb::CompactionRequest { revision, physical: true }).await.map(drop)
}

/// Runs heavy work, with a put and a get every few milliseconds. Returns how long the work took, in
/// seconds, and the longest time that a probe waited, in milliseconds: not a number if the work was
/// over before a call of the probe ended. The probe has a thread of its own: a task that reads a
/// snapshot as fast as it comes lets no other task on its thread run.
async fn beside(addr: &str, heavy: impl Future<Output = io::Result<()>>) -> io::Result<(f64, f64)> {
    let watch = Arc::new(ProbeState::default());
    let prober = thread::spawn({
        let (addr, watch) = (addr.to_owned(), Arc::clone(&watch));
        move || Builder::new_current_thread().enable_all().build()?.block_on(probe(&addr, &watch))
    });
    // The probe connects first, so that only its waits during the heavy work count.
    tokio::time::sleep(Duration::from_millis(50)).await;
    watch.worst_us.store(0, Relaxed);
    let begun = Instant::now();
    let ended = heavy.await;
    let took = begun.elapsed().as_secs_f64();
    watch.over.store(true, Relaxed);
    prober.join().map_err(|_| io::Error::other("the probe panicked"))??;
    ended?;
    let worst = match watch.worst_us.load(Relaxed) {
        0 => f64::NAN,
        micros => micros as f64 / 1000.0,
    };
    Ok((took, worst))
}

/// Shared by the probe and the task that started it.
#[derive(Default)]
struct ProbeState {
    /// Zero until a call has ended.
    worst_us: AtomicU64,
    over: AtomicBool,
}

async fn probe(addr: &str, watch: &ProbeState) -> io::Result<()> {
    let put = put_request("/probe".to_owned(), 256).encode_to_vec();
    let get = pb::RangeRequest { key: "/probe".into(), ..Default::default() }.encode_to_vec();
    let calls = [(pb::PutRequest::method(), put), (pb::RangeRequest::method(), get)];
    let mut conn = Conn::connect(addr).await?;
    while !watch.over.load(Relaxed) {
        for (method, message) in &calls {
            let begun = Instant::now();
            conn.call(method, message);
            while !matches!(conn.next().await?, ConnectionEvent::End(_)) {}
            let waited = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
            watch.worst_us.fetch_max(waited, Relaxed);
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}
