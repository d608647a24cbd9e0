//! What the members hold at the end of a run.

use super::BlackBox;
use crate::clients::grpc::{Connection, origin};
use crate::machine::initial_state::client_key_ranges;
use crate::machine::member::name;
use crate::run::history::Call;
use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::Status;

/// Keys in one response, so that it fits a small memory budget.
const PAGE_KEYS: i64 = 32;

/// What a member holds in the end.
#[derive(Debug, Default)]
pub(crate) struct FinalStore {
    pub(super) member: usize,
    pub(super) revision: i64,
    /// The keys that the run has written.
    pub(super) kvs: Vec<KeyValue>,
    /// The compacted revision, and the hash of the history since. Learners do not tell them.
    pub(super) hash: Option<(i64, u32)>,
}

pub(super) fn check_convergence(stores: &[FinalStore], witnessed: i64) -> Result<(), String> {
    let newest = stores.iter().map(|store| store.revision).max().unwrap_or_default();
    if let Some(behind) = stores.iter().find(|store| store.revision < newest) {
        return Err(format!("{} has not reached revision {newest}", name(behind.member)));
    }
    if witnessed < newest {
        return Err(format!("no watch has received revision {newest}"));
    }
    let hashes: Vec<_> = stores.iter().filter_map(|store| store.hash).collect();
    if hashes.iter().any(|hash| *hash != hashes[0]) {
        return Err(format!("the members' compacted revisions and hashes differ: {hashes:?}"));
    }
    Ok(())
}

pub(super) async fn read_store(
    access: &impl BlackBox,
    member: usize,
    is_voter: bool,
) -> Result<FinalStore, Status> {
    let mut store = FinalStore { member, ..FinalStore::default() };
    if is_voter {
        // This write needs a commit, makes no revision, and is allowed beyond the quota.
        access.call(member, &Call::Delete { key: String::from("probe") }).await?;
        let request = pb::HashKvRequest { revision: 0 };
        let send = async |it| MaintenanceClient::with_origin(it, origin()).hash_kv(request).await;
        let hash = access.request(member, send).await?.into_inner();
        store.hash = Some((hash.compact_revision, hash.hash));
    }
    // The initial store may be large, and the hash covers it.
    let ranges = match access.initial_revision() {
        1 => vec![(Bytes::from_static(b"\0"), Bytes::from_static(b"\0"))],
        _ => client_key_ranges().collect(),
    };
    for mut range in ranges {
        while access.request(member, async |it| read_page(it, &mut range, &mut store).await).await?
        {
        }
    }
    store.kvs.retain(|kv| kv.mod_revision > access.initial_revision());
    Ok(store)
}

/// Takes keys from the beginning of a range, at the revision of the store's first ones. Returns whether more are left.
async fn read_page(
    connection: Connection,
    (from, to): &mut (Bytes, Bytes),
    store: &mut FinalStore,
) -> Result<bool, Status> {
    let request = pb::RangeRequest {
        key: from.clone(),
        range_end: to.clone(),
        limit: PAGE_KEYS,
        revision: store.revision,
        serializable: true,
        ..Default::default()
    };
    let mut kv = KvClient::with_origin(connection, origin()).max_decoding_message_size(usize::MAX);
    let page = kv.range(request).await?.into_inner();
    if store.revision == 0 {
        store.revision = page.header.unwrap_or_default().revision;
    }
    if let Some(last) = page.kvs.last() {
        *from = [&last.key[..], b"\0"].concat().into();
    }
    store.kvs.extend(page.kvs);
    Ok(page.more)
}
