//! The sizes of the files, and the places of chunks in them.

use crate::basics::NodeId;
use crate::basics::limits::{GROUP_BYTES, PAGE, PIECE_BYTES, SEGMENT_BYTES, STATE_BYTES};
use crate::storage::disk::File;
use crate::store::mvcc::{Chunk, ChunkRun};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The layout of the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileOptions {
    /// The id of the cluster that owns the files. Read from the log if there is one.
    pub cluster: u64,
    /// The id of the member that owns the files.
    pub node: NodeId,
    /// The size of a log segment in bytes. A segment for a larger write is larger.
    pub segment_bytes: u64,
    /// The number of newest log segments to keep after a checkpoint has made them obsolete: etcd's
    /// `--max-wals`. Zero keeps all.
    pub segments_kept: usize,
    /// The number of newest checkpoints that stay readable: etcd's `--max-snapshots`. Zero limits
    /// only their size.
    pub checkpoints_kept: usize,
    /// The maximum size of a state file in bytes. A file for a larger chunk is larger. A new file
    /// is as long as the data of all state files together, but at least a 32nd of this.
    pub state_bytes: u64,
    /// The maximum size of one write on the bulk lane in bytes: a multiple of the sector size.
    pub piece_bytes: u64,
    /// The maximum size of a group commit in bytes, unless a single write is larger.
    pub group_bytes: u64,
}

impl Default for FileOptions {
    fn default() -> FileOptions {
        FileOptions {
            cluster: 0,
            node: NodeId::NONE,
            segment_bytes: SEGMENT_BYTES,
            segments_kept: 5,
            checkpoints_kept: 1,
            state_bytes: STATE_BYTES,
            piece_bytes: PIECE_BYTES,
            group_bytes: GROUP_BYTES,
        }
    }
}

/// The durable location of a chunk of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The chunk's number.
    pub number: u64,
    /// The chunk's version.
    pub version: u64,
    /// The file that holds it.
    pub file: File,
    /// Its offset in the file.
    pub at: u64,
    /// Its length in bytes.
    pub len: u64,
}

impl Placed {
    /// The chunks at these places, for [`Input::Stored`](crate::Input::Stored). `read` maps or reads a part of a
    /// file, and is called once for each run of chunks that follow each other.
    pub fn read_all<E>(
        places: &[Placed],
        mut read: impl FnMut(File, Range<u64>) -> Result<Bytes, E>,
    ) -> Result<Vec<Chunk>, E> {
        let mut chunks = Vec::with_capacity(places.len());
        for adjacent in places.chunk_by(Placed::is_followed_by) {
            let (first, last) = (adjacent[0], adjacent[adjacent.len() - 1]);
            let run = ChunkRun::new(read(first.file, first.at..last.end())?);
            let within = |at: u64| usize::try_from(at - first.at).expect("the run is in memory");
            chunks.extend(adjacent.iter().map(|place| Chunk {
                number: place.number,
                version: place.version,
                bytes: run.chunk(within(place.at)..within(place.end())),
            }));
        }
        Ok(chunks)
    }

    /// Between two chunks lie the header of a frame, and perhaps the zeros that fill a page.
    fn is_followed_by(&self, next: &Placed) -> bool {
        next.file == self.file && (self.end()..=self.end() + 2 * PAGE as u64).contains(&next.at)
    }

    fn end(&self) -> u64 {
        self.at + self.len
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_chunks_are_read_as_one_run() {
        let contents = Bytes::from_iter((0..20_000_u32).map(|at| (at % 251) as u8));
        let places = [(1, 40), (1, 88), (1, 19_000), (2, 19_048), (2, 40)].map(|(file, at)| {
            Placed { number: at, version: 1, file: File::State(file), at, len: 10 }
        });
        let mut parts = Vec::new();
        let chunks = Placed::read_all(&places, |_, part| {
            parts.push(part.clone());
            Ok::<_, ()>(contents.slice(part.start as usize..part.end as usize))
        });
        assert_eq!(parts, [40..98, 19_000..19_010, 19_048..19_058, 40..50]);
        let expected = places.map(|Placed { number, version, at, .. }| Chunk {
            number,
            version,
            bytes: contents[at as usize..][..10].to_vec().into(),
        });
        assert_eq!(chunks, Ok(expected.into()));
    }
}
