//! A data directory: log segments, state files and the manifest, and the member that recovers from
//! them.

use super::Decoder;
use super::entries::boot_from_entries;
use super::pieces::{files, put_file};
use super::samples::operations;
use super::state::observable_state;
use crate::machine::device::Device;
use crate::machine::member::{CLUSTER, id};
use bytes::Bytes;
use keel_core::node::still;
use keel_core::storage::disk::{Damage, DiskOp, File, Lane};
use keel_core::storage::planner::{FileOptions, Recovered, Recovery};
use keel_core::{Boot, Checkpoint, Mark, NodeId, Planner, Write};
use keel_wire::messages::convert::decode_entry;
use std::sync::Arc;

pub(super) const DISK: Decoder = Decoder {
    name: "disk",
    what: "the files of a data directory, and recovery from them",
    seeds,
    read,
};

/// Numbers of files in an input: 0 is the manifest, then the segments, then the state files.
const SEGMENTS: u8 = 1;
const STATES: u8 = 0x80;

fn options(node: NodeId) -> FileOptions {
    FileOptions {
        cluster: if node == NodeId::NONE { 0 } else { CLUSTER },
        node,
        segment_bytes: 16 << 10,
        segments_kept: 2,
        checkpoints_kept: 2,
        state_bytes: 8 << 10,
        piece_bytes: 4 << 10,
        ..FileOptions::default()
    }
}

/// A member's disk after each of its checkpoints, and at the end.
fn seeds() -> Vec<Vec<u8>> {
    let mut planner = Planner::create(options(id(0)));
    let mut device = Device::default();
    let mut seeds = Vec::new();
    let mut life = Vec::new();
    let mut written = 0;
    for (bytes, mark) in operations().iter().zip(1..) {
        super::pieces::put(&mut life, 0, 0, bytes);
        let boot = boot_from_entries(&life);
        let entries = boot.entries[written..].to_vec();
        written = boot.entries.len();
        planner.persist(Mark(mark), Write { hard: Some(boot.hard), cut_from: None, entries });
        execute_plans(&mut planner, &mut device);
        if mark % 4 == 0 {
            planner.store(Mark(mark), still(id(0), CLUSTER, boot));
            execute_plans(&mut planner, &mut device);
            seeds.push(device_seed(&device));
        }
    }
    seeds.push(device_seed(&device));
    seeds
}

fn device_seed(device: &Device) -> Vec<u8> {
    let mut seed = Vec::new();
    for (file, len) in device.list() {
        let number = |number| u8::try_from(number).expect("seeds are small");
        let what = match file {
            File::Manifest => 0,
            File::Segment(at) => SEGMENTS + number(at - 1),
            File::State(at) => STATES + number(at - 1),
        };
        put_file(&mut seed, what, &device.read(file, 0, len));
    }
    seed
}

/// Carries out all plans of the planner.
fn execute_plans(planner: &mut Planner, device: &mut Device) {
    while let Some(plan) = [Lane::Log, Lane::Bulk].into_iter().find_map(|lane| planner.poll(lane)) {
        for op in &plan.ops {
            device.execute_op(op).expect("the disk has room");
        }
        planner.done(plan.id);
    }
}

fn recover(device: &Device) -> Result<(Planner, Recovered), Damage> {
    let mut recovery = Recovery::new(options(NodeId::NONE), device.list());
    while let Some(file) = recovery.wants() {
        let (_, len) =
            device.list().into_iter().find(|(one, _)| *one == file).expect("it is listed");
        recovery.feed(file, device.read(file, 0, len))?;
    }
    recovery.finish()
}

/// The checkpoint that a member starts from, or `None` if it refuses to start.
fn start_checkpoint(recovered: Recovered) -> Option<(NodeId, Arc<Checkpoint>)> {
    let (cluster, me) = recovered.owner?;
    let entries = recovered.entries.iter().cloned().map(decode_entry);
    let entries = entries.collect::<Result<_, _>>().ok()?;
    let boot: Boot = Boot::recovered(recovered, entries, None).ok()?;
    Some((me, still(me, cluster, boot)))
}

fn read(input: &[u8]) {
    let mut device = Device::default();
    for (what, bytes) in files(input) {
        let file = match what {
            0 => File::Manifest,
            SEGMENTS..STATES => File::Segment(u64::from(what)),
            _ => File::State(u64::from(what - STATES) + 1),
        };
        let (len, bytes) = (bytes.len() as u64, vec![Bytes::from(bytes)]);
        for op in [
            DiskOp::Allocate { file, len },
            DiskOp::Publish { file },
            DiskOp::Write { file, at: 0, bytes },
            DiskOp::Sync { file },
        ] {
            device.execute_op(&op).expect("the disk has room");
        }
    }
    let Ok((mut planner, recovered)) = recover(&device) else { return };
    execute_plans(&mut planner, &mut device);
    let Some((_, before)) = start_checkpoint(recovered) else { return };
    // The member must recover the state that it has just stored. Whether etcd's database can hold
    // that state is not checked: the manifest may contain a higher revision than the newest record,
    // which a database cannot express.
    planner.store(Mark(1), Arc::clone(&before));
    execute_plans(&mut planner, &mut device);
    let (_, recovered) = recover(&device).expect("it was just written");
    let (_, after) = start_checkpoint(recovered).expect("it was just written");
    assert_eq!(
        observable_state(&after),
        observable_state(&before),
        "the state is another one after a restart"
    );
}
