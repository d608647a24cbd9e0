//! Encodes records at the end of a log whose files somebody else decides on: the way back to etcd.

use super::{Snapshot, WalRecord, frame};
use bytes::{Bytes, BytesMut};
use keel_core::NodeId;
use keel_core::rollback::EtcdRecord;

/// Where the next record belongs in the last file of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalTail {
    /// Its offset.
    pub offset: u64,
    pub(super) crc: u32,
}

impl WalTail {
    /// The beginning of the next file of a member's log, with its first records.
    pub fn begin_file(
        &mut self,
        (cluster, node): (u64, NodeId),
        records: Vec<EtcdRecord>,
    ) -> Bytes {
        self.offset = 0;
        let head = [WalRecord::Checksum(self.crc), WalRecord::Metadata { node: node.0, cluster }];
        self.encode(head.into_iter().chain(records.into_iter().map(WalRecord::from)))
    }

    /// The bytes of the next records.
    pub fn append(&mut self, records: Vec<EtcdRecord>) -> Bytes {
        self.encode(records.into_iter().map(WalRecord::from))
    }

    fn encode(&mut self, records: impl Iterator<Item = WalRecord>) -> Bytes {
        let mut out = BytesMut::new();
        records.for_each(|record| self.crc = frame::write(&record, self.crc, &mut out));
        self.offset += out.len() as u64;
        out.freeze()
    }
}

impl From<EtcdRecord> for WalRecord {
    fn from(record: EtcdRecord) -> WalRecord {
        match record {
            EtcdRecord::Entry(entry) => WalRecord::Entry(entry),
            EtcdRecord::State(hard) => WalRecord::State(hard),
            EtcdRecord::Snapshot { index, term, config } => {
                WalRecord::Snapshot(Snapshot { index, term, config })
            }
        }
    }
}
