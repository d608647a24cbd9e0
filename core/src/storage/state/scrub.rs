//! The scrub: reads the files of the newest checkpoint from the device, slowly and over and over, and verifies
//! them as a start does.
//!
//! A damaged file is left out of the next checkpoint, which writes its live chunks again. Often those are
//! intact, because the page cache still has them or the damage is in dead frames. If not, that copy finds it.

use super::frame::{FRAME_BYTES, read_header};
use super::manifest::ListedFile;
use crate::basics::Instant;
use crate::basics::limits::SECTOR;
use crate::storage::disk::File;
use crate::storage::wal::checksum;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

/// The size of a read, and the pause after it: a gigabyte takes a little over two hours.
const READ_BYTES: u32 = 256 * 1024;
const READ_PAUSE: Duration = Duration::from_secs(2);
/// The pause between two passes, and before a read without a result is repeated.
const PASS_PAUSE: Duration = Duration::from_secs(10);

/// A part of a file that has to be read past the page cache, which would hide what the device holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubRead {
    /// The file.
    pub file: File,
    /// The offsets.
    pub part: Range<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Scrub {
    /// The files of the newest durable checkpoint, ascending.
    files: Vec<ListedFile>,
    /// What is left of this pass, the current file last. Later writes wait for the next, so that each ends.
    pass: Vec<ListedFile>,
    verifier: FrameVerifier,
    due: Instant,
}

impl Scrub {
    pub(super) fn of(files: Vec<ListedFile>) -> Scrub {
        Scrub { files, ..Scrub::default() }
    }

    pub(super) fn set_files(&mut self, files: Vec<ListedFile>) {
        self.files = files;
    }

    pub(super) fn poll(&mut self, now: Instant) -> Option<ScrubRead> {
        if now < self.due {
            return None;
        }
        while self.pass.last().is_some_and(|file| !self.is_listed(file.number)) {
            self.end_file();
        }
        if self.pass.is_empty() {
            self.pass.extend(self.files.iter().rev());
        }
        let file = self.pass.last()?;
        self.due = now.after(PASS_PAUSE);
        Some(ScrubRead { file: File::State(file.number), part: self.next_part(file) })
    }

    /// Takes the result of the last read. Returns the file's number and the offset if there is damage.
    pub(super) fn verify(&mut self, now: Instant, bytes: &[u8]) -> Option<(u64, u64)> {
        let file = *self.pass.last().expect("a read was requested");
        let part = self.next_part(&file);
        let len = u32::try_from(part.end - part.start).expect("a read is small");
        let result = match bytes.len() == len as usize {
            true => self.verifier.feed(bytes, &file),
            false => Err(part.start),
        };
        if result.is_err() || part.end == file.len {
            self.end_file();
        }
        let pause = if self.pass.is_empty() { PASS_PAUSE } else { READ_PAUSE * len / READ_BYTES };
        self.due = now.after(pause);
        result.err().filter(|_| !mutant!(ScrubIgnoresDamage)).map(|at| (file.number, at))
    }

    fn is_listed(&self, number: u64) -> bool {
        self.files.binary_search_by_key(&number, |file| file.number).is_ok()
    }

    fn next_part(&self, file: &ListedFile) -> Range<u64> {
        let start = self.verifier.offset.min(file.len);
        start..file.len.min(start + u64::from(READ_BYTES))
    }

    fn end_file(&mut self) {
        self.pass.pop();
        self.verifier = FrameVerifier::default();
    }
}

/// Verifies the frames of a file piece by piece, however large they are.
#[derive(Debug, Default)]
struct FrameVerifier {
    /// Where the next piece has to begin.
    offset: u64,
    chain: u32,
    /// The frame in whose body that is, and the checksum in its header.
    frame: Option<(Range<u64>, u32)>,
}

impl FrameVerifier {
    /// Fails with the offset of the damage.
    fn feed(&mut self, piece: &[u8], file: &ListedFile) -> Result<(), u64> {
        let (start, end) = (self.offset, self.offset + piece.len() as u64);
        while self.offset < end {
            let rest = &piece[(self.offset - start) as usize..];
            if self.frame.is_some() {
                self.continue_frame(rest)?;
            } else if rest.starts_with(&[0; 8]) {
                self.offset = (self.offset + 1).next_multiple_of(SECTOR as u64);
            } else if rest.len() < FRAME_BYTES && end < file.len {
                break;
            } else {
                self.begin_frame(rest, file.len).ok_or(self.offset)?;
                self.continue_frame(&rest[FRAME_BYTES..])?;
            }
        }
        // Frames that are erased look like padding.
        if end >= file.len && self.chain != file.chain { Err(file.len) } else { Ok(()) }
    }

