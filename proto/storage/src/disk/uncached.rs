//! Reads that bypass the page cache. It would hide damage on the device until a reboot, and a scrub through it
//! would evict what clients read. Dropping pages first is no way out: they may be the last intact copy.

use bytes::Bytes;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Direct I/O needs the offset, the length and the buffer at multiples of the device's block size.
const ALIGNMENT: usize = 4096;

/// See [`Storage::read_uncached`](keel_host::storage::Storage::read_uncached).
pub(super) fn read(path: &Path, part: &Range<u64>) -> io::Result<Bytes> {
    crate::tuning::read_direct(path, |file| read_aligned(&file, part))
}

fn read_aligned(file: &File, part: &Range<u64>) -> io::Result<Bytes> {
    let start = part.start - part.start % ALIGNMENT as u64;
    let relative = |offset: u64| usize::try_from(offset - start).map_err(io::Error::other);
    let (from, to) = (relative(part.start)?, relative(part.end)?);
    let len = to.next_multiple_of(ALIGNMENT);
    let mut buffer = vec![0_u8; len + ALIGNMENT];
    let base = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let mut filled = 0;
    while filled < to {
        match file.read_at(&mut buffer[base + filled..base + len], start + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.raw_os_error() == Some(libc::EIO) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Bytes::from(buffer).slice(base + from..base + filled.clamp(from, to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_part_is_read_as_far_as_the_file_reaches() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let bytes: Vec<u8> = (0..251).cycle().take(10_000).collect();
        std::fs::write(&file, &bytes).expect("there is room");
        for (from, to) in [(0, 4096), (8, 40), (4000, 9000), (4096, 4096), (9000, 20_000)] {
            let part = read(file.path(), &(from as u64..to as u64)).expect("it can be read");
            assert_eq!(part, bytes[from..bytes.len().min(to)]);
        }
    }
}
