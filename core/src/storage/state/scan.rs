//! The frames of a state file, checked once. A store may be larger than the memory, and each further look at
//! its bytes would read them from the disk again.

use super::frame::{FRAME_BYTES, FrameKind, FrameRef, Frames, VERSION};
use super::manifest::ListedFile;
use crate::storage::disk::{Damage, File};
use crate::store::mvcc::{Chunk, ChunkRun};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// The state files read so far, by number.
pub(crate) type ScannedFiles = BTreeMap<u64, ScannedFile>;

/// A state file up to its first invalid frame.
#[derive(Debug)]
pub(crate) struct ScannedFile {
    /// The file's length.
    pub(super) len: u64,
    /// All of it.
    run: ChunkRun,
    /// Each frame, and the chain after it.
    frames: Vec<(FrameRef, u32)>,
    /// Where an invalid one begins. That is damage only if a manifest names more of the file.
    invalid_at: Option<u64>,
}

impl ScannedFile {
    pub(crate) fn of(bytes: &Bytes) -> ScannedFile {
        ScannedFile::scan(bytes, |_, _| None)
    }

    /// The same without the damaged frames that intact ones follow. `skipped` gets the offset of each gap.
    pub(crate) fn skipping_damage(bytes: &Bytes, mut skipped: impl FnMut(u64)) -> ScannedFile {
        ScannedFile::scan(bytes, |reader, at| reader.next_after_damage().inspect(|_| skipped(at)))
    }

    fn scan(
        bytes: &Bytes,
        mut on_damage: impl FnMut(&mut Frames<'_>, u64) -> Option<FrameRef>,
    ) -> ScannedFile {
        let len = bytes.len() as u64;
        let mut reader = Frames::new(bytes, len).expect("it is as long as itself");
        let mut frames = Vec::new();
        loop {
            match reader.next().or_else(|at| on_damage(&mut reader, at).map(Some).ok_or(at)) {
                Ok(Some(found)) => frames.push((found, reader.chain())),
                end => {
                    let run = ChunkRun::new(bytes.clone());
                    return ScannedFile { len, run, frames, invalid_at: end.err() };
                }
            }
        }
    }

    /// The chunk in one of its frames.
    pub(super) fn chunk(&self, FrameRef { frame, body_at }: &FrameRef) -> Chunk {
        let at = usize::try_from(*body_at).expect("the file is in memory");
        let bytes = self.run.chunk(at..at + frame.body.len());
        Chunk { number: frame.number, version: frame.version, bytes }
    }

    /// Passes on the frames that a manifest names, and returns the format's version.
    pub(super) fn read(
        &self,
        file: ListedFile,
        mut each: impl FnMut(&FrameRef) -> Option<()>,
    ) -> Result<u64, Damage> {
        let damage = |at, why| Damage { file: File::State(file.number), at, why };
        if self.len < file.len {
            return Err(damage(0, "the state file is too short"));
        }
        let (mut format, mut last_chain) = (VERSION, 0);
        for (nth, (found, chain)) in self.frames.iter().enumerate() {
            let FrameRef { frame, body_at } = found;
            let at = body_at - FRAME_BYTES as u64;
            if at >= file.len {
                break;
            }
            if body_at + frame.body.len() as u64 > file.len {
                return Err(damage(at, "a bad frame"));
            }
            let is_head = frame.kind == FrameKind::Head;
            if is_head != (nth == 0) || is_head && frame.number != file.number {
                return Err(damage(*body_at, "the state file has another file's header"));
            }
            if is_head {
                format = frame.version;
                if !(1..=VERSION).contains(&format) {
                    return Err(damage(0, "the state file has a format of another version"));
                }
            }
            each(found).ok_or(damage(*body_at, "an invalid frame"))?;
            last_chain = *chain;
        }
        match self.invalid_at.filter(|at| *at < file.len) {
            Some(at) => Err(damage(at, "a bad frame")),
            None if last_chain == file.chain => Ok(format),
            None => Err(damage(file.len, "the file's frames differ from those in the manifest")),
        }
    }
}
