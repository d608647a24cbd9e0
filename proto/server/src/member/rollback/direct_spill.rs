//! Writes the chunks of an import into the state files in which they stay, so that it takes one copy of the data.
//! A spill's calls cannot wait for the disk. So it only collects, and the chunks are written when the import yields.

use bytes::Bytes;
use keel_core::storage::disk::Lane;
use keel_core::storage::planner::Placed;
use keel_core::store::mvcc::Chunk;
use keel_core::{Plan, Planner};
use keel_host::Failure;
use keel_host::storage::Storage;
use keel_wire::files::Spill;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;

#[derive(Default)]
struct DirectSpill {
    unwritten: RefCell<Vec<Chunk>>,
    written: RefCell<Vec<Chunk>>,
}

/// Runs an import, whose chunks become those of the planner's first checkpoint.
pub(super) async fn spill_into<T>(
    disk: &mut dyn Storage,
    planner: &mut Planner,
    import: impl AsyncFnOnce(&mut dyn Spill) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let spill = DirectSpill::default();
    let mut lent = &spill;
    let mut import = pin!(import(&mut lent));
    loop {
        let progress = poll_fn(|cx| match import.as_mut().poll(cx) {
            Poll::Pending if spill.unwritten.borrow().is_empty() => Poll::Pending,
            progress => Poll::Ready(progress),
        });
        // The checkpoint writes the chunks that are left.
        if let Poll::Ready(result) = progress.await {
            return result;
        }
        let (ops, placed) = planner.store_ahead(spill.unwritten.take());
        disk.submit(Plan { id: 0, lane: Lane::Bulk, ops });
        disk.done().await.result?;
        let written = Placed::read_all(&placed, |file, part| disk.read(file, part))?;
        spill.written.borrow_mut().extend(written);
    }
}

impl Spill for &DirectSpill {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        self.share().map(drop)
    }

    fn share(&mut self) -> io::Result<Bytes> {
        Err(io::Error::other("state files take only chunks"))
    }

    fn append_chunk(&mut self, _: &Chunk) -> io::Result<()> {
        Ok(())
    }

    fn share_chunks(&mut self, chunks: Vec<Chunk>) -> io::Result<Vec<Chunk>> {
        self.unwritten.borrow_mut().extend(chunks);
        Ok(self.written.take())
    }
}
