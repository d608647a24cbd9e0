//! The row `kubernetes`: what an API server asks of its store. Each write compares a revision and carries the
//! whole object, and each resource has a watch. Lists, counts and compactions, which are minutes apart in a
//! cluster, come once in a turn.
//!
//! A turn is the same sequence of writes for every server, however long that takes.

use super::meter::Meter;
use super::rows::{Figure, Turn};
use super::secure::{SecureMember, below, cost, list, timed, txn};
use super::stats::Samples;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_load::rpc::{Rpc, call_on};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use prost::Message;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout_at};

/// The resources of consecutive writes: 50 % leases, 35 % pods and 15 % events.
const MIX: [usize; 20] = [0, 1, 0, 1, 0, 2, 0, 1, 0, 1, 0, 2, 0, 1, 0, 1, 0, 2, 0, 1];
const PODS: usize = 1;
const WRITES_IN_FLIGHT: usize = 100;
/// The writes of a turn without a pace, for each of its seconds.
const WRITES_PER_SECOND: u32 = 10_000;
/// How often an API server asks for progress while a read waits for it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The events that share a lease.
const EVENTS_PER_LEASE: usize = 1000;

struct Resource {
    prefix: &'static str,
    objects: usize,
    /// The least and the most bytes of an object.
    sizes: (usize, usize),
    has_leases: bool,
}

