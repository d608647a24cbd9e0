//! Writes a log.

use super::frame;
use super::{WalRecord, name};
use bytes::{Bytes, BytesMut};
use keel_core::{HardState, Index, NodeId, RawEntry};

/// The size at which etcd begins the next file, in bytes.
const FILE_BYTES: u64 = 64_000_000;

/// Writes records in order, and begins files as etcd does.
#[derive(Debug)]
pub struct WalWriter {
    metadata: WalRecord,
    hard: HardState,
    crc: u32,
    sequence: u64,
    name: String,
    written: u64,
    next: Index,
    out: BytesMut,
}

impl WalWriter {
    /// A member's log without records.
    #[must_use]
    pub fn new(cluster: u64, node: NodeId) -> WalWriter {
        let mut writer = WalWriter {
            metadata: WalRecord::Metadata { node: node.0, cluster },
            hard: HardState::default(),
            crc: 0,
            sequence: 0,
            name: String::new(),
            written: 0,
            next: Index(0),
            out: BytesMut::new(),
        };
        writer.begin();
        writer
    }

    /// Writes the head of a file.
    fn begin(&mut self) {
        self.name = name(self.sequence, self.next.0);
        self.written = 0;
        self.put(&WalRecord::Checksum(self.crc));
        self.put(&self.metadata.clone());
        if self.hard != HardState::default() {
            self.put(&WalRecord::State(self.hard));
        }
    }

    /// Goes on to the next file if this one is full. All bytes must have been taken before.
    pub fn rotate_if_full(&mut self) {
        assert!(self.out.is_empty(), "a file's bytes are taken before the next one begins");
        if self.written >= FILE_BYTES {
            self.sequence += 1;
            self.begin();
        }
    }

    /// Writes an entry.
    pub fn entry(&mut self, entry: &RawEntry) {
        self.next = entry.index.next();
        self.put(&WalRecord::Entry(entry.clone()));
    }

    /// Writes a record that is no entry.
    pub fn record(&mut self, record: &WalRecord) {
        if let WalRecord::State(hard) = record {
            self.hard = *hard;
        }
        self.put(record);
    }

    fn put(&mut self, record: &WalRecord) {
        let before = self.out.len();
        self.crc = frame::write(record, self.crc, &mut self.out);
        self.written += (self.out.len() - before) as u64;
    }

    /// The number of bytes that wait to be taken.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.out.len()
    }

    /// The name of the current file.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The bytes since the last call, and the name of the file that they are appended to.
    pub fn take(&mut self) -> (&str, Bytes) {
        (&self.name, self.out.split().freeze())
    }
}
