//! Twin runs: whatever holds disk space for something else costs no write.
//!
//! A writer overwrites and compacts a store on small disks. In one twin, streams and the archive hang at random points,
//! a recording grows on the same disk, and a repair has left its copy there. If the scenario fills the disks, the writer
//! ends before that, and every removed file then has to go.

use super::context::RunContext;
use super::machine::Machine;
use super::net::WorldNet;
use super::stalls::{QUEUE, StreamKind, stall};
use super::{World, on_a_thread, size};
use crate::clients::grpc::{Connection, Testbed, origin};
use crate::language::{Action, Scenario};
use crate::machine::device::Device;
use crate::machine::member::CLUSTER;
use crate::machine::random::Random;
use crate::run::{Report, Timeline, Violation};
use keel_core::membership::autopilot::{CopyLabel, QuarantineReason};
use keel_core::storage::disk::{DiskOp, File};
use keel_core::{Boot, Config, Input, Instant, Node, NodeId, Order, Reply, Resources};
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

/// How long a member with a full disk may take to free its removed files.
const RELEASE_MAX: Duration = Duration::from_secs(3);

/// How long before the disks are filled the writer begins its last write.
const LAST_WRITE_LEAD: Duration = Duration::from_secs(1);

/// Returns the run with the holders.
pub(super) fn run(scenario: &Scenario, filmed: bool) -> (Report, Timeline) {
    let [(mut held, with_holders), (free, without_holders)] = [true, false].map(|has_holders| {
        let refusal = Arc::new(OnceLock::new());
        let shared = Arc::clone(&refusal);
        let prepare = move |world: &mut World| {
            world.start_steady_writer(shared);
            if has_holders {
                world.start_holders();
                world.expect_release();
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
        let end = self.filled_at().map(|at| at.saturating_sub(LAST_WRITE_LEAD));
        let end = Instant(0).after(end.unwrap_or(self.scenario.knobs.run));
        self.scheduler.spawn_client(async move {
            if let Err(why) = overwrite_and_compact(&net, end).await {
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
            for kind in StreamKind::ALL {
                if random.happens(600) {
                    self.start_stall(machine, kind, Random::stream(random.number(), "stall"));
                }
            }
        }
    }

    fn start_stall(&self, machine: &Rc<Machine>, kind: StreamKind, mut random: Random) {
        let (net, machine) = (WorldNet::of_clients(&self.context), Rc::clone(machine));
        let delay = random.span(self.scenario.knobs.run / 2);
        self.scheduler.spawn_client(async move {
            sleep(delay).await;
            let compacted = machine.looked.borrow().as_ref().map_or(1, |it| it.kv.compacted());
            stall(&net, machine.at, kind, compacted.max(1), random).await;
        });
    }

    /// A single file that is held stops no write, so this looks at the files themselves.
    fn expect_release(&self) {
        let Some(filled_at) = self.filled_at() else { return };
        let (context, machines) = (Rc::clone(&self.context), self.machines.clone());
        self.scheduler.spawn_client(async move {
            sleep(filled_at + RELEASE_MAX).await;
            for machine in machines.iter().filter(|it| it.device.borrow().full) {
                let held = Vec::from_iter(machine.device.borrow().mappings.unlinked());
                if !held.is_empty() {
                    let what = format!("{} holds {held:?} on a full disk", machine.name());
                    context.record_violation(Violation::new("space", what));
                }
            }
        });
    }

    fn filled_at(&self) -> Option<Duration> {
        let mut actions = self.scenario.actions.iter();
        actions.find(|(_, action)| matches!(action, Action::FillDisk(_))).map(|(at, _)| *at)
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
async fn overwrite_and_compact(net: &WorldNet, end: Instant) -> Result<(), Status> {
    let knobs = net.knobs();
    sleep(knobs.election_timeout() * 4).await;
    let mut client = KvClient::with_origin(Connection::open(net, 0).await?, origin());
    let mut random = Random::stream(knobs.seed, "steady writer");
    while net.now() < end {
        let (key, value) = (
            format!("{QUEUE}/{}", random.below(knobs.keys)).into(),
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
    fn record_boot(&mut self, _: &Config, _: &Boot, _: u64, _: Instant, _: Resources) {}

    fn step(&mut self, node: &Node, _: Instant, _: &Input) {
        let bytes = match self.random.happens(2) {
            _ if self.has_ended => return,
            true => node.view().kv.usage().in_use.cast_unsigned(),
            false => self.random.below((self.context.knobs.value_size / 4).max(1)),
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