const RESOURCES: [Resource; 3] = [
    Resource { prefix: "/registry/leases/", objects: 5000, sizes: (500, 501), has_leases: false },
    Resource {
        prefix: "/registry/pods/",
        objects: 10_000,
        sizes: (5000, 20_000),
        has_leases: false,
    },
    Resource { prefix: "/registry/events/", objects: 10_000, sizes: (700, 1300), has_leases: true },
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

    /// Writes each object once, so that all turns list the same. Then it writes 500 MB of pods, after which
    /// servers reuse their files, as they do for the rest of their lives.
    pub(crate) async fn warm_up(&mut self) -> io::Result<()> {
        let all = RESOURCES.iter().enumerate().flat_map(|(nth, it)| vec![nth; it.objects]);
        self.run_writes(all.collect(), None).await?;
        for _ in 0..4 {
            self.run_writes(vec![PODS; RESOURCES[PODS].objects], None).await?;
        }
        Ok(())
    }

    /// Returns the figures of each turn, and then the cost of all together. At a low pace only some turns have a
    /// checkpoint, which a median would count in every turn or in none.
    pub(crate) async fn run(&mut self, turn: Turn, rounds: usize) -> io::Result<Vec<Vec<Figure>>> {
        let count = (turn.span * turn.pace.unwrap_or(WRITES_PER_SECOND)).as_secs() as usize;
        let (meter, mut figures) = (Meter::start(&self.member.cluster)?, Vec::new());
        for _ in 0..rounds {
            let order = MIX.into_iter().cycle().take(count).collect();
            figures.push(self.run_writes(order, turn.pace).await?);
        }
        figures.push(meter.finish((rounds * count) as f64)?.into());
        Ok(figures)
    }

    /// Runs a turn with one write for each resource in `order`.
    async fn run_writes(
        &mut self,
        order: Vec<usize>,
        pace: Option<u32>,
    ) -> io::Result<Vec<Figure>> {
        let (port, epoch, count) = (&self.member.port, self.epoch, order.len() as f64);
        let (mut writers, mut queues, mut watchers) = (Vec::new(), Vec::new(), JoinSet::new());
        for (nth, (resource, revisions)) in RESOURCES.iter().zip(&mut self.revisions).enumerate() {
            let writes = order.iter().filter(|it| **it == nth).count();
            let watcher = ResourceWatch::create(port.connect().await?, resource.prefix).await?;
            watchers.spawn_local(watcher.run(epoch, writes));
            let mut conn = port.connect().await?;
            let mut leases = Vec::new();
            while resource.has_leases && leases.len() * EVENTS_PER_LEASE < writes {
                leases.push(grant(&mut conn).await?);
            }
            let (queue, permits) = mpsc::unbounded_channel();
            let writer = Writer { resource, revisions: std::mem::take(revisions), leases, epoch };
            writers.push(tokio::task::spawn_local(writer.run(conn, permits)));
            queues.push(queue);
        }
        let schedule = tokio::task::spawn_local(schedule(order, pace, queues));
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
        let rate = count / schedule.await?.as_secs_f64();
        Ok(vec![
            Figure { name: "writes/s", value: rate, more_is_better: true },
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
            conn.ask(&timed::<pb::RangeRequest>(), &count.encode_to_vec()).await?;
        }
        let took = begun.elapsed().as_secs_f64();
        if let Some(revision) = compacted {
            conn.ask(
                &timed::<pb::CompactionRequest>(),
                &pb::CompactionRequest { revision, physical: false }.encode_to_vec(),
            )
            .await?;
        }
        Ok(took)
    }
}

/// Gives the writers a permit for each write, in order. Returns how long all writes took.
async fn schedule(
    order: Vec<usize>,
    pace: Option<u32>,
    writers: Vec<mpsc::UnboundedSender<OwnedSemaphorePermit>>,
) -> Duration {
    let (begun, in_flight) = (Instant::now(), Arc::new(Semaphore::new(WRITES_IN_FLIGHT)));
    for (nth, resource) in (0..).zip(order) {
        let due = pace.map_or(begun, |pace| begun + Duration::from_secs(nth) / pace);
        if due > Instant::now() {
            sleep_until(due.into()).await;
        }
        let permit = Arc::clone(&in_flight).acquire_owned().await.expect("nobody closes it");
        // That writer reports why it has ended.
        if writers[resource].send(permit).is_err() {
            break;
        }
    }
    drop(in_flight.acquire_many(WRITES_IN_FLIGHT as u32).await);
    begun.elapsed()
}

/// Updates the objects of a resource, one after the other.
struct Writer {
    resource: &'static Resource,
    revisions: Vec<i64>,
    leases: Vec<i64>,
    epoch: Instant,
}

impl Writer {
    async fn run(
        mut self,
        mut conn: Conn,
        mut permits: mpsc::UnboundedReceiver<OwnedSemaphorePermit>,
    ) -> io::Result<(Samples, Vec<i64>)> {
        let (method, mut samples, mut flying) =
            (timed::<pb::TxnRequest>(), Samples::default(), BTreeMap::new());
        let oldest = (0..self.revisions.len()).min_by_key(|nth| self.revisions[*nth]).unwrap_or(0);
        loop {
            let event = tokio::select! {
                biased;
                permit = permits.recv() => {
                    let Some(permit) = permit else { return Ok((samples, self.revisions)) };
                    let sent = samples.count() + flying.len();
                    let nth = (oldest + sent) % self.revisions.len();
                    let lease = self.leases.get(sent / EVENTS_PER_LEASE).copied().unwrap_or(0);
                    let stream = conn.call(&method, &self.update(nth, lease));
                    flying.insert(stream, (nth, Instant::now(), permit));
                    continue;
                }
                event = conn.next() => event?,
            };
            match event {
                ConnectionEvent::Message(stream, response) => {
                    let response = pb::TxnResponse::decode(response)?;
                    let (nth, begun, _permit) =
                        flying.remove(&stream).filter(|_| response.succeeded).ok_or_else(failed)?;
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
    Ok(call_on(conn, &pb::LeaseGrantRequest { ttl: 3600, id: 0 }).await?.id)
}

/// The watch of a resource.
struct ResourceWatch {
    conn: Conn,
    stream: u32,
}

impl ResourceWatch {
    async fn create(mut conn: Conn, prefix: &str) -> io::Result<ResourceWatch> {
        let pb::RangeRequest { key, range_end, .. } = below(prefix);
        let stream = conn.open(&pb::WatchRequest::method());
        let mut watcher = ResourceWatch { conn, stream };
        watcher.send(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key,
            range_end,
            prev_kv: true,
            progress_notify: true,
            ..Default::default()
        }));
        watcher.receive().await?;
        Ok(watcher)
    }

    /// Returns the times from each write to its event, and from a request for progress to an answer.
    async fn run(mut self, epoch: Instant, writes: usize) -> io::Result<(Samples, Samples)> {
        let (mut events, mut progress) = <(Samples, Samples)>::default();
        let (mut due, mut asked) = (Instant::now() + PROGRESS_INTERVAL, None);
        while events.count() < writes {
            if due <= Instant::now() {
                self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
                due = Instant::now() + PROGRESS_INTERVAL;
                asked = asked.or(Some(Instant::now()));
            }
            let Ok(response) = timeout_at(due.into(), self.receive()).await else { continue };
            let response = response?;
            if let Some(asked) = asked.take_if(|_| response.watch_id == -1) {
                progress.add(asked.elapsed());
            }
            for sent in response.events.iter().filter_map(|it| it.kv.as_ref()?.value.first_chunk())
            {
                let sent = Duration::from_micros(u128::from_le_bytes(*sent) as u64);
                events.add(epoch.elapsed().saturating_sub(sent));
            }
        }
        if let Some(asked) = asked {
            progress.add(asked.elapsed());
        }
        Ok((events, progress))
    }

    fn send(&mut self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.conn.send(self.stream, &request.encode_to_vec());
    }

    async fn receive(&mut self) -> io::Result<pb::WatchResponse> {
        if let ConnectionEvent::Message(_, response) = self.conn.next().await?
            && let response = pb::WatchResponse::decode(response)?
            && !response.canceled
        {
            return Ok(response);
        }
        Err(io::Error::other("a watch ended"))
    }
}
