//! Recording of a store: see [`crate::node::recording`].

use super::compact::CompactionQueue;
use super::history::History;
use super::state::State;
use super::store::Store;
use super::{Chunk, Hash};
use crate::basics::code::{Code, Deferred, Reader, Writer};
use alloc::vec::Vec;

code!(struct Hash { hash, revision, compacted });

impl Deferred for super::KvView {
    fn pieces(&self, mut each: &mut dyn FnMut(&[u8]) -> Result<(), ()>) -> Result<(), ()> {
        self.state().pieces(&mut each)
    }
}

impl State {
    /// Encodes the state and passes the bytes to `each` in pieces.
    fn pieces<E>(&self, each: &mut impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let State { tree: _, history, revision, compacted, hashes, leases, .. } = self;
        let mut out = Writer::new();
        revision.encode(&mut out);
        compacted.encode(&mut out);
        hashes.encode(&mut out);
        leases.encode(&mut out);
        out.pieces(each)?;
        history.pieces(each)
    }
}

impl Code for Store {
    /// Records a view of the store. Pending compactions stand before it, behind a zero: no store
    /// begins with that, since its first number is its revision.
    fn encode(&self, out: &mut Writer) {
        assert!(self.is_at_rest(), "a store is recorded between its changes");
        if self.compacting() {
            0_i64.encode(out);
            self.compactions.encode(out);
        }
        out.defer(self.view());
    }

    fn decode(from: &mut Reader) -> Option<Store> {
        let (mut revision, mut compactions) = (i64::decode(from)?, CompactionQueue::default());
        if revision == 0 {
            compactions = CompactionQueue::decode(from)?;
            revision = i64::decode(from)?;
        }
        let (compacted, hashes) = (i64::decode(from)?, <Vec<Hash>>::decode(from)?);
        let leases = u64::from(u32::try_from(u64::decode(from)?).ok()?);
        let mut store = Store::from_recording(History::decode(from)?, revision, compacted, hashes)?;
        store.state.unfinished = compactions.unfinished();
        store.state.leases = leases;
        store.compactions = compactions;
        Some(store)
    }
}

/// A chunk is recorded without its bytes: the replaying store already has them.
impl Code for Chunk {
    fn encode(&self, out: &mut Writer) {
        out.u64(self.number);
        out.fixed(self.version);
    }

    fn decode(from: &mut Reader) -> Option<Chunk> {
        Some(Chunk { number: from.u64()?, version: from.fixed()?, bytes: Default::default() })
    }
}
