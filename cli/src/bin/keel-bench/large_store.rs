//! The rows `join` and `tight`: a store of `--megabytes` in objects of the size of pods.

use super::rows::Figure;
use super::secure::{OBJECT_BYTES, SecureMember, below, cost, list};
use keel_load::http2::{Method, once};
use keel_load::process::Server;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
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
    once(
        &member.server().addr,
        &Method::new("/etcdserverpb.Cluster/MemberAdd"),
        &add.encode_to_vec(),
    )
    .await?;
    let (begun, learner) = (Instant::now(), Server::launch(launch)?);
    let count =
        pb::RangeRequest { count_only: true, serializable: true, ..below(PODS) }.encode_to_vec();
    while begun.elapsed() < PATIENCE {
        if let Ok(counted) =
            once(&learner.addr, &Method::new("/etcdserverpb.KV/Range"), &count).await
            && usize::try_from(pb::RangeResponse::decode(counted)?.count) == Ok(keys)
        {
            return Ok(vec![filled, cost("join s", begun.elapsed().as_secs_f64())]);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(io::Error::other(format!("the new member has not caught up\n{}", learner.last_words())))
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
