//! What the rows have in common that run as Kubernetes does: mutual TLS, and a deadline on each call.

use super::rows::{Figure, put_request};
use super::stats::Samples;
use keel_load::cluster::{Cluster, leader};
use keel_load::http2::{Conn, ConnectionEvent, Method};
use keel_load::process::Server;
use keel_load::rpc::Rpc;
use keel_load::tls::SecurePort;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// That of an API server's requests.
const DEADLINE: Duration = Duration::from_secs(60);

/// The size of a pod, and the keys in a page of a list.
pub(crate) const OBJECT_BYTES: usize = 6000;
const PAGE: i64 = 10_000;

/// A leader with a secure port. It is the first member of its cluster.
pub(crate) struct SecureMember {
    pub(crate) cluster: Cluster,
    pub(crate) port: SecurePort,
}

impl SecureMember {
    /// Starts it; `under` are the words before its program.
    pub(crate) async fn start(
        dir: &Path,
        (binaries, flags): (Vec<PathBuf>, Vec<String>),
        cpus: Option<&str>,
        under: Vec<String>,
    ) -> io::Result<SecureMember> {
        std::fs::create_dir_all(dir)?;
        let (certificates, mut ports) = (SecurePort::create(dir)?, Vec::new());
        let mut launches = Cluster::plan(dir, &binaries, cpus, &flags)?;
        for launch in &mut launches {
            let port = certificates.at_another_address()?;
            launch.extra.extend(port.flags(&launch.client));
            launch.extra.extend(port.peer_flags());
            launch.under.clone_from(&under);
            ports.push(port);
        }
        let mut cluster = Cluster::launch(dir, launches).await?;
        let leader = leader(&cluster).await?;
        cluster.members.swap(0, leader);
        Ok(SecureMember { cluster, port: ports.swap_remove(leader) })
    }

    pub(crate) fn server(&self) -> &Server {
        &self.cluster.members[0]
    }

    /// Puts keys below a prefix, not in their order.
    pub(crate) async fn fill(&self, prefix: &str, keys: usize, size: usize) -> io::Result<()> {
        let mut conn = self.port.connect().await?;
        let numbers: Vec<usize> = (0..keys).collect();
        for batch in numbers.chunks(100) {
            let key = |nth: &usize| format!("{prefix}{:016x}", nth.reverse_bits());
            let puts = batch
                .iter()
                .map(|nth| pb::request_op::Request::RequestPut(put_request(key(nth), size)));
            conn.ask(&timed::<pb::TxnRequest>(), &txn(puts).encode_to_vec()).await?;
        }
        Ok(())
    }
}

/// The method of a request, whose calls have a deadline.
pub(crate) fn timed<R: Rpc>() -> Method {
    R::method().within(DEADLINE)
}

pub(crate) fn txn(ops: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

/// All keys below a prefix that ends with a slash.
pub(crate) fn below(prefix: &str) -> pb::RangeRequest {
    let end = format!("{}0", prefix.trim_end_matches('/'));
    pb::RangeRequest { key: prefix.to_owned().into(), range_end: end.into(), ..Default::default() }
}

/// Lists a prefix in pages. Returns the number of keys, and their revision.
pub(crate) async fn list(conn: &mut Conn, prefix: &str) -> io::Result<(usize, i64)> {
    let (mut request, mut keys) = (pb::RangeRequest { limit: PAGE, ..below(prefix) }, 0);
    loop {
        let page = pb::RangeResponse::decode(
            conn.ask(&timed::<pb::RangeRequest>(), &request.encode_to_vec()).await?,
        )?;
        keys += page.kvs.len();
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
            None => return Ok((keys, request.revision)),
        }
    }
}

/// Keeps so many equal calls in flight on a connection. Those that have not ended in time are abandoned.
pub(crate) async fn repeat(
    mut conn: Conn,
    (method, message): (Method, Vec<u8>),
    calls: usize,
    until: Instant,
) -> io::Result<Samples> {
    let (mut samples, mut begun) = (Samples::default(), BTreeMap::new());
    while Instant::now() < until {
        while begun.len() < calls {
            begun.insert(conn.call(&method, &message), Instant::now());
        }
        let Ok(event) = tokio::time::timeout_at(until.into(), conn.next()).await else { break };
        if let ConnectionEvent::End(stream) = event?
            && let Some(begun) = begun.remove(&stream)
        {
            samples.add(begun.elapsed());
        }
    }
    samples.failed = conn.failed_calls();
    Ok(samples)
}

/// The samples of all these tasks.
pub(crate) async fn gather(mut tasks: JoinSet<io::Result<Samples>>) -> io::Result<Samples> {
    let mut all = Samples::default();
    while let Some(samples) = tasks.join_next().await {
        all.merge(samples??);
    }
    Ok(all)
}

/// A figure of which less is better.
pub(crate) fn cost(name: &'static str, value: f64) -> Figure {
    Figure { name, value, more_is_better: false }
}

/// The row `connections`: 2,000 connections, each with one put in flight.
pub(crate) async fn connections(member: &SecureMember, span: Duration) -> io::Result<Vec<Figure>> {
    let mut conns = Vec::new();
    for _ in 0..2000 {
        // etcd closes a connection that is silent for its first 10 s, and all the handshakes can
        // take longer than that.
        let mut conn = member.port.connect().await?;
        conn.ask(&timed::<pb::MemberListRequest>(), &[]).await?;
        conns.push(conn);
    }
    let (before, until, mut tasks) =
        (member.server().usage()?.cpu, Instant::now() + span, JoinSet::new());
    for (nth, conn) in conns.into_iter().enumerate() {
        let put = put_request(format!("/bench/{nth}"), 256).encode_to_vec();
        tasks.spawn_local(repeat(conn, (timed::<pb::PutRequest>(), put), 1, until));
    }
    let mut samples = gather(tasks).await?;
    let (calls, cpu) = (samples.count() as f64, member.server().usage()?.cpu - before);
    Ok(vec![
        Figure { name: "calls/s", value: calls / span.as_secs_f64(), more_is_better: true },
        cost("CPU-s per 1,000", cpu / calls * 1000.0),
        cost("p99 ms", samples.percentile(0.99)),
    ])
}
