//! An operator who saves snapshots through gRPC during all faults, and restores them. Each is a state
//! that the cluster had, equal in every part to those of other members at the same entry.

use super::net::WorldNet;
use crate::clients::grpc::Connection;
use crate::judge::ways::{self, Sample, Way, same_state};
use crate::machine::member::{CLUSTER, name};
use crate::machine::random::Random;
use crate::run::Violation;
use http::Uri;
use keel_core::node::EntryReplay;
use keel_core::{Checkpoint, NodeId};
use keel_wire::files::{MemorySpill, restore};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::maintenance_client::MaintenanceClient;
use std::sync::Arc;
use std::time::Duration;

/// The mean pause between two rounds of snapshots.
const PAUSE: Duration = Duration::from_secs(3);

/// Saves the snapshots of two members in each round, without an end.
pub(super) async fn save_snapshots(net: WorldNet) {
    let context = &net.context;
    let mut random = Random::stream(context.knobs.seed, "backups");
    loop {
        tokio::time::sleep(random.span(PAUSE)).await;
        let members = [(); 2].map(|()| context.any_member(&mut random));
        let [one, other] = members.map(|at| tokio::time::timeout(PAUSE, save(&net, at)));
        let files: [_; 2] = tokio::join!(biased; one, other).into();
        let mut before = None;
        for (at, file) in members.into_iter().zip(files) {
            let Ok(Some(file)) = file else { continue };
            match check(&net, &file, before.take(), Way::chosen_by(random.number())).await {
                Ok(state) => before = Some(state),
                Err(why) => {
                    let what = format!("the snapshot of {}: {why}", name(at));
                    context.record_violation(Violation::new("snapshot", what));
                }
            }
        }
    }
}

/// The file of a member's snapshot; `None` if a fault has come between.
async fn save(net: &WorldNet, member: usize) -> Option<Vec<u8>> {
    let connection = Connection::open(net, member).await.ok()?;
    let mut client = MaintenanceClient::with_origin(connection, Uri::from_static("http://keel"));
    let mut pieces = client.snapshot(pb::SnapshotRequest {}).await.ok()?.into_inner();
    let mut file = Vec::new();
    while let Some(piece) = pieces.message().await.ok()? {
        file.extend_from_slice(&piece.blob);
    }
    Some(file)
}

/// Restores a file, and compares it with the committed history and with another member's state.
async fn check(
    net: &WorldNet,
    file: &[u8],
    other: Option<Arc<Checkpoint>>,
    way: Way,
) -> Result<Arc<Checkpoint>, String> {
    let restored = restore::snapshot(CLUSTER, file, &mut MemorySpill::default()).await;
    let node = EntryReplay::new(restored.map_err(|why| why.to_string())?);
    let state = node.state();
    net.context.record_view(NodeId::NONE, &node.view(), 1).map_err(|why| why.to_string())?;
    if let Some(other) = other.filter(|other| other.index == state.index) {
        same_state(&other, &state)?;
    }
    let sample = Sample { state: &state, following: &[], after: None };
    ways::check(way, sample).map_err(|why| why.to_string())?;
    Ok(state)
}
