//! After the faults, every member must serve again and hold the same data, and every client must catch up.

use super::access::{ClusterAccess, Route};
use super::cluster::RealCluster;
use super::member::{RealMember, Seat};
use super::operator::refresh_seats;
use crate::clients::black_box::{BlackBoxLoad, FinalStore};
use crate::machine::member::name;
use crate::run::Violation;
use std::rc::Rc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn wait(
    cluster: &Rc<RealCluster>,
    load: &BlackBoxLoad,
) -> Result<Vec<FinalStore>, Violation> {
    let access = cluster.access(Route::Direct);
    let deadline = cluster.now().after(BlackBoxLoad::recovery_time(cluster.knobs()));
    loop {
        // Members that have diverged need no time to converge.
        cluster.violation.get().cloned().map_or(Ok(()), Err)?;
        match recovered_stores(&access, load).await {
            Ok(stores) => return Ok(stores),
            Err(why) if cluster.now() > deadline => return Err(Violation::new("liveness", why)),
            Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

/// The error says what has not recovered yet.
async fn recovered_stores(
    access: &ClusterAccess,
    load: &BlackBoxLoad,
) -> Result<Vec<FinalStore>, String> {
    let cluster = &access.cluster;
    let seats = refresh_seats(access).await;
    let mut members = cluster.select(RealMember::is_listed);
    members.retain(|at| !cluster.faults(*at).is_isolated);
    if let Some(at) = members.iter().find(|at| !cluster.runs(**at)) {
        let member = cluster.members[*at].borrow();
        return Err(format!("{} does not run: {}", name(*at), member.last_error()));
    }
    seats.map_err(|status| status.message().to_owned())?;
    let is_voter = |at: usize| cluster.members[at].borrow().seat == Seat::Voter;
    load.recovered_stores(access, &members, is_voter).await
}
