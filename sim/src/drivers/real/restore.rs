//! Puts a scenario's initial state into the directories of its first members, as `etcdutl snapshot restore` would.

use super::cluster::RealCluster;
use crate::machine::initial_state::InitialState;
use keel_core::NodeId;
use keel_core::members::Cluster;
use keel_storage::offline::NewDataDir;
use keel_tools::database_file::spilled;
use keel_wire::files::restored_dir::RestoredFiles;
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use std::io;
use std::path::Path;

/// The default of `--initial-cluster-token`.
const TOKEN: &str = "etcd-cluster";

impl RealCluster {
    pub(super) async fn restore_members(&self) -> io::Result<()> {
        let bytes = match self.run.scenario.store_bytes() {
            0 => return Ok(()),
            bytes => usize::try_from(bytes).map_err(io::Error::other)?,
        };
        let initial = InitialState::of(&self.run.scenario, &mut spilled(bytes)).await;
        let Some(initial) = initial.map_err(io::Error::other)? else { return Ok(()) };
        self.initial_revision.set(initial.revision());
        self.workload.skip_leases(initial.last_lease());
        let cluster =
            InitialCluster::parse(&self.initial_cluster()).and_then(|it| it.cluster(TOKEN));
        let cluster = cluster.map_err(io::Error::other)?;
        for at in self.voters() {
            // A signal is noticed here.
            tokio::task::yield_now().await;
            let member = self.members[at].borrow();
            let id = member_id(&[member.peer.url()], TOKEN);
            write_directory(&member.data_dir(), &initial, cluster.clone(), id)?;
        }
        self.log(&format!("the members start at revision {}", initial.revision()));
        Ok(())
    }
}

/// Writes etcd's files, on which both servers start.
fn write_directory(
    dir: &Path,
    initial: &InitialState,
    cluster: Cluster,
    id: NodeId,
) -> io::Result<()> {
    let (write, state) = initial.begin(cluster);
    let files = RestoredFiles::of(&state, id, write.hard.unwrap_or_default());
    let written =
        NewDataDir::begin(dir, None).and_then(|it| it.finish_for_both_servers(files, drop));
    written.map_err(|why| io::Error::other(why.to_string()))
}
