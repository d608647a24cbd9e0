//! Recording of a history in its exact state, so that a replay behaves like the original. A
//! checkpoint is not sufficient, because restoring it may rewrite chunks.

use super::super::chunk::{ChunkRecords, RecordLink};
use super::super::record;
use super::{CHUNK_POSITIONS, History, HistoryTail};
use crate::basics::code::{Code, Reader, Writer};
use crate::basics::set_bits;
use alloc::vec::Vec;
use bytes::Bytes;

/// The size from which on encoded bytes are passed on.
const PIECE: usize = 64 * 1024;

impl History {
    /// Encodes the history and passes the bytes to `each` in pieces.
    pub(in crate::store::mvcc) fn pieces<E>(
        &self,
        each: &mut impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut out = Writer::new();
        out.u64(self.sealed_chunks().count() as u64);
        for (number, records, live) in self.sealed_chunks() {
            out.u64(number);
            out.fixed(live);
            records.encoded().to_bytes().encode(&mut out);
            self.digests.get(number).cloned().encode(&mut out);
            if out.len() > PIECE {
                core::mem::take(&mut out).pieces(each)?;
            }
        }
        let HistoryTail { base, records, live, .. } = &self.tail;
        out.u64(self.sealed);
        base.encode(&mut out);
        out.fixed(*live);
        records.encode(&mut out);
        out.pieces(each)
    }

    /// Decodes the output of [`pieces`](History::pieces).
    pub(in crate::store::mvcc) fn decode(from: &mut Reader) -> Option<History> {
        let mut history = History::default();
        for _ in 0..from.count()? {
            history.decode_number(from)?;
            let live = from.fixed()?;
            let records = ChunkRecords::from_bytes(Code::decode(from)?)?;
            if live & !records.present != 0 || live == 0 {
                return None;
            }
            history.total_bytes += records.weight() as u64;
            history.count_live(live, |slot| records.get(slot));
            let number = history.sealed;
            history.push_chunk(records, live);
            history.note_if_half_dead(number);
            if let Some(digest) = Code::decode(from)? {
                history.set_digest(number, digest);
            }
        }
        history.decode_number(from)?;
        let base = i64::decode(from)?;
        let live = from.fixed()?;
        let records = <Vec<Bytes>>::decode(from)?;
        if records.len() as u64 >= CHUNK_POSITIONS || live >> records.len() != 0 {
            return None;
        }
        for raw in &records {
            let mut rest = raw.as_ref();
            RecordLink::decode(base, &mut rest)?;
            record::decode(rest)?;
        }
        history.total_bytes += records.iter().map(|raw| raw.len() as u64).sum::<u64>();
        history.count_live(live, |slot| records.get(slot as usize).map(AsRef::as_ref));
        // The records are copied, as they were in the original: slices would keep the whole
        // recording in memory.
        let records = records.iter().map(|raw| Bytes::copy_from_slice(raw)).collect();
        history.tail = HistoryTail::new(base, records, live);
        Some(history)
    }

    /// Reads the number of the next chunk, or of the tail.
    fn decode_number(&mut self, from: &mut Reader) -> Option<()> {
        let number = from.u64().filter(|number| *number >= self.sealed)?;
        self.skip_to(number, u64::MAX).ok()
    }

    fn count_live<'a>(&mut self, live: u64, get: impl Fn(u32) -> Option<&'a [u8]>) {
        self.live_records += u64::from(live.count_ones());
        self.live_bytes +=
            set_bits(live).filter_map(get).map(|record| record.len() as u64).sum::<u64>();
    }
}
