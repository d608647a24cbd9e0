//! A run under the scenario's own load: clients, sessions and watchers.

use super::access::{LoadRoutes, Route};
use super::cluster::RealCluster;
use super::{GoClient, RealReport, actions, recovery};
use crate::clients::black_box::{BlackBoxLoad, FinalStore, LoadAccess};
use crate::run::Violation;
use std::io;
use std::rc::Rc;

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
        Some(_) if !cluster.knobs().keepalive.is_zero() => {
            return Err(io::Error::other(
                "Go's client has its default settings: run `keepalive` without --client",
            ));
        }
        Some(client) => client.start(cluster).await?,
        None => LoadRoutes { clients: Route::Relay, sessions: Route::Relay },
    };
    cluster.start_clock();
    let load = start(cluster, routes);
    actions::play(Rc::clone(cluster)).await?;
    let stores = recovery::wait(cluster, &load).await;
    let timeline = cluster.finish_timeline();
    let violation = check(cluster, &load, stores).err();
    cluster.log(&violation.as_ref().map_or(String::from("ok"), |it| format!("broken {it}")));
    Ok(RealReport {
        violation,
        availability: cluster.monitor.borrow().availability(cluster.now()),
        exits: cluster.exits.get(),
        peak_memory: cluster.peak_memory.get(),
        peak_disk: cluster.peak_disk.get(),
        has_unseen_revisions: load.has_unseen_revisions(),
        timeline,
    })
}

fn start(cluster: &Rc<RealCluster>, routes: LoadRoutes) -> BlackBoxLoad {
    let (load, tasks) = BlackBoxLoad::new(&LoadAccess {
        clients: cluster.access(routes.clients),
        sessions: cluster.access(routes.sessions),
        watchers: cluster.access(Route::Relay),
    });
    for task in load.witnesses(&cluster.access(Route::Direct)).into_iter().chain(tasks) {
        cluster.spawn(async {
            task.await;
            Ok(())
        });
    }
    load
}

/// Availability comes last.
fn check(
    cluster: &RealCluster,
    load: &BlackBoxLoad,
    stores: Result<Vec<FinalStore>, Violation>,
) -> Result<(), Violation> {
    cluster.violation.get().cloned().map_or(Ok(()), Err)?;
    let has_auto_compaction =
        cluster.run.scenario.has_auto_compaction() || cluster.run.flags.set_auto_compaction();
    load.check(cluster.history.take(), stores, has_auto_compaction)?;
    cluster.monitor.borrow().check()
}
