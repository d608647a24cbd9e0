//! The parts of a checkpoint besides the key space, as state files contain them.

use super::Decoder;
use super::entries::boot_from_entries;
use super::pieces::put;
use super::samples::operations;
use crate::machine::member::{CLUSTER, id};
use keel_core::node::still;
use keel_core::storage::state::codec::{
    decode_alarms, decode_cluster, decode_config, decode_leases, encode_alarms, encode_cluster,
    encode_config, encode_leases,
};

pub(super) const CODECS: Decoder = Decoder {
    name: "codecs",
    what: "leases, alarms, members and voters in state files",
    seeds,
    read,
};

fn seeds() -> Vec<Vec<u8>> {
    let mut entries = Vec::new();
    for bytes in operations().iter().filter(|bytes| !bytes.is_empty()) {
        put(&mut entries, 0, 0, bytes);
    }
    let state = still(id(0), CLUSTER, boot_from_entries(&entries));
    [
        encode_leases(&state.leases),
        encode_alarms(&state.alarms),
        encode_cluster(&state.cluster),
        encode_config(&state.config),
    ]
    .into_iter()
    .zip(0..)
    .map(|(bytes, which)| [&[which], &bytes[..]].concat())
    .collect()
}

/// Checks that a decoded value survives another encoding. Older versions are written in the newest
/// format, so the bytes may differ.
macro_rules! comes_back {
    ($bytes:ident, $decode:ident, $encode:ident) => {
        if let Some(read) = $decode($bytes) {
            assert_eq!($decode(&$encode(&read)), Some(read));
        }
    };
}

fn read(input: &[u8]) {
    let Some((which, bytes)) = input.split_first() else { return };
    match which % 4 {
        0 => comes_back!(bytes, decode_leases, encode_leases),
        1 => comes_back!(bytes, decode_alarms, encode_alarms),
        2 => comes_back!(bytes, decode_cluster, encode_cluster),
        _ => comes_back!(bytes, decode_config, encode_config),
    }
}
