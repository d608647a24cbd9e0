//! The steps of each way, in the order in which the server and the tools take them.

use super::compare::same;
use super::{Sample, Way, etcd_dir, raw};
use crate::machine::device::Device;
use bytes::{Bytes, BytesMut};
use hyper::body::Body as _;
use keel_core::archive::{decode_run, encode_run};
use keel_core::members::{Cluster, Member};
use keel_core::node::reborn;
use keel_core::raft::{Body, Configuration, Message};
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::planner::{FileOptions, Recovery, Salvaged, salvage};
use keel_core::storage::wal::LoggedEntry;
use keel_core::{
    Boot, Checkpoint, Entry, HardState, Index, Mark, NodeId, Planner, RawEntry, Restored, Term,
    Write,
};
use keel_server::peer::headers::PeerIdentity;
use keel_server::peer::snapshot::{SnapshotAnnouncement, SnapshotBody, SnapshotHead, restored};
use keel_wire::files::bbolt::{Contents, Trailer, export};
use keel_wire::files::import::import;
use keel_wire::files::{MemorySpill, restore};
use keel_wire::messages::convert::decode_entry;
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An id that no simulated member has.
pub(super) const STRANGER: NodeId = NodeId(0xdead_0000_0000_beef);

/// What a node would start from at the end of a way.
pub(super) fn send(way: Way, sample: Sample<'_>) -> Result<Boot, String> {
    let state = sample.state;
    match way {
        Way::Files => through_files(sample, log(sample), Arc::clone(state)),
        Way::Snapshot => to_follower(sample, state.config.clone()),
        Way::MendedSnapshot => {
            let mut config = state.config.clone();
            config.voters.extend((!config.is_joint()).then_some(STRANGER));
            to_follower(sample, config)
        }
        Way::EtcdDirectory => through_etcd(sample),
        Way::Restore => into_new_cluster(sample),
        Way::Archive => through_archive(sample),
        Way::Salvage => through_salvage(sample),
    }
}

/// The hard state of a member that knows all entries of a sample as committed.
pub(super) fn hard(Sample { state, following, .. }: Sample<'_>) -> HardState {
    let (commit, term) =
        following.last().map_or((state.index, state.term), |it| (it.index, it.term));
    HardState { term, vote: NodeId::NONE, commit }
}

fn log(sample: Sample<'_>) -> Write {
    Write { hard: Some(hard(sample)), cut_from: None, entries: sample.following.to_vec() }
}

/// Writes a new data directory.
fn written(sample: Sample<'_>, log: Write, state: Arc<Checkpoint>) -> (FileOptions, Device) {
    let (cluster, node) = (state.cluster.id, sample.member());
    let options = FileOptions { cluster, node, segment_bytes: 16 << 10, ..FileOptions::default() };
    let (mut planner, mut device) = (Planner::create(options.clone()), Device::default());
    planner.store(Mark(1), state);
    planner.persist(Mark(1), log);
    while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
        for op in &plan.ops {
            device.execute_op(op).expect("this device has no faults");
        }
        planner.done(plan.id);
    }
    (options, device)
}

/// Writes a new data directory, and recovers it.
fn through_files(sample: Sample<'_>, log: Write, state: Arc<Checkpoint>) -> Result<Boot, String> {
    let (options, mut device) = written(sample, log, state);
    let mut recovery = Recovery::new(options, device.list());
    while let Some(file) = recovery.wants() {
        recovery.feed(file, device.read_whole(file)).map_err(text)?;
    }
    let (_, recovered) = recovery.finish().map_err(text)?;
    let entries = decoded(recovered.entries.clone())?;
    Ok(Boot::recovered(recovered, entries, None)?)
}

/// Salvages a data directory in which a segment of garbage follows the log.
fn through_salvage(sample: Sample<'_>) -> Result<Boot, String> {
    let (_, mut device) = written(sample, log(sample), Arc::clone(sample.state));
    let whole = device.list().into_iter().map(|(file, _)| (file, device.read_whole(file)));
    let garbage = (File::Segment(u32::MAX.into()), Bytes::from(vec![0xa5; 16 << 10]));
    let Salvaged { recovered, damage, .. } = salvage(&whole.chain([garbage]).collect());
    same("the damaged files", 1, damage.len())?;
    let entries = decoded(recovered.entries.clone())?;
    Ok(Boot::recovered(recovered, entries, None)?)
}

/// Sends a snapshot that announces this configuration. The follower stores it.
fn to_follower(sample: Sample<'_>, config: Configuration) -> Result<Boot, String> {
    let state = sent(sample.state, config)?;
    through_files(sample, log(sample), Arc::new(state.checkpoint()))
}

