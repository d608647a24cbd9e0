//! Clusters of real processes: members are killed, lag, join and leave while clients write, and no
//! acknowledged write is lost.

mod autopilot;
mod autopilot_restore;
mod beneath;
mod compaction;
mod corruption;
mod desired;
mod discovery;
mod handover;
mod health;
mod large_deletion;
mod leases;
mod life;
mod membership;
mod memory;
mod names;
mod net;
mod partition;
mod quarantine;
mod repair;
mod scrub;
mod slow;
mod source_address;
mod space;
mod stop;
mod tls;
mod wire;

use keel_load::cluster::Cluster;
use keel_testing::members::mix_runtimes;
use keel_testing::{block_on, ours};

/// Runs a test on a cluster with a number of keel members.
fn with_cluster<F: AsyncFnOnce(&mut Cluster)>(members: usize, extra: &[&str], test: F) {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let extra: Vec<String> = extra.iter().map(|flag| String::from(*flag)).collect();
        let plan = Cluster::plan(dir.path(), &vec![ours(); members], None, &extra);
        let mut plan = plan.expect("there are ports");
        mix_runtimes(plan.iter_mut());
        let cluster = Cluster::launch(dir.path(), plan).await;
        test(&mut cluster.expect("the cluster starts")).await;
    });
}
