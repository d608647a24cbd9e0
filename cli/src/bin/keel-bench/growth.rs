//! The rows of `growth`: what a cluster costs with some number of one thing, and with ten times as many.
//!
//! ```text
//!   a new cluster ─► grow ─► hold ─► election: the leader is killed ─► (it returns) ─► end: all goes at once
//! ```
//!
//! The clients use the two followers, so they stay connected through the election.

mod observer;
mod population;

use super::rows::Figure;
use super::secure::cost;
use super::table::Table;
use keel_load::cluster::Cluster;
use keel_load::deadline::Deadline;
use keel_load::process::Server;
use keel_load::rpc::{Rpc, call};
use keel_wire::messages::pb::etcdserverpb as pb;
use observer::Observer;
use population::{Growing, Population};
use std::io;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until, timeout};

/// The row that stands for all of [`ROWS`].
pub(crate) const ALL: &str = "growth";
/// A row's name, what grows in it, and the part of `--keys` that is its larger size.
pub(crate) type Row = (&'static str, Growing, usize);
pub(crate) const ROWS: [Row; 7] = [
    ("growth-keys", Growing::Keys, 1),
    ("growth-leases", Growing::Leases, 1),
    ("growth-streams", Growing::KeepAliveStreams, 100),
    ("growth-watches", Growing::Watches, 2),
    ("growth-connections", Growing::Connections, 100),
    ("growth-users", Growing::Users, 200),
    ("growth-compactions", Growing::Compactions, 1000),
];
const FACTOR: usize = 10;
const PHASES: [&str; 4] = ["grow", "hold", "election", "end"];
/// The figure of how long the work of a phase has taken.
const DURATION: &str = "s";
/// The figures of which the table also shows how they grow.
const WITH_FACTOR: [&str; 4] =
    [observer::CPU, observer::MEMORY, observer::DESCRIPTORS, observer::STALL];

/// How long a call is repeated, and the timeout of one attempt: it may have gone to a dead leader.
const PATIENCE: Duration = Duration::from_secs(600);
const ATTEMPT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

/// The figures of each phase.
pub(crate) type Phases = [Vec<Figure>; PHASES.len()];

/// The two sizes of a row.
pub(crate) fn sizes(keys: usize, divisor: usize) -> [usize; 2] {
    let small = (keys / divisor / FACTOR).max(1);
    [small, small * FACTOR]
}

/// Runs all phases on a new cluster whose first member leads. Each lasts for `span` beyond its work, so that it
/// includes what the members put off.
pub(crate) async fn run(
    cluster: &mut Cluster,
    (kind, size): (Growing, usize),
    span: Duration,
) -> io::Result<Phases> {
    let mut population = Population::new(kind, size, cluster.addrs().split_off(1), span);
    let grow = measure(&cluster.members, span, population.grow()).await?;
    let mut hold = measure(&cluster.members, span, async { Ok(()) }).await?;
    hold.retain(|figure| figure.name != DURATION);

    let (leader, followers) = cluster.members.split_first_mut().expect("it has members");
    population.check_intact().await?;
    let replaced = async {
        let old = status(&followers[0].addr).await?.leader;
        leader.kill()?;
        for follower in &*followers {
            while [0, old].contains(&status(&follower.addr).await?.leader) {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    };
    let killed = Instant::now();
    let replaced = async { timeout(PATIENCE, replaced).await? };
    let mut election = measure(followers, span, replaced).await?;
    election.extend(population.lost_clients().map(|lost| cost("clients lost", lost as f64)));
    leader.revive().await?;

    sleep_until((killed + population.lasts_after_election()).into()).await;
    let end = measure(&cluster.members, span, population.end()).await?;
    Ok([grow, hold, election, end])
}

async fn measure(
    members: &[Server],
    span: Duration,
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<Vec<Figure>> {
    let (term, observer) = (newest_term(members).await?, Observer::start(members)?);
    let begun = Instant::now();
    work.await?;
    let mut figures = vec![cost(DURATION, begun.elapsed().as_secs_f64())];
    sleep(span).await;
    figures.extend(observer.finish().await?);
    figures.push(cost("elections", (newest_term(members).await? - term) as f64));
    Ok(figures)
}

async fn newest_term(members: &[Server]) -> io::Result<u64> {
    let mut newest = 0;
    for member in members {
        newest = newest.max(status(&member.addr).await?.raft_term);
    }
    Ok(newest)
}

async fn status(addr: &str) -> io::Result<pb::StatusResponse> {
    insist(addr, &pb::StatusRequest {}).await
}

/// Repeats a call until it succeeds.
async fn insist<R: Rpc>(addr: &str, request: &R) -> io::Result<R::Response> {
    let deadline = Deadline::new(PATIENCE, PAUSE);
    loop {
        let result =
            timeout(ATTEMPT, call(addr, request)).await.unwrap_or_else(|it| Err(it.into()));
        if result.is_ok() || !deadline.tick().await {
            return result;
        }
    }
}

/// Adds a server's figures at both sizes to the table, and the factors between them.
pub(crate) fn add_to(
    table: &mut Table,
    (row, server): (&str, &str),
    [(few, small), (many, large)]: [(usize, Phases); 2],
) {
    for ((phase, small), large) in PHASES.into_iter().zip(small).zip(large) {
        let growing =
            small.iter().zip(&large).filter(|(figure, _)| WITH_FACTOR.contains(&figure.name));
        let factors = growing.map(|(small, large)| {
            let factor = Some(large.value / small.value).filter(|factor| factor.is_finite());
            cost(small.name, factor.unwrap_or(f64::NAN))
        });
        let factors = factors.collect();
        table.add(&format!("{row}, {phase}: {few}"), server, small);
        table.add(&format!("{row}, {phase}: {many}"), server, large);
        table.add(&format!("{row}, {phase}: factor"), server, factors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sizes_follow_the_number_of_keys() {
        let larger = |keys| ROWS.map(|(_, _, divisor)| sizes(keys, divisor)[1]);
        assert_eq!(larger(1_000_000), [1_000_000, 1_000_000, 10_000, 500_000, 10_000, 5000, 1000]);
        assert_eq!(larger(1), [10; 7]);
    }
}