/// A state as a follower gets it in a snapshot.
///
/// # Errors
///
/// Why the follower refuses it.
pub(crate) fn as_snapshot(state: &Checkpoint) -> Result<Restored, String> {
    sent(state, state.config.clone())
}

fn sent(state: &Checkpoint, config: Configuration) -> Result<Restored, String> {
    let Checkpoint { index, term, cluster, .. } = state;
    let body = Body::Snapshot { index: *index, term: *term, config: Box::new(config) };
    let message = Message { term: *term, body };
    let leader = PeerIdentity { cluster: cluster.id, member: STRANGER, peer_urls: [].into() };
    let mut body = block_on(SnapshotBody::prepare(&leader, STRANGER, &message, state));
    let mut head = SnapshotHead::default();
    while let Some(Ok(frame)) = block_on(poll_fn(|cx| Pin::new(&mut body).poll_frame(cx))) {
        head.feed(frame.data_ref().ok_or("a frame has no data")?);
    }
    let (message, database) = head.take()?.ok_or("the snapshot is truncated")?;
    let announced = SnapshotAnnouncement::of(message).ok_or("no snapshot is announced")?;
    block_on(restored(cluster.id, &announced, &database, &mut MemorySpill::default())).map_err(text)
}

fn through_etcd(sample: Sample<'_>) -> Result<Boot, String> {
    let wal = etcd_dir::wal(sample).map_err(text)?;
    let imported = block_on(import(&wal, &database(sample.state), &mut MemorySpill::default()));
    let imported = imported.map_err(text)?;
    let state = imported.state.ok_or("no state is imported")?;
    through_files(sample, imported.write, Arc::new(state.checkpoint()))
}

/// Restores a snapshot as a cluster of one. What that changes on purpose is checked, and then undone.
fn into_new_cluster(sample: Sample<'_>) -> Result<Boot, String> {
    let old = sample.state;
    let members = [(STRANGER, Member::default())].into();
    let cluster = Cluster { id: !old.cluster.id, members, ..Cluster::default() };
    let (write, state) = reborn(saved(old)?, cluster.clone());
    let new = through_files(sample, write, state)?.checkpoint.ok_or("no state is restored")?;
    let Cluster { id, members, removed, version, downgrade, desired } = new.cluster.clone();
    same("the last entry", (Index(1), Term(1)), (new.index, new.term))?;
    same("the members", cluster, Cluster { id, members, removed, desired, ..Cluster::default() })?;
    same("the voters", &[STRANGER].into(), &new.config.everybody())?;
    let cluster = Cluster { version, downgrade, ..(*old.cluster).clone() };
    let state =
        Restored { index: old.index, term: old.term, cluster, config: old.config.clone(), ..new };
    Ok(followed_by(sample, state, sample.following.to_vec()))
}

fn through_archive(sample: Sample<'_>) -> Result<Boot, String> {
    let (cluster, mut spill) = (sample.state.cluster.id, MemorySpill::default());
    let state =
        block_on(restore::restore_database(cluster, &database(sample.state), 0, &mut spill));
    let logged = sample.following.iter().map(|entry| LoggedEntry { time: 1, entry: raw(entry) });
    let mut entries = Vec::new();
    for run in logged.collect::<Vec<_>>().chunks(16) {
        let (name, object) = encode_run(cluster, run);
        entries.extend(decode_run(cluster, &name, &object)?.into_iter().map(|it| it.entry));
    }
    Ok(followed_by(sample, state.map_err(text)?, decoded(entries)?))
}

fn followed_by(sample: Sample<'_>, state: Restored, entries: Vec<Entry>) -> Boot {
    Boot { hard: hard(sample), checkpoint: Some(state), entries, unwritten: None }
}

/// The state in the file of `Maintenance.Snapshot`.
fn saved(state: &Checkpoint) -> Result<Restored, String> {
    let (mut file, mut trailer) = (BytesMut::from(database(state)), Trailer::new());
    trailer.update(&file);
    file.extend_from_slice(&trailer.finish());
    block_on(restore::snapshot(state.cluster.id, &file, &mut MemorySpill::default())).map_err(text)
}

fn database(state: &Checkpoint) -> Bytes {
    let mut file = export(Contents::of(state));
    let len = usize::try_from(file.total_len()).expect("it fits memory");
    file.next_piece(len).expect("a database has pages")
}

fn decoded(entries: Vec<RawEntry>) -> Result<Vec<Entry>, String> {
    entries.into_iter().map(|entry| decode_entry(entry).map_err(text)).collect()
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// Runs a future that never waits but only yields.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
}
