//! The `.snap` file that members before 3.8 keep beside a log: the membership as of a snapshot.

use super::frame::extend_crc;
use crate::files::names::file_name;
use crate::messages::pb::snappb;
use crate::messages::{raft as message, v2_store};
use bytes::Bytes;
use keel_core::Checkpoint;
use keel_core::rollback::EtcdFile;
use prost::Message;

/// The file's name and content for a checkpoint.
#[must_use]
pub fn snap_file(state: &Checkpoint) -> (String, Bytes) {
    let mut snapshot = message::snapshot(state.index, state.term, &state.config);
    snapshot.data = Some(v2_store::store(&state.cluster).into());
    let data = Bytes::from(snapshot.encode_to_vec());
    let file = snappb::Snapshot { crc: Some(extend_crc(0, &data)), data: Some(data) };
    let name = file_name(EtcdFile::Snap { term: state.term, index: state.index });
    (name, file.encode_to_vec().into())
}

/// Whether a file has the checksum that etcd asks for.
#[must_use]
pub fn is_snap_intact(file: Bytes) -> bool {
    let file = snappb::Snapshot::decode(file).unwrap_or_default();
    file.data.is_some_and(|data| file.crc == Some(extend_crc(0, &data)))
}