    fn begin_frame(&mut self, bytes: &[u8], file_len: u64) -> Option<()> {
        let (crc, _, len) = read_header(bytes)?;
        let body_at = self.offset + FRAME_BYTES as u64;
        let end = body_at.checked_add(len as u64).filter(|end| *end <= file_len)?;
        self.chain = checksum(self.chain, &[&bytes[4..FRAME_BYTES]]);
        (self.frame, self.offset) = (Some((self.offset..end, crc)), body_at);
        Some(())
    }

    fn continue_frame(&mut self, bytes: &[u8]) -> Result<(), u64> {
        let (frame, crc) = self.frame.clone().expect("a frame has begun");
        let len = (frame.end - self.offset).min(bytes.len() as u64);
        self.chain = checksum(self.chain, &[&bytes[..len as usize]]);
        self.offset += len;
        if self.offset < frame.end {
            return Ok(());
        }
        (self.frame, self.offset) = (None, frame.end.next_multiple_of(8));
        if self.chain == crc { Ok(()) } else { Err(frame.start) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::{Frame, FrameKind};
    use super::super::scan::ScannedFile;
    use super::*;
    use alloc::vec;

    /// A file of two checkpoints, with frames of these sizes in each.
    fn file(sizes: &[usize]) -> (Vec<u8>, ListedFile) {
        let (head, mut chain) = Frame::head(1, 2, 3).encode(0);
        let mut bytes: Vec<u8> = head.flatten().collect();
        for _ in 0..2 {
            for size in sizes {
                let (parts, next) =
                    Frame::single(FrameKind::Tail, vec![7; *size].into()).encode(chain);
                parts.for_each(|part| bytes.extend_from_slice(&part));
                chain = next;
            }
            bytes.resize(bytes.len().next_multiple_of(SECTOR), 0);
        }
        let len = bytes.len() as u64;
        (bytes, ListedFile { number: 1, len, chain })
    }

    #[test]
    fn it_refuses_exactly_what_a_start_refuses() {
        let (intact, listed) = file(&[0, 3, 100, 64, 0]);
        let flipped =
            (0..intact.len()).map(|at| [&intact[..at], &[!intact[at]], &intact[at + 1..]].concat());
        let erased = [&intact[..SECTOR], &[0; SECTOR]].concat();
        for (nth, bytes) in flipped.chain([erased, intact.clone()]).enumerate() {
            let starts = ScannedFile::of(&bytes.clone().into()).read(listed, |_| Some(())).is_ok();
            for piece in [FRAME_BYTES, 72, 4096] {
                let mut verifier = FrameVerifier::default();
                let passes = loop {
                    let rest = &bytes[verifier.offset as usize..];
                    let result = verifier.feed(&rest[..piece.min(rest.len())], &listed);
                    if result.is_err() || rest.len() <= piece {
                        break result.is_ok();
                    }
                };
                assert_eq!(passes, starts, "case {nth} in pieces of {piece}");
            }
        }
    }

    #[test]
    fn reads_are_paced_and_follow_the_checkpoints() {
        let (bytes, listed) = file(&[300_000]);
        let (mut scrub, mut reads) = (Scrub::of(vec![listed]), Vec::new());
        for second in 0..18 {
            let now = Instant(0).after(Duration::from_secs(second));
            if second == 15 {
                scrub.set_files(vec![ListedFile { number: 2, ..listed }]);
            }
            let Some(ScrubRead { file, part }) = scrub.poll(now) else { continue };
            assert_eq!(scrub.verify(now, &bytes[part.start as usize..part.end as usize]), None);
            reads.push((second, file, part.start / 1024));
        }
        let [old, new] = [1, 2].map(File::State);
        assert_eq!(reads, [(0, old, 0), (2, old, 256), (4, old, 512), (14, old, 0), (16, new, 0)]);
    }
}
