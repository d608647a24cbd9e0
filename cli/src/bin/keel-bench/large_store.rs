//! The rows `join`, `tight` and `huge`: a store of `--megabytes` in objects of the size of pods.

use super::kubernetes::ApiServer;
use super::rows::{Figure, Turn};
use super::secure::{OBJECT_BYTES, SecureMember, below, cost, list, timed};
use keel_load::deadline::Deadline;
use keel_load::process::Server;
use keel_load::rpc::{call, call_on};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

const PODS: &str = "/pods/";
/// How long a new member may take.
const PATIENCE: Duration = Duration::from_secs(3600);

/// Returns the number of keys, and how long it took to put them.
async fn fill(member: &SecureMember, megabytes: usize) -> io::Result<(usize, Figure)> {
    let (keys, begun) = (megabytes * 1_000_000 / OBJECT_BYTES, Instant::now());
    member.fill(PODS, keys, OBJECT_BYTES).await?;
    Ok((keys, cost("fill s", begun.elapsed().as_secs_f64())))
}

/// From the start of a learner until it has all keys.
pub(crate) async fn join(member: &mut SecureMember, megabytes: usize) -> io::Result<Vec<Figure>> {
    let (keys, filled) = fill(member, megabytes).await?;
    let binary = member.server().launched().binary.clone();
    let mut launch = member.cluster.newcomer(&binary)?;
    launch.extra.retain(|flag| !flag.starts_with("--listen-client-urls"));
    let add = pb::MemberAddRequest { peer_ur_ls: vec![launch.peer_url()], is_learner: true };
    call(&member.server().addr, &add).await?;
    let (begun, learner) = (Instant::now(), Server::launch(launch)?);
    let count = pb::RangeRequest { count_only: true, serializable: true, ..below(PODS) };
    let has_all = |counted: pb::RangeResponse| usize::try_from(counted.count) == Ok(keys);
    let deadline = Deadline::new(PATIENCE, Duration::from_millis(20));
    while !call(&learner.addr, &count).await.is_ok_and(has_all) {
        if !deadline.tick().await {
            let log = learner.last_words();
            return Err(io::Error::other(format!("the new member has not caught up\n{log}")));
        }
    }
    Ok(vec![filled, cost("join s", begun.elapsed().as_secs_f64())])
}

/// A list and a restart of a member that has less memory than its store takes.
pub(crate) async fn tight(member: &mut SecureMember, megabytes: usize) -> io::Result<Vec<Figure>> {
    let (keys, filled) = fill(member, megabytes).await?;
    let begun = Instant::now();
    if list(&mut member.port.connect().await?, PODS).await?.0 != keys {
        return Err(io::Error::other("the list lacks keys"));
    }
    let listed = cost("list s", begun.elapsed().as_secs_f64());
    Ok(vec![
        filled,
        listed,
        cost("restart s", member.cluster.members[0].restart().await?.as_secs_f64()),
    ])
}

/// Kubernetes' load on a store that is half history: before a compaction of that, during it, beside a list of
/// everything, and after a kill. A write that fails ends the row, and so does an election.
pub(crate) async fn huge(
    member: &mut SecureMember,
    megabytes: usize,
    turn: Turn,
) -> io::Result<Vec<Figure>> {
    let begun = Instant::now();
    fill(member, megabytes / 2).await?;
    let (keys, _) = fill(member, megabytes / 2).await?;
    let mut figures = vec![cost("fill s", begun.elapsed().as_secs_f64())];
    let (mut conn, before) = (member.port.connect().await?, header(member).await?);
    let mut load = ApiServer::new(member);
    // The first compaction of the load may be for the current revision.
    let compact = pb::CompactionRequest { revision: before.revision - 1, physical: true };
    let compacted = async {
        // A compaction of this size may outlast the server's timeout for requests.
        let begun = Instant::now();
        while call_on(&mut conn, &compact).await.is_err() && begun.elapsed() < PATIENCE {
            if is_compacted(member, megabytes).await? {
                break;
            }
        }
        Ok(())
    };
    figures.extend(
        beside(&mut load, turn, ["compaction s", "write p99 ms beside it"], compacted).await?,
    );
    let listed = async {
        // The load compacts between its turns, so each page is of the newest revision.
        let mut request = pb::RangeRequest { limit: 10_000, ..below(PODS) };
        let mut found = 0;
        loop {
            let page = pb::RangeResponse::decode(
                conn.ask(&timed::<pb::RangeRequest>(), &request.encode_to_vec()).await?,
            )?;
            found += page.kvs.len();
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None if found == keys => return Ok(()),
                None => return Err(io::Error::other("the list lacks keys")),
            }
        }
    };
    figures
        .extend(beside(&mut load, turn, ["list s", "write p99 ms beside the list"], listed).await?);
    figures.push(cost("anonymous MB", member.server().usage()?.anonymous as f64 / 1e6));
    let after = header(member).await?;
    if after.raft_term != before.raft_term {
        return Err(io::Error::other("there was an election"));
    }
    member.cluster.members[0].kill()?;
    let begun = Instant::now();
    let server = &mut member.cluster.members[0];
    let mut started = server.revive().await;
    // A store of this size may take longer than one waits for other servers.
    while started.is_err() && !server.has_ended()? && begun.elapsed() < PATIENCE {
        started = server.ready().await;
    }
    started?;
    figures.push(cost("start s", begun.elapsed().as_secs_f64()));
    if header(member).await?.revision < after.revision {
        return Err(io::Error::other("the kill has lost writes"));
    }
    Ok(figures)
}

/// Runs turns of the load until some work is done. Returns how long that took, and the worst turn's p99.
async fn beside(
    load: &mut ApiServer<'_>,
    turn: Turn,
    [duration, latency]: [&'static str; 2],
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<[Figure; 2]> {
    let (begun, took) = (Instant::now(), Cell::new(None));
    let work = async { work.await.map(|()| took.set(Some(begun.elapsed()))) };
    let turns = async {
        let mut worst = 0.0_f64;
        loop {
            let figures = load.run(turn, 1).await?;
            let p99 = figures.iter().flatten().find(|figure| figure.name == "write p99 ms");
            worst = worst.max(p99.expect("each turn has it").value);
            if let Some(took) = took.get() {
                return Ok([cost(duration, took.as_secs_f64()), cost(latency, worst)]);
            }
        }
    };
    tokio::try_join!(work, turns).map(|((), figures)| figures)
}

async fn status(member: &SecureMember) -> io::Result<pb::StatusResponse> {
    call(&member.server().addr, &pb::StatusRequest {}).await
}

async fn header(member: &SecureMember) -> io::Result<pb::ResponseHeader> {
    Ok(status(member).await?.header.unwrap_or_default())
}

/// Whether most of the history is gone.
async fn is_compacted(member: &SecureMember, megabytes: usize) -> io::Result<bool> {
    Ok((status(member).await?.db_size_in_use as f64) < megabytes as f64 * 0.6e6)
}
