//! The row `kubernetes`: what an API server asks of its store. Each write compares a revision and carries the
//! whole object, and each resource has a watch. Lists, counts and compactions, which are minutes apart in a
//! cluster, come once in a turn.

use super::rows::{Figure, Turn};
use super::secure::{SecureMember, below, cost, kv, list, txn};
use super::stats::Samples;
use keel_load::http2::{Conn, ConnectionEvent, Method};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use prost::Message;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout_at};

/// How often an API server asks for progress while a read waits for it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The events that share a lease.
const EVENTS_PER_LEASE: usize = 1000;

struct Resource {
    prefix: &'static str,
    objects: usize,
    /// The least and the most bytes of an object.
    sizes: (usize, usize),
    /// Its writes in flight, of 100 in all.
    writers: usize,
    has_leases: bool,
}

const RESOURCES: [Resource; 3] = [
    Resource {
        prefix: "/registry/leases/",
        objects: 5000,
        sizes: (500, 501),
        writers: 50,
        has_leases: false,
    },
    Resource {
        prefix: "/registry/pods/",
        objects: 10_000,
        sizes: (5000, 20_000),
        writers: 35,
        has_leases: false,
    },
    Resource {
        prefix: "/registry/events/",
        objects: 10_000,
        sizes: (700, 1300),
        writers: 15,
        has_leases: true,
    },
];

/// The load on one server.
pub(crate) struct ApiServer<'a> {
    member: &'a SecureMember,
    /// Values begin with the microseconds since this time.
    epoch: Instant,
    /// The revision of each object; zero before it exists.
    revisions: [Vec<i64>; 3],
    /// The revision of the last turn's lists.
    listed: Option<i64>,
}

impl<'a> ApiServer<'a> {
    pub(crate) fn new(member: &'a SecureMember) -> ApiServer<'a> {
        let revisions = RESOURCES.map(|resource| vec![0; resource.objects]);
        ApiServer { member, epoch: Instant::now(), revisions, listed: None }
    }

    /// Whether some object was not written yet. Until all are, a slower server has less to list.
    pub(crate) fn lacks_objects(&self) -> bool {
        self.revisions.iter().flatten().any(|revision| *revision == 0)
    }

    pub(crate) async fn run(&mut self, turn: Turn) -> io::Result<Vec<Figure>> {
        let (port, epoch) = (&self.member.port, self.epoch);
        let before = self.member.server().usage()?.cpu;
        let (until, mut writers, mut watchers) =
            (Instant::now() + turn.span, Vec::new(), JoinSet::new());
        for (resource, revisions) in RESOURCES.iter().zip(&mut self.revisions) {
            watchers.spawn_local(watch(port.connect().await?, resource.prefix, epoch, until));
            let every =
                turn.pace.map(|pace| Duration::from_secs(100) / pace / resource.writers as u32);
            let writer = Writer { resource, revisions: std::mem::take(revisions), epoch, every };
            writers.push(tokio::task::spawn_local(writer.run(port.connect().await?, until)));
        }
        let list_seconds = self.list_and_compact(port.connect().await?).await?;
        let (mut writes, mut events, mut progress) = <(Samples, Samples, Samples)>::default();
        for (writer, revisions) in writers.into_iter().zip(&mut self.revisions) {
            let samples;
            (samples, *revisions) = writer.await??;
            writes.merge(samples);
        }
        while let Some(watched) = watchers.join_next().await {
            let (delays, answers) = watched??;
            events.merge(delays);
            progress.merge(answers);
        }
        let (count, cpu) = (writes.count() as f64, self.member.server().usage()?.cpu - before);
        Ok(vec![
            Figure {
                name: "writes/s",
                value: count / turn.span.as_secs_f64(),
                more_is_better: true,
            },
            cost("CPU-s per 1,000", cpu / count * 1000.0),
            cost("write p99 ms", writes.percentile(0.99)),
            cost("event p99 ms", events.percentile(0.99)),
            cost("progress p99 ms", progress.percentile(0.99)),
            cost("lists s", list_seconds),
        ])
    }

    /// Returns how long the lists took.
    async fn list_and_compact(&mut self, mut conn: Conn) -> io::Result<f64> {
        let (begun, compacted) = (Instant::now(), self.listed);
        for Resource { prefix, .. } in RESOURCES {
            self.listed = Some(list(&mut conn, prefix).await?.1);
            let count = pb::RangeRequest { count_only: true, ..below(prefix) };
            conn.ask(&kv("Range"), &count.encode_to_vec()).await?;
        }
        let took = begun.elapsed().as_secs_f64();
        if let Some(revision) = compacted {
            conn.ask(
                &kv("Compact"),
                &pb::CompactionRequest { revision, physical: false }.encode_to_vec(),
            )
            .await?;
        }
        Ok(took)
    }
}

/// Updates the objects of a resource, one after the other.
struct Writer {
    resource: &'static Resource,
    revisions: Vec<i64>,
    epoch: Instant,
    /// The time between two writes, if they have a pace.
    every: Option<Duration>,
}

impl Writer {
    async fn run(mut self, mut conn: Conn, until: Instant) -> io::Result<(Samples, Vec<i64>)> {
        let (method, mut samples, mut flying) = (kv("Txn"), Samples::default(), BTreeMap::new());
        // The oldest object is next.
        let mut next =
            (0..self.revisions.len()).min_by_key(|nth| self.revisions[*nth]).unwrap_or(0);
        let (mut due, mut lease, mut leased) = (Instant::now(), 0, EVENTS_PER_LEASE);
        while Instant::now() < until || !flying.is_empty() {
            let needs_lease = self.resource.has_leases && leased == EVENTS_PER_LEASE;
            let has_room =
                !needs_lease && flying.len() < self.resource.writers && Instant::now() < until;
            if needs_lease && flying.is_empty() {
                (lease, leased) = (grant(&mut conn).await?, 0);
            } else if has_room && due <= Instant::now() {
                flying
                    .insert(conn.call(&method, &self.update(next, lease)), (next, Instant::now()));
                (next, leased) = ((next + 1) % self.revisions.len(), leased + 1);
                due += self.every.unwrap_or_default();
            } else if has_room || !flying.is_empty() {
                let event = tokio::select! {
                    event = conn.next() => event?,
                    () = sleep_until(due.into()), if has_room => continue,
                };
                match event {
                    ConnectionEvent::Message(stream, response) => {
                        let response = pb::TxnResponse::decode(response)?;
                        let (nth, begun) = flying
                            .remove(&stream)
                            .filter(|_| response.succeeded)
                            .ok_or_else(failed)?;
                        self.revisions[nth] = response.header.unwrap_or_default().revision;
                        samples.add(begun.elapsed());
                    }
                    ConnectionEvent::End(stream) if flying.contains_key(&stream) => {
                        return Err(failed());
                    }
                    ConnectionEvent::End(_) => {}
                }
            }
        }
        Ok((samples, self.revisions))
    }

