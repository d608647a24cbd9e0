//! Twin runs: whatever holds disk space for something else costs no write.
//!
//! A writer overwrites and compacts a store on small disks. In one twin, downloads, lists and the archive hang at
//! random points, a recording grows on the same disk, and a repair has left its copy there.

use super::context::RunContext;
use super::machine::Machine;
use super::net::WorldNet;
use super::{World, on_a_thread, size};
use crate::clients::grpc::{Connection, Testbed, origin};
use crate::language::Scenario;
use crate::machine::device::Device;
use crate::machine::member::CLUSTER;
use crate::machine::random::Random;
use crate::run::{Report, Timeline, Violation};
use http::Request;
use http_body_util::{BodyExt, Full};
use keel_core::autopilot::{CopyLabel, QuarantineReason};
use keel_core::disk::{DiskOp, File};
use keel_core::{Boot, Config, Input, Instant, Node, NodeId, Order, Reply};
use keel_host::Failure;
use keel_process::HeldSnapshot;
use keel_server::InputRecorder;
use keel_server::archive::{ArchiveParts, ArchiveWriter};
use keel_wire::files::bbolt::{Contents, export};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

/// The calls that hang, with their framed requests: a snapshot, and a list of all keys.
const READS: [(&str, &[u8]); 2] =
    [("Maintenance/Snapshot", b"\0\0\0\0\0"), ("KV/Range", b"\0\0\0\0\x06\x0a\x01\0\x12\x01\0")];

/// Returns the run with the holders.
pub(super) fn run(scenario: &Scenario, filmed: bool) -> (Report, Timeline) {
    let [(mut held, with_holders), (free, without_holders)] = [true, false].map(|has_holders| {
        let refusal = Arc::new(OnceLock::new());
        let shared = Arc::clone(&refusal);
        let prepare = move |world: &mut World| {
            world.start_steady_writer(shared);
            if has_holders {
                world.start_holders();
            }
        };
        (on_a_thread(scenario, None, filmed, prepare), refusal)
    });
    let worse_off = match (with_holders.get(), without_holders.get()) {
        (_, Some(why)) => {
            Some(format!("a write fails without any holder, so nothing is compared: {why}"))
        }
        (why, None) => why.map(|why| format!("a write fails only beside the holders: {why}")),
    };
    held.0.violation =
        held.0.violation.or(free.0.violation).or(worse_off.map(|it| Violation::new("twins", it)));
    held
}

impl World {
    fn start_steady_writer(&mut self, refusal: Arc<OnceLock<String>>) {
        let (net, running) = (WorldNet::of_clients(&self.context), Rc::new(()));
        self.application = Some(Rc::downgrade(&running));
        self.scheduler.spawn_client(async move {
            if let Err(why) = overwrite_and_compact(&net).await {
                net.context.log_event("a write fails");
                refusal.get_or_init(|| why.message().into());
            }
            drop(running);
        });
    }

    fn start_holders(&self) {
        let knobs = &self.scenario.knobs;
        let mut random = Random::stream(knobs.seed, "holders");
        for machine in &self.machines {
            if random.happens(700) {
                let archive = HangingArchive { seed: random.number(), period: knobs.run / 4 };
                machine.archive.replace(Some(Arc::new(archive)));
            }
            if random.happens(400) {
                let len = knobs.keys * knobs.value_size * random.between(1, 6);
                leave_copy(&mut machine.device.borrow_mut(), machine.id.get(), len);
            }
            if random.happens(400) {
                machine.recorder.set(Some(Box::new(GrowingRecording {
                    context: Rc::clone(&self.context),
                    machine: Rc::clone(machine),
                    random: Random::stream(random.number(), "recorder"),
                    has_ended: false,
                })));
            }
            for _ in 0..random.below(5) {
                let (net, member, read) =
                    (WorldNet::of_clients(&self.context), machine.at, *random.pick(&READS));
                let (delay, frames) = (random.span(knobs.run / 2), random.below(20));
                self.scheduler.spawn_client(async move {
                    sleep(delay).await;
                    hang_in_read(&net, member, read, frames).await;
                });
            }
        }
    }
}

