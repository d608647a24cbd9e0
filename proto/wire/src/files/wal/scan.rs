//! One pass over the files of a log, which goes on behind damage.

use super::frame::{self, WalEnd};
use super::{WalDamage, WalRecord, WalTail, parse_name};
use bytes::Bytes;

/// Where a record lies, and the checksum that it continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordPlace {
    pub(super) file: usize,
    pub(super) at: usize,
    pub(super) crc: u32,
}

/// How the last file ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScanEnd {
    pub(super) tail: WalTail,
    /// Whether a record begins there that a crash has cut short.
    pub(super) is_torn: bool,
    /// The bytes of an unfinished write behind the tail.
    pub(super) unfinished: usize,
}

/// The files of a log in order. Those with other names are ignored, as in etcd.
pub(super) fn log_files(files: impl IntoIterator<Item = (String, Bytes)>) -> Vec<(String, Bytes)> {
    let mut files: Vec<_> =
        files.into_iter().filter(|(name, _)| parse_name(name).is_some()).collect();
    files.sort_by_key(|(name, _)| parse_name(name));
    files
}

/// Passes on each record and all damage, in order.
pub(super) fn scan(
    files: &[(String, Bytes)],
    mut each: impl FnMut(Result<(RecordPlace, WalRecord), WalDamage>),
) -> ScanEnd {
    let sequence = |file: usize| parse_name(&files[file].0).unwrap_or_default().0;
    let mut end = ScanEnd::default();
    for (file, (name, bytes)) in files.iter().enumerate() {
        let damage = |at: usize, why| Err(WalDamage { file: name.clone(), at: at as u64, why });
        let (mut at, mut crc) = (0, end.tail.crc);
        if file > 0 && sequence(file) - sequence(file - 1) != 1 {
            each(damage(0, "the file before it is missing"));
            crc = 0;
        }
        let written = written_len(bytes);
        end = loop {
            let stop = match frame::read(bytes, at, crc) {
                Ok((record, next_crc, next)) => {
                    each(Ok((RecordPlace { file, at, crc }, record)));
                    (at, crc) = (next, next_crc);
                    continue;
                }
                Err(stop) => stop,
            };
            let next = frame::find_next(bytes, at..written);
            let was_durable = file + 1 < files.len() || shows_sync(bytes, next, written);
            each(match stop {
                WalEnd::Bad(why) => damage(at, why),
                WalEnd::Torn if was_durable => damage(at, "a record is truncated"),
                WalEnd::Clean if was_durable && next.is_some() => damage(at, "records are zeroed"),
                WalEnd::Torn | WalEnd::Clean => {
                    let (tail, is_torn) =
                        (WalTail { offset: at as u64, crc }, stop == WalEnd::Torn);
                    break ScanEnd { tail, is_torn, unfinished: written.saturating_sub(at) };
                }
            });
            let Some(next) = next else { break ScanEnd::default() };
            (at, crc) = next;
        };
    }
    end
}

/// Whether the records behind a hole show that it had been synced. The sectors of one write reach the disk in any
/// order, so a crash may leave records there, but none of a later write. A write of entries ends with a hard state
/// that repeats the term and vote of the one before.
fn shows_sync(bytes: &Bytes, mut next: Option<(usize, u32)>, written: usize) -> bool {
    let (mut ballot, mut has_entries, mut has_write_ended) = (None, false, false);
    while let Some((at, crc)) = next {
        let Ok((record, crc, end)) = frame::read(bytes, at, crc) else {
            (ballot, next) = (None, frame::find_next(bytes, at..written));
            continue;
        };
        match record {
            WalRecord::Entry(_) if has_write_ended => return true,
            WalRecord::Entry(_) => has_entries = true,
            WalRecord::State(hard) => {
                let before = ballot.replace((hard.term, hard.vote));
                has_write_ended |= has_entries && before == ballot;
            }
            _ => {}
        }
        next = Some((end, crc));
    }
    false
}

/// The length of bytes without the zeros at their end, of which there may be many.
fn written_len(bytes: &[u8]) -> usize {
    static ZEROS: [u8; 4096] = [0; 4096];
    let blank = bytes.rchunks(ZEROS.len()).take_while(|block| *block == ZEROS).count();
    let rest = &bytes[..bytes.len() - blank * ZEROS.len()];
    rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
