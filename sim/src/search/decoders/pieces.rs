//! A compact format for inputs of several parts, and for files that are mostly zeros: in a short
//! input a random change is more likely to hit something relevant.
//!
//! ```text
//!   piece | what u8 | how u8 | len u16 LE | bytes |
//! ```

use keel_core::limits::{PAGE, SECTOR};
use std::collections::BTreeMap;

/// One part. Each decoder defines what `what` and `how` mean.
pub(super) struct InputPart<'a> {
    pub(super) what: u8,
    pub(super) how: u8,
    pub(super) bytes: &'a [u8],
}

pub(super) fn put(out: &mut Vec<u8>, what: u8, how: u8, bytes: &[u8]) {
    let len = u16::try_from(bytes.len()).expect("seeds are small");
    out.extend([what, how]);
    out.extend(len.to_le_bytes());
    out.extend(bytes);
}

/// Splits any input into parts. The last one may be cut short.
pub(super) fn pieces(mut rest: &[u8]) -> impl Iterator<Item = InputPart<'_>> {
    std::iter::from_fn(move || {
        let (&[what, how, low, high], behind) = rest.split_first_chunk()?;
        let len = usize::from(u16::from_le_bytes([low, high])).min(behind.len());
        let (bytes, behind) = behind.split_at(len);
        rest = behind;
        Some(InputPart { what, how, bytes })
    })
}

/// Appends the sectors of a file that are not zero, one part for each run of sectors. `how` is the
/// number of the run's first sector.
pub(super) fn put_file(out: &mut Vec<u8>, what: u8, file: &[u8]) {
    let full = |sector: &&[u8]| sector.iter().any(|byte| *byte != 0);
    let sectors: Vec<&[u8]> = file.chunks(SECTOR).collect();
    let mut at = 0;
    for run in sectors.chunk_by(|one, next| full(one) == full(next)) {
        if full(&run[0]) {
            let bytes = run.concat();
            let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            let sector = u8::try_from(at).expect("seeds are small");
            put(out, what, sector, &bytes[..end]);
        }
        at += run.len();
    }
}

/// File sizes are multiples of this.
const GRAIN: usize = 4 * PAGE;

/// Builds the files that the parts describe.
pub(super) fn files(input: &[u8]) -> BTreeMap<u8, Vec<u8>> {
    let mut files: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    for InputPart { what, how, bytes } in pieces(input) {
        let file = files.entry(what).or_default();
        let from = usize::from(how) * SECTOR;
        let end = from + bytes.len();
        file.resize(file.len().max(end.next_multiple_of(GRAIN)), 0);
        file[from..end].copy_from_slice(bytes);
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_comes_back_without_its_zeros_being_encoded() {
        let mut file = vec![0; GRAIN];
        file[7] = 1;
        file[5 * SECTOR - 1..5 * SECTOR + 1].fill(2);
        let mut encoded = Vec::new();
        put_file(&mut encoded, 9, &file);
        assert!(encoded.len() < 3 * SECTOR);
        assert_eq!(files(&encoded), BTreeMap::from([(9, file)]));
    }
}