/// Quarantines damaged files of this size, as the repair does that gives a member its id.
fn leave_copy(device: &mut Device, id: NodeId, len: u64) {
    let (reason, rejoined) = (QuarantineReason::Damaged, Some(id));
    let label = CopyLabel { reason, cluster: CLUSTER, rejoined, ..CopyLabel::default() };
    device
        .execute_op(&DiskOp::Allocate { file: File::State(1), len })
        .expect("the disk is still endless");
    device.quarantine.open().label(&label.encode()).expect("the device works");
    device.set_aside();
}

/// Never retries.
async fn overwrite_and_compact(net: &WorldNet) -> Result<(), Status> {
    let knobs = net.knobs();
    sleep(knobs.election_timeout() * 4).await;
    let mut client = KvClient::with_origin(Connection::open(net, 0).await?, origin());
    let mut random = Random::stream(knobs.seed, "steady writer");
    while net.now() < Instant(0).after(knobs.run) {
        let (key, value) = (
            random.below(knobs.keys).to_string().into(),
            vec![b'v'; size(knobs.value_size)].into(),
        );
        let put = client.put(pb::PutRequest { key, value, ..Default::default() }).await?;
        let revision = put.into_inner().header.unwrap_or_default().revision;
        if revision.cast_unsigned().is_multiple_of(knobs.keys) {
            client.compact(pb::CompactionRequest { revision, physical: false }).await?;
        }
        sleep(knobs.think).await;
    }
    Ok(())
}

/// Takes so many frames of a response, and no more. Returns if the call fails or ends before.
async fn hang_in_read(
    net: &WorldNet,
    member: usize,
    (method, message): (&str, &'static [u8]),
    frames: u64,
) -> Option<()> {
    let mut connection = Connection::with_small_window(net, member).await.ok()?;
    let request = Request::post(format!("http://keel/etcdserverpb.{method}"))
        .header("content-type", "application/grpc");
    let request =
        request.body(Body::new(Full::<bytes::Bytes>::from(message))).expect("it is valid");
    let mut response = connection.call(request).await.ok()?;
    for _ in 0..=frames {
        response.frame().await?.ok()?;
    }
    net.context.log_event(&format!("a client of {method} hangs"));
    std::future::pending().await
}

/// Holds what an archive does whose store hangs from time to time: the log since then, and a checkpoint.
#[derive(Debug)]
struct HangingArchive {
    seed: u64,
    /// The mean time of a hang.
    period: Duration,
}

impl ArchiveWriter for HangingArchive {
    fn start(&self, parts: ArchiveParts) -> Result<(), Failure> {
        let (mut random, period) = (Random::stream(self.seed, "archive"), self.period);
        tokio::task::spawn_local(async move {
            loop {
                parts.turn.keep_after(parts.handle.latest().index);
                let _snapshot = match parts.handle.admin(Order::Export).await {
                    Ok(Reply::Export(state)) => {
                        HeldSnapshot::new(export(Contents::of(&state)), &parts)
                    }
                    _ => HeldSnapshot::default(),
                };
                sleep(random.span(period)).await;
            }
        });
        Ok(())
    }
}

/// Takes disk space as a flight recording does: a little for each input, and at times a whole state at once.
struct GrowingRecording {
    context: Rc<RunContext>,
    machine: Rc<Machine>,
    random: Random,
    has_ended: bool,
}

impl InputRecorder for GrowingRecording {
    fn record_boot(&mut self, _: &Config, _: &Boot, _: u64, _: Instant) {}

    fn step(&mut self, node: &Node, _: Instant, _: &Input) {
        let bytes = match self.random.happens(2) {
            _ if self.has_ended => return,
            true => node.view().kv.usage().in_use.cast_unsigned(),
            false => self.random.below(self.context.knobs.value_size / 4),
        };
        let mut device = self.machine.device.borrow_mut();
        device.recorded_bytes += bytes.min(device.free_bytes());
    }

    fn poll(&mut self, _: &Node, _: bool) {}

    fn end(&mut self, _: &Node) {}

    fn holds_room(&self) -> bool {
        self.machine.device.borrow().recorded_bytes > 0
    }

    fn give_way(&mut self) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        self.context.log_event("a recording gives way");
        let (machine, delay) =
            (Rc::clone(&self.machine), self.random.span(Duration::from_millis(500)));
        tokio::task::spawn_local(async move {
            sleep(delay).await;
            machine.device.borrow_mut().recorded_bytes = 0;
        });
    }
}
