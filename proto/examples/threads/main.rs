//! A runtime for keel's core on nothing but `std`'s threads, sockets and files. `docs/applications/runtime.md` explains it.
//!
//! `cargo run --example threads -- [--new] DIRECTORY NUMBER CLIENT_ADDRESS PEER_ADDRESS...`
//!
//! All members get the same list of peer addresses, and `NUMBER` is this member's place in it, from 1. Only a
//! member's first start has `--new`.

mod clients;
mod disk;
mod driver;
mod peers;
#[cfg(test)]
mod tests;

use driver::Driver;
use keel_core::members::{Cluster, Member};
use keel_core::{Boot, Config, Instant, Node, NodeId, Resources};
use keel_proto::messages::convert::{bootstrap, decode_entry};
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::mpsc;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CLUSTER: u64 = 1;
/// Threads that have more events for the driver wait, and so do their peers and clients.
const EVENTS_MAX: usize = 1024;

fn main() -> Result {
    run(&Vec::from_iter(std::env::args().skip(1)))
}

fn run(arguments: &[String]) -> Result {
    let is_new = arguments.first().is_some_and(|first| first == "--new");
    let [dir, number, client_address, peer_addresses @ ..] = &arguments[usize::from(is_new)..]
    else {
        return Err("usage: threads [--new] DIRECTORY NUMBER CLIENT_ADDRESS PEER_ADDRESS...".into());
    };
    let (dir, me) = (Path::new(dir), NodeId(number.parse()?));
    let mut cluster = Cluster { id: CLUSTER, ..Cluster::default() };
    for (id, address) in (1..).map(NodeId).zip(peer_addresses) {
        let peer_urls = vec![format!("tcp://{}", address.parse::<SocketAddr>()?)];
        cluster.members.insert(id, Member { peer_urls, ..Member::default() });
    }
    let own = cluster.members.get(&me).ok_or("NUMBER is no place in the list of peers")?;
    let peer_port = TcpListener::bind(peers::address(own)?)?;
    let client_port = TcpListener::bind(client_address)?;

    let (_lock, planner, recovered) = disk::recover(dir, CLUSTER, me)?;
    let boot = if recovered.is_blank() && is_new {
        bootstrap(&cluster)
    } else if recovered.is_blank() {
        return Err("the directory is empty: a member that has lost its votes must not run".into());
    } else {
        let entries: Result<_> =
            recovered.entries.iter().map(|raw| Ok(decode_entry(raw.clone())?)).collect();
        Boot::recovered(recovered, entries?, None)?
    };
    // With these small numbers, a short trial sees checkpoints and snapshots.
    let config = Config { snapshot_count: 100, catch_up_entries: 10, ..Config::new(me, CLUSTER) };
    let seed = RandomState::new().hash_one(me);
    let node = Node::with_resources(config, boot, seed, Instant(0), Resources::default());

    let (events, inbox) = mpsc::sync_channel(EVENTS_MAX);
    peers::listen(peer_port, events.clone());
    clients::listen(client_port, me, events.clone());
    Driver::new(node, planner, dir, events).run(&inbox)
}
