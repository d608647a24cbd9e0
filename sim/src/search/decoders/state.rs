//! Transfers a member's state in different formats, and checks that it stays the same.

use crate::machine::executor::block_on;
use crate::machine::member::{CLUSTER, id, name, url};
use keel_core::command::{Keys, Range};
use keel_core::members::{Cluster, Member};
use keel_core::{Boot, Checkpoint};
use keel_wire::files::MemorySpill;
use keel_wire::files::bbolt::{Contents, export};
use keel_wire::files::restore::restore_database;
use keel_wire::messages::bootstrap;

/// Bytes of a database that are exported at once.
const PIECE: usize = 64 * 1024;

pub(super) fn cluster() -> Cluster {
    let (peer_urls, client_urls) = (vec![url(0, 2380)], vec![url(0, 2379)]);
    let member = Member { name: name(0), peer_urls, client_urls, learner: false };
    Cluster { id: CLUSTER, members: [(id(0), member)].into(), ..Cluster::default() }
}

/// The initial state of the cluster, with nothing left to write.
pub(super) fn boot() -> Boot {
    Boot { unwritten: None, ..bootstrap(&cluster()) }
}

/// The observable parts of a state, which no transfer may change.
pub(super) fn observable_state(state: &Checkpoint) -> String {
    let Checkpoint { index, term: _, lineage: _, kv, leases, alarms, cluster, auth, config } =
        state;
    let (mut leases, mut alarms) = (leases.clone(), alarms.to_vec());
    leases.sort_by_key(|lease| lease.lease);
    alarms.sort_unstable();
    // The hash is left out: the one stored by a compaction may belong to another revision.
    let kv = (kv.revision(), kv.compacted(), kv.range(&Range::of(Keys::All)));
    format!("{index:?} {kv:?}\n{leases:?}\n{alarms:?}\n{cluster:?}\n{auth:?}\n{config:?}")
}

/// A state as etcd's database.
pub(super) fn database(state: &Checkpoint) -> Vec<u8> {
    let mut export = export(Contents::of(state));
    let mut file = Vec::new();
    while let Some(piece) = export.next_piece(PIECE) {
        file.extend_from_slice(&piece);
    }
    file
}

/// Exports a state as etcd's database, imports it, and compares.
pub(super) fn assert_transferable(state: &Checkpoint) {
    let file = database(state);
    let there = block_on(restore_database(state.cluster.id, &file, 0, &mut MemorySpill::default()));
    let there = there.unwrap_or_else(|why| panic!("a database of our own is refused: {why}"));
    assert_eq!(
        observable_state(&there.checkpoint()),
        observable_state(state),
        "the state is another one there"
    );
}