    fn update(&self, nth: usize, lease: i64) -> Vec<u8> {
        let Resource { prefix, sizes: (least, most), .. } = *self.resource;
        let key = bytes::Bytes::from(format!("{prefix}namespace-{}/object-{nth}", nth % 100));
        let mut value = vec![b'v'; least + nth * 7919 % (most - least)];
        value[..16].copy_from_slice(&self.epoch.elapsed().as_micros().to_le_bytes());
        let put =
            pb::PutRequest { key: key.clone(), value: value.into(), lease, ..Default::default() };
        let compare = pb::Compare {
            key: key.clone(),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(self.revisions[nth])),
            ..Default::default()
        };
        let failure =
            txn([Request::RequestRange(pb::RangeRequest { key, ..Default::default() })]).success;
        pb::TxnRequest { compare: vec![compare], failure, ..txn([Request::RequestPut(put)]) }
            .encode_to_vec()
    }
}

fn failed() -> io::Error {
    io::Error::other("a write failed")
}

async fn grant(conn: &mut Conn) -> io::Result<i64> {
    let request = pb::LeaseGrantRequest { ttl: 3600, id: 0 }.encode_to_vec();
    conn.call(&Method::new("/etcdserverpb.Lease/LeaseGrant"), &request);
    // The ends of earlier calls may come first.
    let answer = async {
        loop {
            if let ConnectionEvent::Message(_, granted) = conn.next().await? {
                return Ok(pb::LeaseGrantResponse::decode(granted)?.id);
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), answer).await?
}

/// Watches a resource. Returns the times from a write to its event, and from a request for progress to an answer.
async fn watch(
    mut conn: Conn,
    prefix: &str,
    epoch: Instant,
    until: Instant,
) -> io::Result<(Samples, Samples)> {
    let request = |union| pb::WatchRequest { request_union: Some(union) }.encode_to_vec();
    let pb::RangeRequest { key, range_end, .. } = below(prefix);
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        prev_kv: true,
        progress_notify: true,
        ..Default::default()
    };
    let stream = conn.open(&Method::new("/etcdserverpb.Watch/Watch"));
    conn.send(stream, &request(RequestUnion::CreateRequest(create)));
    let (mut events, mut progress) = <(Samples, Samples)>::default();
    let (mut due, mut asked) = (Instant::now() + PROGRESS_INTERVAL, None);
    while Instant::now() < until {
        if due <= Instant::now() {
            conn.send(stream, &request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})));
            due = Instant::now() + PROGRESS_INTERVAL;
            asked = asked.or(Some(Instant::now()));
        }
        let Ok(event) = timeout_at(due.into(), conn.next()).await else { continue };
        let ConnectionEvent::Message(_, response) = event? else {
            return Err(io::Error::other("a watch ended"));
        };
        let response = pb::WatchResponse::decode(response)?;
        if let Some(asked) = asked.take_if(|_| response.watch_id == -1) {
            progress.add(asked.elapsed());
        }
        for sent in
            response.events.iter().filter_map(|event| event.kv.as_ref()?.value.first_chunk())
        {
            events.add(
                epoch
                    .elapsed()
                    .saturating_sub(Duration::from_micros(u128::from_le_bytes(*sent) as u64)),
            );
        }
    }
    if let Some(asked) = asked {
        progress.add(asked.elapsed());
    }
    Ok((events, progress))
}
