//! A run under the scenario's own load: clients, sessions and watchers.

use super::access::{LoadRoutes, Route};
use super::checks::Evidence;
use super::cluster::RealCluster;
use super::witness::{self, Witness};
use super::{GoClient, RealReport, actions, recovery, watcher};
use crate::Violation;
use crate::grpc_client::{LoadClient, run_session};
use crate::watch_model::WatchModel;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

/// What the running clients have seen so far.
pub(super) struct RealLoad {
    pub(super) witness: Rc<RefCell<Witness>>,
    pub(super) watchers: Vec<Rc<RefCell<WatchModel>>>,
    /// Each client's successful operations since the faults ended.
    pub(super) successes: Vec<Rc<Cell<u64>>>,
}

pub(super) async fn measure(
    cluster: &Rc<RealCluster>,
    client: Option<&GoClient>,
) -> io::Result<RealReport> {
    let routes = match client {
        Some(_) if cluster.knobs().one_endpoint > 0 => {
            return Err(io::Error::other(
                "Go's client gets all endpoints: run `one-endpoint` without --client",
            ));
        }
        Some(client) => client.start(cluster).await?,
        None => LoadRoutes { clients: Route::Relay, sessions: Route::Relay },
    };
    cluster.start_clock();
    let load = RealLoad::start(cluster, &routes);
    actions::play(Rc::clone(cluster)).await?;
    let stores = recovery::wait(cluster, &load).await;
    let violation = load.check(cluster, stores).err();
    cluster.log(&violation.as_ref().map_or(String::from("ok"), |it| format!("broken {it}")));
    Ok(RealReport {
        violation,
        availability: cluster.monitor.borrow().availability(),
        exits: cluster.exits.get(),
        peak_memory: cluster.peak_memory.get(),
        peak_disk: cluster.peak_disk.get(),
        has_unseen_revisions: load.witness.borrow().has_gaps(),
    })
}

impl RealLoad {
    fn start(cluster: &Rc<RealCluster>, routes: &LoadRoutes) -> RealLoad {
        let (knobs, witness) = (cluster.knobs(), Rc::default());
        for at in 0..cluster.members.len() {
            spawn(cluster, witness::follow(cluster.access(Route::Direct), at, Rc::clone(&witness)));
        }
        for number in 0..knobs.sessions as usize {
            spawn(cluster, run_session(cluster.access(routes.sessions.clone()), number));
        }
        let client = |number| {
            let client = LoadClient::new(cluster.access(routes.clients.clone()), number);
            let successes = client.successes();
            spawn(cluster, client.run());
            successes
        };
        let watcher = |number| {
            let model = Rc::new(RefCell::new(WatchModel::new(knobs.seed, number)));
            spawn(cluster, watcher::run(cluster.access(Route::Relay), Rc::clone(&model)));
            model
        };
        RealLoad {
            witness,
            watchers: (0..knobs.watchers).map(watcher).collect(),
            successes: (0..knobs.clients as usize).map(client).collect(),
        }
    }

    /// Safety comes first, then the recovery, then availability.
    fn check(
        &self,
        cluster: &RealCluster,
        stores: Result<Vec<recovery::FinalStore>, Violation>,
    ) -> Result<(), Violation> {
        cluster.violation.get().cloned().map_or(Ok(()), Err)?;
        let evidence = Evidence {
            history: cluster.history.take(),
            witness: &self.witness.borrow(),
            watches: self.watchers.iter().map(|it| it.borrow().current_watch.clone()).collect(),
            stores: stores.as_deref().unwrap_or_default(),
            has_auto_compaction: !cluster.knobs().retention.is_zero()
                || cluster.run.flags.set_auto_compaction(),
        };
        evidence.check()?;
        stores?;
        cluster.monitor.borrow().check()
    }
}

fn spawn(cluster: &RealCluster, client: impl Future<Output = ()> + 'static) {
    cluster.spawn(async {
        client.await;
        Ok(())
    });
}
