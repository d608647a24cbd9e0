//! The state that the members of a scenario start from: a copy of its snapshot, or a generated store.

use crate::language::Scenario;
use crate::machine::random::Random;
use bytes::Bytes;
use keel_core::command::{Delete, Keys, Range};
use keel_core::members::Cluster;
use keel_core::node::begin_anew;
use keel_core::store::auth::Auth;
use keel_core::store::mvcc::record::{self, Fields};
use keel_core::store::mvcc::{Import, Store};
use keel_core::{Checkpoint, Index, Restored, Revision, Term, Write};
use keel_wire::files::Spill;
use keel_wire::files::restore::restore_database;
use std::io;
use std::sync::Arc;

/// What a generated version takes in etcd's database, and how much of that is its value. Four such versions share a
/// page, also after etcd's defragmentation, which fills pages only to 90%.
const GENERATED_VERSION_BYTES: u64 = 1024;
const GENERATED_VALUE_BYTES: usize = 840;
/// The generated records that stay on the heap at most.
const HEAP_BYTES: usize = 8 << 20;

/// The leases of a scenario's clients have ids below this. Those that a server draws are above it.
const CLIENT_LEASES_END: i64 = 1 << 32;

/// A store that no cluster owns yet.
pub(crate) struct InitialState(Checkpoint);

impl InitialState {
    /// `None` if the scenario starts empty. The records go into the spill.
    ///
    /// The scenario's clients have no passwords, and its checks take their keys for empty. So the copy of a snapshot
    /// lacks those keys, and all users. Alarms and versions are those of a cluster that is not this one.
    pub(crate) async fn of(
        scenario: &Scenario,
        spill: &mut dyn Spill,
    ) -> Result<Option<InitialState>, String> {
        let (mut store, leases) = match (&scenario.snapshot, scenario.knobs.store_size) {
            (Some(file), _) => {
                let restored = restore_database(0, &file.database()?, 0, spill).await;
                let restored = restored.map_err(|why| format!("the snapshot is damaged: {why}"))?;
                (restored.store, restored.leases)
            }
            (None, 0) => return Ok(None),
            (None, bytes) => {
                let store = generate(bytes, spill);
                (store.map_err(|why| format!("cannot generate the store: {why}"))?, Vec::new())
            }
        };
        delete_client_keys(&mut store);
        let state = Restored {
            index: Index(0),
            term: Term(0),
            store,
            leases,
            alarms: Vec::new(),
            cluster: Cluster::default(),
            auth: Auth::default(),
            config: keel_core::raft::Configuration::default(),
        };
        Ok(Some(InitialState(state.checkpoint())))
    }

    /// The revision after which the run's own changes begin.
    pub(crate) fn revision(&self) -> i64 {
        self.0.kv.revision()
    }

    /// The id after which the leases of the scenario's clients may begin.
    pub(crate) fn last_lease(&self) -> i64 {
        let ids = self.0.leases.iter().map(|record| record.lease.0);
        ids.filter(|id| *id < CLIENT_LEASES_END).fold(0, i64::max)
    }

    /// The log and the state of each member of a new cluster.
    pub(crate) fn begin(&self, cluster: Cluster) -> (Write, Arc<Checkpoint>) {
        begin_anew(&self.0, cluster)
    }
}

/// Ranges that contain all keys of a scenario's clients, each from its first key to the one behind it. They leave out
/// most keys that merely begin alike, such as `k8s/` and `key`.
pub(crate) fn client_key_ranges() -> impl Iterator<Item = (Bytes, Bytes)> {
    let numbered = (0..10).map(|digit| (format!("k{digit}").into(), format!("k{digit}:").into()));
    let named = [("leased ", "leased!"), ("probe", "probe\0")];
    numbered.chain(named.map(|(from, to)| (from.into(), to.into())))
}

fn delete_client_keys(store: &mut Store) {
    for (from, to) in client_key_ranges() {
        let range = Range { keys_only: true, ..Range::of(Keys::Span { from, to }) };
        let found = store.view().range(&range).expect("the newest revision is readable");
        for key in found.records.iter().map(record::key) {
            if key.strip_prefix(b"k").is_none_or(|rest| rest.iter().all(u8::is_ascii_digit)) {
                store.delete(&Delete { keys: Keys::One(key), prev_kv: false });
            }
        }
    }
}

/// A store whose values do not compress. Each key has two versions, so that a compaction leaves half of each file dead.
fn generate(bytes: u64, spill: &mut dyn Spill) -> io::Result<Store> {
    let (mut import, mut random) = (Import::indexed_at_end(), Random::stream(0, "store"));
    let (mut value, mut record) = ([0; GENERATED_VALUE_BYTES], Vec::new());
    spill.begin_state()?;
    for number in 0..bytes.div_ceil(GENERATED_VERSION_BYTES).cast_signed() {
        for word in value.as_chunks_mut().0 {
            *word = random.number().to_le_bytes();
        }
        let (key, main, earlier) = (format!("/store/{:09}", number / 2), number + 2, number % 2);
        let (create, version) = (main - earlier, earlier + 1);
        let fields = Fields { key: key.as_bytes(), value: &value, ..Fields::default() };
        record.clear();
        record::encode(&Fields { create, modified: main, version, ..fields }, &mut record);
        import.push(Revision { main, sub: 0 }, false, &record).expect("the revisions rise");
        if import.unspilled() > HEAP_BYTES {
            let chunks = import.take_sealed();
            chunks.iter().try_for_each(|chunk| spill.append_chunk(chunk))?;
            spill.share_chunks(chunks)?.iter().for_each(|chunk| import.adopt(chunk));
        }
    }
    Ok(import.finish(1, -1))
}
